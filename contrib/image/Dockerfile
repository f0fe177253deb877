# The t4 image. At the top of the source tree:
#
#   docker build -f contrib/image/Dockerfile -t t4 .
#
# SPDX-License-Identifier: Apache-2.0
FROM docker.io/library/debian:12-slim AS build
RUN apt-get update && apt-get install -y --no-install-recommends gcc make pkg-config protobuf-c-compiler python3
COPY . /source
WORKDIR /build
ARG CFLAGS=-O2
RUN /source/contrib/image/mkimage.py --root=/image

# mkimage.py reads the image's settings from this stage. Keep each one on a single line.
FROM scratch
COPY --from=build /image /
USER 65532:65532
ENV PATH=/usr/bin T4_LISTEN=:3379 T4_METRICS_ADDR=:3381
EXPOSE 3379/tcp 3380/tcp 3381/tcp
VOLUME /var/lib/t4
LABEL org.opencontainers.image.title=t4 org.opencontainers.image.licenses=Apache-2.0
ENTRYPOINT ["/usr/bin/t4"]
CMD ["run"]

# The t4 image. At the top of the source tree:
#
#   docker build -f contrib/image/Dockerfile -t t4 .
#
# With --target=etcd, it builds the image that stands in for etcd's.
#
# SPDX-License-Identifier: Apache-2.0
FROM docker.io/library/debian:12-slim AS build
RUN apt-get update && apt-get install -y --no-install-recommends binutils ca-certificates make pkg-config protobuf-c-compiler
COPY --from=docker.io/mambaorg/micromamba:2 /bin/micromamba /usr/local/bin/
COPY .python-version /source/
COPY contrib/toolchain /source/contrib/
RUN /source/contrib/toolchain /usr/local
COPY . /source
WORKDIR /build
ARG CFLAGS=-O2
RUN /source/contrib/image/mkimage.py --etcd --root=/image

# mkimage.py reads the images' settings from these stages. Keep each one on a single line.
FROM scratch AS etcd
COPY --from=build /image /
COPY --from=build /image-etcd /
# Only root can read kubeadm's keys.
USER 0:0
ENV PATH=/usr/local/bin:/usr/bin T4_KUBEADM=true
EXPOSE 2379/tcp 2380/tcp
LABEL org.opencontainers.image.title=t4-etcd org.opencontainers.image.licenses=Apache-2.0
CMD ["/usr/local/bin/etcd"]

FROM scratch AS t4
COPY --from=build /image /
USER 65532:65532
ENV PATH=/usr/bin T4_LISTEN=:3379 T4_METRICS_ADDR=:3381 T4_INITIAL_ACCESS=closed
EXPOSE 3379/tcp 3380/tcp 3381/tcp
VOLUME /var/lib/t4
LABEL org.opencontainers.image.title=t4 org.opencontainers.image.licenses=Apache-2.0
ENTRYPOINT ["/usr/bin/t4"]
CMD ["run"]

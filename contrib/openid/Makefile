# Builds openid.so with the installed header of t4, OpenSSL 3 and jansson.
#
#   make
#   make NAME=kube       the same plugin under another name, for a second issuer
#
# Where t4 was installed with another --prefix: PKG_CONFIG_PATH=PREFIX/lib/pkgconfig make
# Without an installed t4: make T4_CFLAGS=-I/path/to/t4/src/include
#
# SPDX-License-Identifier: Apache-2.0
NAME = openid
CC = cc
CFLAGS = -O2 -g -Wall -Wextra
PKG_CONFIG = pkg-config
T4_CFLAGS = $(shell $(PKG_CONFIG) --cflags t4)
SOURCES = openid.c keys.c rules.c token.c

$(NAME).so: $(SOURCES) openid.h
	$(CC) -D_GNU_SOURCE -DNAME='"$(NAME)"' $(CFLAGS) -fPIC -fvisibility=hidden \
		$(T4_CFLAGS) -shared -o $@ $(SOURCES) $(shell $(PKG_CONFIG) --cflags --libs libcrypto jansson)

clean:
	rm -f *.so

.PHONY: clean

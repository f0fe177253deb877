# Builds hello_store.so with the installed header of t4, and checks it.
#
#   make
#   make check
#
# Where t4 was installed with another --prefix: PKG_CONFIG_PATH=PREFIX/lib/pkgconfig make
# Without an installed t4: make T4_CFLAGS=-I/path/to/t4/src/include T4=/path/to/t4/build/t4 check
#
# SPDX-License-Identifier: Apache-2.0
CC = cc
CFLAGS = -O2 -g -Wall -Wextra
PKG_CONFIG = pkg-config
T4_CFLAGS = $(shell $(PKG_CONFIG) --cflags t4)
T4 = $(shell $(PKG_CONFIG) --variable=prefix t4)/bin/t4

hello_store.so: hello_store.c
	$(CC) -D_GNU_SOURCE $(CFLAGS) -fPIC -fvisibility=hidden $(T4_CFLAGS) -shared \
		-o $@ hello_store.c -lpthread

check: hello_store.so
	$(T4) plugin check --plugin-dir=. hello_store://x

clean:
	rm -f hello_store.so

.PHONY: check clean

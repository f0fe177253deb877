# Builds rocksdb.so with the installed header of t4 and Debian's librocksdb-dev, and checks it.
#
#   make
#   make check
#   make install        into t4's folder of plugins
#
# Where t4 was installed with another --prefix: PKG_CONFIG_PATH=PREFIX/lib/pkgconfig make
#
# SPDX-License-Identifier: Apache-2.0
CC = cc
CFLAGS = -O2 -g -Wall -Wextra
PKG_CONFIG = pkg-config
T4_CFLAGS = $(shell $(PKG_CONFIG) --cflags t4)
T4 = $(shell $(PKG_CONFIG) --variable=prefix t4)/bin/t4
plugindir = $(shell $(PKG_CONFIG) --variable=plugindir t4)

rocksdb.so: rocksdb_engine.c
	$(CC) -D_GNU_SOURCE $(CFLAGS) -fPIC -fvisibility=hidden $(T4_CFLAGS) -shared \
		-o $@ rocksdb_engine.c -lrocksdb -lpthread

check: rocksdb.so
	$(T4) plugin check ./rocksdb.so

install: rocksdb.so
	install -m 644 rocksdb.so '$(DESTDIR)$(plugindir)'

clean:
	rm -f rocksdb.so

.PHONY: check install clean

# Builds embed, a program with a database inside, with the installed libt4.
#
#   make                                            t4.pc is where pkg-config looks
#   make PKG_CONFIG_PATH=/opt/t4/lib/pkgconfig      it is somewhere else
#   make STATIC=1                                   with libt4.a instead of libt4.so
#
# SPDX-License-Identifier: Apache-2.0
CC = cc
CFLAGS = -O2 -g -Wall -Wextra
PKG_CONFIG = pkg-config
export PKG_CONFIG_PATH

cflags := $(shell $(PKG_CONFIG) --cflags t4)
libdir := $(shell $(PKG_CONFIG) --variable=libdir t4)
# The rpath finds the library even outside the system's search path.
shared := $(shell $(PKG_CONFIG) --libs t4) -Wl,-rpath,$(libdir)
static := $(libdir)/libt4.a $(filter-out -lt4,$(shell $(PKG_CONFIG) --static --libs t4))

embed: embed.c
	$(CC) $(CFLAGS) $(cflags) -o $@ embed.c $(if $(STATIC),$(static),$(shared))

clean:
	rm -f embed

.PHONY: clean

dnl configure.ac - checks t4's build dependencies.
dnl
dnl The generated configure is committed, so run `make autoconf` after a change here. It writes only
dnl config.status and Makefile. One message lists every missing dependency with its Debian package.
dnl
dnl SPDX-License-Identifier: Apache-2.0
AC_INIT([t4],[0.7.0])
AC_PREREQ([2.71])
AC_CONFIG_SRCDIR([src/include/t4_plugin.h])

dnl The user's CFLAGS win. This only replaces autoconf's default.
: ${CFLAGS="-O2 -g"}
AC_PROG_CC
AC_PROG_RANLIB
AC_CHECK_TOOL([AR],[ar],[ar])
AC_CHECK_TOOL([OBJCOPY],[objcopy],[objcopy])

dnl T4_REQUIRE(what, a condition of the preprocessor, why it is needed)
AC_DEFUN([T4_REQUIRE],[
AC_MSG_CHECKING([for $1])
AC_COMPILE_IFELSE([AC_LANG_PROGRAM([[#include <stdlib.h>
#if !($2)
#error
#endif]])],[AC_MSG_RESULT([yes])],
  [AC_MSG_RESULT([no])
   AC_MSG_ERROR([t4 needs $1, because $3])])
])
T4_REQUIRE([GCC 16 or later],[__GNUC__ >= 16],[it uses all of C23, and $CC is older or another compiler.
Name a GCC 16 in the variable CC. sql-like-docs/guide/install.md says where to get one])
T4_REQUIRE([Linux],[defined __linux__],[it uses epoll and Linux's file locks])
T4_REQUIRE([glibc],[defined __GLIBC__],[it uses glibc's extensions, and controls its allocator])
T4_REQUIRE([a 64-bit processor],[__SIZEOF_POINTER__ == 8],[it maps its whole database into memory])

missing=
dnl T4_MISSING(what, Debian package): remembered; reported together at the end.
AC_DEFUN([T4_MISSING],[missing="$missing
    $1: Debian package $2"])

dnl pkgconf 1.8 would take minutes to walk the dependencies of a recent gRPC. Only its own are needed.
export PKG_CONFIG_MAXIMUM_TRAVERSE_DEPTH=2
AC_PATH_PROG([PKG_CONFIG],[pkg-config],[no])
AS_IF([test "$PKG_CONFIG" = no],[T4_MISSING([pkg-config],[pkg-config])])

dnl T4_LIBRARY(variable, pkg-config module, least version, -l flags, Debian package)
dnl Only version and folders are taken from pkg-config: grpc.pc names 79 more libraries and
dnl libmicrohttpd.pc the headers of its own dependencies, none of which t4 uses.
AC_DEFUN([T4_LIBRARY],[
AC_MSG_CHECKING([for $2 >= $3])
AS_IF([test "$PKG_CONFIG" != no && "$PKG_CONFIG" --exists "$2 >= $3"],
  [found=`"$PKG_CONFIG" --modversion "$2"`
   folder=`"$PKG_CONFIG" --variable=includedir "$2"`
   AS_CASE([$folder],[''|/usr/include],[$1_CFLAGS=],[$1_CFLAGS="-I$folder"])
   $1_LIBS="`"$PKG_CONFIG" --libs-only-L "$2"` $4"
   AC_MSG_RESULT([$found])],
  [AC_MSG_RESULT([no])
   found=`"$PKG_CONFIG" --modversion "$2" 2>/dev/null`
   T4_MISSING([library $2 >= $3${found:+ (this system has $found, which is too old)}],[$5])])
AC_SUBST([$1_CFLAGS])
AC_SUBST([$1_LIBS])
])
T4_LIBRARY([CURL],[libcurl],[7.87],[-lcurl],[libcurl4-openssl-dev])
T4_LIBRARY([CRYPTO],[libcrypto],[3.0],[-lcrypto],[libssl-dev])
T4_LIBRARY([CRYPT],[libcrypt],[4.4],[-lcrypt],[libcrypt-dev])
T4_LIBRARY([ZSTD],[libzstd],[1.5],[-lzstd],[libzstd-dev])
T4_LIBRARY([XML2],[libxml-2.0],[2.9],[-lxml2],[libxml2-dev])
dnl Its headers are below a folder that only Cflags names.
AS_IF([test -n "$XML2_LIBS"],[XML2_CFLAGS=`"$PKG_CONFIG" --cflags-only-I libxml-2.0`])
T4_LIBRARY([JANSSON],[jansson],[2.13],[-ljansson],[libjansson-dev])
T4_LIBRARY([ZLIB],[zlib],[1.2.13],[-lz],[zlib1g-dev])
T4_LIBRARY([ISAL],[libisal],[2.30],[-lisal],[libisal-dev])

AC_ARG_ENABLE([server],[AS_HELP_STRING([--disable-server],[build only libt4 and the plugins])],
  [],[enable_server=yes])
AC_SUBST([enable_server])
AS_IF([test "$enable_server" != no],[
dnl These are versions of gRPC's core: 26 is gRPC 1.48, which Fedora has long had.
T4_LIBRARY([GRPC],[grpc],[26.0],[-lgrpc],[libgrpc-dev])
T4_LIBRARY([GPR],[gpr],[26.0],[-lgpr],[libgrpc-dev])
T4_LIBRARY([PROTOBUF_C],[libprotobuf-c],[1.4],[-lprotobuf-c],[libprotobuf-c-dev])
T4_LIBRARY([MICROHTTPD],[libmicrohttpd],[0.9.75],[-lmicrohttpd],[libmicrohttpd-dev])
T4_LIBRARY([SSL],[libssl],[3.0],[-lssl],[libssl-dev])
T4_LIBRARY([NGHTTP2],[libnghttp2],[1.52],[-lnghttp2],[libnghttp2-dev])
T4_LIBRARY([SNAPPY],[snappy],[1.1],[-lsnappy],[libsnappy-dev])
T4_LIBRARY([YAML],[yaml-0.1],[0.2.5],[-lyaml],[libyaml-dev])
dnl protobuf-c 1.5 deprecates protoc-c in favour of protoc with its plugin.
AC_PATH_PROG([PROTOC_GEN_C],[protoc-gen-c],[no])
AS_IF([test "$PROTOC_GEN_C" != no],[AC_PATH_PROGS([PROTOC_C],[protoc protoc-c],[no])],[PROTOC_C=no])
AS_IF([test "$PROTOC_C" = no],
  [T4_MISSING([program protoc-gen-c],[protobuf-c-compiler])])
])

dnl Version 42 of the core is gRPC 1.65, which began to ignore custom log functions.
AS_IF([test -n "$GRPC_LIBS" && "$PKG_CONFIG" --exists "grpc >= 42"],
  [GRPC_CFLAGS="$GRPC_CFLAGS -DT4_GRPC_LOGS_THROUGH_ABSEIL"])

dnl LMDB has a pkg-config file on Debian only: look for the header and the library.
AC_CHECK_HEADER([lmdb.h],
  [AC_CHECK_LIB([lmdb],[mdb_env_create],[LMDB_LIBS=-llmdb],
     [T4_MISSING([library lmdb],[liblmdb-dev])])],
  [T4_MISSING([header lmdb.h],[liblmdb-dev])])
AC_SUBST([LMDB_LIBS])

AS_IF([test -n "$missing"],
  [AC_MSG_ERROR([this is missing:$missing
./contrib/quickstart run installs all of it with apt, or names the packages for dnf.])])

dnl pkg-config may find an OpenSSL that the dynamic linker does not.
AC_MSG_CHECKING([whether OpenSSL's headers and library match])
T4_SAVED_CPPFLAGS=$CPPFLAGS T4_SAVED_LIBS=$LIBS
CPPFLAGS="$CPPFLAGS $CRYPTO_CFLAGS" LIBS="$CRYPTO_LIBS $LIBS"
AC_RUN_IFELSE([AC_LANG_PROGRAM([[#include <openssl/crypto.h>]],
    [[return OPENSSL_version_major() != OPENSSL_VERSION_MAJOR ||
             OPENSSL_version_minor() < OPENSSL_VERSION_MINOR;]])],
  [AC_MSG_RESULT([yes])],
  [AC_MSG_RESULT([no])
   AC_MSG_ERROR([a program that is built with this OpenSSL loads an older one, or none, when it starts.
For libraries outside the system's folders, add LDFLAGS=-Wl,-rpath,FOLDER])],
  [AC_MSG_RESULT([not tried in a cross build])])
CPPFLAGS=$T4_SAVED_CPPFLAGS LIBS=$T4_SAVED_LIBS

dnl LuaJIT is optional, because it does not run on every processor. Only one plugin uses it.
AC_ARG_WITH([luajit],[AS_HELP_STRING([--without-luajit],[build without Lua scripts and triggers])],
  [],[with_luajit=check])
AC_MSG_CHECKING([for luajit >= 2.1])
LUAJIT_CFLAGS= LUAJIT_LIBS=
AS_IF([test "$with_luajit" != no && "$PKG_CONFIG" --exists "luajit >= 2.1"],
  [LUAJIT_CFLAGS=`"$PKG_CONFIG" --cflags luajit`
   LUAJIT_LIBS=`"$PKG_CONFIG" --libs luajit`
   found=`"$PKG_CONFIG" --modversion luajit`
   AC_MSG_RESULT([$found])],
  [AC_MSG_RESULT([no])
   AS_IF([test "$with_luajit" = yes],
     [AC_MSG_ERROR([--with-luajit needs LuaJIT 2.1: Debian package libluajit-5.1-dev])])
   AC_MSG_WARN([building without LuaJIT (Debian package libluajit-5.1-dev): this t4 cannot run Lua scripts or triggers])])
AC_SUBST([LUAJIT_CFLAGS])
AC_SUBST([LUAJIT_LIBS])

dnl Needed by the tests only: `make check` names what is missing.
AC_MSG_CHECKING([for cmocka (tests)])
AS_IF(["$PKG_CONFIG" --exists "cmocka >= 1.1.5"],
  [CMOCKA_CFLAGS=`"$PKG_CONFIG" --cflags cmocka`
   CMOCKA_LIBS=`"$PKG_CONFIG" --libs cmocka`
   found=`"$PKG_CONFIG" --modversion cmocka`
   AC_MSG_RESULT([$found])],
  [CMOCKA_LIBS=missing
   AC_MSG_RESULT([no])])
AC_SUBST([CMOCKA_CFLAGS])
AC_SUBST([CMOCKA_LIBS])
AC_PATH_PROG([PROTOC],[protoc],[missing])
AC_PATH_PROG([GRPC_PYTHON_PLUGIN],[grpc_python_plugin],[missing])
AC_PATH_PROG([PROVE],[prove],[missing])

dnl --enable-x switches.  SAN collects the sanitizers: they go to the compiler and the linker.
dnl T4_SWITCH(name, what it does, commands)
AC_DEFUN([T4_SWITCH],
[AC_ARG_ENABLE([$1],[AS_HELP_STRING([--enable-$1],[$2])],[],[enable_$1=no])
AS_CASE([$enable_$1],[no],[],[yes],[$3],
  [AC_MSG_ERROR([--enable-$1 takes no value or yes or no, not "$enable_$1"])])])

SAN= T4_CFLAGS= T4_LDFLAGS= T4_SANITIZER=
T4_SWITCH([asan],[AddressSanitizer],
  [SAN="$SAN -fsanitize=address"
   T4_SANITIZER="$T4_SANITIZER address"])
T4_SWITCH([ubsan],[UndefinedBehaviorSanitizer; a finding ends the program],
  [SAN="$SAN -fsanitize=undefined -fno-sanitize-recover=all"
   T4_SANITIZER="$T4_SANITIZER undefined"])
T4_SWITCH([tsan],[ThreadSanitizer (not together with --enable-asan)],
  [AS_IF([test "$enable_asan" = yes],
     [AC_MSG_ERROR([--enable-asan and --enable-tsan exclude each other])])
   SAN="$SAN -fsanitize=thread"
   T4_SANITIZER="$T4_SANITIZER thread"])
T4_SWITCH([cassert],[check the invariants at run time (T4_ASSERTIONS)],
  [T4_CFLAGS="$T4_CFLAGS -DT4_ASSERTIONS"])
T4_SWITCH([coverage],[measure coverage with gcov],
  [T4_CFLAGS="$T4_CFLAGS --coverage"
   T4_LDFLAGS="$T4_LDFLAGS --coverage"])
T4_SWITCH([werror],[treat compiler warnings as errors],[T4_CFLAGS="$T4_CFLAGS -Werror"])

dnl gRPC brings fifty shared libraries, and loading those is half the cost of a short command.
AC_ARG_ENABLE([static-grpc],[AS_HELP_STRING([--enable-static-grpc],
  [for tests: link gRPC, OpenSSL and other libraries into t4, at a fixed address, so that it starts much faster])])
AS_IF([test "$enable_static_grpc" = yes && test -n "$GRPC_LIBS"],
  [AC_MSG_CHECKING([whether gRPC links statically])
   dnl pkg-config does not reach abseil at the depth that we allow it.
   folder=`$CC -print-file-name=libgrpc.a`
   folder=`dirname "$folder"`
   archives=`{ "$PKG_CONFIG" --static --libs-only-l grpc | tr ' ' '\n' | grep -E '^-l(address_sorting|cares|re2|upb)'
     ls "$folder" | sed -n 's/^lib\(absl_.*\)\.a$/-l\1/p'; } | tr '\n' ' '`
   archives="$archives$SNAPPY_LIBS $PROTOBUF_C_LIBS $NGHTTP2_LIBS $YAML_LIBS $ZLIB_LIBS $ZSTD_LIBS"
   archives="$archives `"$PKG_CONFIG" --static --libs-only-l libssl libcrypto`"
   STATIC_LIBS="-no-pie -Wl,-Bstatic,--start-group -lgrpc -lgpr $archives -lstdc++ -Wl,--end-group,-Bdynamic"
   T4_SAVED=$LIBS
   LIBS="$STATIC_LIBS -l:libmicrohttpd.a -lpthread -lm $LIBS"
   AC_LINK_IFELSE([AC_LANG_CALL([],[grpc_init])],[AC_MSG_RESULT([yes])],
     [AC_MSG_RESULT([no])
      STATIC_LIBS=])
   LIBS=$T4_SAVED])
AC_SUBST([STATIC_LIBS])

AS_IF([test -n "$SAN"],
  [T4_SAVED=$CFLAGS
   CFLAGS="$CFLAGS $SAN"
   AC_MSG_CHECKING([whether $CC takes$SAN])
   AC_LINK_IFELSE([AC_LANG_PROGRAM([])],[AC_MSG_RESULT([yes])],
     [AC_MSG_RESULT([no])
      AC_MSG_ERROR([$CC cannot link with$SAN])])
   CFLAGS=$T4_SAVED
   T4_CFLAGS="$T4_CFLAGS -fno-omit-frame-pointer"])
AC_SUBST([SAN])
AC_SUBST([T4_CFLAGS])
AC_SUBST([T4_LDFLAGS])
AC_SUBST([T4_SANITIZER])

AC_CONFIG_FILES([Makefile])
AC_OUTPUT

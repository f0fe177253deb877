/*
 * libraries.c - what t4 needs when configure's --enable-static-grpc links its libraries in.
 *
 * The tests start t4 tens of thousands of times, and loading shared libraries would take
 * most of that time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <dlfcn.h>
#include <openssl/crypto.h>

typeof(dlopen) __real_dlopen, __wrap_dlopen;
int gnutls_global_init(void);
void gnutls_global_deinit(void);

/*
 * A plugin or libcurl may load the shared OpenSSL beside ours. Threads can still use it at
 * exit, so it must not clean up either. See outlive_exit() in src/format/codec/codec.c.
 */
void *
__wrap_dlopen(const char *path, int flags)
{
    void *library = __real_dlopen(path, flags);
    typeof(OPENSSL_init_crypto) *init =
        library != nullptr ? dlsym(library, "OPENSSL_init_crypto") : nullptr;

    if (init != nullptr)
        init(OPENSSL_INIT_NO_ATEXIT, nullptr);
    return library;
}

/* libmicrohttpd always calls these two, although OpenSSL does all of t4's TLS. */
int
gnutls_global_init(void)
{
    return 0;
}

void
gnutls_global_deinit(void)
{
}

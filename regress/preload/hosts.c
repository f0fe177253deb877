/*
 * hosts.c - replaces DNS with a folder, so that a test can add names and move them.
 *
 * Each name is a symbolic link in HOSTS_DIR whose target is an IP address.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <dlfcn.h>
#include <limits.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

int
getaddrinfo(const char *name, const char *service, const struct addrinfo *hints,
            struct addrinfo **out)
{
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    struct addrinfo numeric = hints != NULL ? *hints : (struct addrinfo){0};
    const char *folder = getenv("HOSTS_DIR");
    char path[PATH_MAX], address[64] = "";

    if (folder != NULL && name != NULL) {
        snprintf(path, sizeof path, "%s/%s", folder, name);
        if (readlink(path, address, sizeof address - 1) > 0)
            name = address;
    }
    numeric.ai_flags |= AI_NUMERICHOST;
    return real(name, service, &numeric, out);
}

/*
 * hosts.c - replaces DNS with a folder, so that a test can add names and move them.
 *
 * Each name is a symbolic link in HOSTS_DIR whose target is an IP address, or two with a comma.
 * If the target is "silent", the lookup creates the file NAME.asked and never returns.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <dlfcn.h>
#include <fcntl.h>
#include <limits.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

int
getaddrinfo(const char *name, const char *service, const struct addrinfo *hints,
            struct addrinfo **out)
{
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    struct addrinfo numeric = hints != NULL ? *hints : (struct addrinfo){0};
    const char *folder = getenv("HOSTS_DIR");
    char path[PATH_MAX], address[64] = "", *second;
    int status;

    if (folder != NULL && name != NULL) {
        snprintf(path, sizeof path, "%s/%s", folder, name);
        if (readlink(path, address, sizeof address - 1) > 0)
            name = address;
    }
    if (name == address && strcmp(address, "silent") == 0) {
        strncat(path, ".asked", sizeof path - strlen(path) - 1);
        close(creat(path, 0600));
        for (;;)
            pause();
    }
    numeric.ai_flags |= AI_NUMERICHOST;
    if ((second = strchr(address, ',')) != NULL)
        *second++ = '\0';
    status = real(name, service, &numeric, out);
    if (status != 0 || second == NULL)
        return status;
    while (*out != NULL)
        out = &(*out)->ai_next;
    return real(second, service, &numeric, out); /* glibc frees a list item by item */
}

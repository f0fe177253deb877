/*
 * auth_bed.h - the rbac plugin, an issuer of foreign tokens that a test controls, and a copy
 * of the log.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef UNIT_AUTH_BED_H
#define UNIT_AUTH_BED_H

#include "node_bed.h"

#include "auth/jwt.h"

#define COUNT(array) (sizeof(array) / sizeof(array)[0])
#define S(text)                                                                          \
    {                                                                                    \
        (const uint8_t *)(text), sizeof(text) - 1                                        \
    }
#define FOREIGN_TOKEN "#from-the-issuer"

/* Every token that begins with '#' has this identity.  Its name gets the prefix "rbac:". */
static struct t4_identity identity;
static unsigned tokens_seen;
static struct auth_layer issuer;

static inline t4_status
verify_foreign(void *plugin, struct t4_call *call, struct t4_slice token,
               t4_accept_fn *accept, void *arg)
{
    (void)plugin;
    (void)call;
    tokens_seen++;
    if (token.data[0] != '#')
        return T4_E_NOTFOUND;
    accept(arg, &identity);
    return T4_OK;
}

static inline struct auth_layer
load_rbac(const char *cost)
{
    struct auth_layer l;
    struct error error;

    assert_int_equal(plugin_load(build_folder("plugins"), "rbac",
                                 &(struct plugin_setting){"bcrypt_cost", cost}, 1,
                                 &l.plugin, &error),
                     T4_OK);
    assert_int_equal(plugin_auth_role(l.plugin, "rbac", &l.ops, &error), T4_OK);
    return l;
}

static struct mutex events_lock;
static struct buffer events;

static inline void
keep_event(void *arg, enum log_level level, const char *event)
{
    (void)arg;
    (void)level;
    mutex_lock(&events_lock);
    buffer_printf(&events, "%s\n", event);
    mutex_unlock(&events_lock);
}

/* How often the log has had these words since the last call.  NULL only clears it. */
static inline unsigned
logged(const char *words)
{
    unsigned n = 0;

    mutex_lock(&events_lock);
    buffer_append_u8(&events, 0);
    for (const char *at = (char *)events.data;
         words != NULL && (at = strstr(at, words)) != NULL; at++)
        n++;
    buffer_free(&events);
    mutex_unlock(&events_lock);
    return n;
}

static char folder[SCRATCH_ROOM];

static inline int
auth_bed_init(void **unused)
{
    static const struct log_sink sink = {LOG_LEVEL_DEBUG, .write = keep_event};

    (void)unused;
    node_bed_init();
    mutex_init(&events_lock);
    log_set_sink(&sink);
    issuer = load_rbac("4");
    issuer.ops.verify_token = verify_foreign;
    scratch_make(folder, sizeof folder, "t4-auth");
    return 0;
}

static inline int
auth_bed_free(void **unused)
{
    (void)unused;
    scratch_remove(folder);
    assert_int_equal(plugin_unload(issuer.plugin), 0);
    return 0;
}

/* Puts the test's folder in the place of each '@'.  The next call overwrites the result. */
static inline const char *
in_folder(const char *text)
{
    static char result[4 * SCRATCH_ROOM];
    char *end = result;

    for (; *text != '\0'; text++)
        end += *text == '@' ? sprintf(end, "%s/", folder) : sprintf(end, "%c", *text);
    return result;
}

static inline void
write_secret(const char *name, size_t bytes)
{
    FILE *file = fopen(in_folder(name), "w");

    while (bytes-- > 0)
        fputc('s', file);
    assert_int_equal(fclose(file), 0);
}

static inline struct token_format *
open_jwt(void)
{
    struct token_format *format;

    write_secret("@secret", 32);
    assert_int_equal(
        jwt_open(in_folder("jwt,sign-method=HS256,priv-key=@secret"), &format, NULL),
        T4_OK);
    return format;
}

#endif

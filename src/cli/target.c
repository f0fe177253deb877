/*
 * target.c - names the database that a command has changed, and writes commands that reach it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/target.h"

#include <inttypes.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/encode.h"
#include "cli/client_command.h"
#include "cli/context_file.h"
#include "cli/named_branch.h"
#include "cli/words.h"
#include "plugin/object/parent.h"
#include "plugin/object/place.h"
#include "server/options.h"

#define DESCRIBE_NS UINT64_C(2000000000)
#define PLAIN_BYTES                                                                      \
    "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789%+,-./:=@_"

/* Moves the text from the buffer to the pool. */
static const char *
keep(const struct invocation *v, struct buffer *b)
{
    char *text = pool_copy(v->pool, buffer_slice(b));

    buffer_free(b);
    return text;
}

/* --- commands for a shell ----------------------------------------------------------- */

/* A terminal would show these as escapes, which single quotes do not convert back. */
static bool
needs_escapes(const char *text)
{
    for (const uint8_t *p = (const uint8_t *)text; *p != '\0'; p++)
        if (*p < ' ' || *p == 0x7f || (*p == 0xc2 && p[1] < 0xa0))
            return true;
    return !utf8_valid(slice_str(text));
}

const char *
shell_word(const struct invocation *v, const char *text)
{
    bool escapes = needs_escapes(text);
    struct buffer b = {0};

    if (text[0] != '\0' && text[strspn(text, PLAIN_BYTES)] == '\0')
        return text;
    buffer_printf(&b, "%s'", escapes ? "$" : "");
    for (const uint8_t *p = (const uint8_t *)text; *p != '\0'; p++) {
        if (escapes && (*p < ' ' || *p > '~' || *p == '\'' || *p == '\\'))
            buffer_printf(&b, "\\%03o", *p);
        else if (*p == '\'')
            buffer_printf(&b, "'\\''");
        else
            buffer_append_u8(&b, *p);
    }
    buffer_append_u8(&b, '\'');
    return keep(v, &b);
}

static void
add_flag(struct buffer *out, const struct invocation *v, const char *name,
         const char *value)
{
    if (value != NULL && value[0] != '\0')
        buffer_printf(out, " --%s=%s", name, shell_word(v, value));
}

static void
add_client_flag(struct buffer *out, const struct invocation *v, const char *name,
                const char *value)
{
    if ((v->from_context & client_flag_bit(name)) == 0)
        add_flag(out, v, name, value);
}

/*
 * Values from variables become flags too.  A variable that was set for one command is gone
 * when the next one is pasted, which would then reach another database.
 */
static const char *
client_flags_text(const struct invocation *v)
{
    const struct client_flags *f = &v->client;
    struct buffer out = {0}, user = {0};

    add_flag(&out, v, "context", v->context != NULL ? v->context->name : NULL);
    /* Also the default: without it, T4_DATA_DIR would send t4 restore to a directory. */
    add_client_flag(&out, v, "endpoints", f->endpoints);
    add_client_flag(&out, v, "database", f->database);
    add_client_flag(&out, v, "branch", named_branch_header(v));
    add_client_flag(&out, v, "cacert", f->cacert);
    add_client_flag(&out, v, "cert", f->cert);
    add_client_flag(&out, v, "key", f->key);
    add_client_flag(&out, v, "key-password-file", f->key_password_file);
    add_client_flag(&out, v, "insecure-skip-tls-verify", f->skip_verify ? "true" : NULL);
    add_client_flag(&out, v, "insecure-transport",
                    f->insecure_transport ? NULL : "false");
    /* T4_USER may also hold the password, which the flag would hide.  So does --context. */
    if (f->user != NULL && (client_flag_typed(v, "user") || v->context != NULL))
        buffer_append(&user, f->user, strcspn(f->user, ":"));
    add_client_flag(&out, v, "user", keep(v, &user));
    if (client_flag_typed(v, "password-file"))
        add_client_flag(&out, v, "password-file", f->password_file);
    add_client_flag(&out, v, "token-file", f->token_file);
    return keep(v, &out);
}

static bool
is_secret(const struct given_setting *s)
{
    return s->setting->type == SETTING_HIDDEN || s->setting->type == SETTING_SECRET;
}

/* A URL's password and parameters may be secret. */
static bool
may_show(const char *url)
{
    return strpbrk(url, "@?") == NULL;
}

static bool
names_store(const char *setting)
{
    static const char *const names[] = {"object-store", "s3-bucket", "gcs-bucket"};

    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++)
        if (strcmp(setting, names[i]) == 0)
            return true;
    return false;
}

static const char *
store_flags_text(const struct invocation *v, const char *url, const char *data_dir)
{
    bool is_named = false;
    struct buffer out = {0};

    for (size_t i = 0; i < v->n_settings; i++) {
        const struct given_setting *s = &v->setting[i];

        is_named |= names_store(s->setting->name) ||
                    (data_dir != NULL && strcmp(s->setting->name, "data-dir") == 0);
        if (is_secret(s))
            buffer_printf(&out, " --%s=...", s->setting->name);
        else if (data_dir == NULL && strcmp(s->setting->name, "object-store") == 0)
            add_flag(&out, v, "object-store", may_show(s->value) ? s->value : url);
        else if (strcmp(s->setting->name, "branch") != 0)
            add_flag(&out, v, s->setting->name, s->value);
    }
    if (!is_named)
        add_flag(&out, v, data_dir != NULL ? "data-dir" : "object-store",
                 data_dir != NULL ? data_dir : url);
    return keep(v, &out);
}

static bool
is_branch(const char *name)
{
    return name != NULL && strcmp(name, "main") != 0;
}

const char *
target_command(const struct target *t, const char *branch, const char *words)
{
    struct buffer out = {0};

    buffer_printf(&out, "t4 %s", words);
    if (branch == NULL)
        branch = t->branch;
    if (t->is_store && (is_branch(branch) || is_branch(t->branch)))
        add_flag(&out, t->v, "branch", branch);
    else if (branch != NULL && (t->branch == NULL || strcmp(branch, t->branch) != 0))
        add_flag(&out, t->v, "on-branch", branch);
    buffer_printf(&out, "%s", t->flags);
    return keep(t->v, &out);
}

const char *
target_flags_without_branch(const struct target *t)
{
    struct invocation v = *t->v;

    v.branch_is_argument = true;
    return client_flags_text(&v);
}

const char *
target_restore_command(const struct target *t, const char *branch, const char *flag,
                       int64_t revision)
{
    struct buffer words = {0};

    buffer_printf(&words, "restore %s=%" PRId64, flag, revision);
    return target_command(t, branch, keep(t->v, &words));
}

/* --- names -------------------------------------------------------------------------- */

/* An outside branch is called main, but nobody may take it for production. */
static void
add_parent(struct buffer *text, const char *name, const char *url)
{
    if (name != NULL && name[0] != '\0')
        buffer_printf(text, " (the outside branch %s of %s)", name, url);
}

struct target
target_of_server(const struct invocation *v, struct client *client)
{
    struct target t = {.v = v, .flags = client_flags_text(v)};
    T4__V1__DescribeResponse *answer = NULL;
    struct buffer text = {0};
    int code = client_describe(client, DESCRIBE_NS, &answer, &(struct error){0});

    t.is_etcd = code == CLIENT_UNIMPLEMENTED;
    if (code == 0) {
        buffer_printf(&text, "%s", answer->branch);
        t.branch = keep(v, &text);
        /* An address or a certificate may have selected it. */
        if (v->client.database == NULL && answer->database[0] != '\0')
            buffer_printf(&text, "of %s ", answer->database);
    }
    if (v->client.database != NULL)
        buffer_printf(&text, "of %s ", v->client.database);
    buffer_printf(&text, "at %s", client_endpoint(client));
    if (code == 0) {
        add_parent(&text, answer->outside_branch, answer->parent_store);
        client_free_answer(answer);
    }
    t.place = keep(v, &text);
    return t;
}

struct target
target_of_store(const struct invocation *v, struct object_store *store,
                const char *data_dir)
{
    struct target t = {.v = v, .is_store = true};
    struct buffer text = {0};
    struct object_place place;
    const char *url;

    object_find_place(store, NULL);
    if (data_dir == NULL)
        object_find_parent(store, OBJECT_ONCE(DESCRIBE_NS),
                           &(const struct object_parent *){0}, &(struct error){0});
    place = object_place(store);
    buffer_printf(&text, "%s", place.branch);
    t.branch = keep(v, &text);
    buffer_append_slice(&text, place.main_url);
    url = keep(v, &text);
    buffer_printf(&text, "in %s", data_dir != NULL ? data_dir : url);
    add_parent(&text, place.outside_name, place.parent_url);
    t.place = keep(v, &text);
    t.flags = store_flags_text(v, url, data_dir);
    return t;
}

const char *
target_name(const struct target *t, const char *branch)
{
    struct buffer text = {0};

    if (branch == NULL)
        branch = t->branch;
    buffer_printf(&text, "%s%s %s", is_branch(branch) ? "branch " : "",
                  branch != NULL ? branch : "the database", t->place);
    return keep(t->v, &text);
}

/* --- notes beside etcdctl's output -------------------------------------------------- */

bool
notes_are_shown(void)
{
    struct stat out, err;

    return isatty(STDERR_FILENO) || fstat(STDOUT_FILENO, &out) != 0 ||
           fstat(STDERR_FILENO, &err) != 0 || out.st_dev != err.st_dev ||
           out.st_ino != err.st_ino;
}

void
note_deleted(const struct invocation *v, struct client *client, int64_t keys,
             int64_t revision, const char *prefix)
{
    bool has_prefix = prefix != NULL && prefix[0] != '\0';
    struct target t;

    if (keys == 0 || !notes_are_shown())
        return;
    fflush(stdout);
    t = target_of_server(v, client);
    fprintf(stderr, "t4 %s: deleted %" PRId64 " %s from %s, in revision %" PRId64 "\n",
            v->name, keys, keys == 1 ? "key" : "keys", target_name(&t, NULL), revision);
    if (!t.is_etcd)
        fprintf(stderr, "  to undo this: %s%s%s\n",
                target_restore_command(&t, NULL, "--undo", revision),
                has_prefix ? " --prefix=" : "", has_prefix ? shell_word(v, prefix) : "");
}

void
note_destroyed(const struct invocation *v, struct client *client, const char *what,
               const char *advice)
{
    struct target t;

    if (!notes_are_shown())
        return;
    fflush(stdout);
    t = target_of_server(v, client);
    fprintf(stderr, "t4 %s: removed %s from %s\n  this cannot be undone%s%s\n", v->name,
            what, target_name(&t, NULL), t.is_etcd ? "" : "; ", t.is_etcd ? "" : advice);
}

int
note_removed(const struct invocation *v, struct client *client, int status,
             const char *what, const char *advice)
{
    if (status == 0 && isatty(STDERR_FILENO))
        note_destroyed(v, client, what, advice);
    return status;
}

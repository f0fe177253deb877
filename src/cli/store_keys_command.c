/*
 * store_keys_command.c - t4 store keys.  src/fleet/rotation does the work.
 *
 * Threads: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <sys/stat.h>

#include "base/memory.h"
#include "cli/answer_table.h"
#include "cli/commands.h"
#include "cli/given_store.h"
#include "cli/output.h"
#include "format/site.h"
#include "server/fleet_start.h"
#include "server/progress.h"
#include "server/role.h"
#include "server/run.h"
#include "tools/backup/backup.h"

struct keys_flags {
    bool reseal;
    const char *backup, *tmp;
    struct text_list backup_options;
};

enum { OWN_SITE, OTHER_SITE, BACKUPS, N_PLACES };

struct keys_job {
    const struct invocation *v;
    const struct keys_flags *flags;
    struct run_options options;
    struct site_object site;
    bool is_fleet;
    struct key_census census[N_PLACES];
    const char *name[N_PLACES]; /* NULL: it was not examined */
};

static void
show_progress(const struct key_census *c)
{
    progress_show("%" PRIu64 " objects examined, %" PRIu64 " resealed", c->examined,
                  c->resealed);
}

/* --- counting ----------------------------------------------------------------------- */

/* Leaves zeros if there is none, or its key is missing. */
static void
read_site(struct object_store *store, struct site_object *out)
{
    struct buffer text = {0};

    if (object_get(store, slice_str(SITE_KEY), 0, T4_TO_THE_END, OBJECT_TEXT_MAX, NULL,
                   &text, NULL, NULL) != T4_OK ||
        site_decode(buffer_slice(&text), out) != T4_OK)
        memset(out, 0, sizeof *out);
    buffer_free(&text);
}

static t4_status
count_site(struct keys_job *j, struct key_census *c, struct object_store *store,
           bool is_catalog, struct site_object *site, struct error *error)
{
    read_site(store, site);
    if (is_catalog)
        return census_add_fleet(c, &j->options.set, store, site_follows(site),
                                j->flags->tmp, error);
    return seal_covers(object_url(store)) ? census_add(c, store, "main", error) : T4_OK;
}

static t4_status
enter_catalog(const char *url, const struct object_options *o,
              struct object_store **store, struct error *error)
{
    char *below = catalog_url_below(url, FLEET_CATALOG);
    t4_status status;

    object_close(*store);
    *store = NULL;
    status = object_open(below, o, store, error);
    mem_free(below);
    return status;
}

static t4_status
count_own(struct keys_job *j, const char *url, struct error *error)
{
    const struct object_options o = backends_object_options(&j->options.backends);
    struct key_census *c = &j->census[OWN_SITE];
    struct object_store *store = NULL;
    t4_status status = object_open(url, &o, &store, error);

    j->name[OWN_SITE] = "this store";
    j->is_fleet = status == T4_OK && fleet_has_prefix(store);
    if (status == T4_OK)
        status = j->is_fleet
                     ? enter_catalog(url, &o, &store, error)
                     : backends_prepare_store(&j->options.backends, &o, &store, error);
    if (status == T4_OK)
        status = count_site(j, c, store, j->is_fleet, &j->site, error);
    if (status == T4_OK && c->examined + c->unknown.n == 0) {
        error_set(error, T4_E_INVALID, "%s does not name a sealed store",
                  object_url(store));
        status =
            error_hint(error, "give its keys with --object-store-encryption-key-file");
    }
    object_close(store);
    return status;
}

/* It only reads there.  That site's servers may not have our current key yet. */
static void
count_other(struct keys_job *j)
{
    struct key_census *c = &j->census[OTHER_SITE];
    struct object_store *store = NULL;
    struct error error = {0};
    const char *url;
    t4_status status;

    if (j->options.set.standby.source == NULL && j->site.counter == 0)
        return;
    j->name[OTHER_SITE] = site_follows(&j->site) ? "the primary" : "the standby";
    status = role_other_url(&j->options, &j->site, &url, &error);
    if (status == T4_OK)
        status = role_open_other(&j->options, url, &store, &error);
    if (status == T4_OK && j->is_fleet && fleet_has_prefix(store))
        status = enter_catalog(url, &j->options.other_site, &store, &error);
    /* Without seal+ in its URL, a sealed store would pass for one that needs no key. */
    if (status == T4_OK && !seal_covers(url)) {
        struct buffer text = {0};

        status = object_get(store, slice_str(CLUSTER_KEY), 0, T4_TO_THE_END,
                            OBJECT_TEXT_MAX, NULL, &text, NULL, &error);
        buffer_free(&text);
    }
    if (status == T4_OK)
        status = count_site(j, c, store, j->is_fleet, &(struct site_object){0}, &error);
    if (status != T4_OK)
        census_add_unknown(c, "its store", &error);
    object_close(store);
}

static void
count_backups(struct keys_job *j, const char *fleet_url)
{
    char *url = seal_copy_url(fleet_url, j->flags->backup, false);
    struct backup_options o = {.set = &j->options.set, .url = url};
    struct key_census *c = &j->census[BACKUPS];
    struct error error = {0};
    struct backup *b;
    t4_status status =
        given_second_store(j->v, &j->options, "backup-plugin-option",
                           &j->flags->backup_options, url, &o.objects, &error);

    j->name[BACKUPS] = "the backups";
    if (status == T4_OK) {
        if ((status = backup_open(&o, &b, &error)) == T4_OK)
            status = backup_count_keys(b, c, &error);
        backup_close(b, &(struct backup_result){0});
    }
    if (status != T4_OK)
        census_add_unknown(c, "their store", &error);
    mem_free(url);
}

/* --- output ------------------------------------------------------------------------- */

static void
print_key_use(struct cells *table, const struct key_use *k, const char *state)
{
    if (for_people()) {
        cells_add(table, "%s", k->id);
        cells_add(table, "%s", state);
        cells_add(table, "%" PRIu64, k->objects);
        cells_add(table, "%" PRIu64, k->in_branches);
        cells_add(table, "%s", size_text(k->bytes).text);
    } else if (!PRINT_FACTS(TEXT_FACT("key", k->id), TEXT_FACT("state", state),
                            NUMBER_FACT("objects", k->objects),
                            NUMBER_FACT("in_branches", k->in_branches),
                            NUMBER_FACT("bytes", k->bytes),
                            TEXT_FACT("needed_by", k->users.text))) {
        printf("%-16s  %-7s  %9" PRIu64 "  %11" PRIu64 "  %14" PRIu64 "\n", k->id, state,
               k->objects, k->in_branches, k->bytes);
    }
}

static void
add_use(struct key_use *sum, const struct key_use *k)
{
    sum->objects += k->objects;
    sum->in_branches += k->in_branches;
    sum->bytes += k->bytes;
}

/* Returns no objects if an earlier place than `first` has that key, and so its row. */
static struct key_use
sum_of_old(const struct keys_job *j, const char *id, int first)
{
    struct key_use sum = {0};

    for (int place = 0; place < N_PLACES; place++)
        for (size_t i = 0; i < j->census[place].n_old; i++) {
            if (strcmp(j->census[place].old[i].id, id) != 0)
                continue;
            if (place < first)
                return sum;
            add_use(&sum, &j->census[place].old[i]);
            name_list_add(&sum.users, j->name[place]);
        }
    snprintf(sum.id, sizeof sum.id, "%s", id);
    return sum;
}

static void
print_table(const struct keys_job *j)
{
    struct key_use current = j->census[OWN_SITE].current, unknown = {.id = "?"};
    struct cells table = {0};

    if (for_pipes())
        printf("%-16s  %-7s  %9s  %11s  %14s\n", "KEY", "STATE", "OBJECTS", "IN BRANCHES",
               "BYTES");
    for (int place = OWN_SITE + 1; place < N_PLACES; place++)
        if (strcmp(j->census[place].current.id, current.id) == 0)
            add_use(&current, &j->census[place].current);
    if (current.id[0] != '\0')
        print_key_use(&table, &current, "current");
    for (int place = 0; place < N_PLACES; place++) {
        const struct key_census *c = &j->census[place];

        /* A site with keys of its own, or one that has not put the new key first. */
        if (c->current.objects > 0 && strcmp(c->current.id, current.id) != 0) {
            struct key_use theirs = c->current;

            name_list_add(&theirs.users, j->name[place]);
            print_key_use(&table, &theirs, "needed");
        }
        for (size_t i = 0; i < c->n_old; i++) {
            struct key_use sum = sum_of_old(j, c->old[i].id, place);

            if (sum.objects > 0)
                print_key_use(&table, &sum, "needed");
        }
        if (c->unknown.n > 0)
            name_list_add(&unknown.users, j->name[place]);
    }
    if (unknown.users.n > 0)
        print_key_use(&table, &unknown, "unknown");
    if (for_people())
        cells_print_columns(&table, (const char *[]){"KEY", "STATE", "OBJECTS",
                                                     "IN BRANCHES", "SIZE", NULL});
    fflush(stdout);
}

/* Returns the exit status.  The site that a promotion has replaced may be gone for good. */
static int
print_remarks(struct keys_job *j)
{
    int result = EXIT_OK;

    for (int place = 0; place < N_PLACES; place++) {
        struct key_census *c = &j->census[place];

        for (size_t i = 0; i < c->n_old; i++)
            fprintf(stderr, "t4 store keys: key \"%s\" is still in use in %s: %s\n",
                    c->old[i].id, j->name[place], name_list_closed(c->old[i].users).text);
        if (c->unknown.n == 0)
            continue;
        error_wrap(&c->failure, "it is unknown which keys are in use in %s (%s)",
                   j->name[place], name_list_closed(c->unknown).text);
        complain(j->v, &c->failure, EXIT_FAILED);
        if (place != OTHER_SITE || j->options.set.standby.source != NULL)
            result = EXIT_FAILED;
    }
    if (j->census[OWN_SITE].left_to_servers > 0)
        fputs(
            "t4 store keys: a lock or manifest still has an old key, and only its server "
            "may rewrite it\n  run the command again later, or restart that server\n",
            stderr);
    if (j->census[OWN_SITE].outside.n > 0)
        fprintf(stderr,
                "t4 store keys: outside branches (%s) need these keys too, a new one "
                "before --reseal; the list does not cover their own stores\n",
                name_list_closed(j->census[OWN_SITE].outside).text);
    if (j->census[OWN_SITE].has_parent)
        fputs("t4 store keys: this outside branch also needs the keys of its parent's "
              "store, which the list does not cover\n",
              stderr);
    /* A store has no record of those who read it. */
    if (j->census[OWN_SITE].has_several_keys && j->name[OTHER_SITE] == NULL)
        fputs("t4 store keys: the list covers no standby; if there is one, add "
              "--standby-of=URL\n",
              stderr);
    if (j->census[OWN_SITE].has_several_keys && j->is_fleet && j->name[BACKUPS] == NULL)
        fputs("t4 store keys: the list covers no backups; if there are any, add "
              "--backup=URL\n",
              stderr);
    return result;
}

/* --- the command -------------------------------------------------------------------- */

static int
count(struct keys_job *j, const char *url)
{
    const struct keys_flags *f = j->flags;
    struct error error = {0};
    t4_status status;

    for (int place = 0; place < N_PLACES; place++)
        j->census[place] = (struct key_census){.reseal = f->reseal && place != OTHER_SITE,
                                               .finds_outside = place == OWN_SITE,
                                               .progress = show_progress};
    progress_begin(
        "store keys",
        f->reseal ? "run the same command again to resume" : "nothing was changed", NULL);
    status = count_own(j, url, &error);
    if (status == T4_OK)
        count_other(j);
    if (status == T4_OK && f->backup != NULL)
        count_backups(j, url);
    progress_end();
    if (status != T4_OK)
        return complain(j->v, &error, EXIT_FAILED);
    print_table(j);
    return print_remarks(j);
}

static int
keys(struct invocation *v)
{
    const struct keys_flags *f = v->flags;
    struct keys_job j = {.v = v, .flags = f};
    struct buffer url = {0};
    int result;

    if (f->backup != NULL && !backends_is_url(f->backup))
        return misused(v, "write it as s3://bucket/prefix or file:///path",
                       "--backup is not a URL");
    umask(077);
    result = given_store_find(v, !f->reseal, &j.options, &url);
    if (result == EXIT_OK)
        result = count(&j, (const char *)url.data);
    for (int place = 0; place < N_PLACES; place++)
        census_free(&j.census[place]);
    run_options_free(&j.options);
    buffer_free(&url);
    return result;
}

static const struct flag keys_flags[] = {
    SHOWN_SETTING("object-store", "URL", "the sealed store of a database or a fleet"),
    SWITCH(keys_flags, reseal, "reseal",
           "first rewrite old objects with the current key, in the store and in the "
           "backups"),
    SHOWN_SETTING("standby-of", "URL", "also examine the other site's store"),
    SHOWN_SETTING("standby-plugin-option", "PLUGIN.NAME=VALUE",
                  "a setting for that store"),
    FLAG(keys_flags, backup, "backup", TEXT, "URL", "also examine the fleet's backups"),
    FLAG(keys_flags, backup_options, "backup-plugin-option", LIST, "PLUGIN.NAME=VALUE",
         "a setting for their store", .variable = "T4_BACKUP_PLUGIN_OPTION",
         .only_with = "backup"),
    SHOWN_SETTING("database-key-dir", "DIR", "the seal keys of a fleet's databases"),
    FLAG(keys_flags, tmp, "tmp", PATH, "DIR", "directory for temporary files",
         .default_text = "/tmp", .variable = "TMPDIR"),
    FLAGS_END,
};

const struct command store_keys_command = {
    .name = "keys",
    .what = "list the keys that a sealed store needs",
    .usage = "--object-store=seal+URL [--reseal] [--FLAG=VALUE]...",
    .text =
        "The list covers all checkpoints and branches, and all databases of a fleet.\n"
        "Servers may be running. The exit status is 1 if a database, or a copy that you\n"
        "name, cannot be examined.\n",
    .flags = keys_flags,
    .flags_bytes = sizeof(struct keys_flags),
    .takes = TAKES_SETTINGS,
    .unused = "object-store-timeout",
    .run = keys,
};

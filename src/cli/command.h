/*
 * command.h - the definition of a command: flags, arguments, help and handler.
 *
 * Each command has one such table, in the file that implements it. The table drives
 * parsing (words.h), help, typo suggestions and shell completion.
 *
 * Threads: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_COMMAND_H
#define CLI_COMMAND_H

#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include "base/buffer.h"
#include "base/error.h"

/* --- flags --------------------------------------------------------------------------------- */

enum flag_type {
    FLAG_SWITCH,   /* bool */
    FLAG_NUMBER,   /* int64_t */
    FLAG_ID,       /* int64_t, written in hexadecimal: a lease */
    FLAG_DURATION, /* int64_t, nanoseconds */
    FLAG_CHOICE,   /* int64_t: its index in `valid` */
    FLAG_TEXT,     /* const char * */
    FLAG_SECRET,   /* const char *; wiped from the argument list */
    FLAG_PATH,     /* const char *, not empty */
    FLAG_NAME,     /* the same, for other text: an empty one would remove a guard */
    FLAG_LIST,     /* struct text_list: each use appends */
    FLAG_SETTING,  /* a flag of t4 run, repeated in this command's help */
};

struct text_list {
    const char **text;
    size_t n;
};

struct flag {
    const char *name; /* without dashes; NULL ends a table */
    char letter;      /* -w; or 0 */
    enum flag_type type;
    size_t offset;            /* of its member, in the struct that the flags fill in */
    const char *argument;     /* stands for the value in the help; NULL: a switch */
    const char *default_text; /* read like a value; NULL: the member stays 0 */
    const char *valid;        /* "json|text", a range like "1 to 64", or NULL */
    const char *help;         /* NULL hides the flag */
    const char *variable;     /* read if the flag is absent; or NULL */
    /*
     * Names of other flags, separated by spaces; or NULL. This flag has an effect only with
     * one of the former, and with none of the latter. Otherwise the user gets a warning.
     */
    const char *only_with, *not_with;
};

/*
 * Table rows: FLAG(struct, member, "name", TYPE, "ARGUMENT", "help") and SWITCH(struct,
 * member, "name", "help"). Other members may follow, as in .valid = ...
 */
#define FLAG(in, member, name_, type_, argument_, help_, ...)                            \
    {                                                                                    \
        .name = name_, .type = FLAG_##type_, .offset = offsetof(struct in, member),      \
        .argument = argument_, .help = help_, __VA_ARGS__                                \
    }
#define SWITCH(in, member, name_, help_, ...)                                            \
    {                                                                                    \
        .name = name_, .type = FLAG_SWITCH, .offset = offsetof(struct in, member),       \
        .help = help_, __VA_ARGS__                                                       \
    }
/* Lists one of t4 run's flags in this command's help. */
#define SHOWN_SETTING(name_, argument_, help_)                                           \
    {                                                                                    \
        .name = name_, .type = FLAG_SETTING, .argument = argument_, .help = help_        \
    }
#define FLAGS_END                                                                        \
    {                                                                                    \
        .name = NULL                                                                     \
    }

/* --- commands ------------------------------------------------------------------------------ */

#define ANY_NUMBER 1000000

/* Flags that it takes besides its own, and what it does with them. */
enum command_takes {
    TAKES_CLIENT_FLAGS = 1, /* client_flags */
    PRINTS_TABLE = 2,       /* and --write-out=table, but not protobuf: as etcdctl does */
    TAKES_SETTINGS = 4,     /* flags of t4 run, for run_options_make() */
    TAKES_SECRETS = 8,      /* a stray argument may be a password: never repeat it */
    PRINTS_KEYS = 16,       /* in simple output, so --hex applies */
    LIKE_ETCDCTL = 32,      /* the last of a repeated flag wins; others refuse it */
    DROPS_ARGUMENTS = 64,   /* beyond `most`, as etcdctl does; with a warning */
    OPENS_DATABASE = 128,   /* without a server, so it reads the settings for writing */
    PRINTS_IDS = 256,       /* in JSON, so --hex applies */
    PARSES_ITSELF = 512,    /* it gets all words as arguments, flags too */
    HAS_OWN_FORMS = 1 << 16, /* no fields or protobuf; ETCDCTL_WRITE_OUT does not apply */
    GIVES_ADVICE = 1 << 17,  /* with --json, its sentences go to standard error */
    NAMES_FLAGS = 1024,      /* an unknown flag is an argument */
};

struct invocation;
struct client_session;
struct given_setting;

struct command {
    const char *name;  /* one word: "lease", or its subcommand "grant" */
    const char *alias; /* another word for it; or NULL */
    const char *what;  /* a line, for lists of commands */
    /* The synopsis after the name, with one line per form. */
    const char *usage;
    const char *text;         /* more for the help; or NULL */
    const struct flag *flags; /* NULL: it has none of its own */
    size_t flags_bytes;       /* of the struct that they fill in */
    unsigned takes;           /* enum command_takes */
    /*
     * Names separated by spaces, in which * matches anything; or NULL. TAKES_SETTINGS reads
     * only the settings that open a store, the SHOWN_SETTINGs and `settings`. Any other
     * setting gets a warning, as does a flag of a shared table that `unused` lists.
     * If it lists "database", that flag is refused instead, and so is a listed "branch".
     */
    const char *settings, *unused;
    int least, most; /* number of positional arguments */
    /* One of these.  Both return the exit status. */
    int (*run)(struct invocation *v);
    int (*ask)(struct client_session *s); /* a client's command */
    /* Or a NULL-terminated list of subcommands. */
    const struct command *const *subcommand;
};

/* --- running ------------------------------------------------------------------------------- */

/* Allocations that are freed together. They may hold secrets, so freeing wipes them. */
struct pool {
    struct pool_piece {
        void *at;
        size_t n;
    } * piece;
    size_t n;
};
void *pool_alloc(struct pool *p, size_t n); /* zeroed */
char *pool_printf(struct pool *p, const char *format, ...)
    __attribute__((format(printf, 2, 3), nonnull(2)));
char *pool_copy(struct pool *p, struct t4_slice bytes); /* adds a NUL */
void pool_free(struct pool *p);

/* Those of every client command: client_flags in words.h. */
struct client_flags {
    const char *context, *endpoints;
    const char *database, *branch; /* named_branch() also knows the setting --branch */
    int64_t command_timeout_ns, dial_timeout_ns, keepalive_time_ns, keepalive_timeout_ns;
    int64_t max_request_bytes, max_receive_bytes;
    int64_t write_out; /* enum answer_form */
    bool json, hex, debug, insecure_transport, skip_verify;
    const char *cacert, *cert, *key, *key_password_file;
    const char *user, *password, *password_file, *token, *token_file;
    bool kubeadm;
    const char *kubeadm_dir;
    struct tls_client *tls; /* loaded from the files above */
    /* Dummy targets for refused and ignored flags. */
    const char *absent;
    bool ignored;
};

/* A parsed command line. */
struct invocation {
    const struct command *command;
    char name[48];     /* "lease grant" */
    const void *flags; /* the struct that the command's flags have filled in */
    struct client_flags client;
    /* A bit for each row of command->flags, and of client_flags: flag_given(). */
    uint64_t given, client_given;
    uint64_t typed, client_typed; /* the same, without those set by variables */
    const char **word;            /* positional arguments */
    int n;
    struct given_setting *setting; /* of t4 run: for run_options_make() */
    size_t n_settings;
    const struct settings_file *settings_file; /* or NULL */
    const struct context *context;             /* the one that applies, or NULL */
    uint64_t from_context; /* the rows of client_flags that it has set */
    bool wants_all_help;
    bool is_etcdctl; /* by the program's name, or etcdutl: all take the client flags */
    bool branch_is_argument; /* see named_branch.h */
    char *const *environment;
    struct pool *pool;
};

/* Finds the command in `program`, parses its arguments and runs it. */
int command_run(const struct command *program, int argc, char *const *argv,
                char *const *environment);
/*
 * Sets v->command and v->name from the leading words, and returns how many it consumed.
 * Client flags among them are moved to before[].
 */
int command_find(struct invocation *v, const struct command *program, int argc,
                 char *const *argv, char **before, int *n_before);

/* Was the program started under one of these names?  Spaces separate them. */
bool program_is_named(const char *names);

/* Was it given --json, or --write-out=json? */
bool wants_json(const struct invocation *v);
/* Prints `json` as a line of standard output, and frees it. */
void print_json(struct buffer *json);

/* Prints the error and its hint on standard error. Returns `status`. */
int complain(const struct invocation *v, const struct error *error, int status);
/* Only its second line, for a command whose first line is etcdctl's. */
void print_hint(const struct error *error);
/* remedy.c: what to do about one of etcd's errors, which have no hints; or NULL. */
const char *remedy_for(const struct error *error);
/* Like complain(), for a usage error. Returns EXIT_USAGE. */
int misused(const struct invocation *v, const char *hint, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/* Prints a warning on standard error. */
void command_warn(const struct invocation *v, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

/* suggest.c: reports that `word` is no subcommand of v->command. Returns EXIT_USAGE. */
int refuse_command(const struct invocation *v, const char *word);

/* --- help.c -------------------------------------------------------------------------------- */

/*
 * Prints the help for v->command: one screen on a terminal, and otherwise all of it. An empty
 * v->name means the whole program.
 */
void command_help(FILE *out, const struct invocation *v);
/*
 * Prints one tab-separated line per flag: flag, argument, variable, default, valid
 * values, letter, "own" or "client", help. For t4 run, see run_options_table().
 */
void command_table(FILE *out, const struct invocation *v);

#endif

/*
 * sandbox.h - what the files of the Lua plugin share.  README.md explains the design.
 *
 * Code that runs inside the sandbox can be left by a long jump at any allocation or
 * charge.  It must hold no lock, and no memory outside the arena.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef LUA_SANDBOX_H
#define LUA_SANDBOX_H

#include <lauxlib.h>
#include <lua.h>
#include <pthread.h>
#include <setjmp.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdnoreturn.h>

#include "arena.h"
#include "t4_plugin.h"

#define SANDBOX_API 1
#define MAX_EXACT 9007199254740991.0 /* 2^53 - 1: above it, integers share a double */

enum {
    SANDBOX_DEPTH = 64,     /* nested C functions that call Lua; bounds the C stack */
    HOST_FUEL = 500,        /* for one database operation */
    CONTEXT_FUEL = 20,      /* for other calls of the host */
    WARNINGS_MAX = 8,       /* different ones in a run */
    POSITION_MAX = 1 << 29, /* in a string or a table */
    FAILED_PRECONDITION = 9 /* the default gRPC code of a refusal */
};

/* Slots of the Lua registry. */
enum {
    SLOT_GLOBALS = 1, /* the names that every module starts with */
    SLOT_ARRAY,       /* the metatable that marks JSON arrays */
    SLOT_NUMBER,      /* the metatable of exact numbers */
    SLOT_MODULES,     /* name -> what require returns; false while it loads */
    SLOT_MAIN,        /* the globals of the module itself */
    SLOT_ENTRIES,     /* t4_run.entry -> a function, or a trigger's declaration */
    SLOT_TRIGGERS,    /* name -> declaration */
    SLOT_READ_ONLY    /* name of a function -> true */
};

/* The plugin's state, which is its watchdog thread. */
struct watchdog {
    const struct t4_host *host;
    pthread_mutex_t lock;
    pthread_cond_t wake;
    pthread_t thread;
    bool started, stopping; /* [lock] */
    struct t4_vm *vms;      /* [lock] those that have a signal */
    atomic_bool asleep;
    _Atomic uint64_t quiet_until[64]; /* by the hash of a warning: see sandbox_warn() */
};

/* A copy of the used part of the arena. */
struct t4_program {
    size_t len;
    char *image; /* follows this struct, at the start of a cache line */
};

struct t4_vm {
    const struct t4_host *host;
    struct watchdog *watchdog;
    int signal;
    struct arena *arena;
    lua_State *L;            /* in the arena, at the same address in every image */
    struct t4_program *base; /* the libraries, without a module */
    uint64_t random;         /* outside the image, so that runs get different numbers */

    /* The current compile() or run(); one of the first two is NULL. */
    const struct t4_compile *compile;
    const struct t4_run *run;
    struct t4_call *call;
    struct t4_outcome *outcome;
    struct t4_script_limits limits;
    int64_t fuel;
    int64_t poll_below;              /* check the clock when the fuel falls below this */
    int depth;                       /* up to SANDBOX_DEPTH */
    int requiring;                   /* nested calls of require */
    uint32_t warnings[WARNINGS_MAX]; /* the hashes of those that were logged */
    int n_warnings;
    /* The latest results of kv.value.  The string is only compared by its address. */
    const char *last_value;
    double last_mod;
    sigjmp_buf exit;
    char message[2048], trace[1024];

    /* Shared with the signal handler. */
    volatile uint64_t check_cpu_at, cpu_start;
    volatile uint32_t pending; /* T4_END_*: stop as soon as it is safe */
    volatile bool jumped_from_handler;
    atomic_bool outside; /* in code that must not be interrupted */

    /* Shared with the watchdog. */
    atomic_ulong epoch; /* odd while a script runs */
    atomic_int thread_id;
    unsigned long seen_epoch; /* [watchdog's lock] */
    struct t4_vm *next;       /* [watchdog's lock] */
};

static inline struct t4_vm *
vm_of(lua_State *L)
{
    void *vm;

    lua_getallocf(L, &vm);
    return vm;
}

/* --- limits.c ----------------------------------------------------------------------- */

/*
 * Restores the program and runs `body` within the limits.  Without a program, it creates
 * the interpreter.  After a failure the interpreter is unusable until the next restore.
 */
void sandbox_execute(struct t4_vm *vm, struct t4_call *call,
                     const struct t4_program *program,
                     const struct t4_script_limits *limits, lua_CFunction body,
                     struct t4_outcome *outcome);
/* End the script with a T4_END_*.  Nothing can catch that. */
noreturn void sandbox_stop(struct t4_vm *vm, uint32_t end);
noreturn void sandbox_stop_with_message(lua_State *L, uint32_t end); /* on the stack */
/* Raises a Lua error.  The format is lua_pushfstring()'s. */
noreturn void sandbox_error(lua_State *L, const char *format, ...);
/* Reports input that has no effect.  It costs no fuel, so the script behaves as before. */
void sandbox_warn(lua_State *L, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Charges fuel for work that is about to be done.  May end the script. */
void sandbox_charge(lua_State *L, uint64_t fuel);
/* Surround every call from C that can run Lua code. */
void sandbox_nest(lua_State *L);
void sandbox_unnest(lua_State *L);
void sandbox_call(lua_State *L, int n_args, int n_results);
/* Surround code that may hold locks or memory.  A bad status ends the script. */
void sandbox_leave(struct t4_vm *vm);
void sandbox_return(struct t4_vm *vm, t4_status status);
bool sandbox_handle_signal(int signal);

/* --- watchdog.c --------------------------------------------------------------------- */

void watchdog_init(struct watchdog *w, const struct t4_host *host);
void watchdog_destroy(struct watchdog *w);
bool watchdog_add(struct watchdog *w, struct t4_vm *vm);
void watchdog_remove(struct watchdog *w, struct t4_vm *vm);
void watchdog_wake(struct watchdog *w);

/* --- values.c ----------------------------------------------------------------------- */

/* A growing string.  It occupies one stack slot, which keeps its memory alive. */
struct text {
    int slot;
    char *bytes;
    size_t len, size;
    char small[256];
};
void text_start(struct text *t, lua_State *L);
void text_add(struct text *t, lua_State *L, const char *bytes, size_t n);
void text_push(const struct text *t, lua_State *L);

/* The length of the valid UTF-8 character at s, or 0.  n > 0. */
size_t utf8_length(const uint8_t *s, size_t n);
/* Copies as much as fits, with \xNN for control characters and invalid UTF-8. */
size_t copy_printable(char *out, size_t size, struct t4_slice in);

enum { NUMBER_MAX = 32 };
bool is_integer(double n); /* and exact */
/* Writes a text that reads back as the same number. */
size_t format_number(char out[NUMBER_MAX], double n);
/* `what` names the value at index i in the error. */
int64_t check_integer(lua_State *L, int i, const char *what);
/* An exact number is a userdata that holds its JSON text.  Scripts see no other userdata. */
static inline bool
is_exact_number(lua_State *L, int i)
{
    return lua_type(L, i) == LUA_TUSERDATA;
}
/* Replaces a number at index i, also an exact one, with its text. */
struct t4_slice check_bytes(lua_State *L, int i, const char *what);
struct t4_slice to_slice(lua_State *L, int i);
void push_slice(lua_State *L, struct t4_slice s);
void push_slices(lua_State *L, const struct t4_slice *s, size_t n); /* as an array */
/* The length of the table at index i, at most POSITION_MAX. */
int check_length(lua_State *L, int i);
/* Set a field of the table on top of the stack. */
void set_slice(lua_State *L, const char *name, struct t4_slice s);
void set_number(lua_State *L, const char *name, int64_t n);
/* Pushes a field without running metamethods; false if it is nil.  table > 0. */
bool push_field(lua_State *L, int table, const char *name);
/* The index of the string at i in the NULL-terminated list; else an error. */
int check_choice(lua_State *L, int i, const char *what, const char *const *choices);
/*
 * Pushes one value for each name from the optional table at index i, so that they follow
 * it on the stack.  An unknown option is an error.
 */
void unpack_options(lua_State *L, int i, const char *const *names);
/* Pushes and returns the range_end of a prefix, and makes an empty prefix a valid key. */
struct t4_slice push_prefix_end(lua_State *L, struct t4_slice *prefix);

/* --- the libraries.  Each *_open() adds to the table at index 1. -------------------- */

void lib_add(lua_State *L, const char *library, const luaL_Reg *functions);
/* A function that t4 adds to Lua.  Unlike Lua's own, it warns of surplus arguments. */
struct host_function {
    const char *name; /* "kv.get"; NULL ends a list */
    lua_CFunction call;
    int most;         /* arguments, or VARIADIC */
    bool has_options; /* as its last argument */
};
enum { VARIADIC = POSITION_MAX };
void lib_add_host(lua_State *L, const char *library, const struct host_function *list);
/* NULL if the value at index i is something else. */
const struct host_function *to_host_function(lua_State *L, int i);
void lib_set_index(lua_State *L, const char *library, lua_CFunction index);
void base_open(lua_State *L);
/* Pushes the value at index i > 0 as a string.  Never shows an address. */
void push_tostring(lua_State *L, int i);
void sort_open(lua_State *L);
/* Pushes an array of the keys of the table at index i > 0, in order; returns its length. */
int push_sorted_keys(lua_State *L, int i);
void string_open(lua_State *L);
void bytes_open(lua_State *L);

void json_open(lua_State *L);
void json_push_array(lua_State *L, size_t n);
enum { JSON_STRICT = 1, JSON_EXACT = 2 }; /* the options of json.decode */
/* Pushes the value.  False: pushes what is wrong with the text. */
bool json_push_decoded(lua_State *L, struct t4_slice text, unsigned options);
struct t4_slice json_push_encoded(lua_State *L, int i);

void kv_open(lua_State *L);
void push_row(lua_State *L, const struct t4_row *row);
void set_lease(lua_State *L, int64_t id);

void context_open(lua_State *L);
const struct t4_run *host_run(lua_State *L); /* an error while a module loads */
struct t4_session *host_enter(lua_State *L, bool supported, uint64_t fuel);
struct t4_caller host_caller(lua_State *L);
int64_t host_revision(lua_State *L);
/* Charges fuel and calls the host.  sandbox_return() must follow. */
#define HOST_BEGIN(L, fuel, function, ...)                                               \
    __extension__({                                                                      \
        const struct t4_script_host *table = host_run(L)->host;                          \
        struct t4_session *session = host_enter(L, table->function != NULL, fuel);       \
        table->function(session, ##__VA_ARGS__);                                         \
    })
#define HOST(L, fuel, ...) sandbox_return(vm_of(L), HOST_BEGIN(L, fuel, __VA_ARGS__))

/* --- module.c, trigger.c, lint.c ---------------------------------------------------- */

void module_open(lua_State *L);
int module_compile(lua_State *L);
int module_run(lua_State *L);
/* Pops a value, and returns its t4_run.entry. */
uint32_t module_add_entry(lua_State *L);
/* An error unless the module is loading.  False while one of its dependencies loads. */
bool module_may_declare(lua_State *L, const char *function);
int trigger_declare(lua_State *L);
void trigger_report_all(lua_State *L);
void trigger_run(lua_State *L); /* its declaration is the only value on the stack */
/* Pushes the function of the declaration on top of the stack, and returns its flags. */
uint32_t trigger_push_call(lua_State *L);
void lint_module(lua_State *L);

#endif

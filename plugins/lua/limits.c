/*
 * limits.c - runs code in the sandbox, and stops it at a limit.
 *
 * Fuel is charged by the interpreter's count hook, by the allocator, and by every C
 * function.  Charging also checks the clock now and then.  Some single instructions are
 * slow, such as comparing two long strings, so the watchdog's signal checks it too.
 *
 * A script is stopped by a long jump, not by a Lua error.  So pcall cannot catch it, and
 * LuaJIT never sees a failed allocation.  The next run restores the broken interpreter.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <inttypes.h>
#include <link.h>
#include <luajit.h>
#include <signal.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "sandbox.h"

enum {
    HOOK_INSTRUCTIONS = 250,
    POLL_FUEL = 4096,
    /* Reading the CPU clock is a system call, so a run's first moments are not counted. */
    UNCOUNTED_NS = 500000,
    TRACE_LEVELS = 12
};

/* With any other TLS model, an access may allocate, which a signal handler must not. */
static _Thread_local struct {
    struct t4_vm *volatile running;
    int id, unblocked_signal;
} thread __attribute__((tls_model("initial-exec")));

static uintptr_t luajit_start, luajit_end; /* its machine code */

void
sandbox_stop(struct t4_vm *vm, uint32_t end)
{
    sandbox_leave(vm);
    vm->outcome->end = end;
    siglongjmp(vm->exit, 1);
}

static void
keep_message(struct t4_vm *vm)
{
    if (lua_type(vm->L, -1) == LUA_TSTRING)
        copy_printable(vm->message, sizeof vm->message, to_slice(vm->L, -1));
    else
        snprintf(vm->message, sizeof vm->message, "the script raised a %s as an error",
                 luaL_typename(vm->L, -1));
}

void
sandbox_stop_with_message(lua_State *L, uint32_t end)
{
    keep_message(vm_of(L));
    sandbox_stop(vm_of(L), end);
}

/* Finds the next Lua function on the call stack, from *level on. */
static bool
next_frame(lua_State *L, int *level, lua_Debug *frame)
{
    while (*level < TRACE_LEVELS && lua_getstack(L, (*level)++, frame))
        if (lua_getinfo(L, "Sl", frame) && frame->currentline > 0)
            return true;
    return false;
}

void
sandbox_error(lua_State *L, const char *format, ...)
{
    lua_Debug frame;
    int level = 0;
    va_list args;

    if (next_frame(L, &level, &frame))
        lua_pushfstring(L, "%s:%d: ", frame.short_src, frame.currentline);
    else
        lua_pushliteral(L, "");
    va_start(args, format);
    lua_pushvfstring(L, format, args);
    va_end(args);
    lua_concat(L, 2);
    lua_error(L);
    __builtin_unreachable();
}

/* Writes "module:line: " for the running code, if that is known. */
static size_t
locate(lua_State *L, char *out, size_t size)
{
    const struct t4_run *run = vm_of(L)->run;
    int level = 0, top = lua_gettop(L), line = 0;
    lua_Debug frame;

    if (next_frame(L, &level, &frame)) {
        line = frame.currentline;
    } else if (run != NULL) { /* a tail call leaves no frame */
        lua_rawgeti(L, LUA_REGISTRYINDEX, SLOT_ENTRIES);
        lua_rawgeti(L, -1, (int)run->entry);
        if (lua_istable(L, -1))
            trigger_push_call(L);
        if (lua_isfunction(L, -1) && lua_getinfo(L, ">S", &frame))
            line = frame.linedefined;
        lua_settop(L, top);
    }
    return line > 0 ? (size_t)snprintf(out, size, "%s:%d: ", frame.short_src, line) : 0;
}

/*
 * The host sends a trigger's log to the operator, but a function's only to its caller, who
 * may never read it.  So a function's warning also goes to the server's log, once a minute.
 */
void
sandbox_warn(lua_State *L, const char *format, ...)
{
    struct t4_vm *vm = vm_of(L);
    const struct t4_run *run = vm->run;
    _Atomic uint64_t *quiet_until;
    uint32_t hash = 0;
    char text[320];
    va_list args;
    size_t n;

    if (run == NULL || run->host->log == NULL || vm->n_warnings == WARNINGS_MAX)
        return;
    n = locate(L, text, sizeof text);
    va_start(args, format);
    vsnprintf(text + n, sizeof text - n, format, args);
    va_end(args);
    for (n = 0; text[n] != '\0'; n++)
        hash = hash * 31 + (uint8_t)text[n];
    for (int i = 0; i < vm->n_warnings; i++)
        if (vm->warnings[i] == hash)
            return;
    vm->warnings[vm->n_warnings++] = hash;

    sandbox_leave(vm);
    quiet_until = &vm->watchdog->quiet_until[hash % 64];
    if (run->n_changes == 0 && vm->host->now_ns() >= *quiet_until) {
        *quiet_until = vm->host->now_ns() + UINT64_C(60000000000);
        vm->host->log(vm->host, T4_LOG_WARN, text);
    }
    sandbox_return(vm, run->host->log(run->session, T4_LOG_WARN,
                                      (struct t4_slice){(uint8_t *)text, n}));
}

/* Only reads the call stack, and returns the length of the trace.  Not safe in a signal. */
static size_t
keep_frames(struct t4_vm *vm)
{
    size_t n = 0;
    lua_Debug frame;

    for (int level = 0; n < sizeof vm->trace && next_frame(vm->L, &level, &frame);)
        n += (size_t)snprintf(vm->trace + n, sizeof vm->trace - n, "%s%s:%d",
                              n > 0 ? ", called from " : "", frame.short_src,
                              frame.currentline);
    return n;
}

/* The interpreter must be in a hook or a C function, not in the allocator or a signal. */
static void
keep_trace(struct t4_vm *vm)
{
    size_t n = keep_frames(vm);

    if (n == 0 && (n = locate(vm->L, vm->trace, sizeof vm->trace)) > 0)
        vm->trace[n - strlen(": ")] = '\0';
}

/* The handler of uncaught errors.  It runs before the stack unwinds. */
static int
on_error(lua_State *L)
{
    keep_trace(vm_of(L));
    sandbox_stop_with_message(L, T4_END_ERROR);
}

/* Returns why the script must end now, or T4_END_OK.  Safe in a signal handler. */
static uint32_t
check_clock(struct t4_vm *vm)
{
    uint64_t now = vm->host->now_ns(), deadline = vm->host->deadline_ns(vm->call), cpu;
    struct timespec ts;

    if (vm->host->cancelled(vm->call))
        return T4_END_CANCELLED;
    if (deadline != 0 && now >= deadline)
        return T4_END_TIME;
    if (vm->check_cpu_at == 0)
        vm->check_cpu_at = now + UNCOUNTED_NS;
    if (now < vm->check_cpu_at)
        return T4_END_OK;
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &ts);
    cpu = (uint64_t)ts.tv_sec * 1000000000 + (uint64_t)ts.tv_nsec;
    if (vm->cpu_start == 0)
        vm->cpu_start = cpu;
    /* The handler may have set a later start since we read the clock. */
    cpu = cpu > vm->cpu_start ? cpu - vm->cpu_start : 0;
    if (cpu >= vm->limits.cpu_ns)
        return T4_END_TIME;
    vm->check_cpu_at = now + (vm->limits.cpu_ns - cpu);
    return T4_END_OK;
}

/* Returns why the script must end now, or T4_END_OK. */
static uint32_t
check_limits(struct t4_vm *vm)
{
    vm->poll_below = vm->fuel > POLL_FUEL ? vm->fuel - POLL_FUEL : 0;
    if (vm->pending != T4_END_OK)
        return vm->pending;
    return vm->fuel < 0 ? T4_END_FUEL : check_clock(vm);
}

static void
poll_limits(struct t4_vm *vm)
{
    uint32_t end = check_limits(vm);

    if (end == T4_END_OK)
        return;
    keep_trace(vm);
    sandbox_stop(vm, end);
}

/* True if the limits are due for a check. */
static bool
spend(struct t4_vm *vm, uint64_t fuel)
{
    vm->fuel = vm->fuel < 0 || fuel > (uint64_t)vm->fuel ? -1 : vm->fuel - (int64_t)fuel;
    return vm->fuel < vm->poll_below;
}

static void
charge(struct t4_vm *vm, uint64_t fuel)
{
    if (spend(vm, fuel))
        poll_limits(vm);
}

void
sandbox_charge(lua_State *L, uint64_t fuel)
{
    charge(vm_of(L), fuel);
}

static void
on_count(lua_State *L, lua_Debug *frame)
{
    struct t4_vm *vm = vm_of(L);

    (void)frame;
    vm->fuel -= HOOK_INSTRUCTIONS;
    poll_limits(vm);
}

/*
 * LuaJIT is ready for any allocation to fail, so its call stack is readable here.  That ends
 * once the block has moved, because the block may be the stack.
 */
[[noreturn]] static void
refuse_allocation(struct t4_vm *vm, uint32_t end)
{
    if (vm->L != nullptr)
        keep_frames(vm);
    sandbox_stop(vm, end);
}

static void *
allocate(void *arg, void *block, size_t old, size_t wanted)
{
    struct t4_vm *vm = arg;
    uint32_t end;
    void *p;

    if (wanted <= old)
        return arena_realloc(vm->arena, block, old, wanted);
    /* If the fuel is used up, the next hook or C function stops the script. */
    if (vm->fuel < vm->poll_below && (end = check_limits(vm)) != T4_END_OK &&
        end != T4_END_FUEL)
        refuse_allocation(vm, end);
    p = arena_realloc(vm->arena, block, old, wanted);
    if (p == nullptr)
        refuse_allocation(vm, T4_END_MEMORY);
    spend(vm, wanted / 16);
    return p;
}

void
sandbox_nest(lua_State *L)
{
    struct t4_vm *vm = vm_of(L);

    charge(vm, 10);
    if (vm->depth >= SANDBOX_DEPTH)
        sandbox_error(L, "too many nested calls through built-in functions");
    vm->depth++;
}

void
sandbox_unnest(lua_State *L)
{
    vm_of(L)->depth--;
}

void
sandbox_call(lua_State *L, int n_args, int n_results)
{
    sandbox_nest(L);
    lua_call(L, n_args, n_results);
    sandbox_unnest(L);
}

void
sandbox_leave(struct t4_vm *vm)
{
    atomic_store_explicit(&vm->outside, true, memory_order_relaxed);
    atomic_signal_fence(memory_order_seq_cst);
}

void
sandbox_return(struct t4_vm *vm, t4_status status)
{
    if (status != T4_OK) {
        keep_trace(vm);
        sandbox_stop(vm, T4_END_HOST);
    }
    poll_limits(vm);
    atomic_store_explicit(&vm->outside, false, memory_order_release);
}

/* LuaJIT holds no locks.  The C library and the unwinder, which it calls, may. */
static bool
interrupted_in_luajit(const ucontext_t *context)
{
    uintptr_t pc = 0; /* if it stays unknown, the script stops at its next instruction */

#if defined(__SANITIZE_THREAD__)
    (void)context; /* ThreadSanitizer delivers signals late, with an outdated context */
#elif defined(__x86_64__)
    pc = (uintptr_t)context->uc_mcontext.gregs[REG_RIP];
#elif defined(__aarch64__)
    pc = (uintptr_t)context->uc_mcontext.pc;
#else
    (void)context;
#endif
    return pc >= luajit_start && pc < luajit_end;
}

static void
on_signal(int signal, siginfo_t *info, void *context)
{
    struct t4_vm *vm = thread.running;
    int saved_errno = errno;
    bool is_first;

    (void)info;
    if (vm == NULL || signal != vm->signal || vm->outside)
        return;
    is_first = vm->pending == T4_END_OK;
    vm->pending = check_clock(vm);
    errno = saved_errno;
    if (vm->pending == T4_END_OK)
        return;
    /* Only the hook can name the line, so a late script gets one tick to reach it. */
    if (interrupted_in_luajit(context) && !(is_first && vm->pending == T4_END_TIME)) {
        vm->jumped_from_handler = true;
        sandbox_stop(vm, vm->pending);
    }
    lua_sethook(vm->L, on_count, LUA_MASKCOUNT, 1);
}

static int
find_segment(struct dl_phdr_info *object, size_t size, void *arg)
{
    (void)size;
    (void)arg;
    for (int i = 0; i < object->dlpi_phnum; i++) {
        const ElfW(Phdr) *segment = &object->dlpi_phdr[i];
        uintptr_t start = object->dlpi_addr + segment->p_vaddr;

        if (segment->p_type == PT_LOAD &&
            (uintptr_t)luaJIT_setmode - start < segment->p_memsz) {
            luajit_start = start;
            luajit_end = start + segment->p_memsz;
            return 1;
        }
    }
    return 0;
}

static void
find_luajit(void)
{
    dl_iterate_phdr(find_segment, NULL);
}

/* The handler stays for the life of the process, because a signal may be on its way. */
bool
sandbox_handle_signal(int signal)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    struct sigaction action = {.sa_sigaction = on_signal,
                               .sa_flags = SA_SIGINFO | SA_RESTART | SA_ONSTACK};

    pthread_once(&once, find_luajit);
    return sigaction(signal, &action, NULL) == 0;
}

static void
unblock(int signal)
{
    sigset_t set;

    sigemptyset(&set);
    sigaddset(&set, signal);
    pthread_sigmask(SIG_UNBLOCK, &set, NULL);
    thread.unblocked_signal = signal;
    thread.id = gettid();
}

static void
start_watch(struct t4_vm *vm)
{
    if (thread.unblocked_signal != vm->signal)
        unblock(vm->signal);
    atomic_store_explicit(&vm->thread_id, thread.id, memory_order_relaxed);
    vm->epoch++;
    if (vm->watchdog->asleep)
        watchdog_wake(vm->watchdog);
}

static void
describe_end(struct t4_vm *vm)
{
    char *text = vm->message;
    size_t size = sizeof vm->message;
    uint64_t deadline = vm->host->deadline_ns(vm->call);

    switch (vm->outcome->end) {
    case T4_END_FUEL:
        snprintf(text, size, "the script ran out of fuel (limit: %" PRIu64 ")",
                 vm->limits.fuel);
        break;
    case T4_END_MEMORY:
        snprintf(text, size, "the script ran out of memory (limit: %" PRIu64 " KiB)",
                 vm->limits.memory >> 10);
        break;
    case T4_END_TIME:
        if (deadline != 0 && vm->host->now_ns() >= deadline)
            snprintf(text, size, "the script did not finish before the deadline");
        else
            snprintf(text, size, "the script ran out of time (limit: %" PRIu64 " ms)",
                     vm->limits.cpu_ns / 1000000);
        break;
    case T4_END_RESULT:
        snprintf(text, size,
                 "the script's result is too large (limit: %" PRIu64 " bytes)",
                 vm->limits.result);
        break;
    case T4_END_CANCELLED: snprintf(text, size, "the script was killed"); break;
    case T4_END_HOST: snprintf(text, size, "the database stopped the script"); break;
    }
    if (vm->outcome->end != T4_END_FAIL)
        vm->outcome->details = (struct t4_slice){(uint8_t *)vm->trace, strlen(vm->trace)};
    vm->outcome->message = (struct t4_slice){(uint8_t *)text, strlen(text)};
}

static void
run_body(struct t4_vm *vm, const struct t4_program *program, lua_CFunction body)
{
    if (program == NULL) {
        vm->L = lua_newstate(allocate, vm);
        if (vm->L == NULL)
            sandbox_stop(vm, T4_END_MEMORY);
        /* Compiled code would skip the hook, and live outside the arena. */
        luaJIT_setmode(vm->L, 0, LUAJIT_MODE_ENGINE | LUAJIT_MODE_OFF);
        lua_pushcfunction(vm->L, on_error); /* stays at index 1 in every image */
    } else if (program->len > vm->limits.memory) {
        sandbox_stop(vm, T4_END_MEMORY);
    } else {
        arena_restore(vm->arena, program->image, program->len, vm->limits.memory);
    }
    lua_sethook(vm->L, on_count, LUA_MASKCOUNT, HOOK_INSTRUCTIONS);
    sandbox_return(vm, T4_OK);
    lua_pushcfunction(vm->L, body);
    if (lua_pcall(vm->L, 0, 0, 1) != 0) /* no stack was left for on_error() */
        sandbox_stop_with_message(vm->L, T4_END_ERROR);
    if (vm->fuel < 0)
        sandbox_stop(vm, T4_END_FUEL);
    sandbox_leave(vm);
}

void
sandbox_execute(struct t4_vm *vm, struct t4_call *call, const struct t4_program *program,
                const struct t4_script_limits *limits, lua_CFunction body,
                struct t4_outcome *outcome)
{
    struct t4_vm *const outer = thread.running;

    vm->call = call;
    vm->outcome = outcome;
    vm->limits = *limits;
    if (vm->limits.fuel > INT64_MAX)
        vm->limits.fuel = INT64_MAX;
    vm->fuel = (int64_t)vm->limits.fuel;
    vm->depth = vm->requiring = vm->n_warnings = 0;
    vm->last_mod = -1;
    vm->check_cpu_at = vm->cpu_start = 0;
    vm->pending = outcome->end = T4_END_OK;
    vm->jumped_from_handler = false;
    vm->message[0] = vm->trace[0] = '\0';
    sandbox_leave(vm);
    thread.running = vm;
    if (vm->signal != 0)
        start_watch(vm);

    /* Saving the signal mask would cost a system call for every run. */
    if (sigsetjmp(vm->exit, 0) == 0)
        run_body(vm, program, body);
    else
        describe_end(vm);

    thread.running = outer;
    if (vm->signal != 0)
        vm->epoch++;
    if (vm->jumped_from_handler)
        unblock(vm->signal);
    vm->outcome->fuel = vm->limits.fuel - (uint64_t)(vm->fuel > 0 ? vm->fuel : 0);
    vm->outcome->memory = vm->arena->peak;
}

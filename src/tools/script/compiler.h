/*
 * compiler.h - compiles a module or a test file on this machine.  Main thread only.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef TOOLS_SCRIPT_COMPILER_H
#define TOOLS_SCRIPT_COMPILER_H

#include "plugin/plugin.h"
#include "tools/script/files.h"

struct compiled_function {
    char *name;
    uint32_t entry;
};

/* The caller zeroes it, and sets the first group. */
struct compiler {
    const char *plugin_dir; /* NULL: the default */
    const char *path;       /* dependencies are looked up beside this file */
    bool is_test;
    /* Not NULL: lint. */
    void (*warning)(struct compiler *c, uint32_t line, const char *message);
    /* Answers a running test.  The response stays valid until the next request. */
    struct t4_slice (*request)(struct compiler *c, struct t4_slice json);
    void (*log)(struct t4_slice line); /* receives what a running test logs */

    struct script_files dependencies; /* direct and indirect */
    struct compiled_function *function;
    size_t n_functions;

    /* private */
    struct plugin *plugin;
    struct t4_language_ops ops;
    struct t4_vm *vm;
    struct t4_program *program;
    struct error *error;
};

/* Call compiler_close() afterwards, also after a failure. */
t4_status compiler_open(struct compiler *c, struct t4_slice source, struct error *error);
/* The outcome is valid until the next call. */
struct t4_outcome compiler_run_test(struct compiler *c, size_t function);
void compiler_close(struct compiler *c);

#endif

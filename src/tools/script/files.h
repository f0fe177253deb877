/*
 * files.h - finds and reads module files.  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef TOOLS_SCRIPT_FILES_H
#define TOOLS_SCRIPT_FILES_H

#include "base/buffer.h"
#include "base/error.h"

struct script_file {
    char *path;
    struct buffer text; /* UTF-8 with LF line ends, whichever editor saved it */
};

struct script_files {
    struct script_file *file;
    size_t n;
};

enum script_file_kind { SCRIPT_MODULES = 1, SCRIPT_TESTS = 2 };

/*
 * Adds a file, or the files of the given kinds in a directory.  A plain name that does not
 * exist here is a module of the installed library.
 */
t4_status script_files_add(struct script_files *files, const char *path, unsigned kinds,
                           struct error *error);
/* Adds a module of the library and t4lib, which it requires.  It reads no other file. */
t4_status script_files_add_library(struct script_files *files, struct t4_slice name,
                                   struct error *error);
/* Adds the module `name` from the directory of `neighbor`, or else from the library. */
t4_status script_files_add_module(struct script_files *files, const char *neighbor,
                                  struct t4_slice name, struct error *error);
void script_files_free(struct script_files *files);

/* For "dir/orders_test.lua", "orders".  Empty if it is not the name of a test file. */
struct t4_slice script_tested_module(const char *path);
/* Without the dot; "" if there is none. */
const char *script_extension(const char *path);

#endif

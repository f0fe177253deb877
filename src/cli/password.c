/*
 * password.c - reads a password.  See password.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/password.h"

#include <errno.h>
#include <signal.h>
#include <string.h>
#include <termios.h>

#include "api/client/client.h"
#include "base/env/text.h"

#define PASSWORD_MAX 4096

/* For the signal handler. */
static int terminal;
static struct termios echoing;

static t4_status
read_line(struct pool *pool, struct text_reader *in, const char **out,
          struct error *error)
{
    struct buffer line = {0};
    t4_status status;

    in->most = PASSWORD_MAX;
    buffer_reserve(&line, 2 * PASSWORD_MAX); /* growing would leave copies behind */
    status = text_next(in, &line, error);
    if (status == T4_E_NOTFOUND || (status == T4_OK && line.len == 0))
        status =
            error_set(error, T4_E_INVALID, "the password from %s is empty", in->name);
    if (status == T4_OK)
        *out = pool_copy(pool, buffer_slice(&line));
    explicit_bzero(line.data, line.capacity);
    buffer_free(&line);
    return status;
}

t4_status
password_read(struct pool *pool, const char *path, const char **out, struct error *error)
{
    /* It remembers the encoding for a second password. */
    static struct text_reader input = {.name = "standard input"};
    struct text_reader file = {.name = path};
    t4_status status;

    input.in = stdin;
    if (strcmp(path, "-") == 0)
        return read_line(pool, &input, out, error);
    file.in = fopen(path, "re");
    if (file.in == NULL) /* without the path: it may be the password itself */
        return error_set(error, T4_E_IO, "cannot open the password file: %s",
                         strerror(errno));
    setvbuf(file.in, pool_alloc(pool, BUFSIZ), _IOFBF, BUFSIZ);
    status = read_line(pool, &file, out, error);
    fclose(file.in);
    return status;
}

t4_status
password_read_new(const struct invocation *v, const char *path, const char **out,
                  struct error *error)
{
    t4_status status = password_read(v->pool, path, out, error);

    if (status == T4_OK && password_has_outer_blank(*out))
        command_warn(v, "the new password " PASSWORD_HAS_BLANK);
    return status;
}

/* Ctrl-C must not leave the terminal without echo. */
static void
restore_and_die(int number)
{
    tcsetattr(terminal, TCSAFLUSH, &echoing);
    raise(number); /* the default action is back */
}

/* EVP_read_pw_string() prompts before it turns the echo off, so a quick answer would show. */
t4_status
password_prompt(struct pool *pool, const char *prompt, const char **out,
                struct error *error)
{
    static const int signals[] = {SIGINT, SIGTERM, SIGQUIT};
    const struct sigaction action = {.sa_handler = restore_and_die,
                                     .sa_flags = SA_RESETHAND};
    struct sigaction before[sizeof signals / sizeof signals[0]];
    /* Not standard input, which may carry a value or a transaction. */
    struct text_reader in = {.in = fopen("/dev/tty", "r+e"), .name = "the terminal"};
    struct termios silent;
    t4_status status;

    if (in.in == NULL)
        return error_set(error, T4_E_NOTFOUND,
                         "cannot prompt for the password: there is no terminal");
    terminal = fileno(in.in);
    setvbuf(in.in, NULL, _IONBF, 0);
    tcgetattr(terminal, &echoing);
    silent = echoing;
    silent.c_lflag = (silent.c_lflag & ~(tcflag_t)ECHO) | ECHONL;
    for (size_t i = 0; i < sizeof signals / sizeof signals[0]; i++)
        sigaction(signals[i], &action, &before[i]);
    tcsetattr(terminal, TCSADRAIN, &silent);
    dprintf(terminal, "%s", prompt);
    status = read_line(pool, &in, out, error);
    tcsetattr(terminal, TCSADRAIN, &echoing);
    for (size_t i = 0; i < sizeof signals / sizeof signals[0]; i++)
        sigaction(signals[i], &before[i], NULL);
    fclose(in.in);
    return status;
}

t4_status
password_prompt_twice(struct pool *pool, const char *user, const char **out,
                      struct error *error)
{
    const char *again;
    char prompt[200];
    t4_status status;

    snprintf(prompt, sizeof prompt, "Password of %.100s: ", user);
    status = password_prompt(pool, prompt, out, error);
    if (status == T4_E_NOTFOUND)
        return error_hint(error, "use --new-user-password-file=FILE, with "
                                 "- as FILE for standard input");
    snprintf(prompt, sizeof prompt,
             "Type password of %.100s again for confirmation: ", user);
    if (status == T4_OK)
        status = password_prompt(pool, prompt, &again, error);
    if (status == T4_OK && strcmp(*out, again) != 0)
        return error_set(error, T4_E_INVALID,
                         "the two passwords differ; nothing was changed");
    return status;
}

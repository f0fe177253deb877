/*
 * parse.c - reads numbers, sizes, durations, switches and choices.  See parse.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/parse.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#include "base/log.h"
#include "include/t4_plugin.h"

struct unit {
    const char *name;
    int64_t factor;
};

static const char *
skip_blanks(const char *p)
{
    return p + strspn(p, " \t\r\n");
}

/*
 * True if `text` is the n letters of `word`, in any case, with optional blanks around
 * them.
 */
static bool
is_word(const char *text, const char *word, size_t n)
{
    text = skip_blanks(text);
    return strncasecmp(text, word, n) == 0 && *skip_blanks(text + n) == '\0';
}

char *
value_trim(char *text)
{
    size_t n;

    text += strspn(text, " \t\r\n");
    n = strlen(text);
    while (n > 0 && *skip_blanks(text + n - 1) == '\0')
        text[--n] = '\0';
    return text;
}

bool
value_list_has(const char *list, struct t4_slice item)
{
    for (const char *p = list; p != NULL && *p != '\0';
         p += strcspn(p, ","), p += *p == ',')
        if (slice_equal(slice_of(p, strcspn(p, ",")), item))
            return true;
    return false;
}

bool
value_parse_int(const char *text, int64_t *out)
{
    const char *p = skip_blanks(text);
    bool negative = *p == '-';
    int64_t v = 0;

    p += negative;
    if (!is_digit(*p))
        return false;
    for (; is_digit(*p); p++)
        if (__builtin_mul_overflow(v, 10, &v) || __builtin_add_overflow(v, *p - '0', &v))
            return false;
    if (*skip_blanks(p) != '\0')
        return false;
    *out = negative ? -v : v;
    return true;
}

/* --- numbers with a unit ------------------------------------------------------------ */

/* Reads the e6 or e+06 of Kubernetes' quantities and Helm's numbers, if *p has one. */
static int
read_exponent(const char **p)
{
    const char *digits;
    int n = 0;

    if (**p != 'e' && **p != 'E')
        return 0;
    digits = *p + 1 + ((*p)[1] == '+');
    for (int i = 0; i < 2 && is_digit(digits[i]); i++) {
        n = n * 10 + (digits[i] - '0');
        *p = digits + i + 1;
    }
    return n;
}

/*
 * Reads digits with an optional fraction and exponent, then one of the units (the longest that
 * fits), and adds the quantity to *sum.  Returns what follows, or NULL if it is malformed.
 * Only 18 digits of the fraction count.
 */
static const char *
parse_quantity(const char *p, const struct unit *units,
               int (*compare)(const char *, const char *, size_t), int64_t *sum)
{
    __int128 whole = 0, fraction = 0, scale = 1;
    const struct unit *unit = NULL;
    bool digits = false;

    for (p = skip_blanks(p); is_digit(*p); p++) {
        whole = whole * 10 + (*p - '0');
        digits = true;
        if (whole > INT64_MAX)
            return NULL;
    }
    if (*p == '.') {
        for (p++; is_digit(*p); p++) {
            digits = true;
            if (scale < INT64_C(1000000000000000000)) {
                scale *= 10;
                fraction = fraction * 10 + (*p - '0');
            }
        }
    }
    if (!digits)
        return NULL;
    for (int n = read_exponent(&p); n > 0; n--) {
        whole = whole * 10 + fraction * 10 / scale;
        fraction = fraction * 10 % scale;
        if (whole > INT64_MAX)
            return NULL;
    }
    /* Check all units: "m" also fits the start of "min", so the longest match wins. */
    p = skip_blanks(p);
    for (; units->name != NULL; units++) {
        size_t n = strlen(units->name);

        if (compare(p, units->name, n) == 0 && (unit == NULL || n > strlen(unit->name)))
            unit = units;
    }
    if (unit == NULL)
        return NULL;
    whole = whole * unit->factor + fraction * unit->factor / scale + *sum;
    if (whole > INT64_MAX)
        return NULL;
    *sum = (int64_t)whole;
    return skip_blanks(p + strlen(unit->name));
}

#define KI INT64_C(1024)
#define PREFIX(letter, factor)                                                           \
    {letter, factor}, {letter "b", factor}, {letter "i", factor},                        \
    {                                                                                    \
        letter "ib", factor                                                              \
    }

bool
value_parse_size(const char *text, int64_t *out)
{
    static const struct unit units[] = {
        {"", 1},
        {"b", 1},
        {"bytes", 1},
        PREFIX("k", KI),
        PREFIX("m", KI * KI),
        PREFIX("g", KI * KI * KI),
        PREFIX("t", KI * KI * KI * KI),
        {NULL, 0},
    };
    int64_t v = 0;
    const char *end = parse_quantity(text, units, strncasecmp, &v);

    if (end == NULL || *end != '\0')
        return false;
    *out = v;
    return true;
}

#define NS_PER_S INT64_C(1000000000)

/*
 * Values are also written with the units before the gap, which must be sorted, largest
 * first.
 */
static const struct unit duration_units[] = {
    {"h", 3600 * NS_PER_S},
    {"m", 60 * NS_PER_S},
    {"s", NS_PER_S},
    {"ms", 1000000},
    {"us", 1000},
    {"ns", 1},

    {"\xc2\xb5s", 1000}, /* micro sign */
    {"\xce\xbcs", 1000}, /* Greek mu */
    {"sec", NS_PER_S},
    {"second", NS_PER_S},
    {"seconds", NS_PER_S},
    {"min", 60 * NS_PER_S},
    {"minute", 60 * NS_PER_S},
    {"minutes", 60 * NS_PER_S},
    {"hour", 3600 * NS_PER_S},
    {"hours", 3600 * NS_PER_S},
    {"d", 86400 * NS_PER_S},
    {"day", 86400 * NS_PER_S},
    {"days", 86400 * NS_PER_S},
    {"w", 7 * 86400 * NS_PER_S},
    {"week", 7 * 86400 * NS_PER_S},
    {"weeks", 7 * 86400 * NS_PER_S},
    {NULL, 0},
};

bool
value_parse_duration(const char *text, int64_t *out)
{
    const char *p = text;
    int64_t v = 0;

    if (is_word(text, "0", 1)) {
        *out = 0;
        return true;
    }
    do {
        p = parse_quantity(p, duration_units, strncmp, &v);
    } while (p != NULL && *p != '\0');
    if (p == NULL)
        return false;
    *out = v;
    return true;
}

bool
value_parse_count(const char *text, bool (*parse)(const char *text, int64_t *out),
                  int64_t unit, int64_t *out)
{
    if (value_parse_int(text, out))
        return true;
    /* Without a unit, 0.5 would be half a byte. */
    if (text[strspn(text, "0123456789. ")] == '\0' || !parse(text, out) ||
        *out % unit != 0)
        return false;
    *out /= unit;
    return true;
}

/* --- words -------------------------------------------------------------------------- */

bool
value_parse_choice(const char *choices, const char *text, int64_t *out)
{
    for (int64_t i = 0;; i++) {
        size_t n = strcspn(choices, "|");

        if (is_word(text, choices, n)) {
            *out = i;
            return true;
        }
        if (choices[n] == '\0')
            return false;
        choices += n + 1;
    }
}

bool
value_parse_bool(const char *text, int64_t *out)
{
    int64_t i;

    if (!value_parse_choice("false|true|no|yes|off|on|0|1|f|t|n|y", text, &i))
        return false;
    *out = i % 2;
    return true;
}

bool
value_parse_level(const char *text, int64_t *out)
{
    static const struct {
        const char *names;
        enum log_level level;
    } levels[] = {
        {"error|err|fatal|panic|dpanic", LOG_LEVEL_ERROR},
        {"warn|warning", LOG_LEVEL_WARN},
        {"info", LOG_LEVEL_INFO},
        {"debug|trace", LOG_LEVEL_DEBUG},
    };
    int64_t ignored;

    for (size_t i = 0; i < sizeof levels / sizeof levels[0]; i++)
        if (value_parse_choice(levels[i].names, text, &ignored)) {
            *out = levels[i].level;
            return true;
        }
    return false;
}

/* --- any of them -------------------------------------------------------------------- */

static const struct {
    bool (*parse)(const char *text, int64_t *out);
    const char *otherwise;
} types[] = {
    [T4_OPTION_BOOL] = {value_parse_bool, "is neither true nor false"},
    [T4_OPTION_INT] = {value_parse_int, "is not a whole number"},
    [T4_OPTION_SIZE] = {value_parse_size,
                        "is not a size such as 1572864, 512KiB or 1.5 MB"},
    [T4_OPTION_DURATION] = {value_parse_duration,
                            "is not a duration such as 500ms, 10s, 5 min, 1h30m or 7d"},
};

const char *
value_read(uint32_t type, const char *text, const char *least, const char *most,
           int64_t *out)
{
    int64_t bound;

    if (!types[type].parse(text, out))
        return types[type].otherwise;
    if (least != NULL && (!types[type].parse(least, &bound) || *out < bound))
        return "is too small";
    if (most != NULL && (!types[type].parse(most, &bound) || *out > bound))
        return "is too large";
    return NULL;
}

/* --- writing ------------------------------------------------------------------------ */

void
value_format_size(int64_t bytes, char *out, size_t n)
{
    static const char *const unit[] = {"", "KiB", "MiB", "GiB", "TiB"};
    int u = 0;

    while (bytes != 0 && bytes % 1024 == 0 && u < 4) {
        bytes /= 1024;
        u++;
    }
    snprintf(out, n, "%" PRId64 "%s", bytes, unit[u]);
}

void
value_format_duration(int64_t ns, char *out, size_t n)
{
    const struct unit *u = duration_units;

    while (ns % u->factor != 0)
        u++;
    if (ns == 0)
        snprintf(out, n, "0");
    else
        snprintf(out, n, "%" PRId64 "%s", ns / u->factor, u->name);
}

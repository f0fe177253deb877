/*
 * when.c - reads points in time as people write them, and writes them in full.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>

#include "base/env/when.h"
#include "base/parse.h"

#define DAY 86400
#define UNIX_MS_DIGITS 13 /* as in our JSON, from 2001 to 2286 */

static const char malformed[] = "is not a time";
static const char zone_missing[] =
    "is a local time, but the time zone in TZ cannot be loaded";

struct written {
    struct tm tm;
    int ms;
    bool has_date, has_day_word, has_zone;
    int days_back;
    long offset; /* of the zone, in seconds east of UTC */
};

/* --- syntax: each function advances *p past what it accepts ------------------------- */

static bool
word(const char **p, const char *expected)
{
    const char *at = *p + strspn(*p, " ");

    if (strncasecmp(at, expected, strlen(expected)) != 0)
        return false;
    *p = at + strlen(expected);
    return true;
}

static bool
number(const char **p, int min_digits, int max_digits, int limit, int *out)
{
    int n = 0;

    for (*out = 0; n < max_digits && isdigit((unsigned char)**p); n++)
        *out = *out * 10 + (*(*p)++ - '0');
    return n >= min_digits && *out <= limit;
}

static bool
fraction(const char **p, int *ms)
{
    if (!word(p, ".") && !word(p, ","))
        return true;
    if (!isdigit((unsigned char)**p))
        return false;
    for (int unit = 100; isdigit((unsigned char)**p); unit /= 10)
        *ms += unit * (*(*p)++ - '0');
    return true;
}

/* Finds one of the three-letter names in `names`.  The first is number 1. */
static bool
one_of(const char **p, const char *names, int *out)
{
    for (*out = 1; *names != '\0'; names += 3, ++*out)
        if (word(p, (char[]){names[0], names[1], names[2], '\0'}))
            return true;
    return false;
}

/* Reads "2026-03-01", or "Sun, 01 Mar 2026" as kubectl describe prints it. */
static bool
read_date(const char **p, struct tm *tm)
{
    struct tm normal;

    if (one_of(p, "montuewedthufrisatsun", &tm->tm_wday)) {
        if (!word(p, ", ") || !number(p, 1, 2, 31, &tm->tm_mday) ||
            !one_of(p, "janfebmaraprmayjunjulaugsepoctnovdec", &tm->tm_mon) ||
            *(*p)++ != ' ' || !number(p, 4, 4, 9999, &tm->tm_year))
            return false;
    } else if (!number(p, 4, 4, 9999, &tm->tm_year) || !word(p, "-") ||
               !number(p, 2, 2, 12, &tm->tm_mon) || !word(p, "-") ||
               !number(p, 2, 2, 31, &tm->tm_mday)) {
        return false;
    }
    tm->tm_year -= 1900;
    tm->tm_mon--;
    normal = *tm;
    timegm(&normal);
    return normal.tm_mon == tm->tm_mon; /* February 30 has become March */
}

static bool
read_clock(const char **p, struct written *w)
{
    struct tm *tm = &w->tm;
    bool has_minutes, pm;

    *p += strspn(*p, " ");
    if (!number(p, 1, 2, 23, &tm->tm_hour))
        return false;
    has_minutes = word(p, ":");
    if (has_minutes && !number(p, 2, 2, 59, &tm->tm_min))
        return false;
    if (word(p, ":") && !(number(p, 2, 2, 60, &tm->tm_sec) && fraction(p, &w->ms)))
        return false;
    pm = word(p, "pm");
    if (!pm && !word(p, "am"))
        return has_minutes;
    if (tm->tm_hour < 1 || tm->tm_hour > 12)
        return false;
    tm->tm_hour = tm->tm_hour % 12 + (pm ? 12 : 0);
    return true;
}

static bool
read_zone(const char **p, struct written *w)
{
    int sign, hours, minutes = 0;

    w->has_zone = **p != '\0';
    if (!w->has_zone || word(p, "z") || word(p, "utc") || word(p, "gmt"))
        return true;
    sign = word(p, "+") ? 1 : word(p, "-") ? -1 : 0;
    if (sign == 0 || !number(p, 2, 2, 23, &hours))
        return false;
    if ((word(p, ":") || **p != '\0') && !number(p, 2, 2, 59, &minutes))
        return false;
    w->offset = sign * (hours * 3600L + minutes * 60L);
    /* Go prints the zone's name too: "+0100 CET". */
    if (**p == ' ' && strspn(*p + 1, "ABCDEFGHIJKLMNOPQRSTUVWXYZ") >= 3)
        *p += 1 + strspn(*p + 1, "ABCDEFGHIJKLMNOPQRSTUVWXYZ");
    return true;
}

static bool
read_written(const char *p, struct written *w)
{
    w->days_back = word(&p, "yesterday");
    w->has_day_word = w->days_back > 0 || word(&p, "today");
    w->has_date =
        !w->has_day_word && (strspn(p, "0123456789") == 4 || isalpha((unsigned char)*p));
    if (w->has_date && !read_date(&p, &w->tm))
        return false;
    if (w->has_date && *p == '\0')
        return true;
    word(&p, w->has_date ? "t" : "at");
    return read_clock(&p, w) && read_zone(&p, w) && *p == '\0';
}

/* --- meaning: each function returns NULL, or what is wrong -------------------------- */

static bool
is_zone_file(const char *name)
{
    const char *dir = getenv("TZDIR");
    char path[4096], magic[4];
    bool is_zone;
    FILE *f;

    if (dir == NULL || dir[0] == '\0')
        dir = "/usr/share/zoneinfo";
    snprintf(path, sizeof path, "%s/%s", name[0] == '/' ? "" : dir, name);
    f = fopen(path, "rbe");
    if (f == NULL)
        return false;
    is_zone = fread(magic, sizeof magic, 1, f) == 1 && memcmp(magic, "TZif", 4) == 0;
    fclose(f);
    return is_zone;
}

/* POSIX's form, which needs no file: a name and an offset, as in CET-1 or <+09>-9. */
static bool
is_zone_rule(const char *p)
{
    size_t n = 0;

    if (p[0] == '<' && strchr(p, '>') != NULL)
        n = strcspn(p, ">") + 1;
    else
        while (isalpha((unsigned char)p[n]))
            n++;
    return n >= 3 && isdigit((unsigned char)p[n + (p[n] == '+' || p[n] == '-')]);
}

/* The C library silently uses UTC for a zone that it cannot load. */
static bool
can_load_zone(void)
{
    static const char *const utc[] = {"", "UTC", "GMT", "Etc/UTC", "Etc/GMT"};
    const char *zone = getenv("TZ");

    if (zone == NULL)
        return true;
    zone += zone[0] == ':';
    for (size_t i = 0; i < sizeof utc / sizeof utc[0]; i++)
        if (strcmp(zone, utc[i]) == 0)
            return true;
    return is_zone_rule(zone) || is_zone_file(zone);
}

static long
offset_at(time_t t)
{
    struct tm tm;

    return localtime_r(&t, &tm) != NULL ? tm.tm_gmtoff : 0;
}

/* `wall` is a reading of the local clock.  mktime() would guess where the clock changes. */
static const char *
find_offset(time_t wall, long *offset)
{
    long before = offset_at(wall - DAY), after = offset_at(wall + DAY);
    bool fits_before = offset_at(wall - before) == before,
         fits_after = offset_at(wall - after) == after;

    *offset = fits_before ? before : after;
    if (before == after || fits_before != fits_after)
        return NULL;
    return fits_before
               ? "occurred twice, because the clocks went back; add the UTC offset"
               : "did not occur, because the clocks went forward";
}

static const char *
absolute(const char *text, time_t now, int64_t *ms)
{
    struct written w = {.tm = {.tm_year = 70, .tm_mday = 1}};
    const char *problem = NULL;
    time_t wall;

    if (!read_written(text, &w))
        return malformed;
    if (!w.has_zone && !can_load_zone())
        return zone_missing;
    wall = timegm(&w.tm);
    if (!w.has_date) {
        time_t wall_now = now + (w.has_zone ? w.offset : offset_at(now));

        wall += (wall_now / DAY - w.days_back) * DAY;
        if (!w.has_day_word && wall > wall_now)
            wall -= DAY;
    }
    if (!w.has_zone)
        problem = find_offset(wall, &w.offset);
    *ms = (int64_t)(wall - w.offset) * 1000 + w.ms;
    return problem;
}

static const char *
unix_time(const char *p, int64_t *ms)
{
    size_t digits = strspn(p, "0123456789");
    const char *rest = p + digits;
    int part = 0;

    if (digits == UNIX_MS_DIGITS && *rest == '\0') {
        *ms = strtoll(p, NULL, 10);
        return NULL;
    }
    if (digits == 0 || digits > 12 || !fraction(&rest, &part) || *rest != '\0')
        return malformed;
    *ms = strtoll(p, NULL, 10) * 1000 + part;
    return NULL;
}

static const char *
interpret(char *text, int64_t now_ms, int64_t *ms)
{
    size_t n = strlen(text);
    int64_t ns = 0;

    if (text[0] == '@')
        return unix_time(text + 1, ms);
    if (strspn(text, "0123456789") == UNIX_MS_DIGITS)
        return unix_time(text, ms);
    if (n > 4 && strcasecmp(text + n - 4, " ago") == 0) {
        text[n - 4] = '\0';
        if (!value_parse_duration(text, &ns))
            return malformed;
    } else if (strcasecmp(text, "now") != 0) {
        return absolute(text, (time_t)(now_ms / 1000), ms);
    }
    *ms = now_ms - ns / 1000000;
    return NULL;
}

static const char *
read_time(const char *text, uint64_t now_ms, uint64_t *ms)
{
    const char *problem = malformed;
    char copy[80];
    int64_t at = 0;

    tzset();
    if (snprintf(copy, sizeof copy, "%s", text) < (int)sizeof copy)
        problem = interpret(value_trim(copy), (int64_t)now_ms, &at);
    if (problem == NULL && at <= 0)
        problem = "is too long ago";
    if (problem == NULL && at > (int64_t)now_ms)
        problem = "is in the future";
    *ms = (uint64_t)at;
    return problem;
}

/* --- the interface ------------------------------------------------------------------ */

t4_status
when_parse(const char *text, uint64_t now_ms, uint64_t *ms, struct error *error)
{
    const char *problem = read_time(text, now_ms, ms);
    char now[WHEN_BYTES];

    if (problem == NULL)
        return T4_OK;
    error_set(error, T4_E_INVALID, "\"%s\" %s", text, problem);
    if (problem == zone_missing)
        return error_hint(error,
                          "check TZ=%s and install the zone files (tzdata), or add the "
                          "UTC offset, as in 14:03+09:00",
                          getenv("TZ"));
    return error_hint(
        error,
        "write 14:03, \"yesterday 14:03\", \"10m ago\" or a full time; it is now %s",
        when_format(now_ms, now));
}

t4_status
when_parse_moment(const char *text, uint64_t now_ms, struct when_moment *out,
                  struct error *error)
{
    const size_t prefix = strlen(WHEN_MARK_PREFIX);
    uint64_t unused;
    int64_t number;

    *out = (struct when_moment){0};
    if (value_parse_int(text, &number)) {
        if (number < 1)
            return error_set(error, T4_E_INVALID,
                             "\"%s\" is not a revision: the first one is 1", text);
        out->revision = number;
    } else if (strncmp(text, WHEN_MARK_PREFIX, prefix) == 0 && text[prefix] != '\0') {
        out->mark = text;
    } else if (text[0] != '\0' && read_time(text, now_ms, &unused) == malformed) {
        out->mark = text;
    } else {
        return when_parse(text, now_ms, &out->ms, error);
    }
    return T4_OK;
}

bool
when_parse_age(const char *text, uint64_t now_ms, uint64_t *ms)
{
    int64_t ns;

    if (!value_parse_duration(text, &ns) || ns == 0 || (uint64_t)ns / 1000000 >= now_ms)
        return false;
    *ms = now_ms - (uint64_t)ns / 1000000;
    return true;
}

const char *
when_format(uint64_t ms, char text[WHEN_BYTES])
{
    time_t seconds = (time_t)(ms / 1000);
    struct tm tm = {0};
    char clock[32] = "", zone[8] = "+0000";

    tzset();
    localtime_r(&seconds, &tm);
    strftime(clock, sizeof clock, "%Y-%m-%dT%H:%M:%S", &tm);
    strftime(zone, sizeof zone, "%z", &tm);
    snprintf(text, WHEN_BYTES, "%s.%03u%.3s:%.2s", clock, (unsigned)(ms % 1000), zone,
             zone + 3);
    return text;
}

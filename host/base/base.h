/* SPDX-License-Identifier: Apache-2.0 */
/* Types and functions that every module uses: errors, memory, containers, strings, times,
 * digests. They are pure: they read no clock, socket or file and write no log. Impure
 * functions have headers of their own (base/clock.h, base/logging/log.h,
 * base/crypto/entropy.h, base/env.h).
 *
 * Any thread may call these functions on data that it owns. The only shared state is the
 * reference count of an arena, which is atomic.
 *
 * The process aborts when malloc fails. Callers therefore check every length that comes
 * from outside against a limit of limits.h before they allocate. */
#ifndef NM_BASE_H
#define NM_BASE_H

#include <assert.h>
#include <errno.h>
#include <limits.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/limits.h"

#define NM_PRINTF(fmt, args) __attribute__((format(printf, fmt, args)))
#define NM_COUNT(array) (sizeof(array) / sizeof((array)[0]))
#define NM_CONTAINER(ptr, type, member) ((type *)((char *)(ptr)-offsetof(type, member)))
#define NM_MIN(a, b) ((a) < (b) ? (a) : (b))
#define NM_MAX(a, b) ((a) > (b) ? (a) : (b))

#define NM_SECOND INT64_C(1000000000) /* in nanoseconds, like all durations */
#define NM_MINUTE (60 * NM_SECOND)
#define NM_HOUR (60 * NM_MINUTE)
#define NM_MILLISECOND INT64_C(1000000)

/* ---- unfinished code -----------------------------------------------------------------
 * Marks a path that is not implemented: aborts in a sanitized build, returns -ENOTSUP in
 * a release build. Each use has a line in docs/GAPS.md. */
int nm_todo(const char *file, int line, const char *reason);
#define NM_TODO(why) nm_todo(__FILE__, __LINE__, (why))

/* ---- errors ------------------------------------------------------------------------ */
enum nm_code {
#define E(name, code, http, text) name = code,
#include "base/errors.tbl.h"
#undef E
};

/* An error with a human-readable message. Initialize it with zeros; it owns no memory. */
struct nm_error {
    int code;      /* negative; 0: no error */
    int line, col; /* position in `file`, from 1; 0: unknown */
    int http; /* HTTP status chosen by the function that failed; 0: derived from code */
    char file[128];
    char where[256];
    char what[2048];
};

/* An error argument whose contents the caller ignores. Pass it instead of NULL: functions
 * always write to their error argument (tests/modules/errors.py finds calls that pass
 * NULL). */
#define NM_UNREAD (&(struct nm_error){ 0 })

/* Fills *error with the code, made negative, and the message. Returns the negative code.
 */
int nm_fail(struct nm_error *error, int code, const char *fmt, ...) NM_PRINTF(3, 4);
int nm_failv(struct nm_error *error, int code, const char *fmt, va_list ap)
    NM_PRINTF(3, 0);
/* Fills *error so that the HTTP API answers with this status. Returns a matching code. */
int nm_fail_http(struct nm_error *error, int http, const char *fmt, ...) NM_PRINTF(3, 4);
/* Inserts "name.", "name[index]." or "name[key]." at the front of error->where, so that
 * the path grows while callers return: "job.group[web].task". Returns error->code, or
 * -EINVAL if it is 0. */
int nm_error_prepend(struct nm_error *error, const char *name);
int nm_error_prepend_index(struct nm_error *error, const char *name, size_t index);
int nm_error_prepend_key(struct nm_error *error, const char *name, const char *key);
/* Return the text and the HTTP status of a code (errno or errors.tbl.h, any sign). */
const char *nm_code_text(int code);
int nm_code_http(int code);
int nm_error_http(const struct nm_error *error);
/* Writes "file:line:col: where: what", without the parts that are unknown. The text is
 * always terminated. */
void nm_error_text(const struct nm_error *error, char *buf, size_t size);

/* ---- cleanup -------------------------------------------------------------------------
 * `_cleanup_(f) T *x` calls f(&x) at the end of the scope. nm_take(&x) returns x and sets
 * it to NULL, which moves the ownership out of the scope. */
#define _cleanup_(f) __attribute__((cleanup(f)))
#define nm_take(pp)                                                                      \
    __extension__({                                                                      \
        typeof(*(pp)) nm_taken_ = *(pp);                                                 \
        *(pp) = NULL;                                                                    \
        nm_taken_;                                                                       \
    })
void nm_freep(void *pp);
void nm_closep(const int *fd); /* Closes *fd if it is not negative. */
void nm_fclosep(FILE **f);
#define _cleanup_free_ _cleanup_(nm_freep)
#define _cleanup_close_ _cleanup_(nm_closep)

/* ---- heap ----------------------------------------------------------------------------
 * These functions never return NULL. */
void *nm_alloc(size_t size); /* zeroed */
/* Resizes to n elements of `size` bytes. New memory is not zeroed. */
void *nm_realloc(void *data, size_t n, size_t size);
char *nm_strdup(const char *text);
char *nm_asprintf(const char *fmt, ...) NM_PRINTF(1, 2);

/* ---- arena ---------------------------------------------------------------------------
 * Memory for many objects that are freed together. nm_arena_new() returns an arena with
 * one reference; the last nm_arena_unref() frees it. Its contents must not change once
 * several holders share it. */
struct nm_arena;
struct nm_arena *nm_arena_new(void);
struct nm_arena *nm_arena_ref(struct nm_arena *arena);
void nm_arena_unref(struct nm_arena *arena); /* ignores NULL */
#define nm_arena_free nm_arena_unref
void nm_arena_freep(struct nm_arena **a);
/* Keeps `other` alive until `arena` is freed. */
void nm_arena_keep(struct nm_arena *arena, struct nm_arena *other);
/* Calls fn(arg) when the arena is freed. */
void nm_arena_atexit(struct nm_arena *arena, void (*fn)(void *arg), void *arg);
void *nm_arena_get(struct nm_arena *arena,
                   size_t size); /* zeroed, aligned for any type */
void *nm_arena_get_n(struct nm_arena *arena, size_t n, size_t size);
char *nm_arena_str(struct nm_arena *arena, const char *text); /* NULL for NULL */
char *nm_arena_strn(struct nm_arena *arena, const char *text,
                    size_t length); /* adds a terminator */
void *nm_arena_mem(struct nm_arena *arena, const void *data, size_t size);
char *nm_arena_printf(struct nm_arena *arena, const char *fmt, ...) NM_PRINTF(2, 3);
size_t nm_arena_size(const struct nm_arena *arena); /* in bytes, with unused space */
/* Frees all objects of an arena that has one reference, for reuse of the arena. Keeps at
 * most `keep` bytes of its memory for the next objects. */
void nm_arena_clear(struct nm_arena *arena, size_t keep);
#define NM_GET(a, T) ((T *)nm_arena_get((a), sizeof(T)))
#define NM_GET_N(a, n, T) ((T *)nm_arena_get_n((a), (n), sizeof(T)))

/* ---- byte buffer ---------------------------------------------------------------------
 * A buffer that grows. A zeroed struct is an empty buffer; nm_buf_done() frees it. */
struct nm_buf {
    uint8_t *p;
    size_t n, cap;
    struct nm_buf_limit *limit; /* base/memory/buf_limit.h; usually NULL */
};
void nm_buf_done(struct nm_buf *buffer);
void nm_buf_reserve(struct nm_buf *buffer, size_t more);
void nm_buf_put(struct nm_buf *buffer, const void *data, size_t size);
void nm_buf_puts(struct nm_buf *buffer, const char *text);
static inline void nm_buf_putc(struct nm_buf *buffer, int c)
{
    if (buffer->n + 1 >= buffer->cap)
        nm_buf_reserve(buffer, 1);
    buffer->p[buffer->n++] = (uint8_t)c;
}
void nm_buf_printf(struct nm_buf *buffer, const char *fmt, ...) NM_PRINTF(2, 3);
void nm_buf_drop(struct nm_buf *buffer, size_t n); /* removes the first n bytes */
const char *nm_buf_cstr(struct nm_buf *buffer);    /* terminated; the buffer owns it */
/* nm_buf_quote() appends the text in quotes, as Go's strconv.Quote does (`ascii`:
 * strconv.QuoteToASCII). nm_quoted() returns the same in the arena, as Go's %q prints it.
 */
void nm_buf_quote(struct nm_buf *out, const char *text, size_t length, bool ascii);
const char *nm_quoted(struct nm_arena *arena, const char *text);
/* Appends the text with each "${name}" replaced by value_of(arg, name).  A name for
 * which value_of() returns NULL stays as it is written. */
typedef const char *nm_value_of(const void *arg, const char *name);
void nm_buf_expand(struct nm_buf *out, const char *text, nm_value_of *value_of,
                   const void *arg);
char *nm_buf_steal(struct nm_buf *buffer); /* terminated; the caller frees it */
static inline void nm_buf_clear(struct nm_buf *buffer)
{
    buffer->n = 0;
}

/* ---- intrusive doubly linked list -------------------------------------------------- */
struct nm_list {
    struct nm_list *next, *prev;
};
static inline void nm_list_init(struct nm_list *list)
{
    list->next = list->prev = list;
}
static inline bool nm_list_empty(const struct nm_list *list)
{
    return list->next == list;
}
static inline void nm_list_add(struct nm_list *head,
                               struct nm_list *item) /* appends at the end */
{
    item->prev = head->prev;
    item->next = head;
    head->prev->next = item;
    head->prev = item;
}
/* Removes an item. Ignores items that are in no list. */
static inline void nm_list_del(struct nm_list *item)
{
    if (!item->next)
        return;
    item->prev->next = item->next;
    item->next->prev = item->prev;
    item->next = item->prev = NULL;
}
#define NM_LIST_EACH(it, head)                                                           \
    for (struct nm_list *it = (head)->next; it != (head); it = it->next)
#define NM_LIST_EACH_SAFE(it, head)                                                      \
    for (struct nm_list *it = (head)->next, *nm_next_ = it->next; it != (head);          \
         it = nm_next_, nm_next_ = it->next)

/* ---- map with strings as keys --------------------------------------------------------
 * The map copies its keys; values belong to the caller. Iteration follows the order of
 * insertion. For hash tables with embedded links use uthash. */
struct nm_map;
struct nm_map *nm_map_new(void);
void nm_map_free(struct nm_map *map);
void nm_map_freep(struct nm_map **m);
void *nm_map_get(const struct nm_map *map,
                 const char *key); /* NULL if the key is absent */
/* returns the previous value */
void *nm_map_put(struct nm_map *map, const char *key, void *val);
void *nm_map_del(struct nm_map *map, const char *key); /* returns the removed value */
size_t nm_map_count(const struct nm_map *map);
/* Iterates over a map:
 *
 *   for (struct nm_map_iter i = { 0 }; nm_map_next(m, &i);) ... i.key, i.val;
 *
 * The loop may delete the current key. */
struct nm_map_iter {
    const char *key;
    void *val;
    void *next_;
    bool started_;
};
bool nm_map_next(const struct nm_map *map, struct nm_map_iter *iter);

/* ---- strings ----------------------------------------------------------------------- */
static inline const char *nm_s(const char *text) /* "" for NULL */
{
    return text ? text : "";
}
static inline bool nm_empty(const char *text) /* NULL or "" */
{
    return !text || !*text;
}
int nm_text_compare(const void *left, const void *right); /* for qsort of const char * */
bool nm_streq(const char *left, const char *right);       /* NULL equals "" */
bool nm_strcaseeq(const char *left,
                  const char *right); /* ignores the case of ASCII letters */
int nm_strcmp(const char *left, const char *right); /* NULL sorts like "" */
bool nm_has_prefix(const char *text, const char *prefix);
bool nm_has_suffix(const char *text, const char *suffix);
/* Works like strstr(), in a time that is linear in the length of `part` and in the
 * position of the result. Use it unless `part` is a literal. */
char *nm_find_text(const char *text, const char *part);
/* Returns true if the pattern matches the whole string. '*' stands for any characters,
 * also none (the rules of ryanuber/go-glob). */
bool nm_glob(const char *pattern, const char *text);
/* Returns the name that is most similar to `text`, for "did you mean" messages, or NULL
 * if none is similar enough (edit distance of at most 3 and less than half the length of
 * s).
 */
const char *nm_did_you_mean(const char *text, const char *const *names, size_t count);
/* Parse a decimal number that makes up the whole string. Return -EINVAL or -ERANGE on
 * failure. */
int nm_parse_i64(const char *text, int64_t *ret);
int nm_parse_u64(const char *text, uint64_t *ret);
int nm_parse_f64(const char *text, double *ret);
bool nm_utf8_valid(const char *text, size_t length);
/* Decodes one code point. Returns its length in bytes (1 to 4), or 0 if it is invalid. */
size_t nm_utf8_next(const char *text, size_t length, uint32_t *ret);
size_t nm_utf8_put(char out[4], uint32_t cp);
/* Returns true for the form 8-4-4-4-12 of hexadecimal digits. */
bool nm_is_uuid(const char *text);

/* ---- sizes ---------------------------------------------------------------------------
 * Parses "1.5 GiB", "10k" or "1,000" as a number of bytes. "k" means 1000, "Ki" means
 * 1024. Returns -EINVAL or -ERANGE on failure. */
int nm_bytes_parse(const char *text, uint64_t *ret, struct nm_error *reterr);
void nm_bytes_text(double bytes, char out[32]); /* writes "286 MiB" */

/* ---- durations and times -------------------------------------------------------------
 * Durations are in nanoseconds. Their text form is that of Go's time.ParseDuration and
 * Duration.String. */
int nm_duration_parse(const char *text, int64_t *ret_ns);
void nm_duration_text(int64_t ns, char out[40]);
/* Go's time.Time. Its zero value is the year 1 (NM_TIME_ZERO_SEC), which a Unix time in
 * nanoseconds cannot represent. `sec` counts from the Unix epoch. */
#define NM_TIME_ZERO_SEC INT64_C(-62135596800)
struct nm_time {
    int64_t sec;
    int32_t nsec;
    int16_t zone_min; /* minutes east of UTC; -1: UTC, as Go encodes it */
};
static inline bool nm_time_is_zero(struct nm_time time)
{
    return time.sec == NM_TIME_ZERO_SEC && time.nsec == 0;
}
struct nm_time nm_time_from_ns(int64_t unix_ns); /* in UTC */
int64_t nm_time_to_ns(struct nm_time time);      /* 0 for the zero time */
void nm_time_rfc3339(struct nm_time time,
                     char out[48]); /* Go's RFC3339Nano, used in JSON */
int nm_time_parse(const char *text, struct nm_time *ret);
struct nm_civil {
    int year, month, day, hour, minute, second, weekday,
        yearday; /* month: 1 to 12; weekday: 0 is Sunday; yearday: from 1 */
};
struct nm_civil nm_civil_from_unix(int64_t sec);
int64_t nm_civil_to_unix(const struct nm_civil *civil);

/* ---- random numbers ------------------------------------------------------------------
 * xoshiro256**: the same seed gives the same numbers. Do not use it for secrets (see
 * base/crypto/entropy.h). */
struct nm_rng {
    uint64_t s[4];
};
void nm_rng_seed(struct nm_rng *rng, uint64_t seed);
uint64_t nm_rng_u64(struct nm_rng *rng);
uint64_t nm_rng_below(struct nm_rng *rng, uint64_t n); /* 0 to n-1, unbiased; n > 0 */
double nm_rng_double(struct nm_rng *rng);              /* 0 <= result < 1 */
void nm_rng_uuid(struct nm_rng *rng, char out[NM_UUID_LEN + 1]); /* version 4 */

/* ---- digests and encodings (over OpenSSL, as plain functions) ---------------------- */
enum nm_digest { NM_MD5, NM_SHA1, NM_SHA256, NM_SHA512, NM_BLAKE2B_256 };
/* Writes the digest to `out` and returns its length. */
size_t nm_digest(enum nm_digest digest, const void *data, size_t size, uint8_t out[64]);
struct nm_digest_ctx;
struct nm_digest_ctx *nm_digest_new(enum nm_digest digest);
void nm_digest_add(struct nm_digest_ctx *digest, const void *data, size_t size);
/* Writes the digest to `out`, frees `digest`, and returns the digest's length. */
size_t nm_digest_end(struct nm_digest_ctx *digest, uint8_t out[64]);
void nm_hex(const void *data, size_t size,
            char *out);         /* writes 2n + 1 bytes, lower case */
int nm_hex_digit_value(char c); /* returns 0 to 15, or -1 for another character */
int nm_unhex(const char *text, uint8_t *out,
             size_t cap); /* returns the length or -EINVAL */
void nm_base64(struct nm_buf *out, const void *data, size_t size,
               bool url); /* url: the URL-safe alphabet without padding */
int nm_unbase64(struct nm_buf *out, const char *text, size_t length, bool url);
/* Decodes base64 as strictly as Go's encoding/base64. Padding is required even if `url`
 * is set. Returns SIZE_MAX on success, else the offset of the invalid byte, as in Go's
 * message "illegal base64 data at input byte n". */
size_t nm_unbase64_at(struct nm_buf *out, const char *text, size_t length, bool url);
/* Snappy's block format, used for payloads of dispatched jobs. The decoder returns
 * -EINVAL for invalid data and -E2BIG if the result would exceed `max` bytes. It appends
 * to `out` only on success. */
void nm_snappy_encode(struct nm_buf *out, const void *data, size_t size);
int nm_snappy_decode(struct nm_buf *out, const void *data, size_t size, size_t max);
/* Decrypts RSA PKCS #1 v1.5 with the private key in `pem` and appends the result to
 * `out`. Returns -EINVAL if `pem` has no key, -EBADMSG if decryption fails. */
int nm_rsa_decrypt(const char *pem, size_t pem_n, const void *in, size_t size,
                   struct nm_buf *out);
uint32_t nm_crc32c(uint32_t crc, const void *data, size_t size);
uint64_t nm_hash64(const void *data, size_t size, uint64_t seed);
/* compares in constant time */
bool nm_equal_secret(const void *left, const void *right, size_t size);
void nm_wipe(void *data, size_t size); /* overwrites; the compiler cannot omit it */

/* ---- regular expressions -------------------------------------------------------------
 * RE2's syntax, run by PCRE2 (host/base/text/regex.c). nm_regex_match() does not
 * backtrack. A match that exceeds a limit counts as no match. */
struct nm_regex;
int nm_regex_new(const char *pattern, struct nm_regex **ret, struct nm_error *reterr);
void nm_regex_free(struct nm_regex *regex);
bool nm_regex_match(const struct nm_regex *regex,
                    const char *text); /* searches anywhere in s */
/* Like nm_regex_new() and nm_regex_match(), for patterns of requests, which are compiled
 * and matched on the event loop. Both subtract their work from *budget; one unit is about
 * 20 ns. If the budget does not suffice, they fail and leave it negative. */
int nm_regex_new_metered(const char *pattern, int64_t *budget, struct nm_regex **ret,
                         struct nm_error *reterr);
bool nm_regex_match_metered(const struct nm_regex *regex, const char *text,
                            int64_t *budget);
/* Finds the first match at or after offset `from` and writes the start and end of the
 * match and of each group to `ovector` (SIZE_MAX: group not set). May backtrack, up to
 * NM_REGEX_MATCH_MAX steps. Returns 0 if there is no match, else 1 + the highest group
 * that is set. */
int nm_regex_exec(const struct nm_regex *regex, const char *text, size_t length,
                  size_t from, size_t *ovector, size_t pairs);
/* Return the number of capture groups, and the name of a group ("" if it has none). */
size_t nm_regex_groups(const struct nm_regex *regex);
const char *nm_regex_group_name(const struct nm_regex *regex, size_t index);

/* ---- version strings (hashicorp/go-version and semver rules) ----------------------- */
struct nm_version {
    int64_t seg[8];
    size_t n; /* number of segments in the text; seg has at least 3 valid entries */
    char pre[128], meta[128];
};
int nm_version_parse(const char *text, struct nm_version *ret); /* lenient: "1.2beta" */
int nm_version_parse_semver(const char *text, struct nm_version *ret); /* strict SemVer */
int nm_version_cmp(const struct nm_version *left, const struct nm_version *right);
/* Checks a version against a list of constraints like ">= 1.0, < 2". Returns 0 and the
 * answer in *ret_ok, or -EINVAL if either text is malformed. */
int nm_version_check(const char *version, const char *constraint, bool semver,
                     bool *ret_ok);

#endif

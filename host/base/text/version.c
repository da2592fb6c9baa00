/* SPDX-License-Identifier: Apache-2.0 */
/* Versions and constraints by the rules of hashicorp/go-version: numeric segments, an
 * optional prerelease with or without a dash, and optional metadata. A list of
 * constraints is separated by commas; all must match.
 *
 * Constraints on a `version`: a prerelease matches an ordered constraint only if the
 * constraint names a prerelease of the same segments. Constraints on a `semver`: versions
 * follow strict SemVer 2, plain precedence decides, and "~>" does not exist. */
#include "base/base.h"

#include <ctype.h>
#include <pthread.h>

#define PART "[0-9A-Za-z\\-~]"
#define TAIL PART "*(?:\\." PART "+)*"
#define NUMBERS "v?([0-9]+(?:\\.[0-9]+)*?)"
#define META "(?:\\+(" PART "+(?:\\." PART "+)*))??"
#define LOOSE "^" NUMBERS "(?:-([0-9]" TAIL ")|-?([A-Za-z\\-~]" TAIL "))?" META "$"
#define STRICT "^" NUMBERS "(?:-([0-9]" TAIL ")|-([A-Za-z\\-~]" TAIL "))?" META "$"

static struct nm_regex *loose, *strict;
static pthread_once_t once = PTHREAD_ONCE_INIT;

static void version_compile_patterns(void)
{
    if (nm_regex_new(LOOSE, &loose, NM_UNREAD) < 0 ||
        nm_regex_new(STRICT, &strict, NM_UNREAD) < 0)
        abort();
}

__attribute__((destructor)) static void version_free_patterns(void)
{
    nm_regex_free(loose);
    nm_regex_free(strict);
}

static int version_copy_group(const char *text, const size_t *v, int i, char *out,
                              size_t size)
{
    size_t n = v[2 * i] == SIZE_MAX ? 0 : v[2 * i + 1] - v[2 * i];

    if (n >= size)
        return -ERANGE;
    if (n)
        memcpy(out, text + v[2 * i], n);
    out[n] = '\0';
    return (int)n;
}

static int version_parse(const struct nm_regex *re, const char *text,
                         struct nm_version *ret)
{
    struct nm_version version = { .n = 0 };
    char numbers[128], *at = numbers;
    size_t ov[10];
    int r;

    if (!text || strlen(text) > 255 || !nm_regex_exec(re, text, strlen(text), 0, ov, 5))
        return -EINVAL;
    if (version_copy_group(text, ov, 1, numbers, sizeof numbers) < 0)
        return -EINVAL;
    r = version_copy_group(text, ov, 2, version.pre, sizeof version.pre);
    if (r == 0)
        r = version_copy_group(text, ov, 3, version.pre, sizeof version.pre);
    if (r < 0 || version_copy_group(text, ov, 4, version.meta, sizeof version.meta) < 0)
        return -EINVAL;
    for (char *part; (part = strsep(&at, "."));)
        if (version.n == NM_COUNT(version.seg) ||
            nm_parse_i64(part, &version.seg[version.n++]) < 0)
            return -EINVAL;
    *ret = version;
    return 0;
}

int nm_version_parse(const char *text, struct nm_version *ret)
{
    pthread_once(&once, version_compile_patterns);
    return version_parse(loose, text, ret);
}

int nm_version_parse_semver(const char *text, struct nm_version *ret)
{
    pthread_once(&once, version_compile_patterns);
    return version_parse(strict, text, ret);
}

/* Compares one dot-separated part of two prereleases. "" stands for a missing part. */
static int prerelease_compare_part(const char *left, const char *right)
{
    int64_t x = 0, y = 0;
    bool na, nb;

    if (!strcmp(left, right))
        return 0;
    na = nm_parse_i64(left, &x) == 0;
    nb = nm_parse_i64(right, &y) == 0;
    if (!*left)
        return nb ? -1 : 1;
    if (!*right)
        return na ? 1 : -1;
    if (na != nb)
        return na ? -1 : 1;
    if (!na)
        return strcmp(left, right) > 0 ? 1 : -1;
    return x > y ? 1 : -1;
}

static int prerelease_compare(const char *a, const char *b)
{
    char left[128], right[128], *l = left, *r = right;

    if (!strcmp(a, b))
        return 0;
    if (!*a || !*b)
        return *a ? -1 : 1;
    strcpy(left, a);
    strcpy(right, b);
    while (l || r) {
        const char *x = l ? strsep(&l, ".") : "", *y = r ? strsep(&r, ".") : "";
        int c = prerelease_compare_part(x, y);
        if (c)
            return c;
    }
    return 0;
}

int nm_version_cmp(const struct nm_version *left, const struct nm_version *right)
{
    for (size_t i = 0; i < NM_COUNT(left->seg); i++)
        if (left->seg[i] != right->seg[i])
            return left->seg[i] < right->seg[i] ? -1 : 1;
    return prerelease_compare(left->pre, right->pre);
}

/* ---- constraints ------------------------------------------------------------------- */
enum op { EQ, NE, LT, LE, GT, GE, PESSIMISTIC };

static const struct {
    const char *text;
    enum op op;
} ops[] = { { ">=", GE }, { "<=", LE }, { "!=", NE }, { "~>", PESSIMISTIC },
            { "=", EQ },  { ">", GT },  { "<", LT },  { "", EQ } };

static size_t version_segment_count(const struct nm_version *version)
{
    return NM_MAX(version->n, 3);
}

static bool version_segments_equal(const struct nm_version *left,
                                   const struct nm_version *right)
{
    return version_segment_count(left) == version_segment_count(right) &&
           !memcmp(left->seg, right->seg, sizeof left->seg);
}

static bool constraint_allows_prerelease(const struct nm_version *version,
                                         const struct nm_version *c)
{
    if (!*version->pre)
        return true;
    return *c->pre && version_segments_equal(version, c);
}

static bool constraint_match_pessimistic(const struct nm_version *version,
                                         const struct nm_version *c)
{
    if (!constraint_allows_prerelease(version, c) || (*c->pre && !*version->pre) ||
        nm_version_cmp(version, c) < 0 ||
        version_segment_count(c) > version_segment_count(version))
        return false;
    for (size_t i = 0; i + 1 < c->n; i++)
        if (version->seg[i] != c->seg[i])
            return false;
    return c->seg[c->n - 1] <= version->seg[c->n - 1];
}

static bool constraint_match(enum op op, const struct nm_version *version,
                             const struct nm_version *c, bool semver)
{
    int cmp = nm_version_cmp(version, c);

    if (op == EQ || op == NE) /* equality ignores metadata */
        return (cmp == 0) == (op == EQ);
    if (op == PESSIMISTIC)
        return constraint_match_pessimistic(version, c);
    if (!semver && !constraint_allows_prerelease(version, c))
        return false;
    return op == LT ? cmp < 0 : op == LE ? cmp <= 0 : op == GT ? cmp > 0 : cmp >= 0;
}

static int constraint_check(const struct nm_version *version, char *text, bool semver,
                            bool *ret)
{
    struct nm_version c;
    size_t i = 0, n;

    text += strspn(text, " \t");
    while (strncmp(text, ops[i].text, strlen(ops[i].text)))
        i++;
    if (semver && ops[i].op == PESSIMISTIC)
        return -EINVAL;
    text += strlen(ops[i].text);
    text += strspn(text, " \t");
    n = strlen(text);
    while (n && (text[n - 1] == ' ' || text[n - 1] == '\t'))
        text[--n] = '\0';
    if ((semver ? nm_version_parse_semver : nm_version_parse)(text, &c) < 0)
        return -EINVAL;
    *ret = constraint_match(ops[i].op, version, &c, semver);
    return 0;
}

int nm_version_check(const char *version, const char *constraint, bool semver,
                     bool *ret_ok)
{
    char list[1024], *at = list;
    struct nm_version v;
    bool ok = true;

    if (!constraint || strlen(constraint) >= sizeof list ||
        nm_version_parse(version, &v) < 0)
        return -EINVAL;
    strcpy(list, constraint);
    for (char *part; (part = strsep(&at, ","));) {
        bool one;
        if (constraint_check(&v, part, semver, &one) < 0)
            return -EINVAL;
        ok = ok && one;
    }
    *ret_ok = ok;
    return 0;
}

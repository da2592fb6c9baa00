/* SPDX-License-Identifier: Apache-2.0 */
/* The functions of sprig that convert between naming styles (some_words, some-words,
 * SomeWords). Words are separated as in Go's huandu/xstrings. */
#include "text/text.h"
#include "tmpl/sprig/sprig.h"

enum word { NOTHING, NUMBER, CAPITALS, LETTERS, GAP, PUNCTUATION, OTHER };

struct part {
    enum word type;
    const char *s;
    size_t n;
};

static bool char_is_gap(uint32_t c)
{
    return c == '-' || c == '_' || c == ' ' || (c >= '\t' && c <= '\r') || c == 0x85 ||
           c == 0xa0;
}

static enum word char_word_type(uint32_t c)
{
    if (char_is_gap(c))
        return GAP;
    if (c && c < 0x80 && strchr("!\"#%&'()*,./:;?@[\\]{}", (int)c))
        return PUNCTUATION;
    if (text_is_upper(c))
        return CAPITALS;
    if (text_is_letter(c))
        return LETTERS;
    return c >= '0' && c <= '9' ? NUMBER : OTHER;
}

/* Decodes the character at s and returns its length. Invalid bytes before it are
 * included. */
static size_t next_char(const char *s, const char *end, uint32_t *ret)
{
    size_t skipped = 0, k;

    for (; s + skipped < end; skipped++) {
        k = nm_utf8_next(s + skipped, (size_t)(end - s) - skipped, ret);
        if (k)
            return skipped + k;
    }
    return skipped;
}

/* Returns the next sequence of characters of one type. The last of several capitals
 * belongs to the small letters after it: HTTPServer is HTTP and Server. */
static struct part next_word(const char **at, const char *end)
{
    struct part w = { NOTHING, *at, 0 };
    uint32_t c = 0;
    size_t last, k;

    if (*at == end)
        return w;
    w.n = last = next_char(*at, end, &c);
    w.type = char_word_type(c);
    for (bool capitals = false, small = false; *at + w.n < end; w.n += k, last = k) {
        enum word t;

        k = next_char(*at + w.n, end, &c);
        t = char_word_type(c);
        if (small && t != LETTERS)
            break;
        small = t == LETTERS && w.type == CAPITALS;
        if (w.type == CAPITALS && t == CAPITALS) {
            capitals = true;
            continue;
        }
        if (w.type == CAPITALS && capitals) {
            if (t == LETTERS)
                w.n -= last;
            break;
        }
        if (t != w.type && !(w.type == CAPITALS && t == LETTERS))
            break;
    }
    *at += w.n;
    return w;
}

static void char_write(struct nm_buf *b, uint32_t c)
{
    char utf[4];

    nm_buf_put(b, utf, nm_utf8_put(utf, c));
}

static void word_write_lower(struct nm_buf *b, const struct part *w, char glue)
{
    uint32_t c;

    if (w->type != CAPITALS && w->type != GAP) {
        nm_buf_put(b, w->s, w->n);
        return;
    }
    for (size_t i = 0, k; i < w->n; i += k) {
        k = nm_utf8_next(w->s + i, w->n - i, &c);
        if (!k) {
            c = 0xfffd;
            k = 1;
        }
        char_write(b, char_is_gap(c) ? (uint32_t)glue : text_lower(c));
    }
}

static bool word_joins_number(enum word t)
{
    return t == LETTERS || t == NUMBER;
}

static bool word_needs_separator(enum word t)
{
    return t != GAP && t != PUNCTUATION;
}

/* Writes the small letters and numbers that follow a number, without a separator: "20x"
 * is one word. Returns the next word. */
static struct part words_write_after_number(struct nm_buf *b, struct part w,
                                            const char **at, const char *end, char glue)
{
    for (; word_joins_number(w.type); w = next_word(at, end))
        word_write_lower(b, &w, glue);
    if (w.type != NOTHING && word_needs_separator(w.type))
        nm_buf_putc(b, glue);
    return w;
}

static gtv words_join(struct gt_call *c, char glue)
{
    const char *at = c->arg[0]->s, *end = at + c->arg[0]->len;
    struct part w = next_word(&at, end), was;
    struct nm_buf b = { 0 };

    while (at < end) {
        if (w.type != GAP)
            word_write_lower(&b, &w, glue);
        was = w;
        w = next_word(&at, end);
        if (was.type == NUMBER) {
            w = words_write_after_number(&b, w, &at, end, glue);
        } else if (was.type == GAP) {
            word_write_lower(&b, &was, glue);
        } else if (was.type != PUNCTUATION && w.type != NUMBER) {
            if (word_needs_separator(w.type))
                nm_buf_putc(&b, glue);
        } else if (was.type != PUNCTUATION && at < end) {
            /* a number belongs to the word before it, unless small letters follow */
            was = w;
            w = next_word(&at, end);
            if (w.type == LETTERS)
                nm_buf_putc(&b, glue);
            word_write_lower(&b, &was, glue);
            if (w.type == LETTERS)
                w = words_write_after_number(&b, w, &at, end, glue);
            else if (word_needs_separator(w.type))
                nm_buf_putc(&b, glue);
        }
    }
    word_write_lower(&b, &w, glue);
    return gt_call_return_text(c, &b);
}

gtv sp_snakecase(struct gt_call *c)
{
    return words_join(c, '_');
}
gtv sp_kebabcase(struct gt_call *c)
{
    return words_join(c, '-');
}

/* Converts a text to camel case. Separators at the start are kept. Of each later sequence
 * of separators, the last character is removed. */
gtv sp_camelcase(struct gt_call *c)
{
    const char *s = c->arg[0]->s, *end = s + c->arg[0]->len;
    struct nm_buf b = { 0 };
    uint32_t now = 0, last;
    /* the word started with a capital: its other capitals become small */
    bool small = false;
    size_t k = 0;

    if (s == end)
        return &gt_empty;
    for (; s < end; s += k) {
        k = nm_utf8_next(s, (size_t)(end - s), &now);
        now = k ? now : 0xfffd;
        k = k ? k : 1;
        if (!char_is_gap(now))
            break;
        char_write(&b, now);
    }
    /* a single last character is converted without the rules below */
    if (s == end || s + k == end) {
        char_write(&b, s == end ? now : text_upper(now));
        return gt_call_return_text(c, &b);
    }
    small = text_is_upper(now);
    now = text_upper(now);
    for (s += k; s < end; s += k) {
        last = now;
        k = nm_utf8_next(s, (size_t)(end - s), &now);
        now = k ? now : 0xfffd;
        k = k ? k : 1;
        if (char_is_gap(last) && !char_is_gap(now)) {
            small = text_is_upper(now);
            now = text_upper(now);
            continue;
        }
        if (!char_is_gap(last) && small) {
            small = text_is_upper(now);
            now = text_lower(now);
        }
        char_write(&b, last);
    }
    char_write(&b, now);
    return gt_call_return_text(c, &b);
}

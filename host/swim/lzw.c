/* SPDX-License-Identifier: Apache-2.0 */
/* Decompresses LZW as memberlist uses it: codes of 9 to 12 bits, low bits first; code 256
 * resets the table, code 257 ends the data. There is no compressor, because compression
 * is optional in the protocol. */
#include "swim/wire.h"

#define CLEAR 256u
#define END 257u
#define CODES 4096u
#define NONE UINT32_MAX

struct lzw {
    uint16_t prefix[CODES];
    uint8_t suffix[CODES];
    uint8_t text[CODES]; /* text of one code, written from the end */
    uint32_t high, last; /* greatest code in use; the previous code */
    unsigned width;
};

/* Writes the text of a code at the end of z->text and returns its length. */
static size_t lzw_write_text(struct lzw *z, uint32_t code)
{
    uint32_t c = code;
    size_t at = CODES;

    if (code == z->high && z->last != NONE) { /* the code that is being defined now */
        for (c = z->last; c >= CLEAR;)
            c = z->prefix[c];
        z->text[--at] = (uint8_t)c;
        c = z->last;
    }
    for (; c >= CLEAR && at > 1; c = z->prefix[c])
        z->text[--at] = z->suffix[c];
    z->text[--at] = (uint8_t)c;
    return CODES - at;
}

static void lzw_add_code(struct lzw *z, uint32_t code, uint8_t first)
{
    if (z->last != NONE) {
        z->suffix[z->high] = first;
        z->prefix[z->high] = (uint16_t)z->last;
    }
    z->last = code;
    if (++z->high < 1u << z->width)
        return;
    if (z->width == 12) { /* the table is full */
        z->last = NONE;
        z->high--;
    } else {
        z->width++;
    }
}

static void lzw_reset(struct lzw *z)
{
    z->high = END;
    z->last = NONE;
    z->width = 9;
}

int lzw_decode(const void *p, size_t n, size_t max, struct nm_buf *out)
{
    const uint8_t *in = p;
    struct lzw z;
    uint32_t bits = 0;
    unsigned have = 0;
    size_t at = 0;

    memset(&z, 0, sizeof z);
    lzw_reset(&z);
    for (;;) {
        uint32_t code;
        size_t len;

        while (have < z.width) {
            if (at == n)
                return -EBADMSG;
            bits |= (uint32_t)in[at++] << have;
            have += 8;
        }
        code = bits & ((1u << z.width) - 1);
        bits >>= z.width;
        have -= z.width;
        if (code == END)
            return 0;
        if (code == CLEAR) {
            lzw_reset(&z);
            continue;
        }
        if (code > z.high || (code == z.high && z.last == NONE))
            return -EBADMSG;
        len = lzw_write_text(&z, code);
        if (out->n + len > max)
            return -EBADMSG;
        nm_buf_put(out, z.text + CODES - len, len);
        lzw_add_code(&z, code, z.text[CODES - len]);
    }
}

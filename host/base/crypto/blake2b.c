/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the hash function BLAKE2b (RFC 7693). */
#include <string.h>

#include "base/crypto/blake2b.h"

static const uint64_t iv[8] = {
    UINT64_C(0x6a09e667f3bcc908), UINT64_C(0xbb67ae8584caa73b),
    UINT64_C(0x3c6ef372fe94f82b), UINT64_C(0xa54ff53a5f1d36f1),
    UINT64_C(0x510e527fade682d1), UINT64_C(0x9b05688c2b3e6c1f),
    UINT64_C(0x1f83d9abfb41bd6b), UINT64_C(0x5be0cd19137e2179),
};
static const uint8_t sigma[10][16] = {
    { 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15 },
    { 14, 10, 4, 8, 9, 15, 13, 6, 1, 12, 0, 2, 11, 7, 5, 3 },
    { 11, 8, 12, 0, 5, 2, 15, 13, 10, 14, 3, 6, 7, 1, 9, 4 },
    { 7, 9, 3, 1, 13, 12, 11, 14, 2, 6, 5, 10, 4, 0, 15, 8 },
    { 9, 0, 5, 7, 2, 4, 10, 15, 14, 1, 11, 12, 6, 8, 3, 13 },
    { 2, 12, 6, 10, 0, 11, 8, 3, 4, 13, 7, 5, 15, 14, 1, 9 },
    { 12, 5, 1, 15, 14, 13, 4, 10, 0, 7, 6, 3, 9, 2, 8, 11 },
    { 13, 11, 7, 14, 12, 1, 3, 9, 5, 0, 15, 4, 8, 6, 2, 10 },
    { 6, 15, 14, 9, 11, 3, 0, 8, 12, 2, 13, 7, 1, 4, 10, 5 },
    { 10, 2, 8, 4, 7, 6, 1, 5, 15, 11, 9, 14, 3, 12, 13, 0 },
};

static uint64_t blake2b_rotate_right(uint64_t v, int by)
{
    return v >> by | v << (64 - by);
}

static void blake2b_mix(uint64_t v[16], int a, int b, int c, int d, uint64_t x,
                        uint64_t y)
{
    v[a] += v[b] + x;
    v[d] = blake2b_rotate_right(v[d] ^ v[a], 32);
    v[c] += v[d];
    v[b] = blake2b_rotate_right(v[b] ^ v[c], 24);
    v[a] += v[b] + y;
    v[d] = blake2b_rotate_right(v[d] ^ v[a], 16);
    v[c] += v[d];
    v[b] = blake2b_rotate_right(v[b] ^ v[c], 63);
}

static uint64_t blake2b_read_word(const uint8_t *p)
{
    uint64_t v = 0;

    for (int i = 7; i >= 0; i--)
        v = v << 8 | p[i];
    return v;
}

static void blake2b_compress(struct nm_blake2b *b, int last)
{
    uint64_t v[16], m[16];

    for (int i = 0; i < 8; i++) {
        v[i] = b->h[i];
        v[i + 8] = iv[i];
    }
    v[12] ^= b->total;
    if (last)
        v[14] = ~v[14];
    for (int i = 0; i < 16; i++)
        m[i] = blake2b_read_word(b->block + 8 * i);
    for (int r = 0; r < 12; r++) {
        const uint8_t *s = sigma[r % 10];

        for (int i = 0; i < 4; i++)
            blake2b_mix(v, i, i + 4, i + 8, i + 12, m[s[2 * i]], m[s[2 * i + 1]]);
        for (int i = 0; i < 4; i++)
            blake2b_mix(v, i, (i + 1) % 4 + 4, (i + 2) % 4 + 8, (i + 3) % 4 + 12,
                        m[s[2 * i + 8]], m[s[2 * i + 9]]);
    }
    for (int i = 0; i < 8; i++)
        b->h[i] ^= v[i] ^ v[i + 8];
}

void nm_blake2b_init(struct nm_blake2b *b, size_t size)
{
    memset(b, 0, sizeof *b);
    memcpy(b->h, iv, sizeof iv);
    b->h[0] ^= UINT64_C(0x01010000) ^ size;
    b->size = size;
}

void nm_blake2b_init_key(struct nm_blake2b *b, size_t size, const void *key, size_t n)
{
    nm_blake2b_init(b, size);
    b->h[0] ^= (uint64_t)n << 8;
    memcpy(b->block, key, n); /* the key fills the first block, padded with zeros */
    b->n = sizeof b->block;
}

void nm_blake2b_add(struct nm_blake2b *b, const void *bytes, size_t n)
{
    const uint8_t *p = bytes;

    while (n > 0) {
        size_t take = sizeof b->block - b->n;

        if (take == 0) { /* more data follows: this block is not the last */
            b->total += sizeof b->block;
            blake2b_compress(b, 0);
            b->n = 0;
            continue;
        }
        take = take < n ? take : n;
        memcpy(b->block + b->n, p, take);
        b->n += take;
        p += take;
        n -= take;
    }
}

void nm_blake2b_end(struct nm_blake2b *b, uint8_t *out)
{
    b->total += b->n;
    memset(b->block + b->n, 0, sizeof b->block - b->n);
    blake2b_compress(b, 1);
    for (size_t i = 0; i < b->size; i++)
        out[i] = (uint8_t)(b->h[i / 8] >> 8 * (i % 8));
}

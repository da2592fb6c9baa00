/* SPDX-License-Identifier: Apache-2.0 */
/* Functions of sprig for passwords, encryption and random numbers. */
#include "base/crypto/secret.h"
#include "tmpl/sprig/sprig.h"

#define BCRYPT_COST 10
/* Steps that one slow hash counts toward NM_TMPL_STEPS_MAX. A hash takes a tenth of a
 * second. */
#define SLOW_STEPS 262144

static bool call_get_random(struct gt_call *c, void *p, size_t n)
{
    const struct gt_options *o = c->run->set->o;

    if (!o->random)
        return gt_call_fail(c, "random numbers are not available in this template");
    o->random(p, n);
    return true;
}

static bool call_count_slow_hash(struct gt_call *c)
{
    c->run->usage->steps += SLOW_STEPS;
    return gt_call_step(c);
}

/* Returns a random number below n in *ret. n must not be 0. */
static bool random_below(struct gt_call *c, uint64_t n, uint64_t *ret)
{
    uint64_t v, top = UINT64_MAX - UINT64_MAX % n;

    do {
        if (!call_get_random(c, &v, sizeof v))
            return false;
    } while (v >= top);
    *ret = v % n;
    return true;
}

gtv sp_rand_int(struct gt_call *c)
{
    int64_t min = c->arg[0]->i, max = c->arg[1]->i;
    uint64_t v;

    if (max <= min)
        return gt_call_fail(c, "invalid argument to Intn");
    return random_below(c, (uint64_t)max - (uint64_t)min, &v)
               ? gt_int(c->a, min + (int64_t)v)
               : NULL;
}

/* Shuffles the characters with the algorithm of Fisher and Yates. */
gtv sp_shuffle(struct gt_call *c)
{
    gtv s = c->arg[0];
    uint32_t *v = NM_GET_N(c->a, s->len + 1, uint32_t), was;
    struct nm_buf b = { 0 };
    size_t n = 0;
    uint64_t k;
    char utf[4];

    for (size_t i = 0, len; i < s->len; i += len ? len : 1) {
        len = nm_utf8_next(s->s + i, s->len - i, &v[n]);
        v[n] = len ? v[n] : 0xfffd;
        n++;
    }
    for (size_t i = n; i > 1; i--) {
        if (!gt_call_has_time(c, 0) || !random_below(c, i, &k))
            return NULL;
        was = v[i - 1];
        v[i - 1] = v[k];
        v[k] = was;
    }
    for (size_t i = 0; i < n; i++)
        nm_buf_put(&b, utf, nm_utf8_put(utf, v[i]));
    return gt_call_return_text(c, &b);
}

/* ---- passwords --------------------------------------------------------------------- */

static const char *password_hash(struct gt_call *c, const char *password)
{
    char *out = nm_arena_get(c->a, NM_BCRYPT_TEXT);
    uint8_t salt[16];

    if (!call_count_slow_hash(c) || !call_get_random(c, salt, sizeof salt))
        return NULL;
    if (strlen(password) > 72)
        return "failed to encrypt string with bcrypt: bcrypt: password length exceeds 72 "
               "bytes";
    return nm_bcrypt(password, BCRYPT_COST, salt, out) < 0
               ? "failed to encrypt string with bcrypt"
               : out;
}

gtv sp_bcrypt(struct gt_call *c)
{
    const char *hash = password_hash(c, c->arg[0]->s);

    return hash ? gt_str(c->a, hash) : NULL;
}

gtv sp_htpasswd(struct gt_call *c)
{
    const char *user = c->arg[0]->s, *hash;

    if (strchr(user, ':'))
        return gt_str(c->a, nm_arena_printf(c->a, "invalid username: %s", user));
    hash = password_hash(c, c->arg[1]->s);
    return hash ? gt_str(c->a, nm_arena_printf(c->a, "%s:%s", user, hash)) : NULL;
}

/* Templates of passwords (masterpassword.app, version 3). Each letter stands for a set of
 * characters. */
static const struct {
    const char *type, *forms;
} forms[] = {
    { "maximum", "anoxxxxxxxxxxxxxxxxx axxxxxxxxxxxxxxxxxno" },
    { "long", "CvcvnoCvcvCvcv CvcvCvcvnoCvcv CvcvCvcvCvcvno CvccnoCvcvCvcv "
              "CvccCvcvnoCvcv CvccCvcvCvcvno "
              "CvcvnoCvccCvcv CvcvCvccnoCvcv CvcvCvccCvcvno CvcvnoCvcvCvcc "
              "CvcvCvcvnoCvcc CvcvCvcvCvccno "
              "CvccnoCvccCvcv CvccCvccnoCvcv CvccCvccCvcvno CvcvnoCvccCvcc "
              "CvcvCvccnoCvcc CvcvCvccCvccno "
              "CvccnoCvcvCvcc CvccCvcvnoCvcc CvccCvcvCvccno" },
    { "medium", "CvcnoCvc CvcCvcno" },
    { "short", "Cvcn" },
    { "basic", "aaanaaan aannaaan aaannaaa" },
    { "pin", "nnnn" },
};
static const struct {
    char letter;
    const char *set;
} sets[] = {
    { 'V', "AEIOU" },
    { 'C', "BCDFGHJKLMNPQRSTVWXYZ" },
    { 'v', "aeiou" },
    { 'c', "bcdfghjklmnpqrstvwxyz" },
    { 'a', "AEIOUaeiouBCDFGHJKLMNPQRSTVWXYZbcdfghjklmnpqrstvwxyz" },
    { 'n', "0123456789" },
    { 'o', "@&%?,=[]_:-+*$#!'^~;()/." },
    { 'x', "AEIOUaeiouBCDFGHJKLMNPQRSTVWXYZbcdfghjklmnpqrstvwxyz0123456789!@#$%^&*()" },
};

/* Replaces the content of `b` by the algorithm's scope string, the length of `text`, and
 * `text`. */
static void seed_write_text(struct nm_buf *b, gtv text)
{
    uint32_t n = (uint32_t)text->len;
    const uint8_t be[4] = { (uint8_t)(n >> 24), (uint8_t)(n >> 16), (uint8_t)(n >> 8),
                            (uint8_t)n };

    nm_buf_clear(b);
    nm_buf_puts(b, "com.lyndir.masterpassword");
    nm_buf_put(b, be, sizeof be);
    nm_buf_put(b, text->s, text->len);
}

static const char *password_form_find(struct gt_call *c, const char *type, uint8_t which)
{
    const char *list[32];
    size_t n = 0;

    for (size_t i = 0; i < NM_COUNT(forms); i++) {
        char *at =
            nm_streq(forms[i].type, type) ? nm_arena_str(c->a, forms[i].forms) : NULL;

        for (char *form; (form = strsep(&at, " "));)
            list[n++] = form;
    }
    return n ? list[which % n] : NULL;
}

gtv sp_derive_password(struct gt_call *c)
{
    uint32_t counter = (uint32_t)c->arg[0]->u;
    const uint8_t be[4] = { (uint8_t)(counter >> 24), (uint8_t)(counter >> 16),
                            (uint8_t)(counter >> 8), (uint8_t)counter };
    _cleanup_(nm_buf_done) struct nm_buf b = { 0 };
    struct nm_buf out = { 0 };
    uint8_t key[64], seed[32];
    const char *form;

    if (!password_form_find(c, c->arg[1]->s, 0))
        return gt_str(c->a, nm_arena_printf(c->a, "cannot find password template %s",
                                            c->arg[1]->s));
    if (!call_count_slow_hash(c))
        return NULL;
    seed_write_text(&b, c->arg[3]);
    if (nm_scrypt(c->arg[2]->s, b.p, b.n, 32768, 8, 2, key, sizeof key) < 0)
        return gt_call_fail(c, "failed to derive password");
    seed_write_text(&b, c->arg[4]);
    nm_buf_put(&b, be, sizeof be);
    nm_hmac_sha256(key, sizeof key, b.p, b.n, seed);
    form = password_form_find(c, c->arg[1]->s, seed[0]);
    for (size_t i = 0; form[i]; i++)
        for (size_t k = 0; k < NM_COUNT(sets); k++)
            if (sets[k].letter == form[i])
                nm_buf_putc(&out, sets[k].set[seed[i + 1] % strlen(sets[k].set)]);
    return gt_call_return_text(c, &out);
}

/* ---- AES --------------------------------------------------------------------------- */

static void aes_key_from_password(gtv password, uint8_t key[32])
{
    memset(key, 0, 32);
    memcpy(key, password->s, NM_MIN(password->len, (size_t)32));
}

gtv sp_encrypt_aes(struct gt_call *c)
{
    _cleanup_(nm_buf_done) struct nm_buf b = { 0 };
    struct nm_buf out = { 0 };
    uint8_t key[32], iv[16];

    if (!c->arg[1]->len)
        return &gt_empty;
    if (!call_get_random(c, iv, sizeof iv))
        return NULL;
    aes_key_from_password(c->arg[0], key);
    nm_buf_put(&b, iv, sizeof iv);
    if (nm_aes_cbc(true, key, iv, c->arg[1]->s, c->arg[1]->len, &b) < 0)
        return gt_call_fail(c, "the text cannot be encrypted");
    nm_base64(&out, b.p, b.n, false);
    return gt_call_return_text(c, &out);
}

gtv sp_decrypt_aes(struct gt_call *c)
{
    _cleanup_(nm_buf_done) struct nm_buf b = { 0 };
    struct nm_buf out = { 0 };
    uint8_t key[32];

    if (!c->arg[1]->len)
        return &gt_empty;
    aes_key_from_password(c->arg[0], key);
    if (nm_unbase64(&b, c->arg[1]->s, c->arg[1]->len, false) < 0)
        return gt_call_fail(c, "the encrypted text is not valid base64");
    if (b.n < 32 || b.n % 16 ||
        nm_aes_cbc(false, key, b.p, b.p + 16, b.n - 16, &out) < 0) {
        nm_buf_done(&out);
        return gt_call_fail(c, "the text was not encrypted with this password");
    }
    return gt_call_return_text(c, &out);
}

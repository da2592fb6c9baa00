/* SPDX-License-Identifier: Apache-2.0 */
/* Encrypts and decrypts the key encryption keys (KEK) of root keys with external key
 * management services (kek.h).
 *
 *   new root key ---> encrypt() ---> log ---> every server: decrypt() ---> memory
 *
 * Each active service encrypts the key, and any of them can decrypt it. A service can be
 * unreachable when a server starts, so the server tries the services in turn until each
 * key is decrypted. Until then, variables that are encrypted with the key cannot be read,
 * and tokens that are signed with it are rejected. */
#include "base/backoff.h"
#include "base/crypto/entropy.h"
#include "base/logging/log.h"
#include "server/leader.h"
#include "server/state/kek.h"

#define RETRY_MIN_NS (500 * NM_MILLISECOND)
#define RETRY_MAX_NS (30 * NM_SECOND)
/* The version that restores the snapshots of Nomad also reads its form of keys. */
#define SPEAKS_NOMAD_FORM SERVER_SPEAKS_REPLACE

struct kek {
    struct keks *all;
    struct kek *next;
    char id[NM_UUID_LEN + 1]; /* ID of the root key */
    uint8_t key[KEK_BYTES];
    /* For a root key in Nomad's form: its parts, encrypted with `key`. Otherwise NULL. */
    const struct nm_wrapped_key *converted;
    bool known, asked;
    bool was_stored; /* the state has contained the root key; false while it is created */
    uint32_t at; /* index of the wrapped key that is being decrypted, or was decrypted */
    int64_t pause_ns;
    struct nm_timer retry;
};

struct keks {
    struct server *s;
    struct kek *first;
    /* number of calls to services in progress; after keks_free(), the last call to finish
     * frees this struct */
    size_t calls;
    bool closed;
};

bool wrapped_key_is_external(const struct nm_wrapped_key *wrapped)
{
    return !nm_empty(wrapped->provider) && strcmp(wrapped->provider, "aead") != 0;
}

static void keks_free_all(struct keks *k)
{
    while (k->first) {
        struct kek *one = k->first;

        k->first = one->next;
        nm_wipe(one->key, sizeof one->key);
        nm_unref(one->converted);
        free(one);
    }
    free(k);
}

static void keks_end_call(struct keks *k)
{
    if (--k->calls == 0 && k->closed)
        keks_free_all(k);
}

static struct kek *kek_find(struct keks *k, const char *id)
{
    struct kek *one = k->first;

    while (one && strcmp(one->id, id) != 0)
        one = one->next;
    if (!one) {
        one = nm_alloc(sizeof *one);
        snprintf(one->id, sizeof one->id, "%s", id);
        one->all = k;
        one->next = k->first;
        k->first = one;
    }
    return one;
}

static void kek_set(struct kek *one, const void *p)
{
    memcpy(one->key, p, KEK_BYTES);
    one->known = true;
}

/* ---- decryption -------------------------------------------------------------------- */
static void kek_request(struct kek *one, const struct nm_wrapped_root_keys *root);

static void kek_retry(void *arg)
{
    struct kek *one = arg;
    const struct nm_wrapped_root_keys *root = store_root_key(one->all->s->store, one->id);

    if (root && root->wrapped_keys.n && !one->known)
        kek_request(one, root);
}

/* Tries to decrypt the KEK with the next service, without a delay. After the last
 * service, pauses and then starts again with the first service. */
static void kek_try_next(struct kek *one)
{
    const struct nm_wrapped_root_keys *root = store_root_key(one->all->s->store, one->id);

    one->at = root && one->at + 1 < root->wrapped_keys.n ? one->at + 1 : 0;
    if (one->at) {
        kek_retry(one);
        return;
    }
    one->pause_ns =
        NM_MIN(NM_MAX(2 * one->pause_ns, RETRY_MIN_NS), (int64_t)RETRY_MAX_NS);
    env_timer(one->all->s->env, &one->retry, one->pause_ns, kek_retry, one);
}

static void kek_on_decrypted(const struct nm_error *e, const void *p, size_t n, void *arg)
{
    struct kek *one = arg;
    struct keks *k = one->all;
    struct nm_error size = { 0 };

    one->asked = false;
    if (!e && n != KEK_BYTES) {
        nm_fail(&size, -EINVAL,
                "the key management service returned a key of the wrong size (%zu bytes)",
                n);
        e = &size;
    }
    if (k->closed) {
        keks_end_call(k);
        return;
    }
    if (!e) {
        kek_set(one, p);
        log_info("keyring", "root key decrypted", "key", one->id, NULL);
        readiness_report(k->s);
    } else {
        log_warn("keyring", "root key cannot be decrypted yet", "key", one->id, "reason",
                 e->what, NULL);
        kek_try_next(one);
    }
    keks_end_call(k);
}

static void kek_on_converted(const struct nm_error *error,
                             const struct nm_wrapped_key *converted, const uint8_t *kek,
                             void *arg)
{
    struct kek *one = arg;

    if (!error)
        one->converted = nm_ref(converted);
    kek_on_decrypted(error, kek, KEK_BYTES, one);
}

static void kek_request(struct kek *one, const struct nm_wrapped_root_keys *root)
{
    const struct server_kms *kms = &one->all->s->o.kms;
    const struct nm_wrapped_key *wk =
        root->wrapped_keys.v[one->at % root->wrapped_keys.n];

    if (one->asked || one->retry.armed)
        return;
    if (!kms->call) {
        log_error("keyring",
                  "the root key cannot be decrypted: the configuration needs a keyring "
                  "block for this provider",
                  "key", one->id, "provider", wk->provider_id, NULL);
        return;
    }
    one->asked = true;
    one->all->calls++;
    if (wrapped_key_has_nomad_form(wk))
        nomad_key_decrypt(one->all->s, wk, kek_on_converted, one);
    else
        kms->call(one->all->s->o.arg, wk->provider_id, false, wk->key_encryption_key.p,
                  wk->key_encryption_key.n, kek_on_decrypted, one);
}

const uint8_t *keks_get(struct keks *k, const struct nm_wrapped_root_keys *root,
                        const struct nm_wrapped_key **ret)
{
    struct kek *one;

    for (uint32_t i = 0; i < root->wrapped_keys.n; i++) {
        const struct nm_wrapped_key *wk = *ret = root->wrapped_keys.v[i];

        if (!wrapped_key_is_external(wk) && wk->key_encryption_key.n == KEK_BYTES)
            return wk->key_encryption_key.p;
    }
    if (!root->wrapped_keys.n || !wrapped_key_is_external(root->wrapped_keys.v[0]))
        return NULL;
    one = kek_find(k, root->key_id);
    one->was_stored = true;
    if (!one->known)
        kek_request(one, root);
    *ret = one->converted ? one->converted
                          : root->wrapped_keys.v[one->at % root->wrapped_keys.n];
    return one->known ? one->key : NULL;
}

/* ---- encryption -------------------------------------------------------------------- */
struct protecting {
    struct kek *one;
    struct nm_wrapped_root_keys *root;
    struct nm_arena *a;
    keks_done *done;
    void *arg;
};

static void kek_encrypt(struct protecting *x);

static void kek_on_encrypted(const struct nm_error *e, const void *p, size_t n, void *arg)
{
    struct protecting *x = arg;
    struct keks *k = x->one->all;
    uint32_t count = x->root->wrapped_keys.n;
    struct nm_wrapped_key *wk = x->root->wrapped_keys.v[count - 1];

    if (!e && n)
        wk->key_encryption_key = (nm_bytes){ (uint32_t)n, nm_arena_mem(x->a, p, n) };
    if (!e && !k->closed && count < k->s->o.kms.active.n) {
        const struct nm_wrapped_key *next = x->one->converted ? x->one->converted : wk;

        nm_list_push(x->a, &x->root->wrapped_keys,
                     NM_SHALLOW(x->a, nm_wrapped_key, next));
        kek_encrypt(x);
    } else {
        x->done(e, x->arg);
        free(x);
    }
    keks_end_call(k);
}

static void kek_on_encrypted_for_nomad(const struct nm_error *error,
                                       const struct nm_wrapped_key *converted,
                                       const uint8_t *kek, void *arg)
{
    struct protecting *protecting = arg;
    nm_list *keys = &protecting->root->wrapped_keys;

    (void)kek;
    keys->v[keys->n - 1] = NM_COPY(protecting->a, nm_wrapped_key, converted);
    kek_on_encrypted(error, NULL, 0, protecting);
}

/* Asks the next active service to encrypt the KEK. The result belongs to the last element
 * of root->wrapped_keys. */
static void kek_encrypt(struct protecting *x)
{
    const struct server_kms *kms = &x->one->all->s->o.kms;
    uint32_t i = x->root->wrapped_keys.n - 1;
    struct nm_wrapped_key *wk = x->root->wrapped_keys.v[i];

    wk->provider_id = kms->active.v[i];
    wk->provider = nm_arena_strn(x->a, wk->provider_id, strcspn(wk->provider_id, "."));
    x->one->all->calls++;
    if (x->one->converted)
        nomad_key_encrypt(x->one->all->s, x->one->id, wk, x->one->key,
                          kek_on_encrypted_for_nomad, x);
    else
        kms->call(x->one->all->s->o.arg, wk->provider_id, true, x->one->key, KEK_BYTES,
                  kek_on_encrypted, x);
}

void keks_protect(struct keks *k, struct nm_wrapped_root_keys *root,
                  const uint8_t kek[KEK_BYTES], struct nm_arena *a, keks_done *done,
                  void *arg)
{
    struct nm_wrapped_key *wk = root->wrapped_keys.v[0];
    struct protecting *x;

    if (!k->s->o.kms.active.n) {
        wk->provider = wk->provider_id = "aead";
        wk->key_encryption_key = (nm_bytes){ KEK_BYTES, nm_arena_mem(a, kek, KEK_BYTES) };
        done(NULL, arg);
        return;
    }
    x = nm_alloc(sizeof *x);
    *x = (struct protecting){ kek_find(k, root->key_id), root, a, done, arg };
    kek_set(x->one, kek);
    if (server_cluster_speaks(k->s, SPEAKS_NOMAD_FORM))
        x->one->converted = NM_COPY(NULL, nm_wrapped_key, wk);
    kek_encrypt(x);
}

/* This function only warns, and leaves the key rotation to the operator. During a rolling
 * restart, other servers can still lack the `keyring` configuration block that they need
 * to decrypt a new key. */
void keks_warn_unprotected(struct keks *k, const struct nm_wrapped_root_keys *root)
{
    const nomad_strings *active = &k->s->o.kms.active;

    for (uint32_t i = 0; i < active->n; i++) {
        uint32_t at = 0;

        while (at < root->wrapped_keys.n &&
               !nm_streq(NM_AT(nm_wrapped_key, root->wrapped_keys, at)->provider_id,
                         active->v[i]))
            at++;
        if (at == root->wrapped_keys.n)
            log_warn("keyring",
                     "the active root key is older than this keyring block; when all "
                     "servers have the block, run 'nomad operator root keyring rotate "
                     "-now -full'",
                     "keyring", active->v[i], NULL);
    }
}

/* ---- the list ---------------------------------------------------------------------- */
/* Starts to decrypt the KEKs of new root keys before they are needed. */
static void keks_on_fact(struct server *s, uint64_t index, const struct fsm_fact *f,
                         void *arg)
{
    const struct nm_wrapped_root_keys *root;
    const struct nm_wrapped_key *wk;
    struct store_iter it;

    (void)index;
    if (f->kind != FACT_RESTORED && f->kind != FACT_ROOT_KEY)
        return;
    it = store_root_keys(s->store);
    while ((root = store_next(&it)) != NULL)
        keks_get(arg, root, &wk);
}

void keks_wipe_removed(struct keks *k)
{
    for (struct kek *one = k->first; one; one = one->next) {
        if (!one->was_stored || store_root_key(k->s->store, one->id))
            continue;
        nm_wipe(one->key, sizeof one->key);
        nm_unref(one->converted);
        one->converted = NULL;
        one->known = false;
    }
}

struct keks *keks_new(struct server *s)
{
    struct keks *k = nm_alloc(sizeof *k);

    k->s = s;
    server_on_fact(s, keks_on_fact, k);
    return k;
}

void keks_free(struct keks *k)
{
    k->closed = true;
    for (struct kek *one = k->first; one; one = one->next)
        env_timer_cancel(k->s->env, &one->retry);
    if (!k->calls)
        keks_free_all(k);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the keyring: the root keys that sign identities and encrypt variables
 * (docs/internals/servers.md, "Identities").
 *
 * A root key is a data encryption key (for variables) and an RSA pair (for identities).
 * Both are encrypted with a key encryption key and replicated through the log, so every
 * server can verify what any leader signed. The first leader of a cluster creates the
 * first root key. An RSA signature takes a millisecond, so a worker signs; verification
 * (30 us) runs on the loop. Tokens that only servers verify have a message authentication
 * code instead, with a key that is derived from the data encryption key.
 *
 * [K1] A private key leaves this file only in encrypted form.
 * [K2] Only the state decides which keys exist. The list `keys` saves their decryption,
 *      and is emptied whenever the root keys of the state change. */
#include <openssl/core_names.h>
#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/rsa.h>
#include <openssl/x509.h>

#include "base/crypto/entropy.h"
#include "base/crypto/jws.h"
#include "base/crypto/secret.h"
#include "base/request_limits.h"
#include "server/internal.h"
#include "server/state/kek.h"
#include "base/logging/log.h"
#include "server/watchers.h"

/* A locked leader waits this long for its key service, and then lets another server try.
 */
#define LOCKED_HANDOVER_NS (15 * NM_SECOND)
#define RSA_BITS 2048
#define KEY_BYTES KEK_BYTES
#define NONCE_BYTES KEK_NONCE_BYTES
#define TAG_BYTES 16
#define MAC_BYTES 32

struct keyring_key {
    char id[NM_UUID_LEN + 1];
    EVP_PKEY *pair;
    uint8_t dek[KEY_BYTES];
    uint8_t mac[MAC_BYTES]; /* authenticates tokens that only servers verify */
    struct keyring_key *next;
};

struct keyring {
    struct server *server;
    struct kek_set *keks;
    struct keyring_key *keys;
    struct store_watch watch; /* of the root keys [K2] */
    bool making;              /* the first key is being created */
    struct nm_timer again;    /* creates the first key after a failure */
    struct nm_timer handover; /* runs while this server leads and is locked */
    /* number of tasks on worker threads; if the keyring is closed, the last task to
     * finish frees it */
    size_t works;
    bool closed;
};

static void key_free(struct keyring_key *key)
{
    EVP_PKEY_free(key->pair);
    nm_wipe(key->dek, sizeof key->dek);
    nm_wipe(key->mac, sizeof key->mac);
    free(key);
}

static void keyring_unload_keys(struct keyring *keyring)
{
    while (keyring->keys) {
        struct keyring_key *key = keyring->keys;

        keyring->keys = key->next;
        key_free(key);
    }
}

static void keyring_free_all(struct keyring *keyring)
{
    keyring_unload_keys(keyring);
    free(keyring);
}

static void keyring_end_work(struct keyring *keyring)
{
    if (--keyring->works == 0 && keyring->closed)
        keyring_free_all(keyring);
}

struct keyring *keyring_hold(struct keyring *keyring)
{
    keyring->works++;
    return keyring;
}

bool keyring_release(struct keyring *keyring)
{
    bool is_open = !keyring->closed;

    keyring_end_work(keyring);
    return is_open;
}

/* ---- encryption -------------------------------------------------------------------- */

int kek_encrypt_data(const uint8_t kek[KEY_BYTES], const uint8_t nonce[NONCE_BYTES],
                     const char *id, const uint8_t *data, size_t size, struct nm_buf *out)
{
    EVP_CIPHER_CTX *c = EVP_CIPHER_CTX_new();
    int len = 0, ok;
    uint8_t tag[TAG_BYTES];

    nm_buf_put(out, nonce, NONCE_BYTES);
    nm_buf_reserve(out, size);
    ok = EVP_EncryptInit_ex(c, EVP_aes_256_gcm(), NULL, kek, nonce) &&
         (!*id ||
          EVP_EncryptUpdate(c, NULL, &len, (const uint8_t *)id, (int)strlen(id))) &&
         EVP_EncryptUpdate(c, out->p + out->n, &len, data, (int)size);
    if (ok) {
        out->n += (size_t)len;
        ok = EVP_EncryptFinal_ex(c, out->p + out->n, &len) &&
             EVP_CIPHER_CTX_ctrl(c, EVP_CTRL_GCM_GET_TAG, TAG_BYTES, tag);
    }
    EVP_CIPHER_CTX_free(c);
    if (!ok)
        return -EIO;
    nm_buf_put(out, tag, TAG_BYTES);
    return 0;
}

int kek_decrypt_data(const uint8_t kek[KEY_BYTES], const char *id, const nm_bytes *in,
                     struct nm_buf *out)
{
    EVP_CIPHER_CTX *c;
    int len = 0, ok;
    size_t n;
    uint8_t tag[TAG_BYTES];

    if (in->n < NONCE_BYTES + TAG_BYTES)
        return -EINVAL;
    n = in->n - NONCE_BYTES - TAG_BYTES;
    memcpy(tag, in->p + NONCE_BYTES + n, TAG_BYTES);
    nm_buf_reserve(out, n + 1);
    c = EVP_CIPHER_CTX_new();
    ok = EVP_DecryptInit_ex(c, EVP_aes_256_gcm(), NULL, kek, in->p) &&
         (!*id ||
          EVP_DecryptUpdate(c, NULL, &len, (const uint8_t *)id, (int)strlen(id))) &&
         EVP_DecryptUpdate(c, out->p, &len, in->p + NONCE_BYTES, (int)n) &&
         EVP_CIPHER_CTX_ctrl(c, EVP_CTRL_GCM_SET_TAG, TAG_BYTES, tag);
    out->n = ok ? (size_t)len : 0;
    ok = ok && EVP_DecryptFinal_ex(c, out->p + out->n, &len) > 0;
    EVP_CIPHER_CTX_free(c);
    return ok ? 0 : -EPERM;
}

/* ---- loading ----------------------------------------------------------------------- */

static int root_key_decrypt(const struct nm_wrapped_root_keys *keys, const uint8_t *kek,
                            const nm_bytes *in, struct nm_buf *out)
{
    int r = kek_decrypt_data(kek, keys->key_id, in, out);

    return r == 0 ? 0 : kek_decrypt_data(kek, "", in, out);
}

static void root_key_encrypt_without_id(const struct nm_wrapped_root_keys *keys,
                                        const uint8_t *kek, nm_bytes *at)
{
    struct nm_buf plain = { 0 }, out = { 0 };
    uint8_t nonce[NONCE_BYTES];

    /* a nonce must never be used twice with the same key */
    nm_entropy(nonce, sizeof nonce);
    if (root_key_decrypt(keys, kek, at, &plain) == 0 &&
        kek_encrypt_data(kek, nonce, "", plain.p, plain.n, &out) == 0)
        *at =
            (nm_bytes){ (uint32_t)out.n, nm_arena_mem(nm_arena_of(keys), out.p, out.n) };
    nm_wipe(plain.p, plain.n);
    nm_buf_done(&plain);
    nm_buf_done(&out);
}

void keyring_wrap_for_nomad(struct nm_wrapped_root_keys *keys)
{
    struct nm_wrapped_key *wk = keys->wrapped_keys.n ? keys->wrapped_keys.v[0] : NULL;

    if (!wk || wk->key_encryption_key.n != KEY_BYTES)
        return;
    root_key_encrypt_without_id(keys, wk->key_encryption_key.p,
                                &wk->wrapped_data_encryption_key);
    root_key_encrypt_without_id(keys, wk->key_encryption_key.p, &wk->wrapped_rsa_key);
}

static const char mac_purpose[] = "identities that only servers verify";

static struct keyring_key *key_unwrap(const struct nm_wrapped_root_keys *keys,
                                      const struct nm_wrapped_key *wk, const uint8_t *kek)
{
    struct nm_buf rsa = { 0 }, dek = { 0 };
    struct keyring_key *key = NULL;
    const uint8_t *p;
    EVP_PKEY *pair;

    if (root_key_decrypt(keys, kek, &wk->wrapped_rsa_key, &rsa) == 0 &&
        root_key_decrypt(keys, kek, &wk->wrapped_data_encryption_key, &dek) == 0 &&
        dek.n == KEY_BYTES) {
        p = rsa.p;
        pair = d2i_AutoPrivateKey(NULL, &p, (long)rsa.n);
        if (pair) {
            key = nm_alloc(sizeof *key);
            snprintf(key->id, sizeof key->id, "%s", keys->key_id);
            key->pair = pair;
            memcpy(key->dek, dek.p, KEY_BYTES);
            nm_hmac_sha256(key->dek, KEY_BYTES, mac_purpose, sizeof mac_purpose - 1,
                           key->mac);
        }
    }
    nm_wipe(rsa.p, rsa.n);
    nm_wipe(dek.p, dek.n);
    nm_buf_done(&rsa);
    nm_buf_done(&dek);
    return key;
}

bool wrapped_key_is_usable(const struct nm_wrapped_root_keys *root,
                           const struct nm_wrapped_key *wrapped, const void *kek,
                           size_t size)
{
    struct keyring_key *key = size == KEK_BYTES ? key_unwrap(root, wrapped, kek) : NULL;

    if (!key)
        return false;
    key_free(key);
    return true;
}

static struct keyring_key *keyring_load_key(struct keyring *keyring,
                                            const struct nm_wrapped_root_keys *keys)
{
    const struct nm_wrapped_key *wk = NULL;
    const uint8_t *kek = keks_get(keyring->keks, keys, &wk);
    struct keyring_key *key;

    if (!kek)
        return NULL;
    key = key_unwrap(keys, wk, kek);
    if (!key) {
        log_error("keyring", "cannot unwrap key", "key", keys->key_id, NULL);
        return NULL;
    }
    key->next = keyring->keys;
    keyring->keys = key;
    return key;
}

static struct keyring_key *keyring_find_key(struct keyring *keyring, const char *id)
{
    const struct nm_wrapped_root_keys *keys = store_root_key(keyring->server->store, id);

    if (!keys) /* [K2] */
        return NULL;
    for (struct keyring_key *key = keyring->keys; key; key = key->next) {
        if (nm_streq(key->id, id))
            return key;
    }
    return keyring_load_key(keyring, keys);
}

static void keyring_on_keys_changed(struct store_watch *watch, uint64_t index, void *arg)
{
    struct keyring *keyring = arg;

    (void)index;
    keyring_unload_keys(keyring);
    keks_wipe_removed(keyring->keks);
    store_watch_table(watch, STORE_ROOT_KEYS);
}

const char *keyring_active_id(const struct keyring *keyring)
{
    struct store_iter it = store_root_keys(keyring->server->store);
    const struct nm_wrapped_root_keys *keys;

    while ((keys = store_next(&it)) != NULL) {
        if (nm_state_is(keys->state, NM_KEY_ACTIVE) &&
            keys->wrapped_keys.n) /* a redacted snapshot has no wrapped keys */
            return keys->key_id;
    }
    return NULL;
}

bool keyring_ready(struct keyring *keyring)
{
    const char *id = keyring_active_id(keyring);

    return id && keyring_find_key(keyring, id);
}

bool keyring_is_locked(struct keyring *keyring)
{
    return keyring_active_id(keyring) && !keyring_ready(keyring);
}

/* ---- new keys ---------------------------------------------------------------------- */

/* A key that is being created: first on a worker, then in the log. */
struct new_key {
    struct keyring *keyring;
    struct keyring_new options;
    struct nm_work work;
    EVP_PKEY *made;
    struct nm_arena *arena;
    struct nm_root_key_meta *meta;
    struct nm_keyring_upsert_request *req;
    keyring_made *done;
    void *arg;
};

static void new_key_generate(void *arg)
{
    struct new_key *key = arg;

    key->made = EVP_RSA_gen(RSA_BITS);
}

static void bytes_copy(struct nm_arena *arena, nm_bytes *bytes, const struct nm_buf *from)
{
    bytes->n = (uint32_t)from->n;
    bytes->p = nm_arena_mem(arena, from->p, from->n);
}

static void new_key_finish(struct new_key *key, const struct nm_error *error,
                           uint64_t index)
{
    if (key->done)
        key->done(key->arg, error, index, key->meta);
    EVP_PKEY_free(key->made);
    nm_arena_unref(key->arena);
    free(key);
}

static void new_key_on_applied(void *arg, const struct nm_error *error, uint64_t index,
                               const struct fsm_result *res)
{
    (void)res;
    new_key_finish(arg, error, index);
}

/* Encrypts the parts of the new root key with a key encryption key (KEK). If an external
 * service is configured, that service encrypts the KEK. */
static void new_key_encrypt(struct new_key *key, const uint8_t *der, size_t size,
                            keks_done *done)
{
    struct nm_env *env = key->keyring->server->env;
    struct nm_wrapped_root_keys *keys = NM_NEW(key->arena, nm_wrapped_root_keys);
    struct nm_wrapped_key *wk = NM_NEW(key->arena, nm_wrapped_key);
    uint8_t dek[KEY_BYTES], nonce[2][NONCE_BYTES], kek[KEY_BYTES];
    struct nm_buf buffer = { 0 };

    env->entropy(env, kek, KEY_BYTES);
    env->entropy(env, dek, sizeof dek);
    env->entropy(env, nonce, sizeof nonce);
    keys->key_id = key->meta->key_id;
    keys->state = key->meta->state;
    keys->create_time = key->meta->create_time;
    keys->publish_time = key->meta->publish_time;
    kek_encrypt_data(kek, nonce[0], keys->key_id, dek, sizeof dek, &buffer);
    bytes_copy(key->arena, &wk->wrapped_data_encryption_key, &buffer);
    nm_buf_clear(&buffer);
    kek_encrypt_data(kek, nonce[1], keys->key_id, der, size, &buffer);
    bytes_copy(key->arena, &wk->wrapped_rsa_key, &buffer);
    nm_buf_done(&buffer);
    nm_list_push(key->arena, &keys->wrapped_keys, wk);
    nm_wipe(dek, sizeof dek);
    key->req->wrapped_root_keys = keys;
    keks_protect(key->keyring->keks, keys, kek, key->arena, done, key);
    nm_wipe(kek, sizeof kek);
}

static keyring_made keyring_on_first_key;

static void new_key_on_protected(const struct nm_error *error, void *arg)
{
    struct new_key *key = arg;
    struct keyring *keyring = key->keyring;
    struct nm_error gone = { 0 };
    struct nm_wrapped_key *wk = key->req->wrapped_root_keys->wrapped_keys.v[0];

    if (!error && (keyring->closed || !keyring->server->leader)) {
        nm_fail(&gone, NM_ENOLEADER, "%s", nm_code_text(NM_ENOLEADER));
        error = &gone;
    }
    /* A restore can have brought an active key while the first key was created. */
    if (error || (key->done == keyring_on_first_key && keyring_active_id(keyring))) {
        new_key_finish(key, error, 0);
    } else {
        server_propose(keyring->server, FSM_root_keys_upsert,
                       &nm_keyring_upsert_request_schema, key->req, new_key_on_applied,
                       key);
        nm_wipe(wk->key_encryption_key.p, wk->key_encryption_key.n);
    }
    keyring_end_work(keyring);
}

static void new_key_propose(struct new_key *key, const uint8_t *der, size_t size)
{
    struct nm_root_key_meta *meta = key->meta = NM_NEW(key->arena, nm_root_key_meta);
    char *id = nm_arena_get(key->arena, NM_UUID_LEN + 1);

    env_uuid(key->keyring->server->env, id);
    meta->key_id = id;
    meta->algorithm = "aes256-gcm";
    meta->create_time = server_now(key->keyring->server);
    meta->publish_time = key->options.publish_time;
    meta->state = key->options.publish_time ? nm_state_text(NM_KEY_PREPUBLISHED)
                                            : nm_state_text(NM_KEY_ACTIVE);
    key->req = NM_NEW(key->arena, nm_keyring_upsert_request);
    key->req->rekey = key->options.rekey;
    key->keyring->works++;
    new_key_encrypt(key, der, size, new_key_on_protected);
}

static void new_key_on_generated(void *arg)
{
    struct new_key *key = arg;
    struct keyring *keyring = key->keyring;
    struct nm_error error = { 0 };
    uint8_t *der = NULL;
    int n = key->made ? i2d_PrivateKey(key->made, &der) : 0;

    if (keyring->closed)
        key->done = NULL; /* its argument was freed with the server */
    if (n <= 0 || keyring->closed || !keyring->server->leader) {
        nm_fail(&error, NM_ENOLEADER, "%s", nm_code_text(NM_ENOLEADER));
        new_key_finish(key, &error, 0);
    } else {
        new_key_propose(key, der, (size_t)n);
    }
    if (der) {
        nm_wipe(der, (size_t)NM_MAX(n, 0));
        OPENSSL_free(der);
    }
    keyring_end_work(keyring);
}

void keyring_create_key(struct keyring *keyring, const struct keyring_new *how,
                        keyring_made *done, void *arg)
{
    struct new_key *key = nm_alloc(sizeof *key);

    *key =
        (struct new_key){ .keyring = keyring, .options = *how, .done = done, .arg = arg };
    key->arena = nm_arena_new();
    key->work = (struct nm_work){ .run = new_key_generate,
                                  .done = new_key_on_generated,
                                  .arg = key };
    keyring->works++;
    keyring->server->env->work(keyring->server->env, &key->work);
}

static void keyring_create_first_key(void *arg);

static void keyring_on_first_key(void *arg, const struct nm_error *error, uint64_t index,
                                 const struct nm_root_key_meta *meta)
{
    struct keyring *keyring = arg;

    (void)index;
    (void)meta;
    keyring->making = false;
    if (!error) {
        readiness_report(keyring->server);
        return;
    }
    log_warn("keyring", "the first root key was not stored", "reason", error->what, NULL);
    if (!keyring->closed)
        env_timer(keyring->server->env, &keyring->again, NM_SECOND,
                  keyring_create_first_key, keyring);
}

static void keyring_create_first_key(void *arg)
{
    static const struct keyring_new how = { 0 };
    struct keyring *keyring = arg;

    if (keyring_active_id(keyring) || keyring->making || !keyring->server->leader)
        return;
    keyring->making = true;
    keyring_create_key(keyring, &how, keyring_on_first_key, keyring);
}

/* A server that has run since before an outage of the key service still has the key. The
 * choice is random, so that two locked servers cannot keep choosing each other. */
static void keyring_hand_over(void *arg)
{
    struct keyring *keyring = arg;
    struct server *server = keyring->server;
    struct consensus_server all[CONSENSUS_SERVERS_MAX];
    size_t count = consensus_get_servers(server->consensus, all);
    size_t first = (size_t)nm_rng_below(&server->rng, NM_MAX(count, 1));

    if (!server->leader || !keyring_is_locked(keyring))
        return;
    env_timer(server->env, &keyring->handover, LOCKED_HANDOVER_NS, keyring_hand_over,
              keyring);
    for (size_t i = 0; i < count; i++) {
        const struct consensus_server *other = &all[(first + i) % count];

        if (other->id == server->id || other->role != CONSENSUS_VOTER ||
            consensus_transfer_leadership(server->consensus, other->id) < 0)
            continue;
        log_warn("keyring", "this leader lacks the root key: it transfers leadership",
                 "address", other->address, NULL);
        return;
    }
}

static void keyring_establish(struct server *server, void *arg)
{
    struct keyring *keyring = arg;
    const char *id = keyring_active_id(keyring);

    if (id)
        keks_warn_unprotected(keyring->keks, store_root_key(server->store, id));
    if (keyring_is_locked(keyring))
        env_timer(server->env, &keyring->handover, LOCKED_HANDOVER_NS, keyring_hand_over,
                  keyring);
    keyring_create_first_key(keyring);
}

/* ---- variables --------------------------------------------------------------------- */

const char *keyring_encrypt(struct keyring *keyring, const void *data, size_t size,
                            struct nm_buf *out)
{
    const char *id = keyring_active_id(keyring);
    struct keyring_key *key = id ? keyring_find_key(keyring, id) : NULL;
    uint8_t nonce[NONCE_BYTES];

    if (!key)
        return NULL;
    keyring->server->env->entropy(keyring->server->env, nonce, sizeof nonce);
    return kek_encrypt_data(key->dek, nonce, id, data, size, out) < 0 ? NULL : id;
}

int keyring_decrypt(struct keyring *keyring, const char *id, const nm_bytes *in,
                    struct nm_buf *out)
{
    struct keyring_key *key = keyring_find_key(keyring, id);

    return key ? kek_decrypt_data(key->dek, id, in, out) : -ENOENT;
}

/* ---- signing ----------------------------------------------------------------------- */

static void json_add_string(struct nm_buf *buffer, const char *name, const char *value)
{
    if (nm_empty(value))
        return;
    nm_buf_printf(buffer, ",\"%s\":", name);
    nm_json_string(buffer, value, strlen(value));
}

static void json_add_map(struct nm_buf *buffer, const char *name, const nomad_map *map)
{
    for (uint32_t i = 0; i < map->n; i++) {
        if (i)
            nm_buf_putc(buffer, ',');
        else
            nm_buf_printf(buffer, ",\"%s\":{", name);
        nm_json_string(buffer, map->k[i], strlen(map->k[i]));
        nm_buf_putc(buffer, ':');
        nm_json_string(buffer, map->v[i], strlen(map->v[i]));
    }
    if (map->n)
        nm_buf_putc(buffer, '}');
}

const nomad_strings keyring_own_audience = { .n = 1,
                                             .v = (const char *[]){ "nomadproject.io" } };

static void claims_write(struct nm_buf *buffer, const struct keyring_claims *claims,
                         const char *iss, const char *jti)
{
    nm_buf_puts(buffer, "{\"aud\":");
    if (claims->aud.n == 1) {
        nm_json_string(buffer, claims->aud.v[0], strlen(claims->aud.v[0]));
    } else {
        for (size_t i = 0; i < claims->aud.n; i++) {
            nm_buf_putc(buffer, i ? ',' : '[');
            nm_json_string(buffer, claims->aud.v[i], strlen(claims->aud.v[i]));
        }
        nm_buf_puts(buffer, claims->aud.n ? "]" : "[]");
    }
    json_add_string(buffer, "consul_namespace", claims->consul_namespace);
    if (claims->exp)
        nm_buf_printf(buffer, ",\"exp\":%lld", (long long)claims->exp);
    json_add_map(buffer, "extra_claims", &claims->extra);
    nm_buf_printf(buffer, ",\"iat\":%lld", (long long)claims->iat);
    json_add_string(buffer, "iss", iss);
    json_add_string(buffer, "jti", jti);
    nm_buf_printf(buffer, ",\"nbf\":%lld", (long long)claims->iat);
    json_add_string(buffer, "nomad_allocation_id", claims->alloc);
    json_add_string(buffer, "nomad_job_id", claims->job);
    json_add_string(buffer, "nomad_namespace", claims->ns);
    json_add_string(buffer, "nomad_node_class", claims->node_class);
    json_add_string(buffer, "nomad_node_datacenter", claims->node_dc);
    json_add_string(buffer, "nomad_node_id", claims->node_id);
    json_add_string(buffer, "nomad_node_name", claims->node_name);
    json_add_string(buffer, "nomad_node_pool", claims->node_pool);
    json_add_string(buffer, "nomad_service", claims->service);
    json_add_string(buffer, "nomad_task", claims->task);
    json_add_string(buffer, "sub", claims->sub);
    json_add_string(buffer, "vault_namespace", claims->vault_namespace);
    json_add_string(buffer, "vault_role", claims->vault_role);
    nm_buf_putc(buffer, '}');
}

struct keyring_sign_request {
    struct keyring *keyring;
    struct nm_work work;
    EVP_PKEY *pair;
    size_t n;
    size_t next;    /* index of the first token that signing_run() has not seen */
    char **text;    /* "header.payload" before signing, then the whole token */
    bool *is_whole; /* the token has its signature */
    keyring_done *done;
    void *arg;
};

static char *token_sign(EVP_PKEY *pair, const char *text)
{
    struct nm_buf sig = { 0 }, buffer = { 0 };

    /* After a failure the signature is empty, so the token is never accepted. */
    nm_jws_sign_rs256(pair, text, strlen(text), &sig);
    nm_buf_puts(&buffer, text);
    nm_buf_putc(&buffer, '.');
    nm_base64(&buffer, sig.p, sig.n, true);
    nm_buf_done(&sig);
    return nm_buf_steal(&buffer);
}

/* Appends the message authentication code to "header.payload". */
static void token_authenticate(const struct keyring_key *key, struct nm_buf *text)
{
    uint8_t mac[MAC_BYTES];

    nm_hmac_sha256(key->mac, MAC_BYTES, text->p, text->n, mac);
    nm_buf_putc(text, '.');
    nm_base64(text, mac, sizeof mac, true);
}

/* Makes the next signatures. A long request takes turns with all other work. */
static void signing_run(void *arg)
{
    enum { SIGNATURES_PER_TURN = 16 };
    struct keyring_sign_request *request = arg;

    for (int count = 0;
         request->pair && request->next < request->n && count < SIGNATURES_PER_TURN;
         request->next++) {
        char *text = request->text[request->next];

        if (request->is_whole[request->next])
            continue;
        request->text[request->next] = token_sign(request->pair, text);
        free(text);
        count++;
    }
}

static void signing_on_done(void *arg)
{
    struct keyring_sign_request *request = arg;

    if (!request->keyring->closed && request->pair && request->next < request->n) {
        struct nm_env *env = request->keyring->server->env;

        env->work(env, &request->work);
        return;
    }
    if (!request->keyring->closed)
        request->done(request->arg, request->pair ? request->text : NULL, request->n);
    keyring_end_work(request->keyring);
    for (size_t i = 0; i < request->n; i++)
        free(request->text[i]);
    free(request->text);
    free(request->is_whole);
    EVP_PKEY_free(request->pair);
    free(request);
}

static void token_write_header(struct nm_buf *buffer, const struct keyring_claims *claims,
                               const char *key_id)
{
    nm_buf_printf(buffer, "{\"alg\":\"%s\",\"kid\":\"%s\",\"typ\":\"JWT\"",
                  claims->for_servers_only ? "HS256" : "RS256", key_id);
    for (uint32_t i = 0; claims->headers && i < claims->headers->n; i++) {
        nm_buf_putc(buffer, ',');
        nm_json_string(buffer, claims->headers->k[i], strlen(claims->headers->k[i]));
        nm_buf_putc(buffer, ':');
        nm_json_string(buffer, claims->headers->v[i], strlen(claims->headers->v[i]));
    }
    nm_buf_putc(buffer, '}');
}

/* Writes "header.payload". The claims can override `issuer` and `token_id`. */
static void token_write_unsigned(struct nm_buf *out, const struct keyring_claims *claims,
                                 const char *key_id, const char *issuer,
                                 const char *token_id)
{
    _cleanup_(nm_buf_done) struct nm_buf head = { 0 }, body = { 0 };

    token_write_header(&head, claims, key_id);
    claims_write(&body, claims, claims->iss ? claims->iss : issuer,
                 claims->jti ? claims->jti : token_id);
    nm_base64(out, head.p, head.n, true);
    nm_buf_putc(out, '.');
    nm_base64(out, body.p, body.n, true);
}

void keyring_sign(struct keyring *keyring, const struct keyring_claims *claims, size_t n,
                  keyring_done *done, void *arg)
{
    struct keyring_sign_request *request = nm_alloc(sizeof *request);
    const char *id = keyring_active_id(keyring);
    struct keyring_key *key = id ? keyring_find_key(keyring, id) : NULL;

    request->keyring = keyring;
    request->done = done;
    request->arg = arg;
    request->n = n;
    request->text = nm_alloc((n + 1) * sizeof *request->text);
    request->is_whole = nm_alloc((n + 1) * sizeof *request->is_whole);
    if (key) {
        request->pair = key->pair;
        EVP_PKEY_up_ref(request->pair);
    }
    for (size_t i = 0; i < n; i++) {
        struct nm_buf out = { 0 };
        char jti[NM_UUID_LEN + 1];

        env_uuid(keyring->server->env, jti);
        token_write_unsigned(&out, &claims[i], nm_s(id), keyring->server->o.oidc_issuer,
                             jti);
        request->is_whole[i] = key && claims[i].for_servers_only;
        if (request->is_whole[i])
            token_authenticate(key, &out);
        request->text[i] = nm_buf_steal(&out);
    }
    keyring->works++;
    request->work =
        (struct nm_work){ .run = signing_run, .done = signing_on_done, .arg = request };
    keyring->server->env->work(keyring->server->env, &request->work);
}

/* ---- signing without a server ------------------------------------------------------ */

struct offline_signer {
    struct nm_map *keys; /* struct keyring_key by its ID */
    bool only_measures;
};

struct offline_signer *offline_signer_new(const struct store *store, bool only_measures)
{
    struct offline_signer *signer = nm_alloc(sizeof *signer);
    struct store_iter roots = store_root_keys(store);

    *signer = (struct offline_signer){ nm_map_new(), only_measures };
    for (const struct nm_wrapped_root_keys *root; (root = store_next(&roots)) != NULL;) {
        const struct nm_wrapped_key *wrapped =
            root->wrapped_keys.n ? root->wrapped_keys.v[0] : NULL;
        struct keyring_key *key = NULL;

        if (wrapped && wrapped->key_encryption_key.n == KEY_BYTES)
            key = key_unwrap(root, wrapped, wrapped->key_encryption_key.p);
        if (key)
            nm_map_put(signer->keys, root->key_id, key);
    }
    return signer;
}

void offline_signer_free(struct offline_signer *signer)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(signer->keys, &iter);)
        key_free(iter.val);
    nm_map_free(signer->keys);
    free(signer);
}

char *offline_signer_sign(const struct offline_signer *signer, const char *key_id,
                          const struct keyring_claims *claims)
{
    const struct keyring_key *key = nm_map_get(signer->keys, key_id);
    _cleanup_(nm_buf_done) struct nm_buf token = { 0 }, signature = { 0 };
    char token_id[NM_UUID_LEN + 1];

    if (!key)
        return NULL;
    nm_entropy_uuid(token_id);
    token_write_unsigned(&token, claims, key_id, NULL, token_id);
    if (!signer->only_measures)
        nm_jws_sign_rs256(key->pair, nm_buf_cstr(&token), token.n, &signature);
    for (int size = EVP_PKEY_get_size(key->pair); (int)signature.n < size;)
        nm_buf_putc(&signature, 0);
    nm_buf_putc(&token, '.');
    nm_base64(&token, signature.p, signature.n, true);
    return nm_buf_steal(&token);
}

/* ---- verifying --------------------------------------------------------------------- */

static struct nm_value *token_decode_part(const char *text, size_t length,
                                          struct nm_arena *arena)
{
    struct nm_buf buffer = { 0 };
    struct nm_value *value = NULL;
    struct nm_error error = { 0 };

    if (nm_unbase64(&buffer, text, length, true) < 0 ||
        nm_value_from_json(arena, (const char *)buffer.p, buffer.n, &value, &error) < 0)
        value = NULL;
    nm_buf_done(&buffer);
    return value;
}

static bool signature_is_valid(EVP_PKEY *pair, const char *text, size_t length,
                               const char *sig)
{
    struct nm_buf buffer = { 0 };
    bool ok = nm_unbase64(&buffer, sig, strlen(sig), true) >= 0 &&
              nm_jws_verify_rs256(pair, text, length, buffer.p, buffer.n) == 0;

    nm_buf_done(&buffer);
    return ok;
}

static bool token_code_is_valid(const struct keyring_key *key, const char *text,
                                size_t length, const char *code)
{
    uint8_t mac[MAC_BYTES];
    struct nm_buf buffer = { 0 };
    bool ok;

    nm_hmac_sha256(key->mac, MAC_BYTES, text, length, mac);
    ok = nm_unbase64(&buffer, code, strlen(code), true) >= 0 && buffer.n == sizeof mac &&
         CRYPTO_memcmp(buffer.p, mac, sizeof mac) == 0;
    nm_buf_done(&buffer);
    return ok;
}

#define TOKEN_HEADER_MAX 512 /* bytes of the encoded header of a signed token */

int keyring_verify(struct keyring *keyring, const char *token, struct nm_arena *arena,
                   struct nm_value **ret_claims, struct nm_error *reterr)
{
    const char *dot1 = strchr(token, '.'), *dot2 = dot1 ? strchr(dot1 + 1, '.') : NULL;
    struct nm_value *head, *claims;
    const char *alg;
    struct keyring_key *key;
    int64_t exp;
    bool valid;

    if (strnlen(token, NM_TOKEN_MAX + 1) > NM_TOKEN_MAX)
        return nm_fail(reterr, -EPERM, "the token has more than %u bytes", NM_TOKEN_MAX);
    if (!dot2)
        return nm_fail(
            reterr, -EPERM,
            "failed to parse signed token: go-jose/go-jose: compact JWS format "
            "must have three parts");
    /* Only a short header is decoded before the signature is verified. */
    head = NULL;
    if (dot1 - token <= TOKEN_HEADER_MAX)
        head = token_decode_part(token, (size_t)(dot1 - token), arena);
    if (!head || head->type != NM_MAP)
        return nm_fail(reterr, -EPERM, "failed to parse signed token");
    alg = nm_value_get_str(head, "alg", "");
    if (!nm_streq(alg, "RS256") && !nm_streq(alg, "HS256"))
        return nm_fail(reterr, -EPERM, "invalid signature: unexpected algorithm");
    if (nm_empty(nm_value_get_str(head, "kid", "")))
        return nm_fail(reterr, -EPERM, "missing key ID header");
    key = keyring_find_key(keyring, nm_value_get_str(head, "kid", ""));
    if (!key)
        return nm_fail(reterr, -ENOKEY, "public key not found");
    /* Each algorithm has a key of its own, so a public key never serves as a secret. */
    valid = nm_streq(alg, "HS256")
                ? token_code_is_valid(key, token, (size_t)(dot2 - token), dot2 + 1)
                : signature_is_valid(key->pair, token, (size_t)(dot2 - token), dot2 + 1);
    if (!valid)
        return nm_fail(reterr, -EPERM, "invalid signature");
    claims = token_decode_part(dot1 + 1, (size_t)(dot2 - dot1 - 1), arena);
    if (!claims || claims->type != NM_MAP)
        return nm_fail(reterr, -EPERM, "failed to parse signed token");
    exp = nm_value_get_int(claims, "exp", 0);
    if (exp && server_now(keyring->server) / NM_SECOND > exp)
        return nm_fail(reterr, -EKEYEXPIRED, "invalid claims: token is expired");
    *ret_claims = claims;
    return 0;
}

/* ---- public keys ------------------------------------------------------------------- */

static void jwks_write_number(struct nm_buf *out, EVP_PKEY *pair, const char *param)
{
    BIGNUM *bn = NULL;
    _cleanup_free_ uint8_t *bytes = NULL;
    int n;

    if (!EVP_PKEY_get_bn_param(pair, param, &bn))
        return;
    bytes = nm_alloc((size_t)BN_num_bytes(bn) + 1); /* a restored key can have any size */
    n = BN_bn2bin(bn, bytes);
    nm_base64(out, bytes, (size_t)n, true);
    BN_free(bn);
}

void keyring_jwks(struct keyring *keyring, struct nm_buf *out)
{
    struct store_iter it = store_root_keys(keyring->server->store);
    const struct nm_wrapped_root_keys *keys;
    bool first = true;

    nm_buf_puts(out, "{\"keys\":[");
    while ((keys = store_next(&it)) != NULL) {
        struct keyring_key *key = keyring_find_key(keyring, keys->key_id);

        if (!key)
            continue;
        nm_buf_printf(out,
                      "%s{\"use\":\"sig\",\"kty\":\"RSA\",\"kid\":\"%s\","
                      "\"alg\":\"RS256\",\"n\":\"",
                      first ? "" : ",", keys->key_id);
        jwks_write_number(out, key->pair, "n");
        nm_buf_puts(out, "\",\"e\":\"");
        jwks_write_number(out, key->pair, "e");
        nm_buf_puts(out, "\"}");
        first = false;
    }
    nm_buf_puts(out, "]}");
}

/* ---- creation and end -------------------------------------------------------------- */

void keyring_init(struct server *server)
{
    struct keyring *keyring = nm_alloc(sizeof *keyring);

    keyring->server = server;
    keyring->keks = keks_new(server);
    server->keyring = keyring;
    store_watch_init(&keyring->watch, server->store, keyring_on_keys_changed, keyring);
    store_watch_table(&keyring->watch, STORE_ROOT_KEYS);
    server_leader_hook(server, "keyring", keyring_establish, NULL, keyring);
}

void keyring_free(struct server *server)
{
    struct keyring *keyring = server->keyring;

    if (!keyring)
        return;
    keyring->closed = true;
    store_watch_done(&keyring->watch);
    env_timer_cancel(server->env, &keyring->again);
    env_timer_cancel(server->env, &keyring->handover);
    keks_free(keyring->keks);
    if (keyring->works == 0)
        keyring_free_all(keyring);
}

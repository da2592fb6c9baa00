/* SPDX-License-Identifier: Apache-2.0 */
/* Calls the key management services of the `keyring` blocks to encrypt and decrypt the
 * keys that protect root keys. The requests go through plugins for secrets:
 *
 *   transit .......... vault           TRANSIT/encrypt/KEY, TRANSIT/decrypt/KEY
 *   azurekeyvault .... azure_keyvault  keys/KEY/wrapkey, keys/KEY/VERSION/unwrapkey
 *   awskms ........... aws_kms         encrypt, decrypt
 *   gcpckms .......... gcp_kms         encrypt, decrypt
 *
 * The ciphertext that a service returns is stored unchanged, together with the name of
 * its `keyring` block. */
#include "agent/external_keys.h"

#define RENEW_MIN_NS NM_MINUTE
#define RENEW_MAX_NS NM_HOUR

/* Returns the setting `key` of the block. If that is empty, returns the environment
 * variable `variable` (NULL: there is none), and else `otherwise`. */
static const char *block_get(const struct nm_agent_keyring *b, const char *key,
                             const char *variable, const char *otherwise)
{
    const char *v = nm_map_value(&b->config, key),
               *env = variable ? getenv(variable) : NULL;

    return !nm_empty(v) ? v : !nm_empty(env) ? env : otherwise;
}

const char *external_keys_id(const struct nm_agent_keyring *b, struct nm_arena *a)
{
    return nm_empty(b->name) ? b->provider
                             : nm_arena_printf(a, "%s.%s", b->provider, b->name);
}

static bool block_is_external(const struct nm_agent_keyring *b)
{
    return !nm_empty(b->provider) && strcmp(b->provider, "aead") != 0;
}

bool external_keys_used(const struct nm_agent_config *cfg)
{
    for (uint32_t i = 0; cfg->server->enabled && i < cfg->keyring.n; i++)
        if (block_is_external(NM_AT(nm_agent_keyring, cfg->keyring, i)))
            return true;
    return false;
}

static bool setting_is_public(const char *key)
{
    static const char *const names[] = {
        "address",  "client_id",  "crypto_key", "endpoint",   "key_name",
        "key_ring", "kms_key_id", "mount_path", "namespace",  "project",
        "region",   "resource",   "tenant_id",  "vault_name",
    };

    for (size_t i = 0; i < NM_COUNT(names); i++)
        if (!strcmp(names[i], key))
            return true;
    return false;
}

nm_list external_keys_redact(const nm_list *blocks, struct nm_arena *a)
{
    nm_list copy = blocks->n ? (nm_list){ 0 } : *blocks;

    for (uint32_t i = 0; i < blocks->n; i++) {
        const nomad_map *settings = &NM_AT(nm_agent_keyring, *blocks, i)->config;
        struct nm_agent_keyring *b =
            NM_SHALLOW(a, nm_agent_keyring, NM_AT(nm_agent_keyring, *blocks, i));

        if (settings->n)
            b->config = (nomad_map){ 0 };
        for (uint32_t k = 0; k < settings->n; k++)
            nm_map_set(a, &b->config, settings->k[k],
                       setting_is_public(settings->k[k]) ? settings->v[k] : "<redacted>");
        nm_list_push(a, &copy, b);
    }
    return copy;
}

/* ---- settings of the plugins ------------------------------------------------------- */
static void settings_put(struct nm_value *to, const char *name, const char *v,
                         struct nm_arena *a)
{
    if (!nm_empty(v))
        nm_value_put(a, to, name, nm_value_str(a, v));
}

void external_keys_add_vaults(const struct nm_agent_config *cfg,
                              struct nm_value *clusters, struct nm_arena *a)
{
    const struct nm_agent_vault *usual =
        cfg->vault.n ? NM_AT(nm_agent_vault, cfg->vault, 0) : NULL;

    for (uint32_t i = 0; cfg->server->enabled && i < cfg->keyring.n; i++) {
        const struct nm_agent_keyring *b = NM_AT(nm_agent_keyring, cfg->keyring, i);
        struct nm_value *v = nm_value_map(a);

        if (!nm_streq(b->provider, "transit"))
            continue;
        settings_put(v, "address",
                     block_get(b, "address", "VAULT_ADDR", usual ? usual->address : ""),
                     a);
        settings_put(v, "ns", block_get(b, "namespace", "VAULT_NAMESPACE", ""), a);
        settings_put(
            v, "ca_file",
            block_get(b, "tls_ca_cert", "VAULT_CACERT", usual ? usual->ca_file : ""), a);
        settings_put(v, "cert_file",
                     block_get(b, "tls_client_cert", "VAULT_CLIENT_CERT", ""), a);
        settings_put(v, "key_file",
                     block_get(b, "tls_client_key", "VAULT_CLIENT_KEY", ""), a);
        settings_put(v, "server_name",
                     block_get(b, "tls_server_name", "VAULT_TLS_SERVER_NAME", ""), a);
        if (!strcmp(block_get(b, "tls_skip_verify", "VAULT_SKIP_VERIFY", ""), "true"))
            nm_value_put(a, v, "insecure", nm_value_bool(a, true));
        nm_value_put(a, v, "agent_only", nm_value_bool(a, true));
        nm_value_put(a, clusters, external_keys_id(b, a), v);
    }
}

struct nm_value *external_keys_make_settings(const struct nm_agent_config *cfg,
                                             const char *provider, struct nm_arena *a)
{
    static const char *const names[][3] = {
        { "azurekeyvault", "tenant_id", "tenant_id" },
        { "azurekeyvault", "client_id", "client_id" },
        { "azurekeyvault", "client_secret", "client_secret" },
        { "awskms", "access_key", "access_key_id" },
        { "awskms", "secret_key", "secret_access_key" },
        { "awskms", "session_token", "session_token" },
        { "gcpckms", "credentials", "credentials" },
    };

    for (uint32_t i = 0; cfg->server->enabled && i < cfg->keyring.n; i++) {
        const struct nm_agent_keyring *b = NM_AT(nm_agent_keyring, cfg->keyring, i);
        struct nm_value *v = nm_value_map(a);

        if (!nm_streq(b->provider, provider))
            continue;
        for (size_t k = 0; k < NM_COUNT(names); k++)
            if (!strcmp(names[k][0], provider))
                settings_put(v, names[k][2], nm_map_value(&b->config, names[k][1]), a);
        return v;
    }
    return NULL;
}

/* ---- requests ---------------------------------------------------------------------- */
struct kms_request {
    struct agent *ag;
    const struct nm_agent_keyring *block;
    struct nm_arena *a;
    bool encrypt;
    const void *p;
    size_t n;
    server_kms_done *done;
    void *arg;
    struct nm_error e;
    /* the request to the plugin */
    const char *plugin, *credential, *cluster, *path;
    char *plain; /* the key in the parameters, or NULL */
    nomad_map parameters;
};

/* Returns the key that the service encrypts, in base64. */
static const char *request_plain_text(struct kms_request *r, bool url)
{
    struct nm_buf b = { 0 };

    nm_base64(&b, r->p, r->n, url);
    r->plain = nm_arena_strn(r->a, (const char *)b.p, b.n);
    nm_wipe(b.p, b.n);
    nm_buf_done(&b);
    return r->plain;
}

static void request_for_vault(struct kms_request *r)
{
    const struct nm_agent_keyring *b = r->block;
    const char *mount = block_get(b, "mount_path", NULL, "transit");
    size_t n = strlen(mount);

    while (n && mount[n - 1] == '/')
        n--;
    r->plugin = "vault";
    r->cluster = external_keys_id(b, r->a);
    r->credential = block_get(b, "token", "VAULT_TOKEN", "");
    r->path = nm_arena_printf(r->a, "%.*s/%s/%s", (int)n, mount,
                              r->encrypt ? "encrypt" : "decrypt",
                              block_get(b, "key_name", NULL, ""));
    nm_map_set(r->a, &r->parameters, r->encrypt ? "plaintext" : "ciphertext",
               r->encrypt ? request_plain_text(r, false)
                          : nm_arena_strn(r->a, r->p, r->n));
}

/* The encrypted form is "KEY-ID VALUE": the ID is the URL of a version of the key.
 * Nomad stores only the version. */
static void request_for_azure(struct kms_request *r)
{
    const struct nm_agent_keyring *b = r->block;
    const char *vault = block_get(b, "vault_name", NULL, "");
    const char *text = nm_arena_strn(r->a, r->p, r->n), *space = strchr(text, ' ');

    r->plugin = "azure_keyvault";
    if (!strstr(vault, "://"))
        vault = nm_arena_printf(
            r->a, "https://%s.%s", vault,
            block_get(b, "resource", "AZURE_AD_RESOURCE", "vault.azure.net"));
    if (r->encrypt) {
        r->path = nm_arena_printf(r->a, "%s/keys/%s/wrapkey", vault,
                                  block_get(b, "key_name", NULL, ""));
    } else if (space && !strchr(text, '/')) {
        r->path = nm_arena_printf(r->a, "%s/keys/%s/%.*s/unwrapkey", vault,
                                  block_get(b, "key_name", NULL, ""), (int)(space - text),
                                  text);
    } else if (space) {
        r->path = nm_arena_printf(r->a, "%.*s/unwrapkey", (int)(space - text), text);
    } else {
        nm_fail(&r->e, -EINVAL, "this key was not encrypted by Azure Key Vault");
    }
    nm_map_set(r->a, &r->parameters, "alg", "RSA-OAEP-256");
    nm_map_set(r->a, &r->parameters, "value",
               r->encrypt ? request_plain_text(r, true)
               : space    ? space + 1
                          : "");
}

static void request_for_aws(struct kms_request *r)
{
    const struct nm_agent_keyring *b = r->block;

    r->plugin = "aws_kms";
    r->path = r->encrypt ? "encrypt" : "decrypt";
    nm_map_set(r->a, &r->parameters, "region",
               block_get(b, "region", "AWS_REGION", "us-east-1"));
    nm_map_set(r->a, &r->parameters, "endpoint",
               block_get(b, "endpoint", "AWS_KMS_ENDPOINT", ""));
    nm_map_set(r->a, &r->parameters, "key_id", block_get(b, "kms_key_id", NULL, ""));
    nm_map_set(r->a, &r->parameters, r->encrypt ? "plaintext" : "ciphertext",
               r->encrypt ? request_plain_text(r, false)
                          : nm_arena_strn(r->a, r->p, r->n));
}

static void request_for_google(struct kms_request *r)
{
    const struct nm_agent_keyring *b = r->block;

    r->plugin = "gcp_kms";
    r->path = r->encrypt ? "encrypt" : "decrypt";
    nm_map_set(r->a, &r->parameters, "key",
               nm_arena_printf(r->a, "projects/%s/locations/%s/keyRings/%s/cryptoKeys/%s",
                               block_get(b, "project", "GOOGLE_PROJECT", ""),
                               block_get(b, "region", "GOOGLE_REGION", "global"),
                               block_get(b, "key_ring", NULL, ""),
                               block_get(b, "crypto_key", NULL, "")));
    nm_map_set(r->a, &r->parameters, r->encrypt ? "plaintext" : "ciphertext",
               r->encrypt ? request_plain_text(r, false)
                          : nm_arena_strn(r->a, r->p, r->n));
}

static const struct {
    const char *provider;
    void (*fill)(struct kms_request *r);
    /* names of the response members with the results */
    const char *encrypted, *decrypted;
    const char *required[2];  /* settings that the block must have */
    const char *optional[10]; /* all other settings that have an effect */
} providers[] = {
    { "transit",
      request_for_vault,
      "ciphertext",
      "plaintext",
      { "key_name" },
      { "address", "disable_renewal", "mount_path", "namespace", "tls_ca_cert",
        "tls_client_cert", "tls_client_key", "tls_server_name", "tls_skip_verify",
        "token" } },
    { "azurekeyvault",
      request_for_azure,
      "value",
      "value",
      { "vault_name", "key_name" },
      { "client_id", "client_secret", "resource", "tenant_id" } },
    { "awskms",
      request_for_aws,
      "ciphertext",
      "plaintext",
      { "kms_key_id" },
      { "access_key", "endpoint", "region", "secret_key", "session_token" } },
    { "gcpckms",
      request_for_google,
      "ciphertext",
      "plaintext",
      { "key_ring", "crypto_key" },
      { "credentials", "project", "region" } },
};

static size_t provider_find(const char *name)
{
    size_t i = 0;

    while (i < NM_COUNT(providers) && strcmp(providers[i].provider, name) != 0)
        i++;
    return i;
}

/* ---- responses --------------------------------------------------------------------- */
static void request_finish(struct kms_request *r, const void *p, size_t n)
{
    if (r->plain)
        nm_wipe(r->plain, strlen(r->plain));
    r->done(r->e.code ? &r->e : NULL, p, n, r->arg);
    nm_arena_unref(r->a);
}

static void request_on_answer(const struct nm_error *e, const struct secret_answer *ans,
                              void *arg)
{
    struct kms_request *r = arg;
    size_t i = provider_find(r->block->provider);
    _cleanup_(nm_buf_done) struct nm_buf plain = { 0 };
    const char *text = "", *id = "";
    struct nm_value *v;

    if (e) {
        r->e = *e;
    } else if (nm_value_from_json(r->a, ans->json, ans->n, &v, &r->e) == 0 &&
               v->type == NM_MAP) {
        text = nm_value_get_str(
            v, r->encrypt ? providers[i].encrypted : providers[i].decrypted, "");
        id = nm_value_get_str(v, "kid", "");
    }
    if (!r->e.code && !*text)
        nm_fail(&r->e, -EINVAL, "%s: the response contains no key", r->block->provider);
    if (!r->e.code && !r->encrypt &&
        nm_unbase64(&plain, text, strlen(text), !strcmp(r->plugin, "azure_keyvault")) < 0)
        nm_fail(&r->e, -EINVAL, "%s: the response is not base64", r->block->provider);
    if (r->e.code)
        request_finish(r, NULL, 0);
    else if (!r->encrypt)
        request_finish(r, plain.p, plain.n);
    else {
        text = *id ? nm_arena_printf(r->a, "%s %s", id, text) : text;
        request_finish(r, text, strlen(text));
    }
    nm_wipe(plain.p, plain.n);
}

static void request_on_failed(void *arg)
{
    request_finish(arg, NULL, 0);
}

/* Sends the request, or fails it in the next loop iteration. */
static void kms_request_send(struct kms_request *r)
{
    struct plugins *all = agent_plugins(r->ag);
    struct plugin *p =
        all && r->plugin ? plugins_find(all, NOMAD_SECRETS, r->plugin) : NULL;
    struct secret_session at = { .cluster = r->cluster, .credential = r->credential };
    struct secret_question q = { .verb = NOMAD_SECRETS_WRITE,
                                 .path = r->path,
                                 .parameters = r->parameters };

    if (!r->e.code && !p)
        nm_fail(&r->e, -EAGAIN, "the plugin '%s' is not running yet", nm_s(r->plugin));
    if (r->e.code)
        r->ag->env->defer(r->ag->env, request_on_failed, r);
    else
        plugin_secret_ask(p, &at, &q, request_on_answer, r);
}

static const struct nm_agent_keyring *block_find(const struct agent *ag, const char *id,
                                                 struct nm_arena *a)
{
    for (uint32_t i = 0; i < ag->cfg->keyring.n; i++) {
        const struct nm_agent_keyring *b = NM_AT(nm_agent_keyring, ag->cfg->keyring, i);

        if (block_is_external(b) && !strcmp(external_keys_id(b, a), id))
            return b;
    }
    return NULL;
}

static void external_keys_call(void *arg, const char *provider_id, bool encrypt,
                               const void *p, size_t n, server_kms_done *done,
                               void *done_arg)
{
    struct nm_arena *a = nm_arena_new();
    struct kms_request *r = NM_GET(a, struct kms_request);

    *r = (struct kms_request){ .ag = arg,
                               .a = a,
                               .encrypt = encrypt,
                               .p = p,
                               .n = n,
                               .done = done,
                               .arg = done_arg };
    r->block = block_find(arg, provider_id, a);
    if (r->block)
        providers[provider_find(r->block->provider)].fill(r);
    else
        nm_fail(&r->e, -ENOENT,
                "the configuration has no keyring block '%s'; keep the block until no "
                "root key needs it",
                provider_id);
    kms_request_send(r);
}

/* ---- the token for Vault ----------------------------------------------------------- */
/* Renews the token of a `transit` block, so that it is valid when the server restarts. */
struct token_renewal {
    struct agent *ag;
    struct token_renewal *next;
    const struct nm_agent_keyring *block;
    struct nm_timer timer;
    struct secret_call *call;
};

static void token_renew(void *arg);

static void token_on_renewed(const struct nm_error *e, const struct secret_answer *ans,
                             void *arg)
{
    struct token_renewal *t = arg;
    int64_t next = e ? RENEW_MIN_NS : ans->lease_ns / 2;

    t->call = NULL;
    if (e && e->code != -EAGAIN) {
        log_warn("keyring",
                 "the Vault token of the keyring cannot be renewed; make sure that it "
                 "does not expire",
                 "reason", e->what, NULL);
        return;
    }
    env_timer(t->ag->env, &t->timer, NM_MAX(NM_MIN(next, RENEW_MAX_NS), RENEW_MIN_NS),
              token_renew, t);
}

static void token_renew(void *arg)
{
    struct token_renewal *t = arg;
    struct plugins *all = agent_plugins(t->ag);
    struct plugin *p = all ? plugins_find(all, NOMAD_SECRETS, "vault") : NULL;
    struct secret_session at = {
        .cluster = external_keys_id(t->block, t->ag->arena),
        .credential = block_get(t->block, "token", "VAULT_TOKEN", ""),
    };

    if (p)
        t->call = plugin_secret_renew(p, &at, "", token_on_renewed, t);
    else
        env_timer(t->ag->env, &t->timer, RENEW_MIN_NS, token_renew, t);
}

void external_keys_start(struct agent *ag)
{
    for (uint32_t i = 0; ag->server && i < ag->cfg->keyring.n; i++) {
        const struct nm_agent_keyring *b = NM_AT(nm_agent_keyring, ag->cfg->keyring, i);
        struct token_renewal *t;

        if (!nm_streq(b->provider, "transit") ||
            !strcmp(block_get(b, "disable_renewal", NULL, ""), "true"))
            continue;
        t = nm_alloc(sizeof *t);
        *t = (struct token_renewal){ .ag = ag, .next = ag->renewals, .block = b };
        ag->renewals = t;
        env_timer(ag->env, &t->timer, NM_SECOND, token_renew, t);
    }
}

void external_keys_stop(struct agent *ag)
{
    while (ag->renewals) {
        struct token_renewal *t = ag->renewals;

        ag->renewals = t->next;
        env_timer_cancel(ag->env, &t->timer);
        if (t->call)
            secret_call_cancel(t->call);
        free(t);
    }
}

/* ---- configuration ----------------------------------------------------------------- */
void external_keys_options(struct agent *ag, struct server_kms *ret)
{
    if (!external_keys_used(ag->cfg))
        return;
    ret->call = external_keys_call;
    for (uint32_t i = 0; i < ag->cfg->keyring.n; i++) {
        const struct nm_agent_keyring *b = NM_AT(nm_agent_keyring, ag->cfg->keyring, i);

        if (b->active && block_is_external(b))
            nm_strings_push(ag->arena, &ret->active, external_keys_id(b, ag->arena));
    }
}

bool external_keys_ignores_setting(const struct nm_agent_keyring *b, const char *key)
{
    size_t i = provider_find(nm_s(b->provider));

    if (i == NM_COUNT(providers))
        return !block_is_external(b); /* block_check() rejects an unknown provider */
    for (size_t k = 0; k < NM_COUNT(providers[i].required); k++)
        if (nm_streq(providers[i].required[k], key))
            return false;
    for (size_t k = 0; k < NM_COUNT(providers[i].optional); k++)
        if (nm_streq(providers[i].optional[k], key))
            return false;
    return true;
}

static int block_check(const struct nm_agent_keyring *b, struct nm_error *e)
{
    size_t i = provider_find(b->provider);

    if (i == NM_COUNT(providers))
        return nm_fail(e, -EINVAL,
                       "keyring \"%s\": this version has no such provider. Choose one of "
                       "aead, transit, azurekeyvault, awskms and gcpckms",
                       b->provider);
    for (size_t k = 0; k < NM_COUNT(providers[i].required); k++) {
        const char *key = providers[i].required[k];

        if (key && nm_empty(nm_map_value(&b->config, key)))
            return nm_fail(e, -EINVAL, "keyring \"%s\": %s is missing", b->provider, key);
    }
    return 0;
}

int external_keys_check(const struct nm_agent_config *cfg, struct nm_error *e)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    bool plain = false, external = false;
    int r = 0;

    for (uint32_t i = 0; r == 0 && i < cfg->keyring.n; i++) {
        const struct nm_agent_keyring *b = NM_AT(nm_agent_keyring, cfg->keyring, i);

        /* A client does not use the block, and rejects only an unknown provider. */
        if (!cfg->server->enabled &&
            (!block_is_external(b) || provider_find(b->provider) < NM_COUNT(providers)))
            continue;
        plain |= b->active && !block_is_external(b);
        external |= b->active && block_is_external(b);
        if (block_is_external(b))
            r = block_check(b, e);
        for (uint32_t k = 0; r == 0 && k < i; k++)
            if (!strcmp(external_keys_id(b, a),
                        external_keys_id(NM_AT(nm_agent_keyring, cfg->keyring, k), a)))
                r = nm_fail(e, -EINVAL,
                            "keyring \"%s\": two blocks have the same name; set a "
                            "different 'name' in each",
                            b->provider);
    }
    if (r == 0 && plain && external)
        r = nm_fail(e, -EINVAL,
                    "keyring \"aead\" stores the key without encryption: set 'active = "
                    "false' in it while another keyring block is active");
    return r;
}

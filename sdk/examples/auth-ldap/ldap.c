/* SPDX-License-Identifier: Apache-2.0 */
/* An example of a login plugin for an LDAP directory.
 *
 *   StartTLS -> find the user's entry and groups -> bind as this entry -> claims
 *
 * The caller's text occurs only as an escaped value of a filter. The name of the entry
 * and all claims come from the directory. */
#include <errno.h>
#include <jansson.h>
#include <ldap.h>
#include <stdlib.h>
#include <string.h>
#include <sys/time.h>
#include <time.h>

#include "nomad/auth.h"

#define LOGIN_SECONDS 20 /* for all requests together; the host's deadline is 30 s */
#define CREDENTIAL_MAX 1024

struct settings {
    const char *url, *ca_file, *bind_dn, *bind_password, *user_base, *user_attribute,
        *group_base;
};
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct settings, url, .flags = NOMAD_REQUIRED,
                .doc = "ldap://HOST of a server that supports StartTLS."),
    NOMAD_FIELD(struct settings, ca_file,
                .dflt = "\"/etc/ssl/certs/ca-certificates.crt\"",
                .doc = "PEM file with the authority of the server's certificate."),
    NOMAD_FIELD(struct settings, bind_dn,
                .doc = "Account for searches. Empty: anonymous."),
    NOMAD_FIELD(struct settings, bind_password, .flags = NOMAD_SECRET,
                .doc = "Password of this account."),
    NOMAD_FIELD(struct settings, user_base, .flags = NOMAD_REQUIRED,
                .doc = "Subtree with the users."),
    NOMAD_FIELD(struct settings, user_attribute, .dflt = "\"uid\"",
                .doc = "Attribute with the name of a user."),
    NOMAD_FIELD(struct settings, group_base, .flags = NOMAD_REQUIRED,
                .doc = "Subtree with the groups, which list their users in `member`."),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct settings, settings_rows);

/* The connection of one login. Its functions return a result code of LDAP. */
struct directory_session {
    const struct settings *settings;
    LDAP *ldap;
    time_t deadline;
};

static time_t clock_get_seconds(void)
{
    struct timespec now;

    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec;
}

/* Limits the next request to the remaining time. */
static void session_set_timeout(struct directory_session *session)
{
    time_t remaining = session->deadline - clock_get_seconds();
    struct timeval timeout = { .tv_sec = remaining > 0 ? remaining : 1 };

    ldap_set_option(session->ldap, LDAP_OPT_NETWORK_TIMEOUT, &timeout);
    ldap_set_option(session->ldap, LDAP_OPT_TIMEOUT, &timeout);
}

static int session_bind(struct directory_session *session, const char *dn,
                        const char *password)
{
    struct berval secret = { strlen(password), (char *)password };

    session_set_timeout(session);
    return ldap_sasl_bind_s(session->ldap, dn, LDAP_SASL_SIMPLE, &secret, NULL, NULL,
                            NULL);
}

static int session_open(struct directory_session *session)
{
    const struct settings *settings = session->settings;
    const int version = LDAP_VERSION3, demand = LDAP_OPT_X_TLS_DEMAND, is_server = 0;
    int code = ldap_initialize(&session->ldap, settings->url);

    if (code != LDAP_SUCCESS)
        return code;
    if (ldap_set_option(session->ldap, LDAP_OPT_PROTOCOL_VERSION, &version) ||
        ldap_set_option(session->ldap, LDAP_OPT_REFERRALS, LDAP_OPT_OFF) ||
        ldap_set_option(session->ldap, LDAP_OPT_X_TLS_REQUIRE_CERT, &demand) ||
        ldap_set_option(session->ldap, LDAP_OPT_X_TLS_CACERTFILE, settings->ca_file) ||
        ldap_set_option(session->ldap, LDAP_OPT_X_TLS_NEWCTX, &is_server))
        return LDAP_LOCAL_ERROR;
    session_set_timeout(session);
    code = ldap_start_tls_s(session->ldap, NULL, NULL);
    if (code != LDAP_SUCCESS)
        return code;
    return session_bind(session, settings->bind_dn, settings->bind_password);
}

/* Finds the entries whose attribute equals the value, and reads their attribute `wanted`.
 * The caller frees *ret, also after a failure. */
static int session_search(struct directory_session *session, const char *base,
                          const char *attribute, const char *value, const char *wanted,
                          LDAPMessage **ret)
{
    struct berval plain = { strlen(value), (char *)value }, escaped = { 0 };
    char *attributes[] = { (char *)wanted, NULL }, *filter;
    int code = LDAP_NO_MEMORY;

    if (ldap_bv2escaped_filter_value(&plain, &escaped) == 0 && escaped.bv_val &&
        asprintf(&filter, "(%s=%s)", attribute, escaped.bv_val) >= 0) {
        session_set_timeout(session);
        code = ldap_search_ext_s(session->ldap, base, LDAP_SCOPE_SUBTREE, filter,
                                 attributes, 0, NULL, NULL, NULL, LDAP_NO_LIMIT, ret);
        free(filter);
    }
    ber_memfree(escaped.bv_val);
    return code;
}

/* Returns the first value of an attribute, or NULL unless it is a text. */
static json_t *entry_get_text(LDAP *ldap, LDAPMessage *entry, const char *attribute)
{
    struct berval **values = ldap_get_values_len(ldap, entry, attribute);
    json_t *text = NULL;

    if (values && values[0] && !memchr(values[0]->bv_val, 0, values[0]->bv_len))
        text = json_stringn(values[0]->bv_val, values[0]->bv_len);
    ldap_value_free_len(values);
    return text;
}

/* Sets the claims "dn" and "user" if exactly one entry has the name. */
static int session_find_user(struct directory_session *session, const char *name,
                             json_t *claims)
{
    const char *attribute = session->settings->user_attribute;
    LDAPMessage *found = NULL;
    int code = session_search(session, session->settings->user_base, attribute, name,
                              attribute, &found);

    if (code == LDAP_SUCCESS && ldap_count_entries(session->ldap, found) == 1) {
        LDAPMessage *entry = ldap_first_entry(session->ldap, found);
        char *dn = ldap_get_dn(session->ldap, entry);

        json_object_set_new(claims, "dn", json_string(dn));
        json_object_set_new(claims, "user",
                            entry_get_text(session->ldap, entry, attribute));
        ldap_memfree(dn);
    }
    ldap_msgfree(found);
    return code;
}

static int session_find_groups(struct directory_session *session, const char *dn,
                               json_t *claims)
{
    json_t *groups = json_array();
    LDAPMessage *found = NULL;
    int code = session_search(session, session->settings->group_base, "member", dn, "cn",
                              &found);
    LDAPMessage *entry =
        code == LDAP_SUCCESS ? ldap_first_entry(session->ldap, found) : NULL;

    /* Without one of its groups, a user could satisfy a selector with "not in". */
    for (; entry; entry = ldap_next_entry(session->ldap, entry))
        if (json_array_append_new(groups, entry_get_text(session->ldap, entry, "cn")) < 0)
            code = LDAP_INSUFFICIENT_ACCESS;
    json_object_set_new(claims, "groups", groups);
    ldap_msgfree(found);
    return code;
}

/* Sets *ret_claims, which the caller frees, only if the password is right. */
static int session_verify(struct directory_session *session, const char *name,
                          const char *password, char **ret_claims)
{
    json_t *claims = json_object();
    int code = session_find_user(session, name, claims);
    const char *dn = json_string_value(json_object_get(claims, "dn"));

    if (dn)
        code = session_find_groups(session, dn, claims);
    if (dn && code == LDAP_SUCCESS)
        code = session_bind(session, dn, password);
    if (dn && code == LDAP_SUCCESS)
        *ret_claims = json_dumps(claims, 0);
    json_decref(claims);
    return code == LDAP_INVALID_CREDENTIALS ? LDAP_SUCCESS : code;
}

static int credential_verify(const struct settings *settings, const char *credential,
                             char **ret_claims)
{
    struct directory_session session = { settings, NULL,
                                         clock_get_seconds() + LOGIN_SECONDS };
    const char *colon = strchr(credential, ':');
    char name[CREDENTIAL_MAX];
    int code;

    /* A bind without a password can succeed, and proves nothing (RFC 4513,
     * section 5.1.2). */
    if (!colon || colon == credential || !colon[1] || strlen(credential) > CREDENTIAL_MAX)
        return LDAP_SUCCESS;
    snprintf(name, sizeof name, "%.*s", (int)(colon - credential), credential);
    code = session_open(&session);
    if (code == LDAP_SUCCESS)
        code = session_verify(&session, name, colon + 1, ret_claims);
    if (session.ldap)
        ldap_unbind_ext(session.ldap, NULL, NULL);
    return code;
}

static int directory_login(struct nomad_instance *instance,
                           const struct nomad_auth_request *request,
                           struct nomad_auth_reply *reply)
{
    struct nomad_auth_result result = { .size = sizeof result,
                                        .outcome = NOMAD_AUTH_REFUSE };
    char *claims = NULL;
    int code;

    if (request->action != NOMAD_AUTH_VERIFY)
        return 0;
    code = credential_verify(instance->config, request->credential, &claims);
    if (code != LDAP_SUCCESS)
        return nomad_fail(instance, -EAGAIN, "cannot query the directory: %s",
                          ldap_err2string(code));
    if (claims) {
        result.outcome = NOMAD_AUTH_ACCEPT;
        result.claims = (nomad_strings){ 1, (const char **)&claims };
    } else {
        result.reason = "the user name or the password is wrong";
    }
    reply->set(reply->ref, &result);
    free(claims);
    return 0;
}

static int directory_init(struct nomad_instance *instance)
{
    const struct settings *settings = instance->config;
    const int is_server = 0;

    if (strncmp(settings->url, "ldap://", strlen("ldap://")) != 0)
        return nomad_fail(instance, -EINVAL,
                          "url must begin with ldap://; the plugin always uses StartTLS");
    /* The first use of the library and of its TLS must not overlap with another call. */
    ldap_set_option(NULL, LDAP_OPT_X_TLS_NEWCTX, &is_server);
    return 0;
}

static const struct nomad_auth auth = { .size = sizeof auth, .login = directory_login };
NOMAD_PLUGIN(AUTH, "ldap", "1.0.0", &auth, .config = &settings_schema,
             .init = directory_init);
NOMAD_FACT("auth_types", "LDAP");
NOMAD_FACT("idle", "stop");

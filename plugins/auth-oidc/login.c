/* SPDX-License-Identifier: Apache-2.0 */
#include "login.h"

#include <stdlib.h>
#include <string.h>

void login_refuse(struct oidc_catalog_login *login, int status, const char *format, ...)
{
    va_list arguments;

    va_start(arguments, format);
    login->result.outcome = NOMAD_AUTH_REFUSE;
    login->result.status = status;
    login->result.reason = pool_vprintf(&login->pool, format, arguments);
    va_end(arguments);
}

void login_accept(struct oidc_catalog_login *login, const struct jwt *token,
                  const char *user_info)
{
    login->claims[0] = token->payload;
    login->claims[1] = user_info;
    /* The user information must not replace the issuer that was verified. */
    login->claims[2] = pool_format_json(
        &login->pool,
        pool_take_json(&login->pool, json_pack("{s:s}", "iss", login->issuer)));
    login->result.outcome = NOMAD_AUTH_ACCEPT;
    login->result.claims = (nomad_strings){ user_info ? 3 : 1, login->claims };
}

/* ---- requests to the provider ------------------------------------------------------ */
void login_fetch(struct oidc_catalog_login *login, const char *url, enum login_step next)
{
    login->result.outcome = NOMAD_AUTH_FETCH;
    login->result.url = url;
    login->result.ca_pem = json_text(login->memo, "authorities");
    login->result.step = next;
}

void login_fetch_discovery(struct oidc_catalog_login *login)
{
    size_t length = strlen(login->issuer);

    while (length && login->issuer[length - 1] == '/')
        length--;
    login_fetch(login,
                pool_printf(&login->pool, "%.*s/.well-known/openid-configuration",
                            (int)length, login->issuer),
                STEP_DISCOVERY);
}

bool login_set_authorities(struct oidc_catalog_login *login, const char *setting)
{
    json_t *list = json_object_get(login->config, setting);

    if (json_string_length(list))
        list = pool_take_json(&login->pool, json_pack("[O]", list));
    for (size_t i = 0; i < json_array_size(list); i++)
        if (!jws_thumbprint(&login->pool, list_get_text(list, i), EVP_sha256()))
            return false;
    json_put_text(login->memo, "authorities", list_join(&login->pool, list, "\n"));
    return true;
}

bool login_has_document(const struct oidc_catalog_login *login)
{
    return login->request->status == 200 && login->response;
}

const char *login_describe_response(struct oidc_catalog_login *login,
                                    const char *separator)
{
    static const struct {
        int status;
        const char *text;
    } known[] = { { 400, " Bad Request" },       { 401, " Unauthorized" },
                  { 403, " Forbidden" },         { 404, " Not Found" },
                  { 429, " Too Many Requests" }, { 500, " Internal Server Error" },
                  { 502, " Bad Gateway" },       { 503, " Service Unavailable" },
                  { 504, " Gateway Timeout" } };
    const struct nomad_auth_request *request = login->request;
    const char *text = "";

    if (!request->status)
        return request->error;
    for (size_t i = 0; i < COUNT(known); i++)
        if (known[i].status == request->status)
            text = known[i].text;
    return pool_printf(&login->pool, "%d%s%s%.200s", (int)request->status, text,
                       separator, request->body);
}

/* ---- settings of the method -------------------------------------------------------- */
const json_t *login_get_algorithms(struct oidc_catalog_login *login)
{
    const json_t *list = json_object_get(login->config, "SigningAlgs");

    return json_array_size(list)
               ? list
               : pool_take_json(&login->pool, json_pack("[s]", "RS256"));
}

bool login_allows_claim(const struct oidc_catalog_login *login, const char *setting,
                        const json_t *claim)
{
    const json_t *bound = json_object_get(login->config, setting);

    return !json_array_size(bound) || jwt_claim_contains(claim, bound);
}

int64_t login_get_leeway(const struct oidc_catalog_login *login, const char *setting,
                         int64_t default_seconds)
{
    const char *text = json_text(login->config, setting);
    int64_t seconds = 0;
    char *unit;

    if (!strpbrk(text, "123456789"))
        return default_seconds;
    /* The API writes durations as "1h2m3.5s", and those below a second as "500ms". */
    while (*text >= '0' && *text <= '9') {
        int64_t number = strtol(text, &unit, 10);

        unit += strspn(unit, ".0123456789");
        if (*unit == 'h')
            seconds += number * 3600;
        else if (*unit == 'm' && unit[1] != 's')
            seconds += number * 60;
        else
            return *unit == 's' ? seconds + number : seconds;
        text = unit + 1;
    }
    return seconds;
}

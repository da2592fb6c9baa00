/* SPDX-License-Identifier: Apache-2.0 */
/* Sends requests to the agent with libcurl's easy interface: blocking, one at a time.
 *
 * Errors have the wording of Nomad's client, because scripts depend on it:
 *
 *   Get "http://127.0.0.1:4646/v1/jobs": dial tcp 127.0.0.1:4646: connect: ...
 *   Unexpected response code: 404 (job not found) */
#include "cli/http_request.h"

#include <arpa/inet.h>
#include <ctype.h>
#include <netdb.h>
#include <strings.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/crypto/authorities.h"
#include "base/curl.h"
#include "net/net.h"

#define ANSWER_MAX (512u << 20)
#define DIGEST_PREFIX "sha-256="

static const char *env_get(const char *name)
{
    const char *value = getenv(name);

    return value && *value ? value : NULL;
}

/* Services with the prefix of their environment variables: <name>_CACERT etc. */
static const struct cli_service {
    const char *name, *auth, *header,
        *token; /* HTTP header of the token; environment variable of the token */
} services[] = { { "NOMAD", "NOMAD_HTTP_AUTH", "X-Nomad-Token", NULL },
                 { "CONSUL", "CONSUL_HTTP_AUTH", "X-Consul-Token", "CONSUL_HTTP_TOKEN" },
                 { "VAULT", "", "X-Vault-Token", "VAULT_TOKEN" } };

static const struct cli_service *service_find(const struct cli *cli)
{
    return cli->service ? cli->service : &services[0];
}

static const char *option_or_env(const struct cli *cli, const char *option,
                                 const char *name)
{
    const char *value = cli->service ? NULL : cli_value(cli, option);
    char full[64];

    snprintf(full, sizeof full, "%s_%s", service_find(cli)->name, name);
    return value && *value ? value : env_get(full);
}

struct cli cli_service_open(struct cli *cli, const char *service, const char *address)
{
    struct cli other;

    if (!cli->curl) /* create it now, so that both structs share the handle */
        cli->curl = curl_easy_init();
    other = *cli;
    for (size_t i = 0; i < NM_COUNT(services); i++)
        if (!strcmp(services[i].name, service))
            other.service = &services[i];
    other.address = address;
    other.region = other.ns = "";
    other.token = other.service->token ? nm_s(env_get(other.service->token)) : "";
    return other;
}

void cli_service_close(struct cli *cli, struct cli *other)
{
    cli->curl = other->curl;
}

const char *cli_host_port(struct cli *cli, const char *host, const char *port)
{
    return nm_arena_printf(cli->arena, strchr(host, ':') ? "[%s]:%s" : "%s:%s", host,
                           port);
}

const char *cli_esc(struct cli *cli, const char *text)
{
    static const char hex[] = "0123456789ABCDEF";
    /* A name that consists of dots would be interpreted as a relative path. */
    const char *plain = nm_streq(text, ".") || nm_streq(text, "..") ? "-_~" : "-_.~";
    struct nm_buf buffer = { 0 };
    const char *out;

    for (const unsigned char *p = (const unsigned char *)text; *p; p++) {
        if (isalnum(*p) || strchr(plain, *p)) {
            nm_buf_putc(&buffer, *p);
        } else {
            nm_buf_putc(&buffer, '%');
            nm_buf_putc(&buffer, hex[*p >> 4]);
            nm_buf_putc(&buffer, hex[*p & 15]);
        }
    }
    out = nm_arena_str(cli->arena, nm_buf_cstr(&buffer));
    nm_buf_done(&buffer);
    return out;
}

static size_t request_on_body(char *p, size_t size, size_t n, void *arg)
{
    struct cli_request *request = arg;
    long status = 0;

    n *= size;
    if (request->data) {
        curl_easy_getinfo(request->curl, CURLINFO_RESPONSE_CODE, &status);
        if (status == 200 || request->raw) {
            if (request->received && request->digest)
                nm_digest_add(request->received, p, n);
            if (request->data(p, n, request->arg))
                return n;
            request->stopped = true;
            return 0;
        }
    }
    if (request->body.n + n > ANSWER_MAX) {
        request->too_large = true;
        return 0;
    }
    nm_buf_put(&request->body, p, n);
    return n;
}

static size_t request_on_header(char *p, size_t size, size_t n, void *arg)
{
    struct cli_request *request = arg;
    struct cli *cli = request->cli;
    char line[512], *value;

    n *= size;
    if (request->raw && request->raw->head.n < ANSWER_MAX)
        nm_buf_put(&request->raw->head, p, n);
    if (n >= sizeof line)
        return n;
    memcpy(line, p, n);
    line[n] = '\0';
    line[strcspn(line, "\r\n")] = '\0';
    value = strchr(line, ':');
    if (!value)
        return n;
    *value++ = '\0';
    value += strspn(value, " ");
    if (!strcasecmp(line, "X-Nomad-Index"))
        nm_parse_u64(value, &cli->index);
    else if (!strcasecmp(line, "X-Nomad-NextToken"))
        cli->next_token = nm_arena_str(cli->arena, value);
    else if (!strcasecmp(line, "Digest") && nm_has_prefix(value, DIGEST_PREFIX))
        request->digest = nm_arena_str(cli->arena, value + strlen(DIGEST_PREFIX));
    return n;
}

/* Returns "http://host:port" followed by the path. The URL is used in messages, and also
 * for connecting unless the address is a unix socket. */
static const char *full_url(struct cli *cli, const char *path)
{
    const char *base =
        nm_has_prefix(cli->address, "unix://") ? "http://127.0.0.1" : cli->address;
    size_t n = strlen(base);
    struct nm_buf buffer = { 0 };
    const char *url;

    while (n && base[n - 1] == '/')
        n--;
    if (!strstr(base, "://"))
        nm_buf_puts(&buffer, "http://");
    nm_buf_put(&buffer, base, n);
    nm_buf_puts(&buffer, path);
    if (cli->ns && *cli->ns)
        nm_buf_printf(&buffer, "%cnamespace=%s", strchr(path, '?') ? '&' : '?',
                      cli_esc(cli, cli->ns));
    if (cli->region && *cli->region)
        nm_buf_printf(&buffer, "%cregion=%s",
                      strchr(nm_buf_cstr(&buffer), '?') ? '&' : '?',
                      cli_esc(cli, cli->region));
    url = nm_arena_str(cli->arena, nm_buf_cstr(&buffer));
    nm_buf_done(&buffer);
    return url;
}

static CURLcode request_on_tls(CURL *curl, void *context, void *arg)
{
    (void)curl;
    (void)arg;
    net_revocation_enable(context);
    return CURLE_OK;
}

static void set_tls(struct cli *cli, CURL *curl)
{
    const char *value;

    curl_easy_setopt(curl, CURLOPT_SSL_CTX_FUNCTION, request_on_tls);
    nm_curl_set_authorities(curl, option_or_env(cli, "ca-cert", "CACERT"),
                            option_or_env(cli, "ca-path", "CAPATH"));
    if ((value = option_or_env(cli, "client-cert", "CLIENT_CERT")))
        curl_easy_setopt(curl, CURLOPT_SSLCERT, value);
    if ((value = option_or_env(cli, "client-key", "CLIENT_KEY")))
        curl_easy_setopt(curl, CURLOPT_SSLKEY, value);
    value = option_or_env(cli, "", "SKIP_VERIFY");
    if ((!cli->service && cli_flag(cli, "tls-skip-verify")) ||
        (value && (!strcmp(value, "1") || !strcasecmp(value, "t") ||
                   !strcasecmp(value, "true")))) {
        curl_easy_setopt(curl, CURLOPT_SSL_VERIFYPEER, 0L);
        curl_easy_setopt(curl, CURLOPT_SSL_VERIFYHOST, 0L);
    }
}

/* Returns the URL for curl, which uses the URL's host name for SNI and to verify the
 * certificate. With -tls-server-name the URL has that name, and *ret redirects the
 * connection to the real host. The caller frees *ret after the request. */
static const char *url_for_server_name(struct cli *cli, CURL *curl, const char *url,
                                       struct curl_slist **ret)
{
    const char *name = option_or_env(cli, "tls-server-name", "TLS_SERVER_NAME");
    const char *host = url + strlen("https://"), *rest, *port;
    char real[256];

    *ret = NULL;
    if (!name || strncmp(url, "https://", strlen("https://")))
        return url;
    rest = host + strcspn(host, "/?");
    snprintf(real, sizeof real, "%.*s", (int)(rest - host), host);
    port = strrchr(real, ':');
    if (!port || strchr(port, ']')) { /* no port, or a colon of an IPv6 address */
        snprintf(real + strlen(real), sizeof real - strlen(real), ":443");
        port = ":443";
    }
    *ret = curl_slist_append(NULL, nm_arena_printf(cli->arena, "::%s", real));
    curl_easy_setopt(curl, CURLOPT_CONNECT_TO, *ret);
    return nm_arena_printf(cli->arena, "https://%s%s%s", name, port, rest);
}

static struct curl_slist *headers_create(struct cli *cli, bool has_body)
{
    struct curl_slist *list = NULL;

    list = curl_slist_append(list, "Expect:");
    if (has_body)
        list = curl_slist_append(list, "Content-Type: application/json");
    if (cli->token && *cli->token)
        list = curl_slist_append(
            list,
            nm_arena_printf(cli->arena, "%s: %s", service_find(cli)->header, cli->token));
    return list;
}

/* Returns true for a write. Some reads use POST, because they are too long for a GET. */
static bool request_is_write(const char *method, const char *path)
{
    size_t n = strcspn(path, "?");

    if (!strcmp(method, "GET") || !strcmp(method, "HEAD"))
        return false;
    return !strcmp(method, "DELETE") ||
           (!nm_has_prefix(path, "/v1/search") && !nm_has_prefix(path, "/v1/validate/") &&
            !nm_has_prefix(path, "/v1/jobs/parse") &&
            (n < 5 || strncmp(path + n - 5, "/plan", 5)));
}

/* Returns true if the agent, or the server that it forwarded the request to, stopped
 * before it responded. */
static bool error_is_lost_response(const char *text)
{
    static const char *const words[] = { "rpc error: EOF", "rpc error: session shutdown",
                                         "leadership lost while",
                                         "the leader was lost while" };

    for (size_t i = 0; i < NM_COUNT(words); i++)
        if (nm_find_text(text, words[i]))
            return true;
    return false;
}

int cli_set_response_error(struct cli *cli, struct nm_buf *answer)
{
    const char *text;

    while (answer->n && strchr(" \n\t\r", answer->p[answer->n - 1]))
        answer->n--;
    text = nm_buf_cstr(answer);
    text += strspn(text, " \n\t\r");
    cli->unsure = cli->unsure || (cli->writes && error_is_lost_response(text));
    return nm_fail_http(&cli->err, (int)cli->status, "Unexpected response code: %ld (%s)",
                        cli->status, text);
}

/* Returns why a TLS connection failed, with advice. */
static const char *tls_error(CURLcode code, const char *detail)
{
    if (strstr(detail, "wrong version number") ||
        strstr(detail, "packet length too long") ||
        strstr(detail, "record layer failure"))
        return "http: server gave HTTP response to HTTPS client";
    if (strstr(detail, "alert certificate required") ||
        strstr(detail, "alert bad certificate") ||
        strstr(detail, "alert handshake failure"))
        return "remote error: tls: the agent requires a client certificate of its "
               "authority (set -client-cert and -client-key, or NOMAD_CLIENT_CERT and "
               "NOMAD_CLIENT_KEY)";
    if (code == CURLE_PEER_FAILED_VERIFICATION &&
        (strstr(detail, "issuer certificate") || strstr(detail, "self-signed") ||
         strstr(detail, "self signed")))
        return "tls: failed to verify certificate: x509: certificate signed by unknown "
               "authority "
               "(set -ca-cert or NOMAD_CACERT to the certificate of the authority)";
    if (code == CURLE_PEER_FAILED_VERIFICATION && strstr(detail, "host name"))
        return "tls: failed to verify certificate: it was issued for another name (set "
               "-tls-server-name or NOMAD_TLS_SERVER_NAME to this name)";
    return *detail ? detail : curl_easy_strerror(code);
}

/* Replaces a host name with the address of the connection: "localhost:4646" becomes
 * "127.0.0.1:4646". */
static void address_resolve(char *host, size_t size)
{
    const struct addrinfo hints = { .ai_family = AF_INET, .ai_socktype = SOCK_STREAM };
    struct addrinfo *list = NULL;
    char name[256], ip[INET_ADDRSTRLEN];
    char *port = strrchr(host, ':');

    snprintf(name, sizeof name, "%.*s", port ? (int)(port - host) : (int)strlen(host),
             host);
    if (*host == '[' || getaddrinfo(name, NULL, &hints, &list) != 0)
        return;
    inet_ntop(AF_INET,
              &((const struct sockaddr_in *)(const void *)list->ai_addr)->sin_addr, ip,
              sizeof ip);
    snprintf(name, sizeof name, "%s", port ? port : "");
    snprintf(host, size, "%s%s", ip, name);
    freeaddrinfo(list);
}

/* Reports a failed connection with the wording of Go's HTTP client, if Go has a message
 * for this error. */
static int transport_error(struct cli *cli, const char *method, const char *url,
                           CURLcode code, const struct cli_request *request)
{
    const char *at = strstr(url, "://"), *socket = NULL;
    char *verb = nm_arena_str(cli->arena, method), host[256] = "";
    long os = 0;

    for (char *p = verb + (*verb != '\0'); *p; p++) /* "GET" is "Get" in Go's errors */
        *p = (char)tolower((unsigned char)*p);
    if (at)
        snprintf(host, sizeof host, "%.*s", (int)strcspn(at + 3, "/?"), at + 3);
    if (nm_has_prefix(cli->address, "unix://"))
        socket = cli->address + 7;
    curl_easy_getinfo(request->curl, CURLINFO_OS_ERRNO, &os);
    if (code == CURLE_COULDNT_CONNECT && socket && access(socket, F_OK) < 0)
        os = errno; /* curl does not report it */
    switch (code) {
    case CURLE_COULDNT_CONNECT:
        address_resolve(host, sizeof host);
        return nm_fail(&cli->err, -ECONNREFUSED, "%s \"%s\": dial %s %s: connect: %s",
                       verb, url, socket ? "unix" : "tcp", socket ? socket : host,
                       cli_errno(os ? (int)os : ECONNREFUSED));
    case CURLE_COULDNT_RESOLVE_HOST:
        return nm_fail(&cli->err, -EHOSTUNREACH,
                       "%s \"%s\": dial tcp: lookup %.*s: no such host", verb, url,
                       (int)strcspn(host, ":"), host);
    case CURLE_GOT_NOTHING:
        return nm_fail(&cli->err, -EIO, "%s \"%s\": EOF", verb, url);
    case CURLE_UNSUPPORTED_PROTOCOL:
        return nm_fail(&cli->err, -EINVAL,
                       "%s \"%s\": unsupported protocol scheme \"%.*s\"", verb, url,
                       (int)(at ? at - url : 0), url);
    default:
        return nm_fail(&cli->err, -EIO, "%s \"%s\": %s", verb, url,
                       tls_error(code, request->detail));
    }
}

/* Checks that the files of the TLS options and variables are readable. Returns 0, or a
 * code with cli->err. */
int cli_check_tls(struct cli *cli)
{
    const char *ca = option_or_env(cli, "ca-cert", "CACERT");
    const char *dir = option_or_env(cli, "ca-path", "CAPATH");
    const char *cert = option_or_env(cli, "client-cert", "CLIENT_CERT");
    const char *key = option_or_env(cli, "client-key", "CLIENT_KEY");
    struct nm_buf all = { 0 };
    const char *lost;
    bool none;

    if (ca && access(ca, R_OK) < 0)
        return nm_fail(&cli->err, -errno, "Error loading CA File: open %s: %s", ca,
                       cli_errno(errno));
    if (!ca && dir && access(dir, R_OK) < 0)
        return nm_fail(&cli->err, -errno, "Error loading CA Path: open %s: %s", dir,
                       cli_errno(errno));
    if (!ca && dir) {
        nm_authorities_read_folder(dir, &all);
        none = !all.n;
        nm_buf_done(&all);
        if (none)
            return nm_fail(&cli->err, -EINVAL,
                           "Error loading CA Path: no file in %s contains a "
                           "certificate",
                           dir);
    }
    if (!cert != !key)
        return nm_fail(&cli->err, -EINVAL,
                       "both client cert and client key must be provided");
    lost = cert && access(cert, R_OK) < 0 ? cert
           : key && access(key, R_OK) < 0 ? key
                                          : NULL;
    return lost ? nm_fail(&cli->err, -errno, "open %s: %s", lost, cli_errno(errno)) : 0;
}

const char *request_prepare(struct cli *cli, const char *method, const char *path,
                            const char *body, struct cli_request *request,
                            struct curl_slist **ret_headers)
{
    const char *url = full_url(cli, path), *auth = env_get(service_find(cli)->auth);
    struct curl_slist *headers = headers_create(cli, body != NULL);
    CURL *curl = request->curl;

    for (size_t i = 0; request->raw && i < request->raw->headers_n; i++)
        headers = curl_slist_append(headers, request->raw->headers[i]);
    curl_easy_setopt(curl, CURLOPT_URL,
                     url_for_server_name(cli, curl, url, &request->resolve));
    curl_easy_setopt(curl, CURLOPT_ERRORBUFFER, request->detail);
    curl_easy_setopt(curl, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt(curl, CURLOPT_PATH_AS_IS, 1L);
    curl_easy_setopt(curl, CURLOPT_HTTPHEADER, headers);
    curl_easy_setopt(curl, CURLOPT_ACCEPT_ENCODING,
                     request->data && !request->raw ? NULL : "gzip");
    if (request->data)
        curl_easy_setopt(curl, CURLOPT_BUFFERSIZE, (long)CURL_MAX_WRITE_SIZE * 16);
    curl_easy_setopt(curl, CURLOPT_WRITEFUNCTION, request_on_body);
    curl_easy_setopt(curl, CURLOPT_WRITEDATA, request);
    curl_easy_setopt(curl, CURLOPT_HEADERFUNCTION, request_on_header);
    curl_easy_setopt(curl, CURLOPT_HEADERDATA, request);
    if (nm_has_prefix(cli->address, "unix://"))
        curl_easy_setopt(curl, CURLOPT_UNIX_SOCKET_PATH, cli->address + 7);
    if (auth)
        curl_easy_setopt(curl, CURLOPT_USERPWD, auth);
    set_tls(cli, curl);
    if (strcmp(method, "GET"))
        curl_easy_setopt(curl, CURLOPT_CUSTOMREQUEST, method);
    if (body)
        curl_easy_setopt(curl, CURLOPT_POSTFIELDS, body);
    if (request->raw && request->raw->body) {
        curl_easy_setopt(curl, CURLOPT_POSTFIELDS, request->raw->body);
        curl_easy_setopt(curl, CURLOPT_POSTFIELDSIZE_LARGE,
                         (curl_off_t)request->raw->body_n);
    }
    if (request->raw && request->raw->upload) {
        struct stat file;

        if (fstat(fileno(request->raw->upload), &file) == 0 && S_ISREG(file.st_mode))
            curl_easy_setopt(curl, CURLOPT_INFILESIZE_LARGE, (curl_off_t)file.st_size);
        curl_easy_setopt(curl, CURLOPT_UPLOAD, 1L);
        curl_easy_setopt(curl, CURLOPT_READDATA, request->raw->upload);
    }
    if (!strcmp(method, "HEAD"))
        curl_easy_setopt(curl, CURLOPT_NOBODY, 1L);
    /* libcurl repeats any request if a reused connection closes without a response. */
    if (request_is_write(method, path)) {
        curl_easy_setopt(curl, CURLOPT_FRESH_CONNECT, 1L);
        curl_easy_setopt(curl, CURLOPT_FORBID_REUSE, 1L);
    }
    request->cli = cli;
    cli->index = 0;
    cli->next_token = "";
    cli->status = 0;
    cli->writes = !cli->service && request_is_write(method, path);
    /* cli->unsure refers to the latest write, so a new write clears it */
    cli->unsure = cli->unsure && !cli->writes;
    *ret_headers = headers;
    return url;
}

int request_check_result(struct cli *cli, const char *method, const char *url,
                         struct cli_request *request, CURLcode code)
{
    curl_slist_free_all(nm_take(&request->resolve));
    curl_easy_getinfo(request->curl, CURLINFO_RESPONSE_CODE, &cli->status);
    if (cli->status != 200)
        cli->err_region = nm_arena_str(cli->arena, nm_s(cli->region));
    if (request->too_large)
        return nm_fail(&cli->err, -NM_ETOOLARGE, "the response is larger than %u MiB",
                       ANSWER_MAX >> 20);
    if (code != CURLE_OK && !request->stopped) {
        cli->unsure = cli->unsure || (cli->writes && (code == CURLE_GOT_NOTHING ||
                                                      code == CURLE_RECV_ERROR ||
                                                      code == CURLE_PARTIAL_FILE));
        return transport_error(cli, method, url, code, request);
    }
    if (cli->status != 200 && cli->status != 204 && !request->raw)
        return cli_set_response_error(cli, &request->body);
    return 0;
}

static int request_run(struct cli *cli, const char *method, const char *path,
                       const char *body, struct cli_request *request)
{
    struct curl_slist *headers;
    const char *url;
    CURLcode code;

    if (!cli->curl)
        cli->curl = curl_easy_init();
    curl_easy_reset(cli->curl);
    request->curl = cli->curl;
    url = request_prepare(cli, method, path, body, request, &headers);
    curl_easy_setopt(request->curl, CURLOPT_TIMEOUT, request->timeout_s);
    code = curl_easy_perform(request->curl);
    curl_slist_free_all(headers);
    return request_check_result(cli, method, url, request, code);
}

int cli_connect(struct cli *cli)
{
    const char *url = full_url(cli, "/");
    struct cli_request request = { .cli = cli };
    struct curl_slist *where;
    CURLcode code;

    if (!cli->curl)
        cli->curl = curl_easy_init();
    curl_easy_reset(cli->curl);
    request.curl = cli->curl;
    curl_easy_setopt(cli->curl, CURLOPT_ERRORBUFFER, request.detail);
    curl_easy_setopt(cli->curl, CURLOPT_URL,
                     url_for_server_name(cli, cli->curl, url, &where));
    curl_easy_setopt(cli->curl, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt(cli->curl, CURLOPT_CONNECT_ONLY, 1L);
    curl_easy_setopt(cli->curl, CURLOPT_HTTP_VERSION, (long)CURL_HTTP_VERSION_1_1);
    if (nm_has_prefix(cli->address, "unix://"))
        curl_easy_setopt(cli->curl, CURLOPT_UNIX_SOCKET_PATH, cli->address + 7);
    set_tls(cli, cli->curl);
    code = curl_easy_perform(cli->curl);
    curl_slist_free_all(where);
    curl_easy_setopt(cli->curl, CURLOPT_ERRORBUFFER, NULL);
    return code == CURLE_OK ? 0 : transport_error(cli, "GET", url, code, &request);
}

/* Replaces the integers of JSON text that Jansson cannot hold by its highest one. Nodes
 * choose unsigned numbers, which must not keep an operator from reading their objects. */
static void text_limit_integers(char *text)
{
    static const char highest[] = "9223372036854775807";
    const size_t highest_length = sizeof highest - 1;
    bool in_string = false;

    for (char *at = text; *at; at++) {
        size_t length = in_string || (at > text && !strchr(":,[ \n", at[-1]))
                            ? 0
                            : strspn(at, "0123456789");

        if (in_string && *at == '\\' && at[1])
            at++;
        else if (*at == '"')
            in_string = !in_string;
        if (length < highest_length ||
            (length == highest_length && memcmp(at, highest, length) <= 0) ||
            !strchr(",]} \n", at[length]))
            continue;
        memset(at, ' ', length);
        memcpy(at, highest, highest_length);
    }
}

static json_t *body_parse(struct nm_buf *body, json_error_t *reterr)
{
    const size_t flags = JSON_DECODE_ANY | JSON_ALLOW_NUL;
    json_t *value = json_loadb((const char *)body->p, body->n, flags, reterr);

    if (value || json_error_code(reterr) != json_error_numeric_overflow)
        return value;
    (void)nm_buf_cstr(body);
    text_limit_integers((char *)body->p);
    return json_loadb((const char *)body->p, body->n, flags, reterr);
}

int request_decode(struct cli *cli, struct cli_request *request, int result, json_t **ret)
{
    json_error_t e;
    json_t *value = NULL;

    if (result == 0 && request->body.n) {
        value = body_parse(&request->body, &e);
        if (!value)
            result = nm_fail(&cli->err, -EBADMSG,
                             "the response of the agent is not valid JSON: "
                             "%s",
                             e.text);
    }
    nm_buf_done(&request->body);
    if (result == 0 && ret)
        *ret = value;
    else
        json_decref(value);
    return result;
}

static const char *arena_vformat(struct cli *cli, const char *fmt, va_list ap)
{
    char *text, *copy;

    if (vasprintf(&text, fmt, ap) < 0)
        abort();
    copy = nm_arena_str(cli->arena, text);
    free(text);
    return copy;
}

int cli_get(struct cli *cli, json_t **ret, const char *fmt, ...)
{
    struct cli_request request = { 0 };
    const char *path;
    va_list ap;

    va_start(ap, fmt);
    path = arena_vformat(cli, fmt, ap);
    va_end(ap);
    return request_decode(cli, &request, request_run(cli, "GET", path, NULL, &request),
                          ret);
}

int cli_get_for_hint(struct cli *cli, json_t **ret, const char *path)
{
    struct cli_request request = { .timeout_s = 3 };

    return request_decode(cli, &request, request_run(cli, "GET", path, NULL, &request),
                          ret);
}

static int object_compare_newest_first(const void *left, const void *right)
{
    int64_t x = json_int(*(json_t *const *)left, "CreateIndex"),
            y = json_int(*(json_t *const *)right, "CreateIndex");

    return x < y ? 1 : x > y ? -1 : 0;
}

/* Sorts a list in the order of Nomad's client library. */
int cli_get_newest(struct cli *cli, json_t **ret, const char *fmt, ...)
{
    struct cli_request request = { 0 };
    const char *path;
    json_t **v;
    va_list ap;
    size_t n;
    int r;

    va_start(ap, fmt);
    path = arena_vformat(cli, fmt, ap);
    va_end(ap);
    r = request_decode(cli, &request, request_run(cli, "GET", path, NULL, &request), ret);
    n = r < 0 ? 0 : json_array_size(*ret);
    v = nm_alloc((n + 1) * sizeof *v);
    for (size_t i = 0; i < n; i++)
        v[i] = json_incref(json_array_get(*ret, i));
    qsort(v, n, sizeof *v, object_compare_newest_first);
    for (size_t i = 0; i < n; i++)
        json_array_set_new(*ret, i, v[i]);
    free(v);
    return r;
}

int cli_put(struct cli *cli, json_t *body, json_t **ret, const char *fmt, ...)
{
    struct cli_request request = { 0 };
    _cleanup_free_ char *text =
        body ? json_dumps(body, JSON_COMPACT | JSON_ENCODE_ANY) : nm_strdup("");
    const char *path;
    va_list ap;

    va_start(ap, fmt);
    path = arena_vformat(cli, fmt, ap);
    va_end(ap);
    return request_decode(cli, &request, request_run(cli, "PUT", path, text, &request),
                          ret);
}

int cli_request(struct cli *cli, const char *method, json_t *body, json_t **ret,
                const char *fmt, ...)
{
    struct cli_request request = { 0 };
    _cleanup_free_ char *text =
        body ? json_dumps(body, JSON_COMPACT | JSON_ENCODE_ANY) : nm_strdup("");
    const char *path;
    va_list ap;

    va_start(ap, fmt);
    path = arena_vformat(cli, fmt, ap);
    va_end(ap);
    return request_decode(cli, &request, request_run(cli, method, path, text, &request),
                          ret);
}

int cli_send(struct cli *cli, struct cli_raw *raw, const char *fmt, ...)
{
    struct cli_request request = { .raw = raw };
    const char *path;
    va_list ap;
    int r;

    va_start(ap, fmt);
    path = arena_vformat(cli, fmt, ap);
    va_end(ap);
    r = request_run(cli, raw->method, path, NULL, &request);
    raw->answer = request.body;
    return r;
}

int request_send_streaming(struct cli *cli, struct cli_raw *raw, const char *path,
                           bool (*data)(const char *text, size_t length, void *arg),
                           void *arg)
{
    struct cli_request request = { .raw = raw, .data = data, .arg = arg };

    return request_run(cli, raw->method, path, NULL, &request);
}

const char *cli_query(struct cli *cli, const char *const (*names)[2], size_t n)
{
    struct nm_buf buffer = { 0 };
    const char *text;

    for (size_t i = 0; i < n; i++)
        if (cli_given(cli, names[i][0]))
            nm_buf_printf(&buffer, "%c%s=%s", buffer.n ? '&' : '?', names[i][1],
                          cli_esc(cli, cli_value(cli, names[i][0])));
    text = nm_arena_str(cli->arena, nm_buf_cstr(&buffer));
    nm_buf_done(&buffer);
    return text;
}

int cli_delete(struct cli *cli, json_t **ret, const char *fmt, ...)
{
    struct cli_request request = { 0 };
    const char *path;
    va_list ap;

    va_start(ap, fmt);
    path = arena_vformat(cli, fmt, ap);
    va_end(ap);
    return request_decode(cli, &request, request_run(cli, "DELETE", path, NULL, &request),
                          ret);
}

/* Frees the hash of a stream. Returns false if it differs from the announced digest. An
 * interrupted stream can look complete, for example behind a proxy that uses HTTP/1.0. */
static bool request_finish_digest(struct cli_request *request)
{
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };
    uint8_t sum[64];

    nm_base64(&text, sum, nm_digest_end(nm_take(&request->received), sum), false);
    return !request->digest || request->stopped ||
           nm_streq(request->digest, nm_buf_cstr(&text));
}

int cli_stream(struct cli *cli, bool (*data)(const char *text, size_t length, void *arg),
               void *arg, const char *fmt, ...)
{
    struct cli_request request = { .data = data, .arg = arg };
    const char *path;
    va_list ap;
    int r;

    va_start(ap, fmt);
    path = arena_vformat(cli, fmt, ap);
    va_end(ap);
    request.received = nm_digest_new(NM_SHA256);
    r = request_run(cli, "GET", path, NULL, &request);
    if (!request_finish_digest(&request) && r == 0)
        r = nm_fail(&cli->err, -EBADMSG,
                    "the response is incomplete or damaged: its digest does not match; "
                    "try again");
    nm_buf_done(&request.body);
    return r;
}

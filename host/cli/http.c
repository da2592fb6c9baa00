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

#define ANSWER_MAX (512u << 20)
#define DIGEST_PREFIX "sha-256="

static const char *env_get(const char *name)
{
    const char *v = getenv(name);

    return v && *v ? v : NULL;
}

/* Services with the prefix of their environment variables: <name>_CACERT etc. */
static const struct cli_service {
    const char *name, *auth, *header,
        *token; /* HTTP header of the token; environment variable of the token */
} services[] = { { "NOMAD", "NOMAD_HTTP_AUTH", "X-Nomad-Token", NULL },
                 { "CONSUL", "CONSUL_HTTP_AUTH", "X-Consul-Token", "CONSUL_HTTP_TOKEN" },
                 { "VAULT", "", "X-Vault-Token", "VAULT_TOKEN" } };

static const struct cli_service *service_find(const struct cli *c)
{
    return c->service ? c->service : &services[0];
}

static const char *option_or_env(const struct cli *c, const char *option,
                                 const char *name)
{
    const char *v = c->service ? NULL : cli_value(c, option);
    char full[64];

    snprintf(full, sizeof full, "%s_%s", service_find(c)->name, name);
    return v && *v ? v : env_get(full);
}

struct cli cli_service_open(struct cli *c, const char *service, const char *address)
{
    struct cli other;

    if (!c->curl) /* create it now, so that both structs share the handle */
        c->curl = curl_easy_init();
    other = *c;
    for (size_t i = 0; i < NM_COUNT(services); i++)
        if (!strcmp(services[i].name, service))
            other.service = &services[i];
    other.address = address;
    other.region = other.ns = "";
    other.token = other.service->token ? nm_s(env_get(other.service->token)) : "";
    return other;
}

void cli_service_close(struct cli *c, struct cli *other)
{
    c->curl = other->curl;
}

const char *cli_host_port(struct cli *c, const char *host, const char *port)
{
    return nm_arena_printf(c->arena, strchr(host, ':') ? "[%s]:%s" : "%s:%s", host, port);
}

const char *cli_esc(struct cli *c, const char *s)
{
    static const char hex[] = "0123456789ABCDEF";
    /* A name that consists of dots would be interpreted as a relative path. */
    const char *plain = nm_streq(s, ".") || nm_streq(s, "..") ? "-_~" : "-_.~";
    struct nm_buf b = { 0 };
    const char *out;

    for (const unsigned char *p = (const unsigned char *)s; *p; p++) {
        if (isalnum(*p) || strchr(plain, *p)) {
            nm_buf_putc(&b, *p);
        } else {
            nm_buf_putc(&b, '%');
            nm_buf_putc(&b, hex[*p >> 4]);
            nm_buf_putc(&b, hex[*p & 15]);
        }
    }
    out = nm_arena_str(c->arena, nm_buf_cstr(&b));
    nm_buf_done(&b);
    return out;
}

static size_t request_on_body(char *p, size_t size, size_t n, void *arg)
{
    struct request *a = arg;
    long status = 0;

    n *= size;
    if (a->data) {
        curl_easy_getinfo(a->h, CURLINFO_RESPONSE_CODE, &status);
        if (status == 200) {
            if (a->received && a->digest)
                nm_digest_add(a->received, p, n);
            if (a->data(p, n, a->arg))
                return n;
            a->stopped = true;
            return 0;
        }
    }
    if (a->body.n + n > ANSWER_MAX) {
        a->too_large = true;
        return 0;
    }
    nm_buf_put(&a->body, p, n);
    return n;
}

static size_t request_on_header(char *p, size_t size, size_t n, void *arg)
{
    struct request *a = arg;
    struct cli *c = a->c;
    char line[512], *value;

    n *= size;
    if (a->raw && a->raw->head.n < ANSWER_MAX)
        nm_buf_put(&a->raw->head, p, n);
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
        nm_parse_u64(value, &c->index);
    else if (!strcasecmp(line, "X-Nomad-NextToken"))
        c->next_token = nm_arena_str(c->arena, value);
    else if (!strcasecmp(line, "Digest") && nm_has_prefix(value, DIGEST_PREFIX))
        a->digest = nm_arena_str(c->arena, value + strlen(DIGEST_PREFIX));
    return n;
}

/* Returns "http://host:port" followed by the path. The URL is used in messages, and also
 * for connecting unless the address is a unix socket. */
static const char *full_url(struct cli *c, const char *path)
{
    const char *base =
        nm_has_prefix(c->address, "unix://") ? "http://127.0.0.1" : c->address;
    size_t n = strlen(base);
    struct nm_buf b = { 0 };
    const char *url;

    while (n && base[n - 1] == '/')
        n--;
    if (!strstr(base, "://"))
        nm_buf_puts(&b, "http://");
    nm_buf_put(&b, base, n);
    nm_buf_puts(&b, path);
    if (c->ns && *c->ns)
        nm_buf_printf(&b, "%cnamespace=%s", strchr(path, '?') ? '&' : '?',
                      cli_esc(c, c->ns));
    if (c->region && *c->region)
        nm_buf_printf(&b, "%cregion=%s", strchr(nm_buf_cstr(&b), '?') ? '&' : '?',
                      cli_esc(c, c->region));
    url = nm_arena_str(c->arena, nm_buf_cstr(&b));
    nm_buf_done(&b);
    return url;
}

static void set_tls(struct cli *c, CURL *h)
{
    const char *v;

    nm_curl_set_authorities(h, option_or_env(c, "ca-cert", "CACERT"),
                            option_or_env(c, "ca-path", "CAPATH"));
    if ((v = option_or_env(c, "client-cert", "CLIENT_CERT")))
        curl_easy_setopt(h, CURLOPT_SSLCERT, v);
    if ((v = option_or_env(c, "client-key", "CLIENT_KEY")))
        curl_easy_setopt(h, CURLOPT_SSLKEY, v);
    v = option_or_env(c, "", "SKIP_VERIFY");
    if ((!c->service && cli_flag(c, "tls-skip-verify")) ||
        (v && (!strcmp(v, "1") || !strcasecmp(v, "t") || !strcasecmp(v, "true")))) {
        curl_easy_setopt(h, CURLOPT_SSL_VERIFYPEER, 0L);
        curl_easy_setopt(h, CURLOPT_SSL_VERIFYHOST, 0L);
    }
}

/* Returns the URL for curl, which uses the URL's host name for SNI and to verify the
 * certificate. With -tls-server-name the URL has that name, and *ret redirects the
 * connection to the real host. The caller frees *ret after the request. */
static const char *url_for_server_name(struct cli *c, CURL *h, const char *url,
                                       struct curl_slist **ret)
{
    const char *name = option_or_env(c, "tls-server-name", "TLS_SERVER_NAME");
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
    *ret = curl_slist_append(NULL, nm_arena_printf(c->arena, "::%s", real));
    curl_easy_setopt(h, CURLOPT_CONNECT_TO, *ret);
    return nm_arena_printf(c->arena, "https://%s%s%s", name, port, rest);
}

static struct curl_slist *headers_create(struct cli *c, bool has_body)
{
    struct curl_slist *list = NULL;

    list = curl_slist_append(list, "Expect:");
    if (has_body)
        list = curl_slist_append(list, "Content-Type: application/json");
    if (c->token && *c->token)
        list = curl_slist_append(
            list, nm_arena_printf(c->arena, "%s: %s", service_find(c)->header, c->token));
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
        if (strstr(text, words[i]))
            return true;
    return false;
}

int cli_set_response_error(struct cli *c, struct nm_buf *answer)
{
    const char *text;

    while (answer->n && strchr(" \n\t\r", answer->p[answer->n - 1]))
        answer->n--;
    text = nm_buf_cstr(answer);
    text += strspn(text, " \n\t\r");
    c->unsure = c->unsure || (c->writes && error_is_lost_response(text));
    return nm_fail_http(&c->err, (int)c->status, "Unexpected response code: %ld (%s)",
                        c->status, text);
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
static int transport_error(struct cli *c, const char *method, const char *url,
                           CURLcode code, const struct request *a)
{
    const char *at = strstr(url, "://"), *socket = NULL;
    char *verb = nm_arena_str(c->arena, method), host[256] = "";
    long os = 0;

    for (char *p = verb + (*verb != '\0'); *p; p++) /* "GET" is "Get" in Go's errors */
        *p = (char)tolower((unsigned char)*p);
    if (at)
        snprintf(host, sizeof host, "%.*s", (int)strcspn(at + 3, "/?"), at + 3);
    if (nm_has_prefix(c->address, "unix://"))
        socket = c->address + 7;
    curl_easy_getinfo(a->h, CURLINFO_OS_ERRNO, &os);
    if (code == CURLE_COULDNT_CONNECT && socket && access(socket, F_OK) < 0)
        os = errno; /* curl does not report it */
    switch (code) {
    case CURLE_COULDNT_CONNECT:
        address_resolve(host, sizeof host);
        return nm_fail(&c->err, -ECONNREFUSED, "%s \"%s\": dial %s %s: connect: %s", verb,
                       url, socket ? "unix" : "tcp", socket ? socket : host,
                       cli_errno(os ? (int)os : ECONNREFUSED));
    case CURLE_COULDNT_RESOLVE_HOST:
        return nm_fail(&c->err, -EHOSTUNREACH,
                       "%s \"%s\": dial tcp: lookup %.*s: no such host", verb, url,
                       (int)strcspn(host, ":"), host);
    case CURLE_GOT_NOTHING:
        return nm_fail(&c->err, -EIO, "%s \"%s\": EOF", verb, url);
    case CURLE_UNSUPPORTED_PROTOCOL:
        return nm_fail(&c->err, -EINVAL,
                       "%s \"%s\": unsupported protocol scheme \"%.*s\"", verb, url,
                       (int)(at ? at - url : 0), url);
    default:
        return nm_fail(&c->err, -EIO, "%s \"%s\": %s", verb, url,
                       tls_error(code, a->detail));
    }
}

/* Checks that the files of the TLS options and variables are readable. Returns 0, or a
 * code with c->err. */
int cli_check_tls(struct cli *c)
{
    const char *ca = option_or_env(c, "ca-cert", "CACERT");
    const char *dir = option_or_env(c, "ca-path", "CAPATH");
    const char *cert = option_or_env(c, "client-cert", "CLIENT_CERT");
    const char *key = option_or_env(c, "client-key", "CLIENT_KEY");
    struct nm_buf all = { 0 };
    const char *lost;
    bool none;

    if (ca && access(ca, R_OK) < 0)
        return nm_fail(&c->err, -errno, "Error loading CA File: open %s: %s", ca,
                       cli_errno(errno));
    if (!ca && dir && access(dir, R_OK) < 0)
        return nm_fail(&c->err, -errno, "Error loading CA Path: open %s: %s", dir,
                       cli_errno(errno));
    if (!ca && dir) {
        nm_authorities_read_folder(dir, &all);
        none = !all.n;
        nm_buf_done(&all);
        if (none)
            return nm_fail(&c->err, -EINVAL,
                           "Error loading CA Path: no file in %s contains a "
                           "certificate",
                           dir);
    }
    if (!cert != !key)
        return nm_fail(&c->err, -EINVAL,
                       "both client cert and client key must be provided");
    lost = cert && access(cert, R_OK) < 0 ? cert
           : key && access(key, R_OK) < 0 ? key
                                          : NULL;
    return lost ? nm_fail(&c->err, -errno, "open %s: %s", lost, cli_errno(errno)) : 0;
}

const char *request_prepare(struct cli *c, const char *method, const char *path,
                            const char *body, struct request *a,
                            struct curl_slist **ret_headers)
{
    const char *url = full_url(c, path), *auth = env_get(service_find(c)->auth);
    struct curl_slist *headers = headers_create(c, body != NULL);
    CURL *h = a->h;

    for (size_t i = 0; a->raw && i < a->raw->headers_n; i++)
        headers = curl_slist_append(headers, a->raw->headers[i]);
    curl_easy_setopt(h, CURLOPT_URL, url_for_server_name(c, h, url, &a->resolve));
    curl_easy_setopt(h, CURLOPT_ERRORBUFFER, a->detail);
    curl_easy_setopt(h, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt(h, CURLOPT_PATH_AS_IS, 1L);
    curl_easy_setopt(h, CURLOPT_HTTPHEADER, headers);
    curl_easy_setopt(h, CURLOPT_ACCEPT_ENCODING, a->data ? NULL : "gzip");
    curl_easy_setopt(h, CURLOPT_WRITEFUNCTION, request_on_body);
    curl_easy_setopt(h, CURLOPT_WRITEDATA, a);
    curl_easy_setopt(h, CURLOPT_HEADERFUNCTION, request_on_header);
    curl_easy_setopt(h, CURLOPT_HEADERDATA, a);
    if (nm_has_prefix(c->address, "unix://"))
        curl_easy_setopt(h, CURLOPT_UNIX_SOCKET_PATH, c->address + 7);
    if (auth)
        curl_easy_setopt(h, CURLOPT_USERPWD, auth);
    set_tls(c, h);
    if (strcmp(method, "GET"))
        curl_easy_setopt(h, CURLOPT_CUSTOMREQUEST, method);
    if (body)
        curl_easy_setopt(h, CURLOPT_POSTFIELDS, body);
    if (a->raw && a->raw->body) {
        curl_easy_setopt(h, CURLOPT_POSTFIELDS, a->raw->body);
        curl_easy_setopt(h, CURLOPT_POSTFIELDSIZE_LARGE, (curl_off_t)a->raw->body_n);
    }
    if (a->raw && a->raw->upload) {
        struct stat file;

        if (fstat(fileno(a->raw->upload), &file) == 0 && S_ISREG(file.st_mode))
            curl_easy_setopt(h, CURLOPT_INFILESIZE_LARGE, (curl_off_t)file.st_size);
        curl_easy_setopt(h, CURLOPT_UPLOAD, 1L);
        curl_easy_setopt(h, CURLOPT_READDATA, a->raw->upload);
    }
    if (!strcmp(method, "HEAD"))
        curl_easy_setopt(h, CURLOPT_NOBODY, 1L);
    a->c = c;
    c->index = 0;
    c->next_token = "";
    c->status = 0;
    c->writes = !c->service && request_is_write(method, path);
    /* c->unsure refers to the latest write, so a new write clears it */
    c->unsure = c->unsure && !c->writes;
    *ret_headers = headers;
    return url;
}

int request_check_result(struct cli *c, const char *method, const char *url,
                         struct request *a, CURLcode code)
{
    curl_slist_free_all(nm_take(&a->resolve));
    curl_easy_getinfo(a->h, CURLINFO_RESPONSE_CODE, &c->status);
    if (c->status != 200)
        c->err_region = nm_arena_str(c->arena, nm_s(c->region));
    if (a->too_large)
        return nm_fail(&c->err, -NM_ETOOLARGE, "the response is larger than %u MiB",
                       ANSWER_MAX >> 20);
    if (code != CURLE_OK && !a->stopped) {
        c->unsure = c->unsure || (c->writes && (code == CURLE_GOT_NOTHING ||
                                                code == CURLE_RECV_ERROR ||
                                                code == CURLE_PARTIAL_FILE));
        return transport_error(c, method, url, code, a);
    }
    if (c->status != 200 && c->status != 204 && !a->raw)
        return cli_set_response_error(c, &a->body);
    return 0;
}

static int request_run(struct cli *c, const char *method, const char *path,
                       const char *body, struct request *a)
{
    struct curl_slist *headers;
    const char *url;
    CURLcode code;

    if (!c->curl)
        c->curl = curl_easy_init();
    curl_easy_reset(c->curl);
    a->h = c->curl;
    url = request_prepare(c, method, path, body, a, &headers);
    code = curl_easy_perform(a->h);
    curl_slist_free_all(headers);
    return request_check_result(c, method, url, a, code);
}

int cli_connect(struct cli *c)
{
    const char *url = full_url(c, "/");
    struct request a = { .c = c };
    struct curl_slist *where;
    CURLcode code;

    if (!c->curl)
        c->curl = curl_easy_init();
    curl_easy_reset(c->curl);
    a.h = c->curl;
    curl_easy_setopt(c->curl, CURLOPT_ERRORBUFFER, a.detail);
    curl_easy_setopt(c->curl, CURLOPT_URL, url_for_server_name(c, c->curl, url, &where));
    curl_easy_setopt(c->curl, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt(c->curl, CURLOPT_CONNECT_ONLY, 1L);
    curl_easy_setopt(c->curl, CURLOPT_HTTP_VERSION, (long)CURL_HTTP_VERSION_1_1);
    if (nm_has_prefix(c->address, "unix://"))
        curl_easy_setopt(c->curl, CURLOPT_UNIX_SOCKET_PATH, c->address + 7);
    set_tls(c, c->curl);
    code = curl_easy_perform(c->curl);
    curl_slist_free_all(where);
    curl_easy_setopt(c->curl, CURLOPT_ERRORBUFFER, NULL);
    return code == CURLE_OK ? 0 : transport_error(c, "GET", url, code, &a);
}

int request_decode(struct cli *c, struct request *a, int r, json_t **ret)
{
    json_error_t e;
    json_t *v = NULL;

    if (r == 0 && a->body.n) {
        v = json_loadb((const char *)a->body.p, a->body.n,
                       JSON_DECODE_ANY | JSON_ALLOW_NUL, &e);
        if (!v)
            r = nm_fail(&c->err, -EBADMSG,
                        "the response of the agent is not valid JSON: "
                        "%s",
                        e.text);
    }
    nm_buf_done(&a->body);
    if (r == 0 && ret)
        *ret = v;
    else
        json_decref(v);
    return r;
}

static const char *arena_vformat(struct cli *c, const char *fmt, va_list ap)
{
    char *s, *copy;

    if (vasprintf(&s, fmt, ap) < 0)
        abort();
    copy = nm_arena_str(c->arena, s);
    free(s);
    return copy;
}

int cli_get(struct cli *c, json_t **ret, const char *fmt, ...)
{
    struct request a = { 0 };
    const char *path;
    va_list ap;

    va_start(ap, fmt);
    path = arena_vformat(c, fmt, ap);
    va_end(ap);
    return request_decode(c, &a, request_run(c, "GET", path, NULL, &a), ret);
}

static int object_compare_newest_first(const void *a, const void *b)
{
    int64_t x = json_int(*(json_t *const *)a, "CreateIndex"),
            y = json_int(*(json_t *const *)b, "CreateIndex");

    return x < y ? 1 : x > y ? -1 : 0;
}

/* Sorts a list in the order of Nomad's client library. */
int cli_get_newest(struct cli *c, json_t **ret, const char *fmt, ...)
{
    struct request a = { 0 };
    const char *path;
    json_t **v;
    va_list ap;
    size_t n;
    int r;

    va_start(ap, fmt);
    path = arena_vformat(c, fmt, ap);
    va_end(ap);
    r = request_decode(c, &a, request_run(c, "GET", path, NULL, &a), ret);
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

int cli_put(struct cli *c, json_t *body, json_t **ret, const char *fmt, ...)
{
    struct request a = { 0 };
    _cleanup_free_ char *text =
        body ? json_dumps(body, JSON_COMPACT | JSON_ENCODE_ANY) : nm_strdup("");
    const char *path;
    va_list ap;

    va_start(ap, fmt);
    path = arena_vformat(c, fmt, ap);
    va_end(ap);
    return request_decode(c, &a, request_run(c, "PUT", path, text, &a), ret);
}

int cli_request(struct cli *c, const char *method, json_t *body, json_t **ret,
                const char *fmt, ...)
{
    struct request a = { 0 };
    _cleanup_free_ char *text =
        body ? json_dumps(body, JSON_COMPACT | JSON_ENCODE_ANY) : nm_strdup("");
    const char *path;
    va_list ap;

    va_start(ap, fmt);
    path = arena_vformat(c, fmt, ap);
    va_end(ap);
    return request_decode(c, &a, request_run(c, method, path, text, &a), ret);
}

int cli_send(struct cli *c, struct cli_raw *raw, const char *fmt, ...)
{
    struct request a = { .raw = raw };
    const char *path;
    va_list ap;
    int r;

    va_start(ap, fmt);
    path = arena_vformat(c, fmt, ap);
    va_end(ap);
    r = request_run(c, raw->method, path, NULL, &a);
    raw->answer = a.body;
    return r;
}

const char *cli_query(struct cli *c, const char *const (*names)[2], size_t n)
{
    struct nm_buf q = { 0 };
    const char *s;

    for (size_t i = 0; i < n; i++)
        if (cli_given(c, names[i][0]))
            nm_buf_printf(&q, "%c%s=%s", q.n ? '&' : '?', names[i][1],
                          cli_esc(c, cli_value(c, names[i][0])));
    s = nm_arena_str(c->arena, nm_buf_cstr(&q));
    nm_buf_done(&q);
    return s;
}

int cli_delete(struct cli *c, json_t **ret, const char *fmt, ...)
{
    struct request a = { 0 };
    const char *path;
    va_list ap;

    va_start(ap, fmt);
    path = arena_vformat(c, fmt, ap);
    va_end(ap);
    return request_decode(c, &a, request_run(c, "DELETE", path, NULL, &a), ret);
}

/* Frees the hash of a stream. Returns false if it differs from the announced digest. An
 * interrupted stream can look complete, for example behind a proxy that uses HTTP/1.0. */
static bool request_finish_digest(struct request *request)
{
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };
    uint8_t sum[64];

    nm_base64(&text, sum, nm_digest_end(nm_take(&request->received), sum), false);
    return !request->digest || request->stopped ||
           nm_streq(request->digest, nm_buf_cstr(&text));
}

int cli_stream(struct cli *c, bool (*data)(const char *p, size_t n, void *arg), void *arg,
               const char *fmt, ...)
{
    struct request a = { .data = data, .arg = arg };
    const char *path;
    va_list ap;
    int r;

    va_start(ap, fmt);
    path = arena_vformat(c, fmt, ap);
    va_end(ap);
    a.received = nm_digest_new(NM_SHA256);
    r = request_run(c, "GET", path, NULL, &a);
    if (!request_finish_digest(&a) && r == 0)
        r = nm_fail(&c->err, -EBADMSG,
                    "the response is incomplete or damaged: its digest does not match; "
                    "try again");
    nm_buf_done(&a.body);
    return r;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Commands operator api and operator metrics, which print the agent's response. */
#include "cli/http_request.h"

#include <poll.h>
#include <strings.h>
#include <sys/stat.h>

#define STDIN_MAX (64u << 20)
/* If stdin is a pipe without data for this long, the caller may never write to it. */
#define STDIN_SILENT_MS 1000

/* Returns true if stdin can have a request body, which is not the case for a terminal,
 * /dev/null, and methods without a body. */
static bool input_is_expected(const char *method)
{
    struct stat st;

    return !(method && (!strcasecmp(method, "GET") || !strcasecmp(method, "HEAD"))) &&
           fstat(0, &st) == 0 && !S_ISCHR(st.st_mode);
}

/* Reads the request body. Programs often start a command with a pipe that they neither
 * write nor close: the command then waits, as in Nomad, but prints that it waits for
 * stdin. */
static int input_read(struct cli *cli, struct nm_buf *ret)
{
    struct pollfd input = { .fd = 0, .events = POLLIN };
    int r;

    if (poll(&input, 1, STDIN_SILENT_MS) == 0)
        fputs("Waiting for the request body on standard input. If the request has none, "
              "add '-X GET' or '</dev/null'.\n",
              stderr);
    r = cli_read_file(cli, "-", STDIN_MAX, ret);
    return r < 0 ? cli_fail("Error reading stdin: %s", cli_errno(r)) : 0;
}

/* Returns the request path from the argument, which can be a whole URL, and appends
 * -filter as a query parameter. */
static const char *api_path_get(struct cli *cli)
{
    const char *path = cli->args[0], *filter = cli_value(cli, "filter");
    const char *host = strstr(path, "://");

    if (host) {
        const char *slash = strchr(host + 3, '/');
        cli->address = nm_arena_strn(cli->arena, path,
                                     slash ? (size_t)(slash - path) : strlen(path));
        path = slash ? slash : "/";
    } else if (*path != '/') {
        path = nm_arena_printf(cli->arena, "/%s", path);
    }
    if (filter)
        path = nm_arena_printf(cli->arena, "%s%cfilter=%s", path,
                               strchr(path, '?') ? '&' : '?', cli_esc(cli, filter));
    return path;
}

static int request_print_as_curl(struct cli *cli, const struct cli_raw *raw,
                                 const char *path, bool input)
{
    const char *const target[][2] = { { "namespace", cli->ns },
                                      { "region", cli->region } };
    const char *url = nm_arena_printf(cli->arena, "%s%s", cli->address, path);

    for (size_t i = 0; i < NM_COUNT(target); i++)
        if (!nm_empty(target[i][1]))
            url = nm_arena_printf(cli->arena, "%s%c%s=%s", url,
                                  strchr(url, '?') ? '&' : '?', target[i][0],
                                  cli_esc(cli, target[i][1]));
    puts("curl \\");
    if (strcmp(raw->method, "GET"))
        printf("  -X %s \\\n", raw->method);
    if (input)
        puts("  --data-binary @- \\");
    for (size_t i = 0; i < raw->headers_n; i++)
        printf("  -H '%s' \\\n", raw->headers[i]);
    if (*cli->token)
        puts("  -H \"X-Nomad-Token: ${NOMAD_TOKEN}\" \\");
    printf("  %s\n", cli_shell_quote(cli, url));
    return 0;
}

/* Prints the new response headers to stderr, like curl -v, and removes them. */
static void exchange_print_head(struct cli_raw *raw)
{
    const char *p = nm_buf_cstr(&raw->head), *end = p + raw->head.n;

    while (p < end) {
        const char *eol = memchr(p, '\n', (size_t)(end - p));
        int n = (int)((eol ? eol : end) - p);
        while (n && p[n - 1] == '\r')
            n--;
        if (n && strncasecmp(p, "Content-Encoding:", 17) &&
            strncasecmp(p, "Content-Length:", 15))
            /* These headers describe the compressed response, which was decompressed. */
            fprintf(stderr, "< %.*s\n", n, p);
        p = eol ? eol + 1 : end;
    }
    nm_buf_clear(&raw->head);
}

/* Prints a part of the response at once, because a stream may never end. The headers of
 * `verbose_request`, which can be NULL, are printed first. */
static bool exchange_on_body(const char *text, size_t length, void *verbose_request)
{
    FILE *out = cli_content(stdout);

    if (verbose_request)
        exchange_print_head(verbose_request);
    return fwrite(text, 1, length, out) == length && fflush(out) == 0;
}

int cli_operator_api(struct cli *cli)
{
    const char *method = cli_value(cli, "X"), *path;
    bool input = input_is_expected(method), verbose = cli_flag(cli, "verbose");
    struct cli_raw raw = { .method = method ? method : input ? "PUT" : "GET" };
    struct nm_buf body = { 0 };
    int r = 0;

    raw.headers_n = cli_list(cli, "H", &raw.headers);
    path = api_path_get(cli);
    if (cli_flag(cli, "dryrun"))
        return request_print_as_curl(cli, &raw, path, input);
    if (input)
        r = input_read(cli, &body);
    if (body.n) {
        raw.body = body.p;
        raw.body_n = body.n;
    } else if (!method) {
        raw.method = "GET"; /* the caller has closed stdin, or it is an empty file */
    }
    if (verbose)
        fprintf(stderr,
                "> %s %s HTTP/1.1\n>\n* Sending request and receiving response...\n",
                raw.method, path);
    if (r == 0 && request_send_streaming(cli, &raw, path, exchange_on_body,
                                         verbose ? &raw : NULL) < 0)
        r = cli_fail("Error performing request: %s", cli->err.what);
    if (verbose)
        exchange_print_head(&raw);
    nm_buf_done(&raw.head);
    nm_buf_done(&body);
    return r;
}

int cli_operator_metrics(struct cli *cli)
{
    const char *format = cli_value(cli, "format");
    struct cli_raw raw = { .method = "GET" };
    json_t *value = NULL;
    int r = cli_send(cli, &raw, "/v1/metrics%s%s", format ? "?format=" : "",
                     format ? cli_esc(cli, format) : "");

    if (r < 0 || (cli->status != 200 && cli_set_response_error(cli, &raw.answer) < 0))
        r = cli_fail("Error getting metrics: %s", cli->err.what);
    else if (cli_flag(cli, "json") || cli_flag(cli, "pretty") || cli_value(cli, "t")) {
        value = json_loadb((const char *)raw.answer.p, raw.answer.n, 0, NULL);
        if (!value && raw.answer.n)
            fwrite(raw.answer.p, 1, raw.answer.n, cli_content(stdout));
        else if (!cli_print_formatted(cli, value, &r))
            cli_print_json(value);
    } else if (raw.answer.n) {
        fwrite(raw.answer.p, 1, raw.answer.n, cli_content(stdout));
        putchar('\n');
    }
    json_decref(value);
    nm_buf_done(&raw.head);
    nm_buf_done(&raw.answer);
    return r;
}

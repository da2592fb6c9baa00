/* SPDX-License-Identifier: Apache-2.0 */
/* Command ui: opens the web page, or the page of an object. */
#include "cli/cli_internal.h"

static const struct {
    const char *context, *path;
} kinds[] = {
    { "jobs", "/ui/jobs/" },
    { "allocs", "/ui/allocations/" },
    { "nodes", "/ui/clients/" },
    { "evals", "/ui/evaluations?currentEval=" },
};

/* Returns the page of the object with this ID or prefix, or NULL after an error message.
 */
static const char *object_find_path(struct cli *cli, const char *id)
{
    json_t *found = NULL, *body = json_pack("{s:s, s:s}", "Prefix", id, "Context", "all");
    const char *path = NULL, *exact = NULL, *job = NULL, *job_path = NULL, *ns = cli->ns;
    size_t n = 0;
    int r = cli_put(cli, body, &found, "/v1/search");

    json_decref(body);
    if (r < 0) {
        cli_fail("Error querying search with id: \"%s\": %s", id, cli->err.what);
        return NULL;
    }
    for (size_t i = 0; i < NM_COUNT(kinds); i++) {
        const json_t *hits = json_member(json_member(found, "Matches"), kinds[i].context);
        const char *first = nm_s(json_string_value(json_array_get(hits, 0)));
        if (!json_array_size(hits))
            continue;
        if (cli_list_contains(hits, id)) /* With "*", it need not be the first match. */
            first = id;
        n += json_array_size(hits);
        path = nm_arena_printf(cli->arena, "%s%s", kinds[i].path, cli_esc(cli, first));
        if (i == 0 && !nm_empty(cli->ns)) {
            job = nm_arena_str(cli->arena, first);
            job_path = path;
        }
        if (!strcmp(first, id))
            exact = path;
    }
    if (!exact && n > 1)
        cli_print_ambiguous(cli, json_member(found, "Matches"));
    else if (!n)
        cli_fail("Unable to resolve ID: \"%s\"", id);
    json_decref(found);
    if (exact || n != 1)
        path = exact;
    if (!path || path != job_path)
        return path;
    /* The search does not return the namespace of a job. */
    if (nm_streq(ns, "*") && cli_find_job(cli, job, &job, &ns) != 0)
        return NULL;
    return cli_web_job_path(cli, job, ns);
}

int cli_ui(struct cli *cli)
{
    const char *path = "", *ott = "", *url;
    json_t *answer = NULL;
    int r;

    if (cli->args_n)
        path = object_find_path(cli, cli->args[0]);
    if (!path)
        return 1;
    if (!nm_empty(cli->region))
        path = nm_arena_printf(cli->arena, "%s%cregion=%s", *path ? path : "/ui/",
                               strchr(path, '?') ? '&' : '?', cli_esc(cli, cli->region));
    if (cli_flag(cli, "authenticate")) {
        if (cli_put(cli, NULL, &answer, "/v1/acl/token/onetime") < 0)
            return cli_fail("Could not get one-time token: %s", cli->err.what);
        ott = nm_arena_printf(
            cli->arena, "%sott=%s", strchr(path, '?') ? "&" : "?",
            json_text(json_member(answer, "OneTimeToken"), "OneTimeSecretID"));
        json_decref(answer);
    }
    url = nm_arena_printf(cli->arena, "%s%s%s", cli->address, path, ott);
    if (cli_flag(cli, "show-url")) {
        printf("URL for web UI: %s\n", url);
        return 0;
    }
    printf("Opening URL \"%s\"\n", url);
    r = cli_open_url(url);
    return r < 0 ? cli_fail("Error opening URL: xdg-open: %s. Open the URL in a browser.",
                            cli_errno(r))
                 : 0;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Commands job history, job revert, job tag apply and job tag unset. */
#include "cli/cli_internal.h"

#include "cli/job/diff.h"

static void print_version(struct cli *c, json_t *v, const json_t *diff)
{
    struct cli_table t = { 0 };
    struct nm_buf b = { 0 };
    const json_t *tag = json_member(v, "VersionTag");

    /* A diff of the type None contains no changes, so it is not printed. */
    if (!strcmp(json_text(diff, "Type"), "None"))
        diff = NULL;
    cli_row(&t, "Version|%lld", (long long)json_int(v, "Version"));
    cli_row(&t, "Stable|%s", json_bool(v, "Stable") ? "true" : "false");
    cli_row(&t, "Submit Date|%s", cli_timestamp(c, json_int(v, "SubmitTime")));
    if (tag) {
        cli_row(&t, "Tag Name|%s", json_text(tag, "Name"));
        if (*json_text(tag, "Description"))
            cli_row(&t, "Tag Description|%s", json_text(tag, "Description"));
    }
    cli_kv_print(&t);
    if (diff) {
        printf("%-*s = \n", tag ? 15 : 11, "Diff"); /* aligned with the names above */
        cli_diff_text(diff, cli_color_enabled(c), false, &b);
        if (b.n)
            fwrite(b.p, 1, b.n, stdout);
        nm_buf_done(&b);
    }
    if (cli_flag(c, "full")) {
        puts("Full        = JSON Job:");
        json_t *job = cli_json_normalize("Job", v);
        cli_print_json(job);
        json_decref(job);
    }
}

/* Handles -json and -t. With -version, prints that version, or null if it does not exist.
 * Otherwise prints all versions. */
static bool history_formatted(struct cli *c, json_t *versions, const uint64_t *want,
                              int *ret)
{
    json_t *one = NULL, *v;
    size_t i;

    if (!want)
        return cli_print_formatted_type(c, "Job", versions, ret);
    json_array_foreach(versions, i, v) if ((uint64_t)json_int(v, "Version") == *want)
        one = v;
    return cli_print_formatted_type(c, "Job", one, ret);
}

/* Checks the options. Returns 0 or an exit code. */
static int history_check(struct cli *c, uint64_t *ret_version)
{
    const char *version = cli_value(c, "version"),
               *against = cli_value(c, "diff-version");
    uint64_t n;

    if (!cli_flag(c, "p") && (against || cli_value(c, "diff-tag")))
        return cli_fail("-diff-tag and -diff-version can only be used with -p");
    if (against && cli_value(c, "diff-tag"))
        return cli_fail("-diff-tag and -diff-version are mutually exclusive");
    if (against && cli_parse_uint(c, against, &n) < 0)
        return cli_fail("Error parsing -diff-version: %s", c->err.what);
    if (version && cli_parse_uint(c, version, ret_version) < 0)
        return cli_fail("Error parsing version value \"%s\": %s", version, c->err.what);
    return 0;
}

int cli_job_history(struct cli *c)
{
    static const char *const against[][2] = { { "diff-version", "diff_version" },
                                              { "diff-tag", "diff_tag" } };
    const char *id, *other = cli_query(c, against, 2);
    bool with_diff = cli_flag(c, "p"), first = true;
    json_t *answer = NULL, *v;
    uint64_t version = 0, *want = cli_value(c, "version") ? &version : NULL;
    size_t i;
    int r = history_check(c, &version);

    if (r == 0)
        r = cli_find_job_argument(c, &id);
    if (r)
        return r;
    if (cli_get(c, &answer, "/v1/job/%s/versions%s%cdiffs=%s", cli_esc(c, id), other,
                *other ? '&' : '?', with_diff ? "true" : "false") < 0)
        return cli_fail("Error retrieving job versions: %s", c->err.what);
    if (history_formatted(c, json_member(answer, "Versions"), want, &r)) {
        json_decref(answer);
        return r;
    }
    json_array_foreach(json_member(answer, "Versions"), i, v)
    {
        if (want && (uint64_t)json_int(v, "Version") != *want)
            continue;
        if (!first)
            putchar('\n');
        first = false;
        print_version(c, v,
                      with_diff ? json_array_get(json_member(answer, "Diffs"), i) : NULL);
    }
    json_decref(answer);
    return first ? cli_fail(
                       "Error printing job history for non-existing job or job version")
                 : 0;
}

/* Finds the version with this tag. Returns 0 or an exit code. */
static int tagged_version(struct cli *c, const char *id, const char *tag, uint64_t *ret)
{
    json_t *answer = NULL, *v, *found = NULL;
    size_t i;

    if (cli_get(c, &answer, "/v1/job/%s/versions", cli_esc(c, id)) < 0)
        return cli_fail("Error retrieving job versions: %s", c->err.what);
    json_array_foreach(
        json_member(answer, "Versions"), i,
        v) if (json_member(v, "VersionTag") &&
               !strcmp(json_text(json_member(v, "VersionTag"), "Name"), tag)) found = v;
    *ret = (uint64_t)json_int(found, "Version");
    i = found != NULL;
    json_decref(answer);
    if (i)
        return 0;
    cli_fail("Error retrieving job versions: version tag %s not found for job %s", tag,
             id);
    return cli_fail_no_version(c, id);
}

int cli_job_revert(struct cli *c)
{
    const char *id;
    json_t *body, *answer = NULL;
    uint64_t version;
    int r = cli_find_job_to_change(c, "", &id);

    if (r == 0 && cli_parse_uint(c, c->args[1], &version) < 0)
        r = tagged_version(c, id, c->args[1], &version);
    if (r)
        return r;
    body = json_pack("{s:s, s:I}", "JobID", id, "JobVersion", (json_int_t)version);
    r = cli_put(c, body, &answer, "/v1/job/%s/revert", cli_esc(c, id));
    json_decref(body);
    if (r < 0) {
        if (!strstr(c->err.what, "not found"))
            return cli_fail("Error reverting job: %s", c->err.what);
        cli_fail("Error retrieving job versions: %s", c->err.what);
        return cli_fail_no_version(c, id);
    }
    return cli_monitor_answer(c, answer, NULL);
}

/* ---- tags -------------------------------------------------------------------------- */
static int latest_version(struct cli *c, const char *id, uint64_t *ret)
{
    json_t *job = NULL;

    if (cli_get(c, &job, "/v1/job/%s", cli_esc(c, id)) < 0)
        return cli_fail("Error retrieving job versions: %s", c->err.what);
    *ret = (uint64_t)json_int(job, "Version");
    json_decref(job);
    return 0;
}

int cli_job_tag_apply(struct cli *c)
{
    const char *id, *name = nm_s(cli_value(c, "name")), *given = cli_value(c, "version");
    uint64_t version = 0;
    json_t *body;
    int r;

    if (!*name)
        return cli_usage_error(c, "A version tag name is required");
    r = cli_find_job_to_change(c, "", &id);
    if (r)
        return r;
    if (given && cli_parse_uint(c, given, &version) < 0)
        return cli_fail("Error parsing version: %s", c->err.what);
    if (!given && (r = latest_version(c, id, &version)))
        return r;
    body = json_pack("{s:I, s:s}", "Version", (json_int_t)version, "Description",
                     nm_s(cli_value(c, "description")));
    r = cli_put(c, body, NULL, "/v1/job/%s/versions/%s/tag", cli_esc(c, id),
                cli_esc(c, name));
    json_decref(body);
    if (r < 0)
        return cli_fail("Error tagging job version: %s", c->err.what);
    printf("Job version %llu tagged with name \"%s\"\n", (unsigned long long)version,
           name);
    return 0;
}

int cli_job_tag_unset(struct cli *c)
{
    const char *id, *name = nm_s(cli_value(c, "name"));
    int r;

    if (!*name)
        return cli_usage_error(c, "A version tag name is required");
    r = cli_find_job_to_change(c, "", &id);
    if (r)
        return r;
    if (cli_delete(c, NULL, "/v1/job/%s/versions/%s/tag", cli_esc(c, id),
                   cli_esc(c, name)) < 0)
        return cli_fail("Error tagging job version: %s", c->err.what);
    printf("Tag \"%s\" removed from job \"%s\"\n", name, id);
    return 0;
}

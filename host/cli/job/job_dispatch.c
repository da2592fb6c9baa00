/* SPDX-License-Identifier: Apache-2.0 */
/* Command job dispatch: starts a parameterized job with a payload and metadata. */
#include "cli/cli_internal.h"
#include "model/model.h"

#include "base/clock.h"

#define PAYLOAD_MAX (1u << 20) /* bytes; the servers have a lower limit and report it */

/* Returns the options -meta as an object, or NULL after an error message. */
static json_t *dispatch_get_meta(struct cli *cli)
{
    const char *const *metas;
    json_t *meta = json_object();

    for (size_t i = 0, n = cli_list(cli, "meta", &metas); i < n; i++) {
        const char *eq = strchr(metas[i], '=');
        if (!eq) {
            cli_fail("Error parsing meta value: %s", metas[i]);
            json_decref(meta);
            return NULL;
        }
        json_object_set_new(meta,
                            nm_arena_strn(cli->arena, metas[i], (size_t)(eq - metas[i])),
                            json_string(eq + 1));
    }
    return meta;
}

static int dispatch_add_payload(struct cli *cli, json_t *body)
{
    struct nm_buf raw = { 0 }, text = { 0 };
    const char *path = cli->args[1];
    int r = cli_read_file(cli, path, PAYLOAD_MAX, &raw);

    if (r == -EFBIG)
        r = cli_fail(
            "Error reading input data: %s is larger than %u MiB; let the task download "
            "larger files",
            path, PAYLOAD_MAX >> 20);
    else if (r < 0)
        r = cli_fail("Error reading input data: open %s: %s", path,
                     r == -ENOENT ? "no such file or directory" : strerror(-r));
    if (r == 0 && raw.n) {
        nm_base64(&text, raw.p, raw.n, false);
        json_object_set_new(body, "Payload", json_string(nm_buf_cstr(&text)));
    }
    nm_buf_done(&raw);
    nm_buf_done(&text);
    return r;
}

/* Creates the request. Returns NULL after an error message. */
static json_t *dispatch_create_request(struct cli *cli)
{
    const char *prefix = cli_value(cli, "id-prefix-template"),
               *prio = cli_value(cli, "priority");
    json_t *meta = dispatch_get_meta(cli), *body = json_object();
    int64_t priority = 0;
    int r = meta ? 0 : 1;

    if (r == 0 && cli->args_n > 1)
        r = dispatch_add_payload(cli, body);
    if (r == 0 && prio && nm_parse_i64(prio, &priority) < 0)
        r = cli_fail("Error parsing priority value \"%s\": not a number", prio);
    json_object_set_new(body, "Meta", meta);
    if (prefix)
        json_object_set_new(body, "IdPrefixTemplate", json_string(prefix));
    if (prio)
        json_object_set_new(body, "Priority", json_integer(priority));
    if (r == 0)
        return body;
    json_decref(body);
    return NULL;
}

/* ---- -wait ------------------------------------------------------------------------- */
/* Returns true if the allocation has failed and will not be rescheduled. */
static bool has_failed(const json_t *a)
{
    return !*json_text(a, "NextAllocation") &&
           (cli_alloc_has_failed(a) ||
            nm_state_is(json_text(a, "ClientStatus"), NM_ALLOC_LOST));
}

/* Returns true if the job is periodic, so that its dispatched jobs only launch others. */
static bool job_is_periodic(struct cli *cli, const char *id)
{
    json_auto_t *job = NULL;

    return cli_get(cli, &job, "/v1/job/%s", cli_esc(cli, id)) == 0 &&
           json_member(job, "Periodic");
}

static bool allocs_have_ended(const json_t *allocs)
{
    for (size_t i = 0; i < json_array_size(allocs); i++) {
        const char *status = json_text(json_array_get(allocs, i), "ClientStatus");

        if (nm_state_is(status, NM_ALLOC_PENDING) ||
            nm_state_is(status, NM_ALLOC_RUNNING))
            return false;
    }
    return true;
}

/* Reads the allocations of a dead job when they have ended. A stopped job is dead while
 * its tasks still shut down. */
static int allocs_wait_end(struct cli *cli, const char *job, json_t **ret)
{
    unsigned long long index = 0;
    int r;

    do {
        json_decref(nm_take(ret));
        r = cli_get_newest(cli, ret, "/v1/job/%s/allocations?index=%llu&wait=30s",
                           cli_esc(cli, job), index);
        index = NM_MAX(cli->index, 1u);
    } while (r >= 0 && !allocs_have_ended(*ret));
    return r;
}

/* Waits until the job is dead. Returns 0 if its allocations succeeded, and 2 if one
 * failed or if the job ended without having done its work. */
static int dispatch_wait_end(struct cli *cli, const char *job)
{
    json_t *list = NULL, *a;
    uint64_t index = 0;
    bool dead = false, stopped = false;
    int code = 0;
    size_t i;

    fflush(stdout); /* A script reads the ID of the job while this function waits. */
    while (!dead) {
        json_t *j = NULL;
        if (cli_get(cli, &j, "/v1/job/%s?index=%llu&wait=30s", cli_esc(cli, job),
                    (unsigned long long)index) < 0)
            return cli_fail("Error querying job: %s", cli->err.what);
        index = cli->index;
        dead = nm_state_is(json_text(j, "Status"), NM_JOB_DEAD);
        stopped = json_bool(j, "Stop");
        if (dead) {
            json_t *order = cli_get_job_order(cli, j);

            if (cli_warn_failed_order(order))
                code = 2;
            json_decref(order);
        }
        json_decref(j);
    }
    if (allocs_wait_end(cli, job, &list) < 0)
        return cli_fail("Error querying job allocations: %s", cli->err.what);
    putchar('\n');
    json_array_foreach (list, i, a) {
        if (has_failed(a))
            code = 2;
        printf("    %s: Allocation \"%s\" finished with status \"%s\"\n",
               cli_timestamp(cli, nm_now_ns()), cli_id(cli, json_text(a, "ID")),
               json_text(a, "ClientStatus"));
    }
    if (stopped || !json_array_size(list)) {
        cli_warn("The job %s. To see the reason: nomad job status %s",
                 stopped ? "was stopped before it finished"
                         : "has ended without an allocation",
                 cli_format_object(cli, cli->ns, job));
        code = 2;
    }
    json_decref(list);
    /* Work that a user or a schedule has stopped has the status "complete", too. */
    return code == 0 && cli_warn_failed_job(cli, job) ? 2 : code;
}

int cli_job_dispatch(struct cli *cli)
{
    const char *id, *job, *eval, *token = cli_value(cli, "idempotency-token");
    json_t *body, *answer = NULL;
    struct cli_table table = { 0 };
    int r = cli_find_job_to_change(cli, "parameterized ", &id);

    if (r)
        return r;
    if (cli_flag(cli, "wait") && job_is_periodic(cli, id))
        return cli_fail("Job \"%s\" is periodic, so a dispatched job has no result to "
                        "wait for. Dispatch it without -wait",
                        id);
    body = dispatch_create_request(cli);
    if (!body)
        return 1;
    r = cli_put(cli, body, &answer, "/v1/job/%s/dispatch%s%s", cli_esc(cli, id),
                token ? "?idempotency_token=" : "", token ? cli_esc(cli, token) : "");
    json_decref(body);
    if (r < 0) {
        cli_fail("Failed to dispatch job: %s", cli->err.what);
        cli_hint_not_dispatched(cli, id);
        return 1;
    }
    job = nm_arena_str(cli->arena, json_text(answer, "DispatchedJobID"));
    eval = nm_arena_str(cli->arena, json_text(answer, "EvalID"));
    json_decref(answer);
    cli_row(&table, "Dispatched Job ID|%s", job);
    if (*eval)
        cli_row(&table, "Evaluation ID|%s", cli_id(cli, eval));
    cli_kv_print(&table);
    if (*eval && !cli_flag(cli, "detach")) {
        cli_web_set_link(cli, "View this job", cli_web_job_path(cli, job, cli->ns));
        cli_web_print_hint(cli);
        putchar('\n');
        r = cli_monitor_eval(cli, eval);
        if (r == 0 && !cli_flag(cli, "wait"))
            cli_hint_submitted_health(cli, job, false);
    }
    /* After a failed placement (2), the work starts as soon as a node has room for it. */
    return r != 1 && cli_flag(cli, "wait") ? dispatch_wait_end(cli, job) : r;
}

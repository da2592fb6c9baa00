/* SPDX-License-Identifier: Apache-2.0 */
/* Commands job run, plan, validate and stop. */
#include "cli/cli_internal.h"
#include "cli/job/plan_notes.h"

#include <math.h>
#include <time.h>

#include "base/clock.h"
#include "cli/job/diff.h"
#include "cli/review/review.h"
#include "model/job_refusal.h"
#include "model/model.h"
#include "cli/output/template.h"
#include "jobspec/jobspec.h"

/* Reads the job file of the command. Returns NULL if one of its tasks cannot start. */
static json_t *job_read_checked(struct cli *cli, int *ret_exit)
{
    json_t *job = cli_read_job_file(cli, cli->args[0], ret_exit);

    if (!job || !cli->review->errors || cli_flag(cli, "output"))
        return job;
    json_decref(job);
    *ret_exit = cli_fail("\nThe job cannot run, so it was not sent to the servers. To "
                         "send it anyway, add -allow-invalid-tasks.");
    return NULL;
}

/* Returns the regions of a multiregion job, or NULL. */
static json_t *job_regions(const json_t *job)
{
    return (json_t *)(uintptr_t)json_member(json_member(job, "Multiregion"), "Regions");
}

/* Formats the arguments of `job stop` for the stored job that has refused an update. */
static const char *job_format_purge(struct cli *cli, const json_t *job)
{
    static const char lead[] = "region \"";
    const char *region = nm_find_text(cli->err.what, lead);
    bool is_global = json_array_size(job_regions(job));
    struct cli target = *cli;

    if (is_global && region) {
        region += strlen(lead);
        target.region = nm_arena_strn(cli->arena, region, strcspn(region, "\""));
    }
    return nm_arena_printf(cli->arena, "-purge %s%s", is_global ? "-global " : "",
                           cli_format_object(&target, cli->ns, json_text(job, "ID")));
}

static void job_explain_rejection(struct cli *cli, const json_t *job)
{
    const char *update = strstr(cli->err.what, "cannot update ");

    if (update && (strstr(update, "job from type") || strstr(update, "job to being")) &&
        cli_hints_enabled())
        fprintf(stderr,
                "\n==> An update cannot change the kind of a job. Use another job name, "
                "or first remove the job and its history: nomad job stop %s\n",
                job_format_purge(cli, job));
    review_explain_rejection(cli->review, cli->err.what);
    cli_hint_not_taken(cli, job);
}

static bool job_json_is_periodic(const json_t *job)
{
    return json_is_object(json_member(job, "Periodic"));
}

static bool job_json_is_parameterized(const json_t *job)
{
    return json_is_object(json_member(job, "ParameterizedJob"));
}

/* Removes `region` from a multiregion job that does not list it. The job does not run
 * there, and the region, such as "global", does not have to exist. */
static void job_remove_unlisted_region(json_t *job)
{
    const char *name = json_text(job, "Region");
    json_t *region;
    size_t i;

    if (!*name || !json_array_size(job_regions(job)))
        return;
    json_array_foreach (job_regions(job), i, region)
        if (nm_streq(json_text(region, "Name"), name))
            return;
    if (!nm_streq(name, "global"))
        cli_warn(
            "==> The region \"%s\" has no effect, because the block multiregion does not "
            "list it\n",
            name);
    json_object_set_new(job, "Region", json_null());
}

/* Sends later requests to the job's region and namespace, which override options and
 * environment. */
static void job_set_target(struct cli *cli, json_t *job)
{
    job_remove_unlisted_region(job);
    cli_warn_overridden(cli, "region", json_text(job, "Region"));
    cli_warn_overridden(cli, "namespace", json_text(job, "Namespace"));
    if (*json_text(job, "Region"))
        cli->region = nm_arena_str(cli->arena, json_text(job, "Region"));
    if (*json_text(job, "Namespace"))
        cli->ns = nm_arena_str(cli->arena, json_text(job, "Namespace"));
}

static void time_print_remaining(const char *lead, const char *rfc3339)
{
    int64_t now = nm_now_ns(), at;
    struct nm_time time;
    char text[40], stamp[48];

    if (nm_time_parse(rfc3339, &time) < 0 || nm_time_is_zero(time))
        return;
    at = nm_time_to_ns(time);
    time.nsec = 0;
    nm_time_rfc3339(time, stamp); /* keeps the job's time zone */
    nm_duration_text((at / NM_SECOND - now / NM_SECOND) * NM_SECOND, text);
    printf("%s%s (%s from now)", lead, stamp, text);
}

static int submit_error(struct cli *cli, const char *index)
{
    const char *what = cli->err.what, *at = strstr(what, "Enforcing job modify index");

    /* prints the error without the HTTP status, and then the current version */
    if (index && at) {
        size_t n = strlen(at);
        cli_fail("%.*s", (int)(n && at[n - 1] == ')' ? n - 1 : n), at);
        return cli_fail("Job not updated");
    }
    return cli_fail_submission(cli, "Error submitting job");
}

static json_t *register_body(struct cli *cli, json_t *job, int *ret)
{
    json_t *body = json_pack("{s:O}", "Job", job);
    const char *index = cli_value(cli, "check-index"),
               *prio = cli_value(cli, "eval-priority");
    uint64_t n = 0;
    int64_t p = 0;

    if (index) {
        if (cli_parse_uint(cli, index, &n) < 0) {
            *ret = cli_fail("Error parsing check-index value \"%s\": %s", index,
                            cli->err.what);
            json_decref(body);
            return NULL;
        }
        json_object_set_new(body, "EnforceIndex", json_true());
        json_object_set_new(body, "JobModifyIndex", json_integer((json_int_t)n));
    }
    if (prio && (nm_parse_i64(prio, &p) < 0)) {
        *ret = cli_fail("Error parsing eval-priority value \"%s\": not a number", prio);
        json_decref(body);
        return NULL;
    }
    if (prio)
        json_object_set_new(body, "EvalPriority", json_integer(p));
    json_object_set_new(body, "PreserveCounts",
                        json_boolean(cli_flag(cli, "preserve-counts")));
    json_object_set_new(body, "PreserveResources",
                        json_boolean(cli_flag(cli, "preserve-resources")));
    json_object_set_new(body, "PolicyOverride",
                        json_boolean(cli_flag(cli, "policy-override")));
    if (cli->submission)
        json_object_set(body, "Submission", cli->submission);
    return body;
}

/* Returns the body of a plan request, for commands that have -policy-override. */
static json_t *plan_request_new(struct cli *cli, const json_t *job, bool needs_diff)
{
    return json_pack("{s:O, s:b, s:b}", "Job", job, "Diff", needs_diff, "PolicyOverride",
                     cli_flag(cli, "policy-override"));
}

/* Returns the regions that a registration would change, or NULL if it changes only the
 * selected region. That is also the case for a multiregion job that was read from it. */
static json_t *job_get_changed_regions(struct cli *cli, const json_t *job)
{
    json_auto_t *stored = NULL;

    if (job_regions(job) && json_int(job, "CreateIndex") &&
        cli_get(cli, &stored, "/v1/job/%s", cli_esc(cli, json_text(job, "ID"))) == 0 &&
        json_array_size(job_regions(stored)) &&
        json_int(stored, "CreateIndex") == json_int(job, "CreateIndex"))
        return NULL;
    return job_regions(job);
}

/* Prints the start order and follows the evaluation. Returns the exit code. */
static int job_monitor_start(struct cli *cli, const json_t *job, const char *eval)
{
    json_t *order = cli_get_job_order(cli, job);
    int r;

    cli_print_order(cli, order);
    if (json_array_size(json_member(order, "Groups")))
        putchar('\n');
    r = cli_monitor_eval(cli, eval);
    if (r == 0 && cli_warn_failed_order(order))
        r = 1;
    json_decref(order);
    return r;
}

static int registration_report(struct cli *cli, const json_t *job, const json_t *answer)
{
    const char *eval = json_text(answer, "EvalID");
    int r;

    if (!*eval || job_json_is_periodic(job) || job_json_is_parameterized(job)) {
        puts("Job registration successful");
        if (job_json_is_periodic(job) && !job_json_is_parameterized(job)) {
            json_t *plan = NULL, *body = plan_request_new(cli, job, false);
            if (cli_put(cli, body, &plan, "/v1/job/%s/plan",
                        cli_esc(cli, json_text(job, "ID"))) == 0 &&
                *json_text(plan, "NextPeriodicLaunch")) {
                time_print_remaining("Approximate next launch time: ",
                                     json_text(plan, "NextPeriodicLaunch"));
                putchar('\n');
            }
            json_decref(body);
            json_decref(plan);
            if (!cli_flag(cli, "detach") && !json_array_size(job_regions(job)))
                cli_hint_submitted_health(cli, json_text(job, "ID"), false);
        }
        return 0;
    }
    if (cli_flag(cli, "detach") || json_array_size(job_regions(job))) {
        printf("Job registration successful\nEvaluation ID: %s\n", eval);
        fflush(stdout);
        if (!cli_flag(cli, "detach") && cli_hints_enabled())
            fprintf(stderr,
                    "\n==> This command does not wait for a multiregion job. To see its "
                    "health in each region: nomad job status %s\n",
                    cli_format_object(cli, cli->ns, json_text(job, "ID")));
        return 0;
    }
    r = job_monitor_start(cli, job, eval);
    cli_hint_submitted_health(cli, json_text(job, "ID"), r != 0);
    if (r == 0) /* The routes can change during the wait for the health. */
        cli_print_job_ingress(cli, job);
    return r;
}

/* Prints the request as JSON, for `job run -output`. */
static void print_job(json_t *job)
{
    json_t *out = json_pack("{s:O}", "Job", job);
    _cleanup_free_ char *text = json_dumps(out, JSON_INDENT(4) | JSON_PRESERVE_ORDER);
    FILE *to = cli_content(stdout);

    for (const char *p = text; p && *p; p++) /* escapes HTML, as Go's encoder does */
        if (*p == '<' || *p == '>' || *p == '&')
            fprintf(to, "\\u%04x", *p);
        else
            fputc(*p, to);
    putchar('\n');
    json_decref(out);
}

static bool networks_have_static_port(const json_t *owner)
{
    const json_t *networks = json_member(owner, "Networks"), *network;
    size_t i;

    json_array_foreach (networks, i, network)
        if (json_array_size(json_member(network, "ReservedPorts")))
            return true;
    return false;
}

static bool job_has_static_port(const json_t *job)
{
    const json_t *group, *task;
    size_t i, k;

    json_array_foreach (json_member(job, "TaskGroups"), i, group) {
        if (networks_have_static_port(group))
            return true;
        json_array_foreach (json_member(group, "Tasks"), k, task)
            if (networks_have_static_port(json_member(task, "Resources")))
                return true;
    }
    return false;
}

/* Returns the first warning that begins with `lead`, or NULL. Other warnings can quote
 * such a text from the job. */
static const char *plan_find_warning(const json_t *plan, const char *lead)
{
    static const char item[] = "\n* ";

    for (const char *at = json_text(plan, "Warnings");
         (at = nm_find_text(at, item)) != NULL;) {
        at += strlen(item);
        if (nm_has_prefix(at, lead))
            return at;
    }
    return NULL;
}

/* Returns true and sets cli->err if a plan warns that the nodes refuse a static port. */
static bool plan_refuses_port(struct cli *cli, const json_t *plan)
{
    const char *warning = plan_find_warning(plan, NM_REFUSAL_OF_PORT);

    if (warning)
        nm_fail(&cli->err, -EINVAL,
                "%.*s. To send the job anyway, add -allow-invalid-tasks",
                (int)strcspn(warning, "\n"), warning);
    return warning != NULL;
}

/* Only a plan checks the static ports. The registration reports its other errors. */
static bool region_refuses_port(struct cli *cli, json_t *job)
{
    json_auto_t *body = plan_request_new(cli, job, false);
    json_auto_t *plan = NULL;

    return !cli_flag(cli, "allow-invalid-tasks") && job_has_static_port(job) &&
           cli_put(cli, body, &plan, "/v1/job/%s/plan",
                   cli_esc(cli, json_text(job, "ID"))) == 0 &&
           plan_refuses_port(cli, plan);
}

int cli_job_run(struct cli *cli)
{
    json_t *job, *body, *answer = NULL;
    int r = 0;

    job = job_read_checked(cli, &r);
    if (!job)
        return r;
    if (cli_flag(cli, "output")) {
        print_job(job);
        json_decref(job);
        return 0;
    }
    job_set_target(cli, job);
    /* Show that this client knows the extensions, so that the job can lose them. */
    if (!json_bool(job, "AllOrNothing"))
        json_object_set_new(job, "AllOrNothing", json_false());
    body = register_body(cli, job, &r);
    if (!body) {
        json_decref(job);
        return r;
    }
    if (region_refuses_port(cli, job)) {
        r = cli_fail("Error submitting job: %s", cli->err.what);
    } else if (cli_put(cli, body, &answer, "/v1/jobs") < 0) {
        r = submit_error(cli, cli_value(cli, "check-index"));
        job_explain_rejection(cli, job);
    } else {
        cli_print_job_warnings(stdout, NM_LINES_KEEP, json_text(answer, "Warnings"));
        cli_web_set_link(cli, "View this job",
                         cli_web_job_path(cli, json_text(job, "ID"), cli->ns));
        if (!cli_flag(cli, "detach"))
            /* Print the link before the monitor starts, because the user can watch the
             * web page instead. */
            cli_web_print_hint(cli);
        r = registration_report(cli, job, answer);
        cli_hint_still_dead(cli, json_text(job, "ID"));
    }
    json_decref(answer);
    json_decref(body);
    json_decref(job);
    return r;
}

/* ---- plan -------------------------------------------------------------------------- */
static const char plan_hint[] =
    "With -check-index, the job is registered only if it has not changed since\n"
    "this plan. Otherwise the command fails, and you can create a new plan.\n";

/* Returns 1 if the plan creates or destroys an allocation. */
static int plan_get_exit_code(const json_t *job, const json_t *plan)
{
    static const char *const keys[] = { "Stop", "Place", "Migrate", "DestructiveUpdate",
                                        "Canary" };
    const char *name;
    json_t *u;

    /* The plan of these jobs always contains the allocations of a future launch. */
    if ((json_is_object(json_member(job, "Periodic")) ||
         json_is_object(json_member(job, "ParameterizedJob"))) &&
        nm_streq(json_text(json_member(plan, "Diff"), "Type"), "None"))
        return 0;
    if (json_bool(json_member(plan, "Order"), "Pending"))
        return 1;
    json_object_foreach (
        json_member(json_member(plan, "Annotations"), "DesiredTGUpdates"), name, u)
        for (size_t i = 0; i < NM_COUNT(keys); i++)
            if (json_int(u, keys[i]) > 0)
                return 1;
    return 0;
}

/* Returns true if a system or sysbatch job would have no allocation. The scheduler
 * reports no failure if the datacenters of such a job have no nodes. */
static bool plan_uses_no_node(const json_t *job, const json_t *plan)
{
    static const char *const keys[] = { "Place", "Ignore", "InPlaceUpdate", "Canary",
                                        "DestructiveUpdate" };
    const char *name;
    json_t *updates;

    json_object_foreach (
        json_member(json_member(plan, "Annotations"), "DesiredTGUpdates"), name, updates)
        for (size_t i = 0; i < NM_COUNT(keys); i++)
            if (json_int(updates, keys[i]) > 0)
                return false;
    return nm_has_prefix(json_text(job, "Type"), "sys");
}

static void plan_print_dry_run(const json_t *job, const json_t *plan)
{
    json_t *e;
    size_t i;

    puts("Scheduler dry-run:");
    if (json_object_size(json_member(plan, "FailedTGAllocs"))) {
        if (nm_streq(json_text(job, "Type"), "system"))
            puts("- WARNING: Failed to place allocations on all nodes.");
        else
            puts("- WARNING: Failed to place all allocations.");
        cli_print_failures(plan, "", "  ", true);
    } else if (json_bool(json_member(plan, "Order"), "Pending")) {
        puts("- Some tasks are allocated later: see the start order.");
    } else if (plan_uses_no_node(job, plan) && cli_hints_enabled()) {
        puts("- No task is allocated: check datacenters, node_pool, constraints and "
             "count.");
    } else {
        puts("- All tasks successfully allocated.");
    }
    json_array_foreach (json_member(plan, "CreatedEvals"), i, e)
        if (!strcmp(json_text(e, "TriggeredBy"), "rolling-update"))
            printf("- Rolling update, next evaluation will be in %llds.\n",
                   (long long)(json_int(e, "Wait") / NM_SECOND));
    if (*json_text(plan, "NextPeriodicLaunch") && !job_json_is_parameterized(job)) {
        time_print_remaining("- If submitted now, next periodic launch would be at ",
                             json_text(plan, "NextPeriodicLaunch"));
        puts(".");
    }
}

/* Formats the options that this command shares with the command that is suggested
 * next. */
static const char *options_format_shared(struct cli *cli, bool is_multiregion)
{
    static const char *const names[] = { "var",    "var-file",  "address",
                                         "region", "namespace", "vault-namespace" };
    static const char *const flags[] = { "allow-invalid-tasks", "json",
                                         "policy-override" };
    const char *const *v, *text = "";

    for (size_t i = 0; i < NM_COUNT(flags); i++)
        if (cli_flag(cli, flags[i]))
            text = nm_arena_printf(cli->arena, "%s-%s ", text, flags[i]);
    for (size_t i = 0; i < NM_COUNT(names); i++) {
        size_t count = cli_list(cli, names[i], &v);

        /* The index of a plan is valid only in its region. */
        if (is_multiregion && nm_streq(names[i], "region")) {
            v = &cli->region;
            count = !nm_empty(cli->region);
        }
        for (size_t k = 0; k < count; k++)
            text = nm_arena_printf(cli->arena, "%s-%s=%s ", text, names[i],
                                   cli_shell_quote(cli, v[k]));
    }
    return text;
}

static void print_plan(struct cli *cli, const json_t *job, const json_t *plan,
                       const char *path)
{
    const json_t *diff = json_member(plan, "Diff");
    struct nm_buf buffer = { 0 };

    if (cli_flag(cli, "diff") && diff) {
        cli_diff_text(diff, cli_color_enabled(cli), cli_flag(cli, "verbose"), &buffer);
        nm_buf_putc(&buffer, '\n');
        fwrite(buffer.p, 1, buffer.n, stdout);
        nm_buf_done(&buffer);
    }
    plan_print_dry_run(job, plan);
    cli_print_order(cli, json_member(plan, "Order"));
    putchar('\n');
    cli_print_job_warnings(stdout, NM_LINES_KEEP, json_text(plan, "Warnings"));
    printf("Job Modify Index: %lld\n", (long long)json_int(plan, "JobModifyIndex"));
    /* A region in the file overrides -region, so no command can check this index. */
    if (*json_text(job, "Region") && !nm_streq(json_text(job, "Region"), cli->region))
        return;
    printf("To apply this plan%s, run:\n\nnomad job run -check-index %lld %s%s\n\n",
           json_array_size(job_get_changed_regions(cli, job))
               ? " and those of the other regions"
               : "",
           (long long)json_int(plan, "JobModifyIndex"),
           options_format_shared(cli, json_array_size(job_regions(job))),
           cli_shell_quote(cli, path));
    fputs(plan_hint, stdout);
}

/* Returns the number of allocations that a group replaces at a time; the default is 1. */
static int64_t group_max_parallel(const json_t *job, const char *name)
{
    const json_t *group, *update = json_member(job, "Update");
    size_t i;

    json_array_foreach (json_member(job, "TaskGroups"), i, group) {
        if (!strcmp(json_text(group, "Name"), name) &&
            json_is_object(json_member(group, "Update")))
            update = json_member(group, "Update");
    }
    return json_is_integer(json_member(update, "MaxParallel"))
               ? json_int(update, "MaxParallel")
               : 1;
}

/* A plan shows only the first step of a rolling update or of a canary, and counts the
 * other allocations as ignored.  Prints what happens to them later. */
static void print_later_steps(const json_t *job, const json_t *plan)
{
    const char *name;
    json_t *u;

    if (!cli_hints_enabled() ||
        strcmp(json_text(json_member(plan, "Diff"), "Type"), "Edited"))
        return;
    json_object_foreach (
        json_member(json_member(plan, "Annotations"), "DesiredTGUpdates"), name, u) {
        long long rest = json_int(u, "Ignore"), step = group_max_parallel(job, name);

        if (rest && json_int(u, "Canary"))
            fprintf(stderr,
                    "\n==> Group \"%s\": the canaries start first. The other allocations "
                    "(%lld) are replaced after the promotion\n",
                    name, rest);
        else if (rest && step && json_int(u, "DestructiveUpdate"))
            fprintf(stderr,
                    "\n==> Group \"%s\": this is the first step of a rolling update. The "
                    "other allocations (%lld) are replaced later, %lld at a time\n",
                    name, rest, step);
    }
}

/* Returns true and sets cli->err if a plan warns that the job will fail. */
static bool plan_predicts_refusal(struct cli *cli, const json_t *plan)
{
    const char *warning = plan_find_warning(plan, NM_REFUSAL_OF_REGISTRATION);

    if (warning)
        nm_fail(&cli->err, -EINVAL, "%.*s", (int)strcspn(warning, "\n"), warning);
    return warning || plan_refuses_port(cli, plan);
}

static int job_plan_in_region(struct cli *cli, json_t *job)
{
    /* The exit code for a job that creates children depends on the differences. */
    bool needs_diff = cli_flag(cli, "diff") || job_json_is_periodic(job) ||
                      job_json_is_parameterized(job);
    json_t *body, *plan = NULL;
    int r;

    body = plan_request_new(cli, job, needs_diff);
    if (cli_put(cli, body, &plan, "/v1/job/%s/plan", cli_esc(cli, json_text(job, "ID"))) <
            0 ||
        (!cli_flag(cli, "allow-invalid-tasks") && plan_predicts_refusal(cli, plan))) {
        cli_fail_submission(cli, "Error during plan");
        job_explain_rejection(cli, job);
        r = 255;
    } else {
        r = plan_get_exit_code(job, plan);
        json_object_del(plan, "Index");
        if (!cli_flag(cli, "diff"))
            json_object_set_new(plan, "Diff", json_null());
        if (cli_value(cli, "t"))
            r = cli_print_template(cli, plan, cli_value(cli, "t")) ? 255 : r;
        else if (cli_flag(cli, "json-output"))
            cli_print_json(plan);
        else
            print_plan(cli, job, plan, cli->args[0]);
        if (!cli_value(cli, "t") && !cli_flag(cli, "json-output")) {
            plan_print_node_notes(job);
            print_later_steps(job, plan);
            plan_hint_failed_allocs(cli, job, plan);
            cli_hint_unplaced(cli, job, plan);
        }
    }
    json_decref(plan);
    json_decref(body);
    return r;
}

/* Returns true if the job has a multiregion failover and the selected region does not
 * respond. */
static bool region_is_replaced(struct cli *cli, const json_t *job)
{
    json_t *leader = NULL;
    bool lost =
        json_is_object(json_member(json_member(job, "Multiregion"), "Failover")) &&
        cli_get(cli, &leader, "/v1/status/leader") < 0;

    json_decref(leader);
    return lost;
}

/* Plans a job. A multiregion job has a plan for each region, and the highest exit code is
 * returned. */
int cli_job_plan(struct cli *cli)
{
    int r = 0, worst = 255;
    json_t *job = job_read_checked(cli, &worst), *region;
    size_t i;

    if (!job)
        return 255;
    job_set_target(cli, job);
    if (!json_array_size(job_get_changed_regions(cli, job))) {
        worst = job_plan_in_region(cli, job);
        json_decref(job);
        return worst;
    }
    worst = -1;
    json_array_foreach (job_regions(job), i, region) {
        cli->region = json_text(region, "Name");
        if (!cli_flag(cli, "json-output"))
            printf(i ? "\nRegion: \"%s\"\n" : "Region: \"%s\"\n", cli->region);
        if (region_is_replaced(cli, job)) {
            fprintf(stderr, "Region \"%s\" is unreachable, and has no plan: %s\n",
                    cli->region, cli->err.what);
            continue;
        }
        r = job_plan_in_region(cli, job);
        worst = NM_MAX(worst, r);
    }
    json_decref(job);
    return worst < 0 ? 255 : worst;
}

/* Validates a job locally, without an agent. */
static int job_validate_locally(struct cli *cli, json_t *job)
{
    _cleanup_free_ char *text = json_dumps(job, JSON_COMPACT);
    struct nm_job *j = NM_NEW(cli->arena, nm_job);
    struct jobspec_warnings found = { 0 };
    const char *reason = nm_arena_str(cli->arena, cli->err.what);

    if (nm_json_decode(&nm_job_schema, j, text, strlen(text), NM_JSON_CLIENT, cli->arena,
                       &cli->err) < 0)
        return cli_fail("Error validating job: %s", cli->err.what);
    printf("The agent %s: %s.\n\n",
           cli->status ? "has returned an error" : "cannot be reached",
           !cli_hints_enabled() ? "the configuration of the task drivers was not checked"
                                : "the job was checked only on this machine");
    if (cli->status)
        cli_warn("The agent returned: %s\n", reason);
    if (strstr(reason, "No path to region"))
        cli_hint_region(cli);
    jobspec_canonicalize_client(j, cli->arena);
    jobspec_canonicalize(j, cli->arena);
    jobspec_complete(j, NULL, cli->arena, &found.warnings);
    jobspec_admit(j, cli->arena);
    if (jobspec_validate(j, cli->arena, &found) < 0) {
        const char *errors = nm_multierror(cli->arena, &found.errors);

        cli_fail("Job validation errors:\n%s", errors);
        review_explain_rejection(cli->review, errors);
        return 1;
    }
    cli_print_job_warnings(stdout, NM_LINES_KEEP,
                           nm_warnings_text(cli->arena, &found.warnings));
    puts("Job validation successful");
    return 0;
}

/* Returns true if the servers would refuse the job as an update, because it has another
 * type or its nodes reject it. Only a plan checks this. Its other errors do not make a
 * job file invalid. */
static bool region_refuses_update(struct cli *cli, json_t *job)
{
    const char *id = cli_esc(cli, json_text(job, "ID"));
    json_t *body = json_pack("{s:O, s:b}", "Job", job, "Diff", 0);
    json_t *stored = NULL, *plan = NULL;
    bool is_refused = false;

    if (!cli_flag(cli, "allow-invalid-tasks") &&
        (job_has_static_port(job) || cli_get(cli, &stored, "/v1/job/%s", id) == 0)) {
        if (cli_put(cli, body, &plan, "/v1/job/%s/plan", id) < 0)
            is_refused = strstr(cli->err.what, NM_REFUSAL_OF_UPDATE) ||
                         strstr(cli->err.what, NM_REFUSAL_OF_SERVICES);
        else
            is_refused = plan_predicts_refusal(cli, plan);
    }
    json_decref(plan);
    json_decref(stored);
    json_decref(body);
    return is_refused;
}

static bool job_update_is_refused(struct cli *cli, json_t *job)
{
    const char *own_region = cli->region;
    json_t *regions = job_get_changed_regions(cli, job), *region;
    size_t i;

    json_array_foreach (regions, i, region) {
        cli->region = nm_arena_str(cli->arena, json_text(region, "Name"));
        if (region_refuses_update(cli, job)) {
            cli_warn("Region \"%s\" refuses the update.\n", cli->region);
            return true;
        }
    }
    cli->region = own_region;
    return !json_array_size(regions) && region_refuses_update(cli, job);
}

int cli_job_validate(struct cli *cli)
{
    json_t *job, *body, *answer = NULL;
    int r = 1;

    job = job_read_checked(cli, &r);
    if (!job)
        return r;
    job_set_target(cli, job);
    body = json_pack("{s:O}", "Job", job);
    r = cli_put(cli, body, &answer, "/v1/validate/job");
    json_decref(body);
    /* no agent responded, or it is in another region or needs another token */
    if (r < 0) {
        r = job_validate_locally(cli, job);
        json_decref(job);
        return r;
    }
    if (*json_text(answer, "Error")) {
        r = cli_fail("Job validation errors:\n%s", json_text(answer, "Error"));
        nm_fail(&cli->err, -EINVAL, "%s", json_text(answer, "Error")); /* for the hint */
        job_explain_rejection(cli, job);
    } else if (job_update_is_refused(cli, job)) {
        r = cli_fail("Job validation errors:\n%s", cli->err.what);
        job_explain_rejection(cli, job);
    } else {
        cli_print_job_warnings(stdout, NM_LINES_KEEP, json_text(answer, "Warnings"));
        cli_check_drivers(cli, job);
        puts("Job validation successful");
        r = 0;
    }
    json_decref(job);
    json_decref(answer);
    return r;
}

/* ---- stop -------------------------------------------------------------------------- */
/* Prints a hint that the job was stopped. As in Nomad, the command returns the exit code
 * of the deployment that the stop canceled, which could look like a failure. */
static void hint_stopped(struct cli *cli, const char *id)
{
    json_t *job = NULL;

    if (cli_hints_enabled() && cli_get(cli, &job, "/v1/job/%s", cli_esc(cli, id)) == 0 &&
        json_bool(job, "Stop"))
        fprintf(stderr,
                "\n==> Job \"%s\" is stopped. The exit code is that of its deployment, "
                "which has not succeeded. To ignore the deployment, use -detach.\n",
                id);
    json_decref(job);
}

/* Returns true if a child in a list of jobs has left the queue of its parent: it runs, or
 * it waits for a node. */
static bool child_has_left_queue(const json_t *child)
{
    json_t *groups = json_member(json_member(child, "JobSummary"), "Summary"), *group;
    const char *name;

    json_object_foreach (groups, name, group) {
        if (json_int(group, "Queued"))
            return true;
    }
    return nm_state_is(json_text(child, "Status"), NM_JOB_RUNNING);
}

/* Prints that child jobs of a periodic or parameterized job continue to run. If
 * `queue_ends` is true, the servers are about to stop the queued child jobs. */
static void hint_child_jobs(struct cli *cli, const char *id, bool queue_ends)
{
    const char *names = "";
    json_t *list = NULL, *j;
    size_t i, n = 0;

    if (!cli_hints_enabled() ||
        cli_get(cli, &list, "/v1/jobs?prefix=%s%%2F", cli_esc(cli, id)) < 0)
        return;
    json_array_foreach (list, i, j) {
        if (strcmp(json_text(j, "ParentID"), id) ||
            nm_state_is(json_text(j, "Status"), NM_JOB_DEAD) ||
            (queue_ends && !child_has_left_queue(j)))
            continue;
        if (n++ == 0)
            names = cli_format_argument(cli, json_text(j, "ID"));
        else if (n <= 5)
            names = nm_arena_printf(cli->arena, "%s %s", names,
                                    cli_shell_quote(cli, json_text(j, "ID")));
    }
    json_decref(list);
    if (n)
        fprintf(
            stderr,
            "    %zu of its runs %s still active. To stop %s: nomad job stop %s%s%s\n", n,
            n == 1 ? "is" : "are", n == 1 ? "it" : "them",
            cli_format_target(cli, cli->ns), names, n > 5 ? " ..." : "");
}

static int job_stop_by_argument(struct cli *cli, const char *arg)
{
    const char *id, *ns, *eval, *prio = cli_value(cli, "eval-priority");
    json_t *answer = NULL, *job = NULL;
    int r = cli_find_job(cli, arg, &id, &ns);
    bool before, has_queue, has_other_regions;

    if (r)
        return r;
    cli->ns = ns;
    if (cli_get(cli, &job, "/v1/job/%s", cli_esc(cli, id)) <
        0) /* can fail, because a full job ID is accepted without a lookup */
        return cli_fail("Error querying job \"%s\": %s", id, cli->err.what);
    before = json_bool(job, "Stop");
    has_other_regions = json_array_size(job_regions(job)) > 1;
    has_queue = json_int(json_member(job, "Periodic"), "MaxRunning") ||
                json_int(json_member(job, "ParameterizedJob"), "MaxRunning");
    json_decref(job);
    if (strcmp(id, arg)) { /* the argument was a prefix */
        r = cli_confirm(
            cli,
            nm_arena_printf(cli->arena, "Are you sure you want to stop job \"%s\"?", id));
        if (r == 0)
            puts("Cancelling job stop");
        if (r <= 0)
            return r < 0;
    }
    r = cli_delete(cli, &answer, "/v1/job/%s?purge=%s&global=%s&no_shutdown_delay=%s%s%s",
                   cli_esc(cli, id), cli_flag(cli, "purge") ? "true" : "false",
                   cli_flag(cli, "global") ? "true" : "false",
                   cli_flag(cli, "no-shutdown-delay") ? "true" : "false",
                   prio ? "&eval_priority=" : "", prio ? cli_esc(cli, prio) : "");
    if (r < 0)
        return cli_fail("Error deregistering job with id %s err: %s", arg, cli->err.what);
    eval = nm_arena_str(cli->arena, json_text(answer, "EvalID"));
    json_decref(answer);
    if (has_other_regions && !cli_flag(cli, "global") && cli_hints_enabled())
        fputs("==> The job stops only in this region. To stop it in all regions, add "
              "-global.\n",
              stderr);
    if ((before || !*eval) && cli_hints_enabled())
        fprintf(stderr, "==> Job \"%s\" %s%s\n", id,
                before ? "was already stopped" : "is stopped",
                cli_flag(cli, "purge") ? ", and is removed" : "");
    if (!*eval) {
        hint_child_jobs(cli, id, has_queue && cli_flag(cli, "purge"));
        return 0;
    }
    if (cli_flag(cli, "detach")) {
        puts(eval);
        return 0;
    }
    r = cli_monitor_eval(cli, eval);
    if (r)
        hint_stopped(cli, id);
    return r;
}

int cli_job_stop(struct cli *cli)
{
    const char *ns = cli->ns; /* A search in "*" selects the namespace of its match. */
    int worst = 0;

    for (int i = 0; i < cli->args_n; i++) {
        int r;

        cli->ns = ns;
        r = job_stop_by_argument(cli, cli->args[i]);
        worst = worst ? worst : r;
    }
    return worst;
}

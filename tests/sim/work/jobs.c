/* SPDX-License-Identifier: Apache-2.0 */
/* Generates job files with random settings for scheduling and the life cycle. Most
 * settings stay the same in all versions of a job. Each change of a task gets a new
 * release number, which its processes find in their environment. */
#include "world.h"

#include "hcl/hcl.h"

/* Small numbers are ordinary releases. */
#define RELEASE_BROKEN 1000000
#define RELEASE_MISSING 2000000

static const char *const group_names[GROUPS_MAX] = { "one", "two" };

bool release_is_broken(int64_t release)
{
    return release >= RELEASE_BROKEN;
}

bool release_is_missing(int64_t release)
{
    return release >= RELEASE_MISSING;
}

/* Appends HCL with the given probability, and returns true if it did. In the pattern,
 * "<a|b>" is a random choice, ";" ends a line, and "'" is a double quote. */
static bool settings_add(const char **settings, double probability, const char *pattern)
{
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };

    if (!random_chance(probability))
        return false;
    for (const char *at = pattern; *at; at++) {
        if (*at == '<') {
            int bars = 0;

            for (const char *end = at; *end != '>'; end++)
                bars += *end == '|';
            for (int skip = random_between(0, bars); skip > 0; skip--)
                at = strchr(at + 1, '|');
        } else if (*at == '|' || *at == '>') {
            at = strchr(at, '>');
        } else {
            nm_buf_putc(&text, *at);
        }
    }
    *settings = TEXT("%s%s;", nm_s(*settings), nm_buf_cstr(&text));
    return true;
}

static void job_file_generate_schedule(struct job_file *file)
{
    int64_t at = (world_now() / NM_SECOND + random_between(20, 70)) * NM_SECOND;
    char date[48];

    nm_time_rfc3339(nm_time_from_ns(at), date);
    file->has_stop_at = random_chance(0.5);
    file->start_at = file->has_stop_at ? 0 : at;
    settings_add(
        &file->settings, 1,
        TEXT("schedule {;%s='%s';}", file->has_stop_at ? "stop_at" : "start_at", date));
}

static bool file_is_on_all_nodes(const struct job_file *file)
{
    return file->kind == JOB_SYSTEM || file->kind == JOB_SYSBATCH;
}

static bool file_is_batch(const struct job_file *file)
{
    return file->kind != JOB_SERVICE && file->kind != JOB_SYSTEM;
}

static void group_generate_tasks(struct group_file *group)
{
    static const char *const helpers[][2] = {
        { "prestart", "hook='prestart'" },
        { "sidecar", "hook='<prestart|poststart>';sidecar=true" },
        { "poststop", "hook='poststop'" },
    };
    const char **task = &group->task_settings;

    settings_add(task, 1, "kill_timeout='<1|5|10>s'");
    settings_add(
        task, 1,
        "resources {;<cpu=50|cpu=50|cpu=50|cores=1>;memory=<100|100|100|300|600>;}");
    settings_add(task, 0.15, "shutdown_delay='2s'");
    settings_add(task, 0.1, "leader=true");
    for (size_t i = 0; i < NM_COUNT(helpers); i++)
        settings_add(&group->settings, 0.1,
                     TEXT("task '%s' {;driver='sim';kill_timeout='1s';lifecycle "
                          "{;%s;};resources {;cpu=10;memory=10;};}",
                          helpers[i][0], helpers[i][1]));
    settings_add(&group->settings, 1,
                 "restart {;attempts=<0|0|1>;delay='2s';interval='1m';mode='fail';}");
    settings_add(&group->settings, 0.15, "shutdown_delay='2s'");
}

static void group_generate_placement(const struct job_file *file,
                                     struct group_file *group)
{
    const char **settings = &group->settings;

    settings_add(settings, 0.1, "constraint {;distinct_hosts=true;}");
    settings_add(settings, 0.1, "spread {;attribute='${meta.rack}';}");
    settings_add(settings, 0.1, "affinity {;attribute='${meta.rack}';value='b';}");
    settings_add(settings, 0.3,
                 TEXT("ephemeral_disk {;sticky=true;migrate=<true|false>;%s;}",
                      file_is_batch(file) ? "" : "<|retain='1h'>"));
    if (!settings_add(settings, 0.07, "disconnect {;stop_on_client_after='15s';}"))
        settings_add(settings, 0.15,
                     "disconnect "
                     "{;lost_after='<10|60>s';replace=<true|false>;reconcile='<best_"
                     "score|keep_original|keep_replacement|longest_running>';}");
}

static void group_generate_service(const struct job_file *file, struct group_file *group)
{
    const char **settings = &group->settings;
    const char *canary = "<||canary=30|canary=60|canary=30;auto_promote=true>";
    bool rebalances = false;

    if (file->kind == JOB_SERVICE) {
        canary = "<|||canary=1|canary=1;auto_promote=true>";
        settings_add(settings, 1,
                     "reschedule "
                     "{;unlimited=true;delay='5s';max_delay='20s';delay_function='<"
                     "constant|exponential|fibonacci>';}");
        settings_add(
            settings, 1,
            "migrate {;max_parallel=1;min_healthy_time='1s';healthy_deadline='20s';}");
        rebalances = settings_add(settings, world.is_crowded ? 1 : 0.4,
                                  "rebalance {;min_healthy=<1|2|2>;}");
        if (rebalances)
            group->count = 3;
    }
    if (file->group_count > 1) /* All groups must agree on auto_promote. */
        canary = "<|||canary=1>";
    settings_add(settings, 1,
                 TEXT("update "
                      "{;max_parallel=<1|1|2>;stagger='2s';min_healthy_time='<1|4>s';"
                      "healthy_deadline='20s';progress_deadline='40s';auto_revert=<true|"
                      "false|false>;<|prefetch=true|prefetch=false>;%s;}",
                      canary));
    if (settings_add(settings, rebalances ? 1 : 0.5,
                     "network {;port 'p' {;<|||static=80>;};}"))
        settings_add(settings, 0.8,
                     "service {;name='s';provider='nomad';port='p';check "
                     "{;type='tcp';interval='3s';timeout='1s';<|||check_restart "
                     "{;limit=3;grace='5s';}>;};}");
    if (file->has_template)
        settings_add(
            &group->task_settings, 1,
            TEXT("template "
                 "{;destination='local/"
                 "value';splay='1s';change_mode='<rollout|rollout|rollout|restart>';data="
                 "'{{ with nomadVar `nomad/jobs/%s` }}{{ .value }}{{ end }}';}",
                 file->id));
}

static void group_generate_batch(const struct job_file *file, struct group_file *group)
{
    settings_add(&group->settings, 0.15, "network {;port 'p' {;static=80;};}");
    if (random_chance(0.35))
        group->limit_s = random_between(8, 16);
    if (file->kind == JOB_SYSBATCH)
        return;
    settings_add(&group->settings, 1,
                 "reschedule "
                 "{;attempts=<0|0|1>;interval='1h';unlimited=false;delay='5s';delay_"
                 "function='constant';}");
    if (file->kind == JOB_BATCH && !strstr(file->settings, "all_or_nothing") &&
        random_chance(0.5)) {
        group->max_running = random_between(1, 2);
        group->count += 2;
    }
}

static void group_generate(const struct job_file *file, struct group_file *group)
{
    group->release = ++world.last_number;
    group->count = 1;
    if (file->kind == JOB_SERVICE || file->kind == JOB_BATCH)
        group->count = random_between(1, 3);
    group_generate_tasks(group);
    settings_add(&group->settings, 0.1,
                 "constraint {;attribute='${meta.rack}';value='a';}");
    if (!file_is_on_all_nodes(file))
        group_generate_placement(file, group);
    if (file_is_batch(file))
        group_generate_batch(file, group);
    else
        group_generate_service(file, group);
    if (group != file->groups)
        settings_add(&group->settings, 0.8,
                     "depends_on {;group='one';<||on_failure='wait'|timeout='40s'>;}");
}

static void job_file_generate(struct job_file *file, struct job_file *previous)
{
    static const enum job_kind kinds[] = {
        JOB_SERVICE, JOB_SERVICE,  JOB_SERVICE,  JOB_SERVICE,
        JOB_BATCH,   JOB_BATCH,    JOB_BATCH,    JOB_BATCH,
        JOB_SYSTEM,  JOB_SYSBATCH, JOB_PERIODIC, JOB_PARAMETERIZED
    };
    static const char *const heads[] = {
        [JOB_SERVICE] = "type='service'",
        [JOB_SYSTEM] = "type='system'",
        [JOB_BATCH] = "type='batch'",
        [JOB_SYSBATCH] = "type='sysbatch'",
        [JOB_PERIODIC] =
            ("type='batch';periodic {;crons=['*/20 * * * * * *'];"
             "<prohibit_overlap=true|max_running=1>;catch_up='<none|last>';}"),
        [JOB_PARAMETERIZED] = "type='batch';parameterized {;max_running=<1|2>;}",
    };
    bool is_parent;

    file->id = TEXT("job%d", (int)(file - world.files));
    file->kind = kinds[random_between(0, NM_COUNT(kinds) - 1)];
    if (world.is_crowded)
        file->kind = JOB_SERVICE;
    if (world.holds_updates)
        file->kind = file == &world.files[world.file_count - 1] ? JOB_SYSTEM : JOB_BATCH;
    is_parent = file->kind == JOB_PERIODIC || file->kind == JOB_PARAMETERIZED;
    file->priority = 20 * random_between(1, 3);
    file->has_template = !file_is_batch(file) && random_chance(0.5);
    file->group_count =
        random_chance(file_is_batch(file) && !is_parent ? 0.5 : 0.15) ? 2 : 1;
    settings_add(&file->settings, 1, heads[file->kind]);
    if (!file_is_on_all_nodes(file))
        settings_add(&file->settings, 0.1, "<all_or_nothing|all_at_once>=true");
    if (!is_parent && random_chance(0.12))
        job_file_generate_schedule(file);
    if (previous && (previous->kind == JOB_BATCH || previous->kind == JOB_SERVICE) &&
        settings_add(&file->settings, is_parent || world.holds_updates ? 0.7 : 0.25,
                     TEXT("depends_on {;job='%s';<|on_failure='wait'>;}", previous->id)))
        file->dependency = previous;
    for (int i = 0; i < file->group_count; i++)
        group_generate(file, &file->groups[i]);
}

void job_files_generate(void)
{
    world.file_count = random_chance(0.1) ? JOBS_MAX : random_between(1, 2);
    for (int i = 0; i < world.file_count; i++)
        job_file_generate(&world.files[i], i ? &world.files[i - 1] : NULL);
}

void job_file_change_tasks(struct job_file *file)
{
    int chosen = random_between(0, file->group_count - 1);
    bool changes_all = world.is_settling || random_chance(0.3);

    for (int i = 0; i < file->group_count; i++)
        if (changes_all || i == chosen)
            file->groups[i].release = ++world.last_number;
    if (world.is_settling || file_is_batch(file) || !random_chance(0.2))
        return;
    if (random_chance(0.5))
        file->groups[chosen].release += RELEASE_MISSING;
    else
        file->groups[chosen].release += RELEASE_BROKEN;
}

/* Changes settings that replace no task. */
void job_file_adjust(struct job_file *file)
{
    struct group_file *group = &file->groups[random_between(0, file->group_count - 1)];

    if (group->max_running)
        group->max_running = random_between(1, 3);
    if (group->limit_s)
        group->limit_s = group->limit_s < 60 ? 60 : 8;
    file->priority++;
}

struct nm_job *job_file_parse(const struct job_file *file, struct nm_arena *arena)
{
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };
    struct hcl_diags diags = { .arena = arena };
    struct nm_job *job;

    nm_buf_printf(&text, "job '%s' {;priority=%d;%s", file->id, file->priority,
                  file->settings);
    for (int i = 0; i < file->group_count; i++) {
        const struct group_file *group = &file->groups[i];

        nm_buf_printf(&text, "group '%s' {;count=%d;", group_names[i], group->count);
        if (group->max_running)
            nm_buf_printf(&text, "max_running=%d;", group->max_running);
        if (group->limit_s)
            nm_buf_printf(&text, "max_run_duration='%ds';", group->limit_s);
        nm_buf_printf(&text,
                      "task 'main' {;driver='sim';config {;image='r%d';};env "
                      "{;RELEASE=%d;};%s};%s};",
                      group->release, group->release, group->task_settings,
                      group->settings);
    }
    nm_buf_puts(&text, "};");
    if (!history_find(file->id))
        trace("%s", nm_buf_cstr(&text));
    for (size_t i = 0; i < text.n; i++) {
        if (text.p[i] == ';')
            text.p[i] = '\n';
        else if (text.p[i] == '\'')
            text.p[i] = '"';
    }
    if (hcl_job_parse((const char *)text.p, text.n, &(struct hcl_job_input){ 0 }, arena,
                      &job, &diags) < 0)
        violation("%s is invalid: %s: %s", file->id, diags.v->summary, diags.v->detail);
    jobspec_canonicalize_client(job, arena);
    return job;
}

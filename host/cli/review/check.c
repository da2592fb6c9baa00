/* SPDX-License-Identifier: Apache-2.0 */
/* Finds settings that the servers accept, although they make a task fail, have no effect,
 * or almost never mean what their author intends. */
#include "cli/review/review.h"

#include <signal.h>

#include "base/clock.h"
#include "base/signal_names.h"
#include "base/text/strings.h"
#include "common/text/linux_options.h"
#include "jobspec/fixed_names.h"
#include "jobspec/jobspec.h"
#include "template/template.h"

/* ---- kinds of fields --------------------------------------------------------------- */
static void duration_check(struct job_review *review, const struct job_setting *setting)
{
    int64_t duration_ns = strtoll(setting->text, NULL, 10);
    char meaning[40];

    /* JSON has only numbers. There, a fraction of a millisecond shows the mistake. */
    if (duration_ns <= 0 || (setting->place && !setting->place->is_number) ||
        (!setting->place &&
         (duration_ns >= NM_SECOND || duration_ns % (NM_SECOND / 1000) == 0)))
        return;
    nm_duration_text(duration_ns, meaning);
    if (!review->places.n)
        review_report(
            review, HCL_WARNING, setting,
            "A duration in JSON means nanoseconds. For seconds, write %s000000000.",
            setting->text);
    else
        review_report(review, HCL_WARNING, setting,
                      "A number without a unit means nanoseconds. Write a text with a "
                      "unit, such as %s = \"%s\".",
                      setting->name,
                      duration_ns >= NM_SECOND
                          ? meaning
                          : nm_arena_printf(review->cli->arena, "%ss", setting->text));
}

/* Warns about a field whose description in the schema says that it has no effect. */
static void effect_check(struct job_review *review, const struct job_setting *setting)
{
    /* The parser or the servers report these fields. */
    static const char *const reported[] = { "policies", "mbits", "iops", "vault_grace" };
    static const char *const zero[] = { "", "0", "false" };

    if (!nm_has_prefix(nm_s(setting->field->doc), "has no effect") ||
        nm_is_one_of(setting->name, reported, NM_COUNT(reported)))
        return;
    /* The JSON of a stored job contains all defaults. */
    if (setting->place || !(nm_is_one_of(setting->text, zero, NM_COUNT(zero)) ||
                            nm_streq(setting->name, "stagger")))
        review_report(review, HCL_WARNING, setting, "This setting %s. Remove it.",
                      setting->field->doc);
}

/* Begins a day ago, because the time zone of the job can be behind UTC. */
static void cron_check(struct job_review *review, const struct job_setting *setting)
{
    int64_t yesterday_sec = nm_now_ns() / NM_SECOND - 24 * 3600;
    struct jobspec_cron cron;

    if (jobspec_cron_parse(setting->text, &cron, NM_UNREAD) == 0 &&
        jobspec_cron_next(&cron, NULL, yesterday_sec) == NM_CRON_NONE)
        review_report(review, HCL_WARNING, setting,
                      "No future date matches \"%s\", so this expression never launches "
                      "the job. Correct the day, the month or the year.",
                      setting->text);
}

/* Returns true if the signal causes a constraint that no node meets. The servers convert
 * only change_signal to upper case. */
static bool signal_prevents_placement(struct nm_arena *arena,
                                      const struct job_setting *setting)
{
    static const char offered[] = "," NM_SIGNAL_NAMES ",";
    const char *item = nm_arena_printf(arena, ",%s,", setting->text);

    if (setting_is(setting, "kill_signal"))
        return !nm_find_text(offered, item);
    return !setting_is(setting, "identity.change_signal") && !strcasestr(offered, item);
}

static void signal_check(struct job_review *review, const struct job_setting *setting)
{
    static const char *const aliases[] = { "SIGCLD", "SIGIOT", "SIGPOLL", "SIGIO",
                                           "SIGNULL" };
    const struct job_setting *mode = setting_find_child(setting->parent, "change_mode");
    bool is_sent =
        setting_is(setting, "kill_signal") || (mode && nm_streq(mode->text, "signal"));
    struct nm_arena *arena = review->cli->arena;
    const char *given = setting->text, *near, *name;
    nomad_strings all = { 0 };
    int64_t number;
    bool exists;

    name =
        nm_arena_printf(arena, "%s%s", strncasecmp(given, "SIG", 3) ? "SIG" : "", given);
    /* The JSON of a stored job contains the default. A task's copy of the vault block of
     * its group has no position. */
    if (setting_is(setting, "vault.change_signal") && *given && !is_sent &&
        (review->places.n || !nm_streq(given, "SIGHUP")))
        review_report(review, HCL_WARNING, setting,
                      "The signal is never sent. Add change_mode = \"signal\".");
    if (!*given || strchr(given, '$'))
        return;
    exists = nm_parse_i64(given, &number) == 0 || !strncasecmp(name, "SIGRT", 5);
    for (int i = 1; i < NSIG; i++)
        if (sigabbrev_np(i))
            nm_strings_push(arena, &all,
                            nm_arena_printf(arena, "SIG%s", sigabbrev_np(i)));
    for (size_t i = 0; i < NM_COUNT(aliases); i++)
        nm_strings_push(arena, &all, aliases[i]);
    for (uint32_t i = 0; i < all.n; i++)
        exists |= nm_strcaseeq(all.v[i], name);
    if (exists && is_sent && signal_prevents_placement(arena, setting))
        review_report(review, HCL_ERROR, setting,
                      "No node offers the signal \"%s\", so the task cannot be placed. "
                      "Write one of these names: %s.",
                      given, NM_SIGNAL_NAMES);
    if (exists)
        return;
    near = nm_did_you_mean(name, all.v, all.n);
    review_report(review, is_sent ? HCL_ERROR : HCL_WARNING, setting,
                  "The signal \"%s\" does not exist. Write a name such as \"%s\".", given,
                  near ? near : "SIGTERM");
}

/* ---- templates and drivers --------------------------------------------------------- */
static void template_check(struct job_review *review, const struct job_setting *data)
{
    const struct nm_template *template = data->parent->object;
    const struct cli_hooks *hooks = review->cli->hooks;
    struct nm_error error = { 0 };
    const char *remedy;

    if (!hooks->check_template ||
        hooks->check_template(nm_s(template->dest_path), data->text,
                              nm_s(template->left_delim), nm_s(template->right_delim),
                              &error) == 0)
        return;
    remedy = review_find_remedy(error.what);
    review_report(review, HCL_ERROR, data,
                  "The template is invalid, so the task will fail: %s\n  %s", error.what,
                  remedy ? remedy
                         : "Correct this line. If its braces are meant for another "
                           "program, set left_delimiter and right_delimiter.");
}

/* Reports an invalid line that no action writes, and returns true. */
static bool template_check_fixed_lines(struct job_review *review,
                                       const struct job_setting *data)
{
    const struct nm_template *template = data->parent->object;
    bool is_certain;
    unsigned number = envfile_find_invalid_line(data->text, template->left_delim,
                                                template->right_delim, &is_certain);

    if (number)
        review_report(review, is_certain ? HCL_ERROR : HCL_WARNING, data,
                      "The task will fail %s line %u of this template. A "
                      "template with env = true is not YAML or a script. Write lines "
                      "of the form NAME=value, with only letters, digits and _ in "
                      "the name, and close each quote in its line.",
                      is_certain ? "when it reads" : "if its file gets", number);
    return number != 0;
}

/* Reports an env template that the node cannot parse, and returns true. */
static bool template_check_variables(struct job_review *review,
                                     const struct job_setting *data)
{
    const struct nm_template *template = data->parent->object;
    const char *left = nm_empty(template->left_delim) ? "{{" : template->left_delim;
    struct nm_error error = { 0 };
    nomad_map variables = { 0 };

    if (!template->envvars)
        return false;
    if (nm_find_text(data->text, left))
        return template_check_fixed_lines(review, data);
    if (envfile_parse(data->text, strlen(data->text), review->cli->arena, &variables,
                      &error) == 0)
        return false;
    review_report(review, HCL_ERROR, data,
                  "The variables are invalid, so the task will fail: %s\n  A template "
                  "with env = true is not YAML or a script. Write lines of the form "
                  "NAME=value, and close each quote in its line.",
                  error.what);
    return true;
}

/* Returns the setting in a block that a message of the driver names, or the block. */
static const struct job_setting *config_find_culprit(struct nm_arena *arena,
                                                     const struct job_setting *block,
                                                     const char *message)
{
    for (uint32_t i = 0; i < block->children.n; i++) {
        const struct job_setting *child = block->children.v[i];

        if (nm_find_text(message, nm_arena_printf(arena, "'%s' is not", child->name)))
            return child;
        if (nm_find_text(message, nm_arena_printf(arena, " %s: ", child->name)) ||
            nm_find_text(message, nm_arena_printf(arena, " %s.", child->name)))
            return config_find_culprit(arena, child, message);
    }
    return block;
}

static void config_check(struct job_review *review, const struct job_setting *block,
                         const char *driver, const struct nm_value *value)
{
    const struct job_setting *config = setting_find_child(block, "config");
    _cleanup_(nm_buf_done) struct nm_buf json = { 0 };
    struct cli *cli = review->cli;
    struct nm_error error = { 0 };
    const char *message, *remedy;

    if (value)
        nm_value_to_json(value, &json);
    if (!cli->hooks->check_task ||
        cli->hooks->check_task(nm_s(driver), json.n ? nm_buf_cstr(&json) : "{}",
                               &error) == 0)
        return;
    message = nm_arena_printf(cli->arena, " %s%s%s", error.where,
                              *error.where ? ": " : "", error.what);
    remedy = review_find_remedy(message);
    review_report(
        review, HCL_ERROR,
        config ? config_find_culprit(cli->arena, config, message) : block,
        "The driver \"%s\" rejects the config, so the task will fail:%s\n  %s", driver,
        message,
        remedy ? remedy : "docs/reference/PLUGINS.md lists the settings of each driver.");
}

/* For the standard driver, the servers add the config to their own, which has an image.
 */
static void sidecar_check_config(struct job_review *review,
                                 const struct job_setting *block)
{
    const struct nm_consul_connect *connect = block->parent->object;
    const struct nm_sidecar_task *sidecar = block->object;
    const struct nm_value *given = sidecar->config;
    struct nm_arena *arena = review->cli->arena;
    struct nm_value *merged = nm_value_map(arena);

    /* The servers reject a driver or a config for the proxy of the provider nomad. */
    if ((!connect->sidecar_service && !connect->gateway) ||
        nm_streq(setting_get_context(block, "../provider"), "nomad"))
        return;
    if (!nm_empty(sidecar->driver) &&
        !nm_streq(sidecar->driver, jobspec_standard_proxy_driver)) {
        config_check(review, block, sidecar->driver, given);
    } else if (given && given->type == NM_MAP) {
        nm_value_put(arena, merged, "image", nm_value_str(arena, "proxy"));
        for (size_t i = 0; i < given->n; i++)
            nm_value_put(arena, merged, given->k[i], given->v[i]);
        config_check(review, block, jobspec_standard_proxy_driver, merged);
    }
}

static void ulimit_check(struct job_review *review, const struct job_setting *setting)
{
    const char *text = strchr(setting->text, '$') ? "0" : setting->text;
    struct ulimit limit;

    if (review_pattern_matches("^(docker|podman)$", setting->task->driver) &&
        !ulimit_parse(setting->name, text, &limit))
        review_report(review, HCL_ERROR, setting, "The task will fail: %s.",
                      limit.problem);
}

/* Only warns where an unknown name can be ignored: in exec and java, and in a privileged
 * container of Podman, which can also be the engine of the driver docker. */
static void capability_check(struct job_review *review, const struct job_setting *setting)
{
    const struct job_setting *privileged =
        setting_find_child(setting->parent, "privileged");
    const char *driver = setting->task->driver;
    bool is_certain = review_pattern_matches("^(docker|podman)$", driver) &&
                      (!privileged || nm_streq(privileged->text, "false"));

    if (review_pattern_matches("^(docker|podman|exec|java)$", driver) &&
        !strchr(setting->text, '$') && !capability_exists(setting->text))
        review_report(review, is_certain ? HCL_ERROR : HCL_WARNING, setting,
                      "Linux has no capability \"%s\". Write a name from "
                      "capabilities(7), such as \"net_admin\".",
                      setting->text);
}

/* Another runtime, such as gVisor, can have parameters of its own. */
static void sysctl_check(struct job_review *review, const struct job_setting *setting)
{
    static const char namespaced[] =
        "^fs\\.mqueue\\.|^kernel\\.(msg|sem|shm|domainname|hostname)|\\$";
    const struct nm_value *config = setting->task->config;

    if (!review_pattern_matches("^(docker|podman)$", setting->task->driver) ||
        nm_value_get(config, "runtime"))
        return;
    if (review_pattern_matches("^(vm|fs|kernel)\\.", setting->name) &&
        !review_pattern_matches(namespaced, setting->name))
        review_report(review, HCL_ERROR, setting,
                      "This parameter applies to the whole node, so the task will fail. "
                      "Remove it, and set it on the node.");
    if (nm_has_prefix(setting->name, "net.") &&
        nm_streq(nm_value_get_str(config, "network_mode", ""), "host"))
        review_report(
            review, HCL_ERROR, setting,
            "A container cannot change the network of the node, so the task "
            "will fail. Set this parameter on the node, or remove network_mode.");
}

/* A volume plugin can accept a path as the name of a volume. */
static void mount_source_check(struct job_review *review,
                               const struct job_setting *source)
{
    const struct job_setting *type = setting_find_child(source->parent, "type");
    const struct job_setting *options =
        setting_find_child(source->parent, "volume_options");

    if (nm_streq(source->task->driver, "docker") &&
        (!type || nm_streq(type->text, "volume")) &&
        !setting_find_child(options, "driver_config") &&
        !nm_value_get(source->task->config, "volume_driver") &&
        review_pattern_matches("^(\\.?\\.?|local|secrets)/", source->text))
        review_report(review, HCL_ERROR, source,
                      "This mount has the type volume, so its source is a name. For a "
                      "path, write type = \"bind\".");
}

static void env_name_check(struct job_review *review, const struct job_setting *setting)
{
    if (nm_streq(setting->task->driver, "docker") && !strcspn(setting->name, "="))
        review_report(review, HCL_ERROR, setting,
                      "The variable has no name, so the task will fail. Write a name, "
                      "or remove the variable.");
}

static void option_check(struct job_review *review, const struct job_setting *setting)
{
    if (nm_streq(setting->parent->path, "group.task.config.ulimit"))
        ulimit_check(review, setting);
    else if (nm_streq(setting->parent->path, "group.task.config.sysctl"))
        sysctl_check(review, setting);
    else if (nm_streq(setting->parent->path, "group.task.env"))
        env_name_check(review, setting);
    else if (nm_streq(setting->path, "group.task.config.mount.source") ||
             nm_streq(setting->path, "group.task.config.mounts.source"))
        mount_source_check(review, setting);
    else if (nm_streq(setting->path, "group.task.config.cap_add") ||
             nm_streq(setting->path, "group.task.config.cap_drop"))
        capability_check(review, setting);
}

/* ---- the table of values ----------------------------------------------------------- */
struct value_rule {
    enum hcl_severity severity;
    const char *names, *driver, *value, *sibling, *sibling_value, *message;
};

static const struct value_rule value_rules[] = {
#define V(severity, ...) { HCL_##severity, __VA_ARGS__ },
#include "cli/review/values.tbl.h"
#undef V
};

bool review_pattern_matches(const char *pattern, const char *text)
{
    bool is_negated = *pattern == '!', matches;
    struct nm_regex *regex;

    if (!*pattern)
        return true;
    if (nm_regex_new(pattern + is_negated, &regex, NM_UNREAD) < 0)
        abort(); /* The patterns are constants. */
    matches = nm_regex_match(regex, nm_s(text));
    nm_regex_free(regex);
    return matches != is_negated;
}

static bool value_rule_names(const struct value_rule *rule,
                             const struct job_setting *setting)
{
    if (*rule->names == '=')
        return setting->place && setting_is(setting, rule->names + 1);
    if (*rule->names == '/')
        return nm_streq(setting->path, rule->names + 1);
    if (*rule->names == '*')
        return setting->parent && setting_is(setting->parent, rule->names + 1);
    return setting_is(setting, rule->names);
}

static void value_check(struct job_review *review, const struct job_setting *setting)
{
    const char *text = setting->text;

    if (text && setting_is(setting, "artifact.source"))
        text = jobspec_expand_source(review->cli->arena, text);
    for (size_t i = 0; i < NM_COUNT(value_rules); i++) {
        const struct value_rule *rule = &value_rules[i];

        if (!value_rule_names(rule, setting) ||
            !review_pattern_matches(rule->driver,
                                    setting->task ? setting->task->driver : "") ||
            !review_pattern_matches(rule->value, text))
            continue;
        if (review_pattern_matches(rule->sibling_value,
                                   setting_get_context(setting, rule->sibling))) {
            review_report(review, rule->severity, setting, "%s", rule->message);
            return;
        }
    }
}

void review_check_job(struct job_review *review, const struct nm_job *job)
{
    /* Without hints, only errors that stop the command are printed. */
    if (!cli_hints_enabled() && cli_flag(review->cli, "output"))
        return;
    review_list_settings(review, job);
    for (uint32_t i = 0; i < review->settings.n; i++) {
        const struct job_setting *setting = review->settings.v[i];

        if (setting->task && setting->object == setting->task)
            config_check(review, setting, setting->task->driver, setting->task->config);
        if (setting->field && setting->field->sub == &nm_sidecar_task_schema)
            sidecar_check_config(review, setting);
        review_check_combinations(review, setting);
        if (setting->text && setting->field && setting_is(setting, "template.data") &&
            template_check_variables(review, setting)) {
            template_check(review, setting);
            continue;
        }
        if (setting->text || setting->field || nm_has_suffix(setting->name, "_options"))
            value_check(review, setting);
        if (setting->text && setting->task)
            option_check(review, setting);
        if (!setting->text || !setting->field)
            continue;
        effect_check(review, setting);
        if (setting->field->kind == NM_K_DURATION)
            duration_check(review, setting);
        if (setting_is(setting, "periodic.cron") || setting_is(setting, "periodic.crons"))
            cron_check(review, setting);
        if (nm_has_suffix(setting->name, "_signal"))
            signal_check(review, setting);
        if (setting_is(setting, "template.data"))
            template_check(review, setting);
    }
    review_check_names(review);
    review_check_references(review);
}

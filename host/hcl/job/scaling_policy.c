/* SPDX-License-Identifier: Apache-2.0 */
/* Parses scaling policies.
 *
 * A job stores them as they were written: a block is a list of maps, and its label is a
 * member. Clients that send JSON may omit the lists. */
#include "base/text/join.h"
#include "base/text/strings.h"
#include "hcl/hcl.h"
#include "nomad/autoscaler.h"

/* Default interval for evaluating a policy. Polling is needed, because sources of metrics
 * do not report changes. */
#define INTERVAL (10 * NM_SECOND)
#define INTERVAL_MIN (1 * NM_SECOND)
#define COOLDOWN (5 * NM_MINUTE)
#define WINDOW (1 * NM_MINUTE)
#define DRAIN_DEADLINE (15 * NM_MINUTE)
#define IGNORED_MAX 10 /* most settings that one warning names */
#define KEYS_MAX 8

/* The keys that each built-in strategy reads. */
static const struct strategy_keys {
    const char *name;
    bool is_for_tasks;
    const char *keys[KEYS_MAX];
} strategies[] = {
    { "target-value",
      false,
      { "target", "threshold", "max_scale_up", "max_scale_down" } },
    { "threshold",
      false,
      { "lower_bound", "upper_bound", "delta", "percentage", "value",
        "within_bounds_trigger", "max_scale_up", "max_scale_down" } },
    { "fixed-value", false, { "value", "max_scale_up", "max_scale_down" } },
    { "pass-through", false, { "max_scale_up", "max_scale_down" } },
    { "app-sizing-avg", true, { NULL } },
    { "app-sizing-max", true, { NULL } },
    { "app-sizing-percentile", true, { "percentile" } },
};

/* The keys of a target that the autoscaler reads, and their values if these are limited.
 * The plugin of the target checks the other keys. */
static const struct {
    const char *name, *values[5];
} target_keys[] = {
    { "datacenter", { NULL } },
    { "dry-run", { "true", "false" } },
    { "node_class", { NULL } },
    { "node_drain_deadline", { NULL } },
    { "node_drain_ignore_system_jobs", { "true", "false" } },
    { "node_pool", { NULL } },
    { "node_purge", { "true", "false" } },
    { "node_selector_strategy",
      { "least_busy", "empty", "empty_ignore_system", "newest_create_index",
        "oldest_create_index" } },
};

/* Returns the i-th map of a block, which is a list of maps or a single map. Returns NULL
 * if there is none. */
static const struct nm_value *block_get_map(const struct nm_value *value, size_t index)
{
    if (value && value->type == NM_LIST)
        return index < value->n ? value->v[index] : NULL;
    return index ? NULL : value;
}

static const char *block_get_text(const struct nm_value *value, const char *name,
                                  const char *dflt)
{
    const struct nm_value *v = nm_value_get(value, name);

    return v && v->type == NM_STRING && v->len ? v->s : dflt;
}

static int block_get_duration(const struct nm_value *value, const char *name, int64_t *ns,
                              struct nm_error *error)
{
    const struct nm_value *v = nm_value_get(value, name);

    if (!v || v->type == NM_NULL || (v->type == NM_STRING && !v->len))
        return 0;
    if (v->type == NM_INT && v->i >= 0) {
        *ns = v->i;
        return 0;
    }
    if (v->type != NM_STRING || nm_duration_parse(v->s, ns) < 0 || *ns < 0)
        return nm_fail(error, -EINVAL,
                       "%s is not a valid duration, such as \"30s\" or "
                       "\"5m\"",
                       name);
    return 0;
}

/* Reads the member `name`, whose value must be "ignore" or "fail". Does not change *ret
 * if the member is missing. */
static int block_get_on_error(const struct nm_value *value, const char *name, bool *ret,
                              struct nm_error *error)
{
    const char *v = block_get_text(value, name, "");

    if (*v && strcmp(v, "fail") && strcmp(v, "ignore"))
        return nm_fail(error, -EINVAL, "%s must be \"fail\" or \"ignore\", not '%s'",
                       name, v);
    if (*v)
        *ret = !strcmp(v, "fail");
    return 0;
}

static void config_add_text(struct nm_arena *arena, nomad_map *to, const char *key,
                            const struct nm_value *value)
{
    struct nm_buf buffer = { 0 };

    if (value->type == NM_STRING) {
        nm_map_add(arena, to, key, value->s);
        return;
    }
    nm_value_to_json(value, &buffer);
    nm_map_add(arena, to, key, nm_buf_cstr(&buffer));
    nm_buf_done(&buffer);
}

/* Reads a block with a label, like strategy "name" { ... }. Returns the label, or NULL if
 * there is no such block. */
static const char *block_get_labeled(const struct nm_value *value, const char *word,
                                     struct nm_arena *arena, nomad_map *config)
{
    const struct nm_value *s = block_get_map(nm_value_get(value, word), 0), *v;

    if (!s || s->type != NM_MAP || !s->n)
        return NULL;
    v = block_get_map(s->v[0], 0);
    for (size_t i = 0; v && v->type == NM_MAP && i < v->n; i++)
        config_add_text(arena, config, v->k[i], v->v[i]);
    nm_map_normalize(config, NM_K_MAP);
    return nm_arena_str(arena, s->k[0]);
}

/* Rejects the forms of a block of which block_get_labeled() would read only a part. */
static int block_check_labeled(const struct nm_value *value, const char *word,
                               struct nm_error *error)
{
    const struct nm_value *blocks = nm_value_get(value, word);
    const struct nm_value *labels = block_get_map(blocks, 0), *body;

    if (!labels || labels->type != NM_MAP || !labels->n)
        return 0;
    body = block_get_map(labels->v[0], 0);
    if (body && body->type != NM_MAP && body->type != NM_NULL)
        return nm_fail(error, -EINVAL, "the %s block needs a name: %s \"NAME\" { }", word,
                       word);
    if (labels->n > 1 || block_get_map(blocks, 1) || block_get_map(labels->v[0], 1))
        return nm_fail(error, -EINVAL, "only one %s block is allowed", word);
    return 0;
}

/* Rejects unknown members, because they are probably misspelled. */
static int block_check_names(const struct nm_value *value, const char *const *known,
                             size_t count, struct nm_error *error)
{
    for (size_t i = 0; value && value->type == NM_MAP && i < value->n; i++) {
        const char *near;
        size_t k = 0;

        while (k < count && strcmp(known[k], value->k[i]) != 0)
            k++;
        if (k < count)
            continue;
        near = nm_did_you_mean(value->k[i], known, count);
        return nm_fail(error, -EINVAL, "'%s' is not supported%s%s%s", value->k[i],
                       near ? ": did you mean '" : "", nm_s(near), near ? "'?" : "");
    }
    return 0;
}

static int scale_check_read(const char *name, const struct nm_value *value,
                            struct nm_arena *arena, bool fails,
                            struct nomad_scale_check *check, struct nm_error *error)
{
    static const char *const words[] = { "source",   "query", "query_window",
                                         "strategy", "group", "query_window_offset",
                                         "on_error" };
    int r;

    if (!value || value->type != NM_MAP)
        return nm_fail(error, -EINVAL, "it must be a block");
    if (block_check_names(value, words, NM_COUNT(words), error) < 0 ||
        block_check_labeled(value, "strategy", error) < 0)
        return -EINVAL;
    *check = (struct nomad_scale_check){
        .size = sizeof *check,
        .name = nm_arena_str(arena, name),
        .source = nm_arena_str(arena, block_get_text(value, "source", "nomad-apm")),
        .query = nm_arena_str(arena, block_get_text(value, "query", "")),
        .group = nm_arena_str(arena, block_get_text(value, "group", "")),
        .window_ns = WINDOW,
        .fails = fails,
    };
    r = block_get_duration(value, "query_window", &check->window_ns, error);
    if (r == 0)
        r = block_get_duration(value, "query_window_offset", &check->offset_ns, error);
    if (r == 0)
        r = block_get_on_error(value, "on_error", &check->fails, error);
    check->strategy = block_get_labeled(value, "strategy", arena, &check->config);
    return r == 0 && !check->strategy ? nm_fail(error, -EINVAL,
                                                "it contains no strategy "
                                                "block")
                                      : r;
}

/* Rejects an invalid value, and a key that resembles one of the autoscaler. */
static int target_check_setting(const char *key, const char *value,
                                struct nm_arena *arena, struct nm_error *error)
{
    const char *names[NM_COUNT(target_keys)], *near;

    for (size_t i = 0; i < NM_COUNT(target_keys); i++) {
        const char *const *values = target_keys[i].values;
        nomad_strings valid = { 0 };

        names[i] = target_keys[i].name;
        if (!nm_streq(key, names[i]))
            continue;
        for (size_t k = 0; k < NM_COUNT(target_keys[i].values) && values[k]; k++)
            nm_strings_push(arena, &valid, values[k]);
        if (!valid.n || !*value || nm_strings_has(&valid, value))
            return 0;
        return nm_fail(error, -EINVAL, "%s must be one of %s, not '%s'", key,
                       nm_strings_join(arena, &valid, ", "), value);
    }
    near = nm_did_you_mean(key, names, NM_COUNT(names));
    if (near)
        return nm_fail(error, -EINVAL,
                       "'%s' is not supported in the target: did you mean '%s'?", key,
                       near);
    return 0;
}

static int policy_read_target(const struct nm_value *block, struct nm_arena *arena,
                              struct nomad_scale_policy *policy, struct nm_error *reterr)
{
    const nomad_map *config = &policy->target_config;
    const char *deadline;

    if (block_check_labeled(block, "target", reterr) < 0)
        return -EINVAL;
    policy->target = block_get_labeled(block, "target", arena, &policy->target_config);
    for (uint32_t i = 0; i < config->n; i++)
        if (target_check_setting(config->k[i], nm_s(config->v[i]), arena, reterr) < 0)
            return -EINVAL;
    if (nm_streq(nm_s(nm_map_value(&policy->target_config, "dry-run")), "true"))
        return nm_fail(
            reterr, -EINVAL,
            "the target sets dry-run: remove this setting to apply the policy");
    policy->drain_deadline_ns = DRAIN_DEADLINE;
    deadline = nm_map_value(&policy->target_config, "node_drain_deadline");
    if (deadline && (nm_duration_parse(deadline, &policy->drain_deadline_ns) < 0 ||
                     policy->drain_deadline_ns <= 0))
        return nm_fail(reterr, -EINVAL, "node_drain_deadline is not a valid duration");
    return 0;
}

int hcl_scaling_policy_read(const struct nm_value *policy, struct nm_arena *arena,
                            struct nomad_scale_policy *ret, struct nm_error *reterr)
{
    const struct nm_value *m = block_get_map(policy, 0),
                          *checks = nm_value_get(m, "check"), *b;
    static const char *const words[] = {
        "evaluation_interval", "cooldown", "check", "target", "on_check_error",
        "cooldown_on_scale_up"
    };
    bool fails = false;
    int r;

    *ret = (struct nomad_scale_policy){ .size = sizeof *ret,
                                        .interval_ns = INTERVAL,
                                        .cooldown_ns = COOLDOWN };
    ret->checks =
        NM_GET_N(arena, NOMAD_POLICY_CHECKS_MAX, const struct nomad_scale_check *);
    r = block_check_names(m, words, NM_COUNT(words), reterr);
    if (r == 0)
        r = block_get_duration(m, "evaluation_interval", &ret->interval_ns, reterr);
    if (r == 0)
        r = block_get_duration(m, "cooldown", &ret->cooldown_ns, reterr);
    ret->cooldown_up_ns = ret->cooldown_ns;
    if (r == 0)
        r = block_get_duration(m, "cooldown_on_scale_up", &ret->cooldown_up_ns, reterr);
    if (r == 0)
        r = block_get_on_error(m, "on_check_error", &fails, reterr);
    if (r == 0)
        r = policy_read_target(m, arena, ret, reterr);
    ret->interval_ns = NM_MAX(ret->interval_ns, INTERVAL_MIN);
    for (size_t i = 0; r == 0 && (b = block_get_map(checks, i)); i++)
        for (size_t k = 0; r == 0 && b->type == NM_MAP && k < b->n; k++) {
            struct nomad_scale_check *check = NM_GET(arena, struct nomad_scale_check);

            if (ret->check_count == NOMAD_POLICY_CHECKS_MAX)
                return nm_fail(reterr, -EINVAL, "a policy can have at most %d checks",
                               NOMAD_POLICY_CHECKS_MAX);
            r = scale_check_read(b->k[k], block_get_map(b->v[k], 0), arena, fails, check,
                                 reterr);
            if (r < 0)
                return nm_fail(reterr, r, "check \"%s\": %s", b->k[k],
                               nm_arena_str(arena, reterr->what));
            ret->checks[ret->check_count++] = check;
        }
    return r;
}

/* ---- settings without effect ------------------------------------------------------- */
struct ignored_settings {
    struct nm_arena *arena;
    enum hcl_scaled scaled;
    nomad_strings texts;
};

/* `check` is NULL for a setting of the policy itself. */
static void ignored_add(struct ignored_settings *ignored,
                        const struct nomad_scale_check *check, const char *key,
                        const char *reason)
{
    if (ignored->texts.n == IGNORED_MAX)
        return;
    if (check)
        key = nm_arena_printf(ignored->arena, "%.100s in check \"%.100s\"", key,
                              check->name);
    nm_strings_push(ignored->arena, &ignored->texts,
                    nm_arena_printf(ignored->arena, "%.300s (%s)", key, reason));
}

static const struct strategy_keys *strategy_find(const char *name)
{
    for (size_t i = 0; i < NM_COUNT(strategies); i++)
        if (nm_streq(strategies[i].name, name))
            return &strategies[i];
    return NULL;
}

static void check_list_ignored(const struct nomad_scale_check *check,
                               struct ignored_settings *ignored)
{
    const struct strategy_keys *strategy = strategy_find(check->strategy);
    const char *trigger = nm_map_value(&check->config, "within_bounds_trigger");

    for (uint32_t i = 0;
         strategy && i < check->config.n && ignored->texts.n < IGNORED_MAX; i++) {
        const char *key = check->config.k[i];
        const char *near = nm_did_you_mean(key, strategy->keys, KEYS_MAX);

        if (!near)
            ignored_add(ignored, check, key, "the built-in strategy has no such setting");
        else if (!nm_streq(near, key))
            ignored_add(ignored, check, key,
                        nm_arena_printf(ignored->arena, "did you mean %s?", near));
    }
    if (!nm_streq(check->source, "nomad-apm") || ignored->scaled == HCL_SCALED_TASK)
        return;
    if (check->window_ns != WINDOW || check->offset_ns)
        ignored_add(ignored, check,
                    check->offset_ns ? "query_window_offset" : "query_window",
                    "nomad-apm returns only the current value");
    if (nm_streq(check->strategy, "threshold") && trigger && strtod(trigger, NULL) > 1)
        ignored_add(ignored, check, "strategy",
                    "nomad-apm returns one sample, so within_bounds_trigger must be 1");
}

static void target_list_ignored(const struct nomad_scale_policy *policy,
                                struct ignored_settings *ignored)
{
    const nomad_map *config = &policy->target_config;

    if (policy->target && ignored->scaled != HCL_SCALED_MACHINES) {
        ignored_add(ignored, NULL, "target",
                    "a policy in a job applies only to the block that contains it");
        return;
    }
    for (uint32_t i = 0; i < config->n; i++)
        if (nm_has_prefix(config->k[i], "node_filter_"))
            ignored_add(ignored, NULL, config->k[i], "only eligible nodes are measured");
        else if (nm_streq(config->k[i], "node_selector_strategy") &&
                 nm_has_suffix(nm_s(config->v[i]), "_create_index"))
            ignored_add(ignored, NULL, config->k[i],
                        "the nodes with the least work are removed");
}

static void task_list_ignored(const struct nm_value *block,
                              const struct nomad_scale_policy *policy,
                              struct ignored_settings *ignored)
{
    static const char *const keys[] = { "cooldown", "cooldown_on_scale_up",
                                        "on_check_error" };

    for (size_t i = 0; i < NM_COUNT(keys); i++)
        if (nm_value_get(block, keys[i]))
            ignored_add(ignored, NULL, keys[i], "recommendations do not use it");
    for (uint32_t i = 0; i < policy->check_count; i++) {
        const struct nomad_scale_check *check = policy->checks[i];

        if (i + 1 < policy->check_count)
            ignored_add(ignored, check, "strategy", "only the last check applies");
        if (*check->query || !nm_streq(check->source, "nomad-apm"))
            ignored_add(ignored, check, *check->query ? "query" : "source",
                        "the leader measures the task");
    }
}

const char *hcl_scaling_policy_explain(const struct nm_value *policy,
                                       enum hcl_scaled scaled, struct nm_arena *arena)
{
    struct ignored_settings ignored = { arena, scaled, { 0 } };
    struct nomad_scale_policy parsed;
    struct nm_error error = { 0 };

    if (hcl_scaling_policy_read(policy, arena, &parsed, &error) < 0)
        return nm_arena_printf(arena, "has no effect: %s", error.what);
    if (scaled == HCL_SCALED_MACHINES && (!parsed.check_count || !parsed.target))
        return "has no effect: the policy needs a check and a target";
    for (uint32_t i = 0; i < parsed.check_count; i++) {
        const struct strategy_keys *strategy = strategy_find(parsed.checks[i]->strategy);

        if (scaled == HCL_SCALED_TASK && !(strategy && strategy->is_for_tasks))
            return "has no effect: use the strategy app-sizing-avg, app-sizing-max or "
                   "app-sizing-percentile";
        check_list_ignored(parsed.checks[i], &ignored);
    }
    target_list_ignored(&parsed, &ignored);
    if (scaled == HCL_SCALED_TASK)
        task_list_ignored(block_get_map(policy, 0), &parsed, &ignored);
    if (!ignored.texts.n)
        return NULL;
    return nm_arena_printf(arena, "ignores settings: %s",
                           nm_strings_join(arena, &ignored.texts, "; "));
}

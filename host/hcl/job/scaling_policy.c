/* SPDX-License-Identifier: Apache-2.0 */
/* Parses scaling policies.
 *
 * A job stores them as they were written: a block is a list of maps, and its label is a
 * member. Clients that send JSON may omit the lists. */
#include "hcl/hcl.h"
#include "nomad/autoscaler.h"

/* Default interval for evaluating a policy. Polling is needed, because sources of metrics
 * do not report changes. */
#define INTERVAL (10 * NM_SECOND)
#define INTERVAL_MIN (1 * NM_SECOND)
#define COOLDOWN (5 * NM_MINUTE)
#define WINDOW (1 * NM_MINUTE)
#define DRAIN_DEADLINE (15 * NM_MINUTE)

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
    nm_map_add(arena, to, key, nm_arena_strn(arena, (const char *)buffer.p, buffer.n));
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
    if (block_check_names(value, words, NM_COUNT(words), error) < 0)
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

static int policy_read_target(const struct nm_value *block, struct nm_arena *arena,
                              struct nomad_scale_policy *policy, struct nm_error *reterr)
{
    const char *deadline;

    policy->target = block_get_labeled(block, "target", arena, &policy->target_config);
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

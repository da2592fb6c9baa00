/* SPDX-License-Identifier: Apache-2.0 */
/* Checks that a scaling plugin keeps the guarantees of nomad/scaling.h. */
#include "check.h"

#include "plugin/internal.h"

struct answer {
    bool done, ordered;
    struct nm_error e;
    int64_t new_count;
    uint32_t n;
};

static void scaling_on_measured(const struct nm_error *e, uint32_t n,
                                const int64_t *at_ns, const double *values, void *arg)
{
    struct answer *s = arg;

    (void)values;
    s->e = e ? *e : (struct nm_error){ 0 };
    s->n = n;
    s->ordered = true;
    for (uint32_t i = 1; i < n; i++)
        s->ordered = s->ordered && at_ns[i - 1] < at_ns[i];
    s->done = true;
}

static void scaling_on_decided(const struct nm_error *e, int64_t wanted,
                               const char *reason, void *arg)
{
    struct answer *s = arg;

    (void)reason;
    s->e = e ? *e : (struct nm_error){ 0 };
    s->new_count = wanted;
    s->done = true;
}

static void scaling_on_status(const struct nm_error *e,
                              const struct nomad_scale_status *st, void *arg)
{
    struct answer *s = arg;

    s->e = e ? *e : (struct nm_error){ 0 };
    s->new_count = st ? st->count : 0;
    s->done = true;
}

/* Checks that the plugin has returned a result, or an error with a reason. */
static bool scaling_check_answer(const struct answer *s, const char *what)
{
    return report_result(s->done && (!s->e.code || s->e.what[0]), what, "%s",
                         s->done ? "an error without a message" : "no response in time");
}

void check_scaling(struct world *w)
{
    const struct pw_plugin *d = w->plugin->desc;
    const int64_t at = env_now(w->plugins->env);
    const double value = 1;
    const nomad_map none = { 0 };

    for (uint32_t i = 0; i < d->schemes.n; i++) {
        struct answer s = { 0 };

        plugin_scaling_measure(
            w->plugin,
            &(struct nomad_measure){ .size = sizeof(struct nomad_measure),
                                     .source = d->schemes.v[i],
                                     .query = "no such query",
                                     .from_ns = at - NM_MINUTE,
                                     .to_ns = at },
            scaling_on_measured, &s);
        world_wait_until(w, &s.done, 40 * NM_SECOND);
        if (scaling_check_answer(&s, "a source returns samples, or an error message"))
            report_result(s.ordered || s.e.code, "samples are sorted by time",
                          "the samples are in another order");
    }
    for (uint32_t i = 0; i < d->strategies.n; i++) {
        struct answer s = { 0 };

        plugin_scaling_decide(w->plugin,
                              &(struct nomad_decide){ .size = sizeof(struct nomad_decide),
                                                      .strategy = d->strategies.v[i],
                                                      .count = 3,
                                                      .n = 1,
                                                      .at_ns = &at,
                                                      .values = &value },
                              scaling_on_decided, &s);
        world_wait_until(w, &s.done, 40 * NM_SECOND);
        if (scaling_check_answer(
                &s, "a strategy without settings decides, or returns an error message"))
            report_result(s.new_count >= 0, "a count is not negative", "%lld",
                          (long long)s.new_count);
    }
    for (uint32_t i = 0; i < d->targets.n; i++) {
        struct answer s = { 0 };

        plugin_scaling_status(w->plugin, d->targets.v[i], &none, scaling_on_status, &s);
        world_wait_until(w, &s.done, 40 * NM_SECOND);
        scaling_check_answer(&s, "a target returns its size, or an error message");
    }
}

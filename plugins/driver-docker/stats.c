/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the resource usage of a Docker container: one sample of /stats, for cgroup v1 and
 * v2. */
#include <time.h>

#include "docker.h"

static uint64_t json_get_number(const json_t *object, const char *key)
{
    json_t *value = json_object_get(object, key);

    return json_is_real(value) ? (uint64_t)json_real_value(value)
                               : (uint64_t)json_integer_value(value);
}

static void stats_set_memory(const json_t *m, struct nomad_stats *st)
{
    const json_t *s = json_object_get(m, "stats");
    bool v2 =
        json_object_get(s, "inactive_file") && !json_object_get(s, "total_inactive_file");

    st->memory_usage = json_get_number(m, "usage");
    st->memory_max_usage = json_get_number(m, "max_usage");
    st->memory_rss = v2 ? json_get_number(s, "anon") : json_get_number(s, "rss");
    st->memory_cache = v2 ? json_get_number(s, "file") : json_get_number(s, "cache");
    st->memory_swap = json_get_number(s, "swap");
    st->memory_kernel =
        v2 ? json_get_number(s, "kernel_stack") + json_get_number(s, "slab")
           : json_get_number(s, "kernel");
    st->measured |= 1u << NOMAD_M_RSS | 1u << NOMAD_M_CACHE | 1u << NOMAD_M_SWAP |
                    1u << NOMAD_M_USAGE;
    if (!v2)
        st->measured |= 1u << NOMAD_M_MAX_USAGE;
}

int docker_stats(struct nomad_task *task, struct nomad_stats *st)
{
    const struct state *state = task->state;
    struct timespec ts;
    const json_t *cpu, *usage, *throttled;
    struct http_answer answer;
    int r = engine_request_limited(
        task, task->instance, ENGINE_UNTIL_STOP("GET", task), NULL, &answer,
        "/containers/%s/stats?stream=0&one-shot=1", state->container_id);

    if (r < 0)
        return r;
    if (answer.status >= 300 || !answer.json) {
        r = nomad_fail(task, -EIO, "cannot read the statistics of the container: %s",
                       answer.message);
        answer_done(&answer);
        return r;
    }
    clock_gettime(CLOCK_REALTIME, &ts);
    st->at_ns = ts.tv_sec * 1000000000LL + ts.tv_nsec;
    cpu = json_object_get(answer.json, "cpu_stats");
    usage = json_object_get(cpu, "cpu_usage");
    throttled = json_object_get(cpu, "throttling_data");
    st->cpu_ns = json_get_number(usage, "total_usage");
    st->cpu_user_ns = json_get_number(usage, "usage_in_usermode");
    st->cpu_system_ns = json_get_number(usage, "usage_in_kernelmode");
    st->throttled_periods = json_get_number(throttled, "throttled_periods");
    st->throttled_ns = json_get_number(throttled, "throttled_time");
    st->pids_n =
        (uint32_t)json_get_number(json_object_get(answer.json, "pids_stats"), "current");
    st->measured = 1u << NOMAD_M_CPU | 1u << NOMAD_M_CPU_SPLIT | 1u << NOMAD_M_THROTTLED;
    stats_set_memory(json_object_get(answer.json, "memory_stats"), st);
    answer_done(&answer);
    return 0;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes the frames that the agent and a plugin's worker exchange, and
 * defines the schemas of their bodies. */
#include "plugin/protocol.h"

static_assert(sizeof(struct pw_header) == 16, "the header of a frame must have 16 bytes");

#define R(T, m) NOMAD_FIELD(struct T, m)
#define BYTES(T, m)                                                                      \
    {                                                                                    \
        .size = sizeof(struct nomad_field), .name = #m, .offset = offsetof(struct T, m), \
        .kind = NM_K_BYTES                                                               \
    }
#define LIST(T, m, s)                                                                    \
    {                                                                                    \
        .size = sizeof(struct nomad_field), .name = #m, .offset = offsetof(struct T, m), \
        .kind = NOMAD_BLOCKS, .sub = &s##_schema                                         \
    }
#define SUB(T, m, s) NOMAD_FIELD_BLOCK(struct T, m, &s##_schema)
#define ROWS(T, ...)                                                                     \
    static const struct nomad_field T##_rows[] = { __VA_ARGS__ };                        \
    const struct nomad_schema T##_schema = NOMAD_SCHEMA(struct T, T##_rows)

ROWS(pw_error, R(pw_error, code), R(pw_error, where), R(pw_error, what));
ROWS(pw_size, R(pw_size, rows), R(pw_size, cols));
ROWS(pw_init, BYTES(pw_init, config), R(pw_init, data_dir), R(pw_init, node_id),
     R(pw_init, alloc_dir), R(pw_init, allowed_networks));
ROWS(pw_fingerprint, R(pw_fingerprint, attrs), R(pw_fingerprint, health),
     R(pw_fingerprint, description));

ROWS(nomad_resources, R(nomad_resources, cpu_mhz), R(nomad_resources, cores),
     R(nomad_resources, cpuset), R(nomad_resources, memory_bytes),
     R(nomad_resources, memory_max_bytes), R(nomad_resources, node_cpu_mhz),
     R(nomad_resources, cpu_percent), R(nomad_resources, pids_max));
ROWS(nomad_port, R(nomad_port, label), R(nomad_port, value), R(nomad_port, to),
     R(nomad_port, host_ip));
ROWS(nomad_mount, R(nomad_mount, host_path), R(nomad_mount, task_path),
     R(nomad_mount, readonly), R(nomad_mount, propagation),
     R(nomad_mount, selinux_label));
ROWS(nomad_device_file, R(nomad_device_file, host_path), R(nomad_device_file, task_path),
     R(nomad_device_file, permissions));
ROWS(nomad_task_network, R(nomad_task_network, mode), R(nomad_task_network, netns),
     R(nomad_task_network, hostname), R(nomad_task_network, dns_servers),
     R(nomad_task_network, dns_searches), R(nomad_task_network, dns_options),
     R(nomad_task_network, extra_hosts), R(nomad_task_network, deny_metadata),
     R(nomad_task_network, has_metadata));
ROWS(nomad_exit, R(nomad_exit, code), R(nomad_exit, signal), R(nomad_exit, oom),
     R(nomad_exit, error), R(nomad_exit, interrupted));

ROWS(pw_task, R(pw_task, id), R(pw_task, alloc_id), R(pw_task, alloc_name),
     R(pw_task, name), R(pw_task, job_id), R(pw_task, job_name), R(pw_task, group),
     R(pw_task, ns), R(pw_task, node_id), R(pw_task, node_name), R(pw_task, user),
     R(pw_task, alloc_dir), R(pw_task, task_dir), R(pw_task, local_dir),
     R(pw_task, secrets_dir), R(pw_task, shared_dir), R(pw_task, kill_signal),
     R(pw_task, log_dir), R(pw_task, env), R(pw_task, meta), R(pw_task, device_env),
     R(pw_task, updates_local_dir), BYTES(pw_task, config), BYTES(pw_task, state),
     SUB(pw_task, resources, nomad_resources), LIST(pw_task, ports, nomad_port),
     LIST(pw_task, mounts, nomad_mount), LIST(pw_task, devices, nomad_device_file),
     SUB(pw_task, network, nomad_task_network), R(pw_task, kill_timeout),
     R(pw_task, log_files_max), R(pw_task, log_file_bytes), R(pw_task, log_disabled));

#define STATS(X)                                                                         \
    X(at_ns)                                                                             \
    X(cpu_ns)                                                                            \
    X(cpu_user_ns)                                                                       \
    X(cpu_system_ns)                                                                     \
    X(throttled_periods)                                                                 \
    X(throttled_ns)                                                                      \
    X(memory_rss)                                                                        \
    X(memory_cache)                                                                      \
    X(memory_swap)                                                                       \
    X(memory_usage) X(memory_max_usage) X(memory_kernel) X(memory_kernel_max)
#define X(m) R(pw_stats, m),
ROWS(pw_stats, STATS(X) R(pw_stats, measured), R(pw_stats, pids_n));
#undef X

ROWS(pw_field, R(pw_field, kind), R(pw_field, flags), R(pw_field, name), R(pw_field, api),
     R(pw_field, dflt), R(pw_field, doc), SUB(pw_field, sub, pw_schema));
ROWS(pw_schema, R(pw_schema, name), LIST(pw_schema, fields, pw_field));
ROWS(pw_plugin, R(pw_plugin, protocol), R(pw_plugin, kind), R(pw_plugin, abi_major),
     R(pw_plugin, abi_minor), R(pw_plugin, name), R(pw_plugin, version),
     SUB(pw_plugin, config, pw_schema), SUB(pw_plugin, task_config, pw_schema),
     SUB(pw_plugin, task_state, pw_schema), R(pw_plugin, driver_flags),
     R(pw_plugin, isolation), R(pw_plugin, schemes), R(pw_plugin, ops),
     R(pw_plugin, format), R(pw_plugin, lines_max), R(pw_plugin, bytes_max),
     R(pw_plugin, strategies), R(pw_plugin, targets), R(pw_plugin, for_programs));

ROWS(pw_line, R(pw_line, task), R(pw_line, text), R(pw_line, severity));
ROWS(pw_exited, R(pw_exited, task), SUB(pw_exited, exit, nomad_exit));
ROWS(pw_state, R(pw_state, task), BYTES(pw_state, state));
ROWS(pw_mount, R(pw_mount, task), R(pw_mount, path), R(pw_mount, is_read_only));
ROWS(pw_proc, R(pw_proc, task), R(pw_proc, signal), R(pw_proc, pid), R(pw_proc, started),
     R(pw_proc, timeout));
ROWS(pw_external, R(pw_external, node_ids), R(pw_external, alloc_ids),
     R(pw_external, keys), R(pw_external, namespaces), R(pw_external, job_ids),
     R(pw_external, for_jobs), R(pw_external, last_key), R(pw_external, failure));
ROWS(pw_run, R(pw_run, task), R(pw_run, pid), R(pw_run, started), R(pw_run, timeout_ns),
     R(pw_run, exec_id), R(pw_run, command), R(pw_run, tty));
ROWS(pw_spec, R(pw_spec, task), R(pw_spec, command), R(pw_spec, cwd), R(pw_spec, user),
     R(pw_spec, root), R(pw_spec, netns), R(pw_spec, cgroup_v1), R(pw_spec, cgroup_v2),
     R(pw_spec, flags), R(pw_spec, oom_score_adj), R(pw_spec, has_env),
     R(pw_spec, has_cwd), R(pw_spec, has_user), R(pw_spec, has_root),
     R(pw_spec, has_netns), R(pw_spec, has_capabilities), R(pw_spec, args),
     R(pw_spec, env), R(pw_spec, capabilities), R(pw_spec, chroot), R(pw_spec, rlimits),
     LIST(pw_spec, mounts, nomad_mount), R(pw_spec, memory_overhead_bytes),
     R(pw_spec, owned_paths));

const char *pw_type_text(unsigned type)
{
    switch (type) {
#define M(name, number)                                                                  \
    case number:                                                                         \
        return #name;
#include "plugin/messages.tbl.h"
#undef M
    default:
        return type >= PW_TABLE_FIRST && type <= PW_TABLE_LAST ? "CALL" : "?";
    }
}

/* ---- frames ------------------------------------------------------------------------ */
void pw_frame_bytes(struct nm_buf *out, enum pw_type type, uint64_t id, const void *data,
                    size_t size)
{
    struct pw_header header = { .length = (uint32_t)size,
                                .type = (uint16_t)type,
                                .id = id };

    assert(size <= PW_FRAME_MAX);
    nm_buf_put(out, &header, sizeof header);
    nm_buf_put(out, data, size);
}

void pw_frame(struct nm_buf *out, enum pw_type type, uint64_t id,
              const struct nomad_schema *schema, const void *obj)
{
    struct pw_header header = { .type = (uint16_t)type, .id = id };
    size_t at = out->n;

    nm_buf_put(out, &header, sizeof header);
    if (obj)
        nm_msgpack_encode(schema, obj, out);
    header.length = (uint32_t)(out->n - at - sizeof header);
    memcpy(out->p + at, &header, sizeof header);
}

void pw_frame_limit(struct nm_buf *frame, int64_t ns)
{
    struct pw_header header;
    int64_t n = ns / PW_TICK;

    memcpy(&header, frame->p, sizeof header);
    header.limit = (uint16_t)(n > 0 && n <= UINT16_MAX ? n : 0);
    memcpy(frame->p, &header, sizeof header);
}

int64_t pw_next(const void *data, size_t size, struct pw_header *ret,
                const uint8_t **ret_body)
{
    if (size < sizeof *ret)
        return 0;
    memcpy(ret, data, sizeof *ret);
    if (ret->length > PW_FRAME_MAX || pw_type_text(ret->type)[0] == '?')
        return -EBADMSG;
    if (size - sizeof *ret < ret->length)
        return 0;
    *ret_body = (const uint8_t *)data + sizeof *ret;
    return (int64_t)(sizeof *ret + ret->length);
}

int pw_decode(const struct nomad_schema *schema, const void *data, size_t size,
              struct nm_arena *arena, void *ret_obj, struct nm_error *reterr)
{
    void *obj = nm_new_(schema, arena);
    int r = nm_msgpack_decode(schema, obj, data, size, arena, reterr);

    if (r == 0)
        *(void **)ret_obj = obj;
    return r;
}

/* ---- between the SDK's structs and ours -------------------------------------------- */
void pw_stats_pack(struct pw_stats *to, const struct nomad_stats *from)
{
#define X(m) to->m = from->m;
    STATS(X)
#undef X
    to->measured = from->measured;
    to->pids_n = from->pids_n;
}

void pw_stats_unpack(struct nomad_stats *to, const struct pw_stats *from)
{
    to->size = sizeof *to;
#define X(m) to->m = from->m;
    STATS(X)
#undef X
    to->measured = (uint32_t)from->measured;
    to->pids_n = (uint32_t)from->pids_n;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Frames between the agent and a plugin's worker, and their content.
 *
 * A frame is a header of 16 bytes in the machine's byte order, then `length` bytes, which
 * are MessagePack according to a schema. The structs of the SDK have schemas here, so
 * that both sides use the same members. Neither side trusts the other's lengths. */
#ifndef PLUGIN_PROTOCOL_H
#define PLUGIN_PROTOCOL_H

#include "model/model.h"
#include "nomad/discovery.h"
#include "nomad/driver.h"
#include "nomad/fetch.h"
#include "nomad/secrets.h"
#include "nomad/storage.h"

#define PW_FRAME_MAX (32u << 20) /* bytes of one message */
#define PW_CHUNK (64u << 10)     /* bytes of one INPUT or OUTPUT */
#define PW_WINDOW (4 * PW_CHUNK) /* see messages.tbl.h */
#define PW_VERSION 5 /* protocol version: agent and worker must have the same */

/* The setting of all plugins that the host applies, and that the plugin does not see. */
#define PW_INHERIT_SETTING "inherit_environment"

#define PW_TICK (100 * NM_MILLISECOND)

enum pw_type {
#define M(name, number) PW_##name = number,
#include "plugin/messages.tbl.h"
#undef M
    /* the calls of a kind's table (kinds/table.h), in the order of its rows */
    PW_TABLE_FIRST = 256,
    PW_TABLE_LAST = 319
};

struct pw_header {
    uint32_t length;
    uint16_t type;
    uint16_t limit; /* deadline of a request, in units of PW_TICK; 0: none */
    uint64_t id;
};

/* Appends a frame. `obj` NULL means an empty body. */
void pw_frame(struct nm_buf *out, enum pw_type type, uint64_t id,
              const struct nomad_schema *schema, const void *obj);
/* Sets how long the sender waits for the response to a frame. */
void pw_frame_limit(struct nm_buf *frame, int64_t ns);
void pw_frame_bytes(struct nm_buf *out, enum pw_type type, uint64_t id, const void *data,
                    size_t size);
/* Reads the frame at the start of `size` bytes. Returns its whole size and fills *ret and
 * *ret_body; 0 if the frame is incomplete; -EBADMSG if the bytes are no frame. */
int64_t pw_next(const void *data, size_t size, struct pw_header *ret,
                const uint8_t **ret_body);
/* Decodes a body into a new object of the schema. */
int pw_decode(const struct nomad_schema *schema, const void *data, size_t size,
              struct nm_arena *arena, void *ret_obj, struct nm_error *reterr);
#define PW_DECODE(S, p, n, a, ret, e) pw_decode(&S##_schema, (p), (n), (a), (ret), (e))
const char *pw_type_text(unsigned type);

struct pw_error {
    int64_t code;
    const char *where, *what;
};
struct pw_size {
    int64_t rows, cols;
};
struct pw_init {
    nm_bytes config; /* MessagePack of any map */
    const char *data_dir, *node_id, *alloc_dir, *allowed_networks;
};
struct pw_external {
    nomad_strings node_ids, alloc_ids, keys;
    nomad_strings namespaces, job_ids; /* only in a list for jobs */
    bool for_jobs;                     /* in the request for a list */
    /* A long list is sent in parts, in the order of its keys. A response has its last key
     * here if a part follows, and the next request repeats it. Otherwise it is "". */
    const char *last_key;
    const char *failure; /* why the plugin has not listed all objects; "" if it has */
};
struct pw_fingerprint {
    nomad_map attrs;
    int64_t health;
    const char *description;
};
struct pw_task {
    const char *id, *alloc_id, *alloc_name, *name, *job_id, *job_name, *group, *ns;
    const char *node_id, *node_name, *user, *alloc_dir, *task_dir, *local_dir,
        *secrets_dir;
    const char *shared_dir, *kill_signal, *log_dir;
    nomad_strings env;
    nomad_map meta, device_env;
    bool updates_local_dir;
    nm_bytes config; /* MessagePack of any map */
    nm_bytes state;  /* for RECOVER */
    struct nomad_resources *resources;
    nm_list ports, mounts, devices;
    struct nomad_task_network *network;
    nomad_duration kill_timeout;
    int64_t log_files_max, log_file_bytes;
    bool log_disabled;
};
struct pw_stats {
    int64_t at_ns, measured, pids_n;
    uint64_t cpu_ns, cpu_user_ns, cpu_system_ns, throttled_periods, throttled_ns;
    uint64_t memory_rss, memory_cache, memory_swap, memory_usage, memory_max_usage;
    uint64_t memory_kernel, memory_kernel_max;
};

/* The description of a plugin: enough to use and to document it without its code. */
/* The description of a setting without any effect begins with this text. */
#define PLUGIN_IGNORED_DOC "Accepted and ignored"
struct pw_field {
    int64_t kind, flags;
    const char *name, *api, *dflt, *doc;
    struct pw_schema *sub;
};
struct pw_schema {
    const char *name;
    nm_list fields;
};
struct pw_plugin {
    int64_t protocol, kind, abi_major, abi_minor;
    const char *name, *version;
    struct pw_schema *config, *task_config, *task_state;
    int64_t driver_flags, isolation;
    nomad_strings schemes, ops; /* ops: exported functions */
    const char *format;
    int64_t lines_max, bytes_max;      /* log sinks: largest batch */
    nomad_strings strategies, targets; /* scaling; its sources are in `schemes` */
    bool for_programs; /* a bridge for external programs, which does nothing by itself */
};

struct pw_line {
    const char *task, *text;
    int64_t severity;
};
struct pw_exited {
    const char *task;
    struct nomad_exit *exit;
};
struct pw_state {
    const char *task;
    nm_bytes state;
};
struct pw_mount {
    const char *task, *path;
    bool is_read_only;
};
struct pw_proc {
    const char *task, *signal;
    int64_t pid, started;
    nomad_duration timeout;
};
struct pw_run {
    const char *task;
    int64_t pid, started, timeout_ns;
    uint64_t exec_id; /* the request that supplies the input; 0: unknown */
    nomad_strings command;
    bool tty;
};
struct pw_spec {
    const char *task, *command, *cwd, *user, *root, *netns, *cgroup_v1, *cgroup_v2;
    int64_t flags, oom_score_adj, memory_overhead_bytes;
    bool has_env, has_cwd, has_user, has_root, has_netns, has_capabilities;
    nomad_strings args, env, capabilities, owned_paths;
    nomad_map chroot, rlimits;
    nm_list mounts;
};

/* clang-format off */
#define PW_SCHEMAS(X) \
    X(pw_error) X(pw_size) X(pw_init) X(pw_fingerprint) X(nomad_resources) \
    X(nomad_port) X(nomad_mount) X(nomad_device_file) X(nomad_task_network) \
    X(nomad_exit) X(pw_task) X(pw_stats) X(pw_external) \
    X(pw_field) X(pw_schema) X(pw_plugin) \
    X(pw_line) X(pw_exited) X(pw_state) X(pw_mount) X(pw_proc) X(pw_run) X(pw_spec)
/* clang-format on */
#define X(s) extern const struct nomad_schema s##_schema;
PW_SCHEMAS(X)
#undef X

void pw_stats_pack(struct pw_stats *to, const struct nomad_stats *from);
void pw_stats_unpack(struct nomad_stats *to, const struct pw_stats *from);

/* ---- descriptions (plugin_schema.c) ------------------------------------------------ */
#define PW_ROWS_MAX 512          /* fields of one schema of a plugin */
#define PW_OBJECT_MAX (1u << 20) /* bytes of a described struct */
/* Checks a schema that a plugin provides: sizes, kinds, offsets, names and depth. */
int pw_schema_check(const struct nomad_schema *schema, struct nm_error *reterr);
/* Convert a checked schema to a message, and a message to a schema with new offsets. */
struct pw_schema *pw_schema_pack(struct nm_arena *arena,
                                 const struct nomad_schema *schema);
int pw_schema_unpack(struct nm_arena *arena, const struct pw_schema *schema,
                     const struct nomad_schema **ret, struct nm_error *reterr);
/* Decodes a map with a schema, after adding the defaults. `value` NULL: only the
 * defaults. */
int pw_config_decode(const struct nomad_schema *schema, const struct nm_value *value,
                     struct nm_arena *arena, void **ret, struct nm_error *reterr);
/* Also accepts ${...} for a number, Boolean or duration, which then has its default. */
int pw_config_decode_unresolved(const struct nomad_schema *schema,
                                const struct nm_value *value, struct nm_arena *arena,
                                void **ret, struct nm_error *reterr);

#endif

/* SPDX-License-Identifier: Apache-2.0 */
/* Defines struct exec_spec, which describes to nomad-executor how to run a task, and its
 * format on disk.
 *
 * host/plugin fills a struct exec_spec and encodes it; launcher_exec() sends the bytes.
 * The launcher resolves what a static program cannot (user names to IDs, the system call
 * filter to BPF), encodes the struct again and stores it in
 * <data_dir>/executor/<id>/spec. The executor decodes it.
 *
 * The format is a magic line, followed by records (u16 length, key, u32 length, value) in
 * little endian. A list is a repeated key. Numbers are decimal text. Unknown keys are
 * errors, because no limit may be ignored. The keys are the rows of spec.tbl.h. */
#ifndef NM_EXECUTOR_SPEC_H
#define NM_EXECUTOR_SPEC_H

#include "base/base.h"
#include "nomad/driver.h"

#define EXEC_SPEC_BYTES_MAX (4u << 20) /* bytes of the encoded form */
#define EXEC_SPEC_ITEMS_MAX 65536      /* elements of one list */

/* A bit of `flags` that only the host sets: files in `root` stay visible in the folders
 * of `chroot`. Without it, a job cannot replace the program that its driver starts. */
#define EXEC_OWN_FILES_ON_TOP (INT64_C(1) << 32)
/* Another such bit: all of /proc is read-only. Its files belong to root of the node. */
#define EXEC_READ_ONLY_PROC (INT64_C(1) << 33)

/* Initialize it with zeros; only `command` is required. Strings are borrowed; after
 * decoding the arena owns them. */
struct exec_spec {
    /* ---- program ---- */
    const char *command;  /* a path, or a name that is searched in `path` inside root */
    nomad_strings args;   /* without the command */
    nomad_strings env;    /* "A=b"; the complete environment */
    const char *cwd;      /* absolute path inside root; "": "/" */
    nomad_strings search; /* folders inside root that are searched first */
    const char *path; /* folders to search for names without "/"; "": a default PATH */
    /* Folder relative to alloc_dir, or "". A program below it is made executable if
     * necessary. */
    const char *own_dir;
    const char *user; /* name or uid[:gid]; "": that of the executor */

    /* ---- file systems and namespaces ---- */
    int64_t flags;    /* enum nomad_exec_flags */
    const char *root; /* absolute host path that becomes "/"; "": the host's root */
    /* host path -> path below root; shown with an overlay, or read-only (root.c) */
    nomad_map chroot;
    /* Absolute host paths that the task must not see in `chroot` or in `mounts`
     * (isolation/hide.c). Applies only to a task with a `root`. */
    nomad_strings private_paths;
    nomad_blocks mounts;  /* struct nomad_mount */
    nomad_blocks devices; /* struct nomad_device_file */
    const char *netns;    /* path of a network namespace to join, or "" */
    const char *hostname; /* in its own UTS namespace; "": that of the host */
    bool deny_metadata;   /* see isolation/metadata.h */
    /* With deny_metadata: the result of held_ports_name_group(), or "" for no filter. */
    const char *ports_group;

    /* ---- privileges ---- */
    /* "net_bind_service"; empty: none. Ignored if keep_capabilities is set. */
    nomad_strings capabilities;
    bool keep_capabilities; /* do not change capabilities (raw_exec) */
    int64_t oom_score_adj;
    nomad_map rlimits; /* "nofile" -> "1024", "1024:4096" or "unlimited" */

    /* ---- control group ----
     * Its path is <parent>/<name> in each hierarchy of version 1, and
     * <parent>/share.slice/<name>.scope in version 2 (reserve.slice if `cpuset` is set).
     */
    const char *cgroup_parent_v1, *cgroup_parent_v2; /* "": "/nomad", "nomad.slice" */
    const char *cgroup_name; /* "<alloc id>.<task>"; "": no control group */
    /* existing groups to use instead: "memory:/a/b,cpu:/a", or "/a" for all hierarchies
     */
    const char *cgroup_v1;
    const char *cgroup_v2; /* existing group to use instead: path below the mount */
    int64_t cpu_shares;    /* MHz; 0: not set */
    int64_t cpu_quota_us, cpu_period_us; /* hard limit; 0: none */
    const char *cpuset;                  /* "0,2-3"; "": any */
    int64_t memory_bytes;                /* reserved memory */
    int64_t memory_max_bytes;            /* memory limit; 0: memory_bytes */
    int64_t pids_max;                    /* 0: no limit */

    /* ---- output, in <log_dir>/<log_name>.stdout.N and .stderr.N ---- */
    const char *log_dir;  /* relative to alloc_dir; "": discard the output */
    const char *log_name; /* name of the task */
    int64_t log_files_max, log_file_bytes; /* 0: 10 files of 10 MiB */

    const char *stop_signal; /* default signal of a stop command; "": "SIGINT" */

    /* ---- set by the launcher; leave empty ---- */
    const char *alloc_dir; /* absolute path */
    /* The agent is not root: do not follow symbolic links in paths of mounts. */
    bool no_links;
    /* user and group that own the supervisor's folder after the supervisor has read this
     * specification */
    int64_t owner, owner_group;
    bool ids_set; /* uid, gid and groups are valid */
    int64_t uid, gid;
    nomad_strings groups;     /* supplementary groups, decimal */
    const char *home, *login; /* home folder and name of the user */
    const void *seccomp;      /* BPF program: struct sock_filter[] */
    size_t seccomp_n;         /* in bytes */
};

/* Appends the encoded form to *out. */
void exec_spec_encode(const struct exec_spec *spec, struct nm_buf *out);
/* Decodes a specification. The arena owns its strings and lists; no string is NULL.
 * Returns -EINVAL or -E2BIG on failure. */
int exec_spec_decode(const void *data, size_t size, struct nm_arena *arena,
                     struct exec_spec *ret, struct nm_error *reterr);

#endif

/* SPDX-License-Identifier: Apache-2.0 */
/* Interface of storage plugins (CSI, directories of the host, network disks): they create
 * volumes, make them available on a node and mount them.
 *
 *   create --> attach(node) --> stage(node: once) --> publish(per use) --> unpublish -->
 *   unstage --> detach --> remove
 *
 * Normally a plugin is one storage system: volumes refer to it by their plugin_id, and
 * nodes show it as a storage plugin. A plugin with for_tasks instead forwards the calls
 * to storage systems that jobs run as tasks; nomad_volume.store then names the storage
 * system that each call is for.
 *
 * All steps have the same signature, nomad_storage_step. A step must be idempotent: it
 * returns 0 if its result exists already, because the host may not know whether an
 * earlier call has succeeded. Unsupported steps are NULL; only describe, publish and
 * unpublish are required. The controller steps (create to detach in struct nomad_storage)
 * run on a node where the plugin reports NOMAD_CONTROLLER. The other steps run on the
 * node of the task. Calls about one volume never overlap, except a controller step and
 * another step of a plugin with for_tasks. The deadline is 10 minutes, for describe 30 s.
 *
 * The host creates the staging directory and the parent directory of `target`; the plugin
 * creates `target` itself. If something is mounted at `target`, the host does not publish
 * again. After unpublish the host removes `target` if it is empty. */
#ifndef NOMAD_STORAGE_H
#define NOMAD_STORAGE_H

#include "nomad/plugin.h"

#ifdef __cplusplus
extern "C" {
#endif

/* The number of nodes that can use a volume at the same time, and whether they can write.
 * The values are those of the CSI specification. */
enum nomad_volume_access {
    NOMAD_ACCESS_ANY,
    NOMAD_SINGLE_WRITER, /* one node, read and write */
    NOMAD_SINGLE_READER, /* one node, read-only */
    NOMAD_MANY_READERS,  /* many nodes, read-only */
    NOMAD_ONE_WRITER,    /* many nodes, one of them can write */
    NOMAD_MANY_WRITERS   /* many nodes, read and write */
};
struct nomad_volume_use {
    uint32_t size;
    int64_t access;            /* enum nomad_volume_access */
    bool block;                /* a block device instead of a file system */
    const char *fs_type;       /* "ext4"; "": the plugin chooses */
    nomad_strings mount_flags; /* can contain secrets: never print them */
};

/* Places from which a volume can be reached. `segments` maps keys to values, for example
 * "zone" = "a" and "rack" = "1". */
struct nomad_topology {
    uint32_t size;
    nomad_map segments;
};

/* Arguments of a step. Members that a step does not need are 0, "" or empty. */
struct nomad_volume {
    uint32_t size;
    const char *store; /* address of the storage system, "unix:/run/x/csi.sock"; "": the
                        * plugin itself */
    uint64_t parts;    /* describe: NOMAD_CONTROLLER or NOMAD_NODE; 0: all parts */
    const char *id;    /* ID of the volume in the storage system; "" for create */
    const char *name;  /* create, snapshot: name of the new object */
    int64_t bytes_min, bytes_max; /* create, expand, grow: allowed capacity; 0: any */
    nomad_blocks uses;    /* struct nomad_volume_use; several only for create and check */
    nomad_map parameters; /* `parameters` of the volume specification */
    nomad_map context;    /* nomad_volume_state.context that create has returned */
    nomad_map attached;   /* values that attach has returned */
    const struct nomad_secret *secrets; /* JSON object of strings; NULL: none */
    /* create: volume or snapshot to copy; snapshot_remove: snapshot to delete. Both are
     * IDs in the storage system. */
    const char *clone_of, *snapshot;
    nomad_blocks required, preferred; /* create: struct nomad_topology */
    const char *node; /* attach, detach: ID of the node in the storage system */
    const char *staging, *target; /* mount paths as the storage system sees them */
    bool readonly;
    int64_t page_max; /* list, snapshot_list: largest number of results; 0: no limit */
    const char *page; /* list, snapshot_list: token of the page; "": the first page */
};

/* Parts and capabilities of a storage system (struct nomad_store). */
enum nomad_store_can {
    /* supports the steps from create to detach in struct nomad_storage */
    NOMAD_CONTROLLER = 1 << 0,
    /* supports the steps from stage to grow in struct nomad_storage */
    NOMAD_NODE = 1 << 1,
    NOMAD_NEEDS_CONTROLLER = 1 << 2, /* volumes are unusable without a controller */
    NOMAD_NEEDS_TOPOLOGY = 1 << 3,   /* volumes can be reached only from some nodes */
    NOMAD_CAN_CREATE = 1 << 4,       /* create and remove */
    NOMAD_CAN_ATTACH = 1 << 5,       /* attach and detach */
    NOMAD_CAN_ATTACH_READONLY = 1 << 6,
    NOMAD_CAN_LIST = 1 << 7,
    NOMAD_CAN_LIST_NODES = 1 << 8, /* list reports the nodes of each volume */
    NOMAD_CAN_SNAPSHOT = 1 << 9,
    NOMAD_CAN_LIST_SNAPSHOTS = 1 << 10,
    NOMAD_CAN_CLONE = 1 << 11,
    NOMAD_CAN_EXPAND = 1 << 12,
    NOMAD_CAN_CAPACITY = 1 << 13,
    NOMAD_CAN_CONDITION = 1 << 14,
    NOMAD_CAN_GET = 1 << 15,
    NOMAD_CAN_STAGE = 1 << 16, /* volumes must be staged before they are published */
    NOMAD_CAN_GROW = 1 << 17,  /* the node takes part in the expansion of a volume */
    NOMAD_CAN_NODE_STATS = 1 << 18,
    NOMAD_CAN_NODE_CONDITION = 1 << 19
};

/* A storage system as describe reports it. */
struct nomad_store {
    uint32_t size;
    const char *provider, *version; /* "hostpath.csi.k8s.io", "1.2" */
    uint64_t can;                   /* enum nomad_store_can */
    bool healthy;
    const char *health;  /* reason why it is unhealthy; "": none */
    const char *node;    /* ID of this node in the storage system */
    int64_t volumes_max; /* largest number of volumes on this node; 0: no limit */
    nomad_map topology;  /* segments of this node, see struct nomad_topology */
};

/* A volume as it exists in the storage system. */
struct nomad_volume_state {
    uint32_t size;
    const char *id;
    int64_t bytes;                   /* capacity */
    nomad_map context;               /* the host passes it to every later step */
    const char *clone_of, *snapshot; /* volume or snapshot that it was created from */
    nomad_blocks topologies;         /* struct nomad_topology: where it can be reached */
    nomad_strings nodes;             /* IDs of the nodes to which it is attached */
    bool grow;          /* expand: the host must call `grow` on the node afterwards */
    bool damaged;       /* the volume is damaged; `status` names the reason */
    const char *status; /* condition of the volume, one sentence */
};
struct nomad_snapshot {
    uint32_t size;
    const char *id, *volume_id;
    int64_t bytes;   /* size of the snapshot */
    int64_t created; /* time of creation: Unix time in seconds */
    bool ready;      /* volumes can be created from it */
};

/* Receives the results of a step. Pass `ref` to each function; they copy their
 * arguments. */
struct nomad_volume_answer {
    uint32_t size;
    void *ref;
    /* describe: the storage system. */
    void (*store)(void *ref, const struct nomad_store *store);
    /* create, expand, grow, list: a volume. */
    void (*volume)(void *ref, const struct nomad_volume_state *volume);
    /* snapshot, snapshot_list: a snapshot. */
    void (*snapshot)(void *ref, const struct nomad_snapshot *snapshot);
    /* attach: a value for nomad_volume.attached of later steps. */
    void (*attached)(void *ref, const char *key, const char *value);
    /* list, snapshot_list: the token of the next page. */
    void (*next)(void *ref, const char *page);
};

/* Signature of all steps. Returns 0, also if the wanted state exists already, or a
 * negative errno value. */
typedef int nomad_storage_step(struct nomad_instance *instance,
                               const struct nomad_volume *volume,
                               struct nomad_volume_answer *out);

/* Functions of a storage plugin: nomad_plugin.ops. */
struct nomad_storage {
    uint32_t size;
    /* The plugin forwards calls to tasks with a csi_plugin block and is not a storage
     * system itself. Such a plugin declares the fact "storage_protocol". */
    bool for_tasks;
    /* Reports identity, capabilities and health. The host calls it every 30 s. */
    nomad_storage_step *describe;
    nomad_storage_step *create, *remove;
    /* Checks that the volume exists and supports the given uses. */
    nomad_storage_step *check;
    nomad_storage_step *expand;
    nomad_storage_step *list;
    nomad_storage_step *snapshot, *snapshot_remove, *snapshot_list;
    nomad_storage_step *attach, *detach;
    nomad_storage_step *stage, *unstage;
    nomad_storage_step *publish, *unpublish;
    /* Completes an expansion on the node, for example by growing the file system. */
    nomad_storage_step *grow;
};

#ifdef __cplusplus
}
#endif

#endif

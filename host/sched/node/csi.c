/* SPDX-License-Identifier: Apache-2.0 */
/* Checks whether a node can use the CSI volumes that a group requests. The conditions
 * are:
 *
 *  - they exist, and the node runs their plugin, which is healthy and can take these
 *    volumes
 *  - the topology of the volumes includes the node
 *  - their access mode allows to read or write, and no other job holds the only writer
 *    claim; the same job can hold it, because its new allocation gets the volume later
 *
 * The client claims a volume when it starts the allocation, so two jobs can be placed for
 * one volume at the same moment; the second claim then fails. Rules and texts are those
 * of Nomad 2.0.5. */
#include "base/memory/hash.h"
#include "jobspec/admission/governance.h"
#include "jobspec/jobspec.h"
#include "sched/sched.h"
#include "sched/node/volumes.h"

#define MISSING "missing CSI volume(s) "
#define MISSING_BYTES_MAX 4096 /* Each node can get a copy of this reason. */

const char *sched_csi_volume_id(struct nm_arena *arena, const char *alloc_name,
                                const struct nm_volume_request *request)
{
    const char *suffix = request->per_alloc ? strrchr(nm_s(alloc_name), '[') : NULL;

    if (!nm_streq(request->type, "csi"))
        return NULL;
    return suffix ? nm_arena_printf(arena, "%s%s", request->source, suffix)
                  : request->source;
}

/* Returns the volume with the current health of its plugin, or NULL. */
static const struct nm_csi_volume *
csi_volume_get_current(const struct group_request *request, const char *id,
                       struct nm_arena *arena)
{
    const struct nm_csi_volume *volume =
        request->st ? store_csi_volume(request->st, request->job->namespace, id) : NULL;
    struct nm_csi_volume *now;

    if (!volume)
        return NULL;
    now = NM_GET(arena, struct nm_csi_volume);
    /* The stored volume outlives this check, so the copy can share its members. */
    nm_object_assign(&nm_csi_volume_schema, now, volume, arena);
    jobspec_csi_with_plugin(now, store_csi_plugin(request->st, volume->plugin_id), NULL);
    return now;
}

/* ---- volumes in use on the node ---------------------------------------------------- */

/* The numbers of volumes on a node. */
struct volume_counts {
    struct nm_places seen;
    nm_int_map of_namespace; /* by volume_make_share_key() */
    nm_int_map total;        /* by plugin */
    nm_int_map added;        /* by plugin: those of the group that no allocation has */
};

static const char *volume_make_share_key(const struct nm_csi_volume *volume,
                                         struct nm_arena *arena)
{
    return nm_arena_printf(arena, "%s/%s", volume->namespace, volume->plugin_id);
}

static int64_t count_increment(nm_int_map *counts, const char *key,
                               struct nm_arena *arena)
{
    int64_t count = nm_int_map_get(counts, key) + 1;

    nm_int_map_put(arena, counts, key, count);
    return count;
}

/* Counts a volume for its namespace. Returns the new number, or 0 for a known volume. */
static int64_t volume_counts_add(struct volume_counts *counts,
                                 const struct nm_csi_volume *volume,
                                 struct nm_arena *arena)
{
    if (!nm_places_insert(&counts->seen,
                          nm_arena_printf(arena, "%s/%s", volume->namespace, volume->id)))
        return 0;
    return count_increment(&counts->of_namespace, volume_make_share_key(volume, arena),
                           arena);
}

/* Counts the volumes that the allocations of the node use. */
static void node_count_volumes(struct group_request *request, const struct nm_node *node,
                               struct nm_arena *arena, struct volume_counts *counts)
{
    uint32_t slot = view_find_slot(request->v, node->id);
    const struct view_node *view_node =
        slot == VIEW_NONE ? NULL : &request->v->node[slot];

    for (uint32_t i = 0; view_node && i < view_node->n; i++) {
        const struct store_alloc *row = view_node->allocs[i];
        const struct nm_task_group *tg = replacement_awaits_alloc(request, node, row)
                                             ? NULL
                                             : alloc_find_group(request, row);
        const char *name = tg && tg->volumes.n ? store_alloc_open(row)->name : NULL;

        for (uint32_t k = 0; tg && k < tg->volumes.n; k++) {
            const char *id = sched_csi_volume_id(arena, name, tg->volumes.v[k]);
            const struct nm_csi_volume *volume =
                id ? store_csi_volume(request->st, row->namespace, id) : NULL;
            int64_t count = volume ? volume_counts_add(counts, volume, arena) : 0;

            request->volume_work += WORK_INSPECT;
            /* The servers grant no claims beyond the share (rpc_csi_claim.c). */
            if (count && count <= jobspec_node_get_volume_share(node, volume->plugin_id,
                                                                volume->namespace))
                count_increment(&counts->total, volume->plugin_id, arena);
        }
    }
}

/* ---- writer claims ----------------------------------------------------------------- */

static const char *csi_volume_check_writer(struct group_request *request,
                                           const struct nm_csi_volume *volume)
{
    if (jobspec_csi_room_to_write(volume))
        return NULL;
    for (uint32_t i = 0; i < volume->write_claims.n; i++) {
        const struct store_alloc *row =
            store_alloc_record(request->st, volume->write_claims.k[i]);

        if (!row)
            return nm_arena_printf(
                request->arena,
                "CSI volume %s has exhausted its available writer claims and is "
                "claimed by a garbage collected allocation %s; waiting for claim "
                "to be released",
                volume->id, volume->write_claims.k[i]);
        if (!nm_streq(row->namespace, request->job->namespace) ||
            !nm_streq(row->job_id, request->job->id))
            return nm_arena_printf(
                request->arena, "CSI volume %s has exhausted its available writer claims",
                volume->id);
    }
    return NULL;
}

/* ---- the check of a node ----------------------------------------------------------- */

static const char *csi_volume_check_node(struct group_request *request,
                                         const struct nm_node *node,
                                         const struct nm_volume_request *volume_request,
                                         const struct nm_csi_volume *volume,
                                         const struct volume_counts *counts,
                                         struct nm_arena *arena)
{
    const struct nm_csi_info *info =
        nm_dict_get(&node->csi_node_plugins, volume->plugin_id);
    int64_t added = nm_int_map_get(&counts->added, volume->plugin_id);

    if (!info)
        return nm_arena_printf(request->arena, "CSI plugin %s is missing from client %s",
                               volume->plugin_id, node->id);
    if (!info->healthy)
        return nm_arena_printf(request->arena, "CSI plugin %s is unhealthy on client %s",
                               volume->plugin_id, node->id);
    if (!info->node_info ||
        (added && nm_int_map_get(&counts->total, volume->plugin_id) + added >
                      info->node_info->max_volumes))
        return nm_arena_printf(
            request->arena,
            "CSI plugin %s has the maximum number of volumes on client %s",
            volume->plugin_id, node->id);
    if (added &&
        nm_int_map_get(&counts->of_namespace, volume_make_share_key(volume, arena)) >
            jobspec_node_get_volume_share(node, volume->plugin_id, volume->namespace))
        return nm_arena_printf(request->arena,
                               "CSI plugin %s keeps its last volumes on client %s for "
                               "other namespaces; see the client's option "
                               "preemption.namespaces",
                               volume->plugin_id, node->id);
    for (uint32_t i = 0; i < volume->topologies.n; i++) {
        const struct nm_csi_topology *topology = volume->topologies.v[i];

        request->volume_work += WORK_VISIT * (1 + (topology ? topology->segments.n : 0));
    }
    if (!jobspec_csi_reaches(info->node_info->accessible_topology, &volume->topologies))
        return "did not meet topology requirement";
    if (volume_request->read_only)
        return jobspec_csi_readable(volume)
                   ? NULL
                   : nm_arena_printf(request->arena,
                                     "CSI volume %s is unschedulable or has "
                                     "exhausted its available reader claims",
                                     volume->id);
    if (!jobspec_csi_writable(volume))
        return nm_arena_printf(
            request->arena, "CSI volume %s is unschedulable or is read-only", volume->id);
    return csi_volume_check_writer(request, volume);
}

const char *csi_check_node(struct group_request *request, const struct nm_node *node)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct nm_csi_volume **v =
        NM_GET_N(arena, request->tg->volumes.n + 1, const struct nm_csi_volume *);
    _cleanup_(nm_buf_done) struct nm_buf missing = { 0 };
    const char *reason = NULL;
    struct volume_counts counts = { 0 };

    assert(request->st && request->tg->volumes.n);
    for (uint32_t i = 0; i < request->tg->volumes.n; i++) {
        const char *id =
            sched_csi_volume_id(arena, request->alloc_name, request->tg->volumes.v[i]);

        request->volume_work += WORK_INSPECT;
        v[i] = id ? csi_volume_get_current(request, id, arena) : NULL;
        if (id && !v[i] && missing.n < MISSING_BYTES_MAX)
            nm_buf_printf(&missing, "%s%s", missing.n ? ", " : MISSING, id);
    }
    if (missing.n)
        return nm_arena_str(request->arena, nm_buf_cstr(&missing));
    node_count_volumes(request, node, arena, &counts);
    for (uint32_t i = 0; i < request->tg->volumes.n; i++)
        if (v[i] && volume_counts_add(&counts, v[i], arena))
            count_increment(&counts.added, v[i]->plugin_id, arena);
    nm_places_done(&counts.seen);
    for (uint32_t i = 0; i < request->tg->volumes.n && !reason; i++)
        if (v[i])
            reason = csi_volume_check_node(request, node, request->tg->volumes.v[i], v[i],
                                           &counts, arena);
    return reason;
}

void csi_add_missing(struct nm_arena *arena, const char *ns,
                     const struct nm_alloc_metric *metric, nomad_strings *to)
{
    for (uint32_t i = 0; i < metric->constraint_filtered.n; i++) {
        const char *p = metric->constraint_filtered.k[i];

        if (!nm_has_prefix(p, MISSING))
            continue;
        for (p += strlen(MISSING); *p;) {
            size_t n = strcspn(p, ",");

            nm_strings_push(arena, to,
                            nm_arena_printf(arena, "csi-volume:%s:%.*s", ns, (int)n, p));
            p += n;
            p += strspn(p, ", ");
        }
    }
}

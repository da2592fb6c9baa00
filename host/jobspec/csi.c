/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the rules for CSI volumes (csi.h): access modes, claims, validation, and
 * which settings can change.
 *
 * The capabilities of a volume say which modes are possible. The first claim selects the
 * volume's mode for as long as the volume is in use. When the last claim is freed, the
 * mode is cleared. */
#include "jobspec/csi.h"

#include "model/model.h"

#define VOLUME_ID_BYTES_MAX 2048

void jobspec_csi_with_plugin(struct nm_csi_volume *volume,
                             const struct nm_csi_plugin *plugin, struct nm_arena *arena)
{
    if (!plugin) {
        volume->controllers_healthy = volume->nodes_healthy = 0;
        volume->schedulable = false;
        return;
    }
    volume->provider = arena ? nm_arena_str(arena, plugin->provider) : plugin->provider;
    volume->provider_version =
        arena ? nm_arena_str(arena, plugin->version) : plugin->version;
    volume->controller_required = plugin->controller_required;
    volume->controllers_healthy = plugin->controllers_healthy;
    volume->controllers_expected = plugin->controllers_expected;
    volume->nodes_healthy = plugin->nodes_healthy;
    volume->nodes_expected = plugin->nodes_expected;
    volume->schedulable = plugin->nodes_healthy > 0 && (!plugin->controller_required ||
                                                        plugin->controllers_healthy > 0);
}

/* ---- access modes ------------------------------------------------------------------ */

static bool mode_has_single_writer(const char *mode)
{
    return nm_streq(mode, "single-node-writer") ||
           nm_streq(mode, "multi-node-single-writer");
}

static bool mode_allows_writing(const char *mode)
{
    return mode_has_single_writer(mode) || nm_streq(mode, "multi-node-multi-writer");
}

bool jobspec_csi_readable(const struct nm_csi_volume *volume)
{
    return volume->schedulable && nm_time_is_zero(volume->resource_exhausted);
}

bool jobspec_csi_writable(const struct nm_csi_volume *volume)
{
    bool can = mode_allows_writing(volume->access_mode);

    for (uint32_t i = 0;
         nm_empty(volume->access_mode) && !can && i < volume->requested_capabilities.n;
         i++)
        can = mode_allows_writing(
            NM_AT(nm_csi_volume_capability, volume->requested_capabilities, i)
                ->access_mode);
    return can && jobspec_csi_readable(volume);
}

bool jobspec_csi_room_to_read(const struct nm_csi_volume *volume)
{
    if (nm_streq(volume->access_mode, "single-node-reader-only"))
        return volume->read_claims.n == 0;
    if (nm_streq(volume->access_mode, "single-node-writer"))
        return volume->read_claims.n == 0 && volume->write_claims.n == 0;
    return true;
}

bool jobspec_csi_room_to_write(const struct nm_csi_volume *volume)
{
    if (mode_has_single_writer(volume->access_mode))
        return volume->write_claims.n == 0;
    return nm_empty(volume->access_mode) || mode_allows_writing(volume->access_mode);
}

bool jobspec_csi_in_use(const struct nm_csi_volume *volume)
{
    return volume->read_claims.n || volume->write_claims.n;
}

const struct nm_csi_volume_claim *
jobspec_csi_get_claim(const struct nm_csi_volume *volume, uint32_t position)
{
    if (position < volume->read_claims.n)
        return volume->read_claims.v[position];
    position -= volume->read_claims.n;
    return position < volume->write_claims.n ? volume->write_claims.v[position] : NULL;
}

void jobspec_csi_omit_claims(struct nm_csi_volume *volume)
{
    volume->read_allocs = volume->write_allocs = (nm_dict){ 0 };
    volume->read_claims = volume->write_claims = volume->past_claims = (nm_dict){ 0 };
}

const char *jobspec_csi_remote_id(const struct nm_csi_volume *volume)
{
    return nm_empty(volume->external_id) ? volume->id : volume->external_id;
}

/* ---- claims ------------------------------------------------------------------------ */

static void volume_remove_claims(struct nm_csi_volume *volume, const char *alloc)
{
    nm_dict *all[] = { &volume->read_allocs, &volume->write_allocs, &volume->read_claims,
                       &volume->write_claims, &volume->past_claims };

    for (size_t i = 0; i < NM_COUNT(all); i++)
        nm_dict_remove(all[i], alloc);
}

static void volume_store_claim(struct nm_csi_volume *volume, nm_dict *in,
                               const struct nm_csi_volume_claim *claim)
{
    struct nm_arena *arena = nm_arena_of(volume);

    assert(in == &volume->read_claims || in == &volume->write_claims ||
           in == &volume->past_claims);
    nm_dict_put(arena, in, claim->allocation_id,
                NM_COPY(arena, nm_csi_volume_claim, claim));
}

static nm_dict *volume_get_claims(struct nm_csi_volume *volume,
                                  const struct nm_csi_volume_claim *claim)
{
    return claim->mode == CSI_READ ? &volume->read_claims : &volume->write_claims;
}

static void volume_add_claim(struct nm_csi_volume *volume,
                             const struct nm_csi_volume_claim *claim)
{
    struct nm_arena *arena = nm_arena_of(volume);

    volume_remove_claims(volume, claim->allocation_id);
    nm_dict_put(arena,
                claim->mode == CSI_READ ? &volume->read_allocs : &volume->write_allocs,
                claim->allocation_id, NULL);
    volume_store_claim(volume, volume_get_claims(volume, claim), claim);
    assert(jobspec_csi_in_use(volume));
    if (nm_empty(volume->attachment_mode))
        volume->attachment_mode = nm_arena_str(arena, claim->attachment_mode);
    if (nm_empty(volume->access_mode))
        volume->access_mode = nm_arena_str(arena, claim->access_mode);
}

/* Returns true if the mode of `claim` does not allow `other` at the same time. */
static bool claim_excludes(const struct nm_csi_volume_claim *claim,
                           const struct nm_csi_volume_claim *other)
{
    return nm_has_prefix(nm_s(claim->access_mode), "single-node-") ||
           (other->mode == CSI_WRITE &&
            !nm_streq(claim->access_mode, "multi-node-multi-writer") &&
            claim->mode == CSI_WRITE);
}

/* Returns true if the claim is from a snapshot, and the volume went to another allocation
 * after that snapshot was saved. */
static bool claim_is_superseded(const struct nm_csi_volume *volume,
                                const struct nm_csi_volume_claim *claim)
{
    const struct nm_csi_volume_claim *other;

    for (uint32_t i = 0; (other = jobspec_csi_get_claim(volume, i)); i++)
        if (other->recovery_index > claim->recovery_index &&
            (claim_excludes(claim, other) || claim_excludes(other, claim)))
            return true;
    return false;
}

static int volume_take_claim(struct nm_csi_volume *volume,
                             const struct nm_csi_volume_claim *claim, bool known,
                             struct nm_error *error)
{
    const struct nm_csi_volume_claim *stored =
        nm_dict_get(volume_get_claims(volume, claim), claim->allocation_id);
    bool read = claim->mode == CSI_READ;

    if (!nm_empty(volume->attachment_mode) && !nm_empty(claim->attachment_mode) &&
        !nm_streq(volume->attachment_mode, claim->attachment_mode))
        return nm_fail(error, NM_EVALIDATION,
                       "cannot change attachment mode of claimed volume");
    if (stored)
        return claim_is_superseded(volume, stored)
                   ? nm_fail(error, NM_EVALIDATION, JOBSPEC_CSI_SAYS_TAKEN)
                   : 0;
    if (!known)
        return nm_fail(error, -ENOENT, "Unknown allocation");
    if (read ? !jobspec_csi_readable(volume) : !jobspec_csi_writable(volume))
        return nm_fail(error, NM_EVALIDATION, "volume is currently unschedulable");
    if (read ? !jobspec_csi_room_to_read(volume) : !jobspec_csi_room_to_write(volume))
        return nm_fail(error, NM_EVALIDATION, JOBSPEC_CSI_SAYS_TAKEN);
    volume_add_claim(volume, claim);
    return 0;
}

int jobspec_csi_claim(struct nm_csi_volume *volume,
                      const struct nm_csi_volume_claim *claim, bool known,
                      struct nm_error *error)
{
    if (claim->recovery_index) {
        volume_add_claim(volume, claim);
        return 0;
    }
    if (claim->state == CSI_TAKEN &&
        (claim->mode == CSI_READ || claim->mode == CSI_WRITE))
        return volume_take_claim(volume, claim, known, error);
    if (claim->state != CSI_FREE) {
        volume_store_claim(volume, &volume->past_claims, claim);
        return 0;
    }
    volume_remove_claims(volume, claim->allocation_id);
    if (!jobspec_csi_in_use(volume) && volume->past_claims.n == 0)
        volume->access_mode = volume->attachment_mode = "";
    return 0;
}

/* ---- registration ------------------------------------------------------------------ */

static bool topologies_lack_segments(const nm_list *topologies)
{
    for (uint32_t i = 0; i < topologies->n; i++) {
        const struct nm_csi_topology *topology = topologies->v[i];

        if (topology && topology->segments.n == 0)
            return true;
    }
    return false;
}

int jobspec_csi_volume_check(const struct nm_csi_volume *volume, struct nm_arena *arena,
                             struct nm_error *error)
{
    const struct nm_csi_topology_request *request = volume->requested_topologies;
    size_t id_length = strlen(nm_s(volume->id));
    const struct {
        bool wrong;
        const char *text;
    } rows[] = {
        { nm_empty(volume->id), "missing volume id" },
        /* The operator must be able to copy the ID from a list into a URL. */
        { id_length > VOLUME_ID_BYTES_MAX, "volume id is longer than 2048 bytes" },
        { !nm_utf8_valid(nm_s(volume->id), id_length), "volume id is not valid UTF-8" },
        { nm_empty(volume->plugin_id), "missing plugin id" },
        { nm_empty(volume->namespace), "missing namespace" },
        { !nm_empty(volume->snapshot_id) && !nm_empty(volume->clone_id),
          "only one of snapshot_id and clone_id is allowed" },
        { volume->requested_capabilities.n == 0,
          "must include at least one capability block" },
        { request && topologies_lack_segments(&request->required),
          "required topology is missing segments field" },
        { request && topologies_lack_segments(&request->preferred),
          "preferred topology is missing segments field" },
    };
    const char *all = "";

    for (size_t i = 0; i < NM_COUNT(rows); i++)
        if (rows[i].wrong)
            all = nm_arena_printf(arena, "%s%s%s", all, *all ? ", " : "", rows[i].text);
    return *all ? nm_fail(error, NM_EVALIDATION, "validation: %s", all) : 0;
}

static bool capabilities_include_mode(const nm_list *l,
                                      const struct nm_csi_volume *in_use)
{
    for (uint32_t i = 0; i < l->n; i++) {
        const struct nm_csi_volume_capability *capability = l->v[i];

        if (nm_streq(capability->access_mode, in_use->access_mode) &&
            nm_streq(capability->attachment_mode, in_use->attachment_mode))
            return true;
    }
    return false;
}

static bool topologies_are_equal(const struct nm_csi_topology_request *left,
                                 const struct nm_csi_topology_request *right)
{
    return left && right ? nm_equal(&nm_csi_topology_request_schema, left, right)
                         : left == right;
}

bool jobspec_csi_mount_options_are_equal(const struct nm_csi_mount_options *left,
                                         const struct nm_csi_mount_options *right)
{
    static const struct nm_csi_mount_options none = { .fs_type = "" };

    return nm_equal(&nm_csi_mount_options_schema, left ? left : &none,
                    right ? right : &none);
}

static bool text_would_change(const char *old, const char *wanted)
{
    return !nm_empty(wanted) && !nm_streq(old, wanted);
}

int jobspec_csi_volume_merge(struct nm_csi_volume *volume, const struct nm_csi_volume *w,
                             struct nm_arena *arena, struct nm_error *error)
{
    bool decided = !nm_empty(volume->access_mode) || !nm_empty(volume->attachment_mode);
    const struct {
        bool wrong;
        const char *text;
    } rows[] = {
        { text_would_change(volume->name, w->name), "volume name cannot be updated" },
        { text_would_change(volume->external_id, w->external_id),
          "volume external ID cannot be updated" },
        { !nm_streq(volume->plugin_id, w->plugin_id),
          "volume plugin ID cannot be updated" },
        { text_would_change(volume->clone_id, w->clone_id),
          "volume clone ID cannot be updated" },
        { text_would_change(volume->snapshot_id, w->snapshot_id),
          "volume snapshot ID cannot be updated" },
        { decided && !capabilities_include_mode(&w->requested_capabilities, volume),
          "volume requested capabilities update was not compatible with existing "
          "capability in use" },
        { volume->topologies.n && !topologies_are_equal(volume->requested_topologies,
                                                        w->requested_topologies),
          "volume topology request update was not compatible with existing topology" },
        { jobspec_csi_in_use(volume) && !jobspec_csi_mount_options_are_equal(
                                            volume->mount_options, w->mount_options),
          "can not update mount options while volume is in use" },
        { w->parameters.n && !nm_maps_equal(&volume->parameters, &w->parameters),
          "volume parameters cannot be updated" },
    };
    nomad_strings wrong = { 0 };

    for (size_t i = 0; i < NM_COUNT(rows); i++)
        if (rows[i].wrong)
            nm_strings_push(arena, &wrong, rows[i].text);
    if (wrong.n)
        return nm_fail(error, NM_EVALIDATION, "%s", nm_multierror(arena, &wrong));
    volume->requested_capabilities = w->requested_capabilities;
    if (!jobspec_csi_in_use(volume))
        volume->mount_options = w->mount_options;
    volume->secrets = w->secrets;
    if (w->context.n)
        volume->context = w->context;
    return 0;
}

static bool topology_is_within(const struct nm_csi_topology *node,
                               const struct nm_csi_topology *area)
{
    for (uint32_t i = 0; i < area->segments.n; i++)
        if (!nm_streq(nm_map_value(&node->segments, area->segments.k[i]),
                      area->segments.v[i]))
            return false;
    return true;
}

bool jobspec_csi_reaches(const struct nm_csi_topology *node, const nm_list *volume)
{
    for (uint32_t i = 0; node && i < volume->n; i++) {
        const struct nm_csi_topology *topology = volume->v[i];

        if (topology && topology_is_within(node, topology))
            return true;
    }
    return volume->n == 0;
}

/* ---- API responses ----------------------------------------------------------------- */

struct nm_csi_volume *jobspec_csi_volume_shown(struct nm_arena *arena,
                                               const struct nm_csi_volume *from)
{
    struct nm_csi_volume *volume = NM_SHALLOW(arena, nm_csi_volume, from);
    const struct nm_csi_mount_options *options = volume->mount_options;
    nomad_map *maps[] = { &volume->parameters, &volume->context };
    nm_dict *allocs[] = { &volume->read_allocs, &volume->write_allocs };

    volume->secrets = (nomad_map){ 0 };
    volume->mount_options = NM_NEW(arena, nm_csi_mount_options);
    volume->mount_options->fs_type = options ? options->fs_type : "";
    if (options && options->mount_flags.n)
        nm_strings_push(arena, &volume->mount_options->mount_flags, "[REDACTED]");
    for (size_t i = 0; i < NM_COUNT(maps); i++)
        if (!maps[i]->k)
            *maps[i] = (nomad_map){ .k = NM_GET(arena, const char *),
                                    .v = NM_GET(arena, const char *) };
    for (size_t i = 0; i < NM_COUNT(allocs);
         i++) /* the ids only, without the allocations */
        *allocs[i] = (nm_dict){ allocs[i]->n,
                                allocs[i]->k ? allocs[i]->k : NM_GET(arena, const char *),
                                NM_GET_N(arena, allocs[i]->n + 1, void *) };
    if (!volume->topologies.v)
        volume->topologies.v = NM_GET(arena, void *);
    if (!volume->allocations.v)
        volume->allocations.v = NM_GET(arena, void *);
    return volume;
}

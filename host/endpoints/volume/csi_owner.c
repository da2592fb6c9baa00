/* SPDX-License-Identifier: Apache-2.0 */
/* Checks to which namespace the storage in a request belongs: see csi_owner.h. */
#include "endpoints/volume/csi_owner.h"

#include <strings.h>

#include "acl/acl.h"
#include "endpoints/volume/csi_options.h"

#define SNAPSHOT_PAGES_MAX 1000
#define PREFIX_DIGEST_BYTES 5
#define NAME_CHARACTERS                                                                  \
    "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.[]"

typedef bool volume_match_fn(const struct nm_csi_volume *volume, const char *text);

static bool volume_has_name(const struct nm_csi_volume *volume, const char *name)
{
    return nm_streq(volume->name, name);
}

/* Returns true if a text such as "server#share#name" has this part, in any case. */
static bool text_has_name(const char *text, const char *name)
{
    while (*(text += strcspn(text, NAME_CHARACTERS))) {
        size_t length = strspn(text, NAME_CHARACTERS);

        if (!strncasecmp(text, name, length) && !name[length])
            return true;
        text += length;
    }
    return false;
}

/* Returns true if the storage of the volume can have this name. The name of a registered
 * volume is arbitrary: only its ID or its context locates the data. */
static bool volume_mentions_name(const struct nm_csi_volume *volume, const char *name)
{
    for (uint32_t i = 0; i < volume->context.n; i++)
        if (text_has_name(nm_s(volume->context.v[i]), name))
            return true;
    return nm_strcaseeq(nm_s(volume->name), name) ||
           text_has_name(jobspec_csi_remote_id(volume), name);
}

static bool volume_has_remote_id(const struct nm_csi_volume *volume, const char *id)
{
    return nm_streq(jobspec_csi_remote_id(volume), id);
}

/* Returns true if a volume of the plugin matches. */
static bool namespace_has_volume(struct endpoint_call *call, const char *namespace,
                                 const char *plugin, volume_match_fn *matches,
                                 const char *text)
{
    struct store_iter volumes = store_scan(
        endpoint_store(call), STORE_CSI_VOLUMES_BY_PLUGIN, 2, plugin, namespace, NULL);
    const struct nm_csi_volume *volume;

    while ((volume = store_next(&volumes)) != NULL)
        if (matches(volume, text))
            return true;
    return false;
}

/* Does the same for all namespaces whose volumes the caller cannot write. */
static bool others_have_volume(struct endpoint_call *call, const char *plugin,
                               volume_match_fn *matches, const char *text)
{
    struct store_iter namespaces = store_namespaces(endpoint_store(call), NULL);
    const struct nm_namespace *namespace;

    while ((namespace = store_next(&namespaces)) != NULL)
        if (!endpoint_may(call, namespace->name, ACL_BIT(ACL_NS_CSI_WRITE_VOLUME)) &&
            namespace_has_volume(call, namespace->name, plugin, matches, text))
            return true;
    return false;
}

static bool others_share_storage(struct endpoint_call *call,
                                 const struct nm_csi_volume *volume)
{
    return others_have_volume(call, volume->plugin_id, volume_has_remote_id,
                              jobspec_csi_remote_id(volume));
}

/* A caller who can run a storage plugin already receives the requests for all volumes. */
static bool caller_may_run_plugins(struct endpoint_call *call, const char *namespace)
{
    return endpoint_may(call, namespace, ACL_BIT(ACL_NS_CSI_REGISTER_PLUGIN));
}

/* Returns true if the cluster has a namespace in which the caller lacks this right. The
 * operator cannot delete "default", so this namespace counts only if it is in use. */
static bool caller_has_neighbors(struct endpoint_call *call, const struct acl_need *need)
{
    const struct store *store = endpoint_store(call);
    struct store_iter namespaces = store_namespaces(store, NULL);
    struct store_iter jobs = store_jobs(store, "default", NULL);
    struct store_iter volumes =
        store_scan(store, STORE_BY_CSI_VOLUMES, 1, "default", NULL, NULL);
    bool default_is_used = store_next(&jobs) || store_next(&volumes);
    const struct nm_namespace *namespace;

    while ((namespace = store_next(&namespaces)) != NULL)
        if ((default_is_used || !nm_streq(namespace->name, "default")) &&
            !acl_meets_need(call->caller.acl, need, namespace->name))
            return true;
    return false;
}

static bool caller_manages_storage(struct endpoint_call *call, const char *namespace)
{
    return caller_may_run_plugins(call, namespace) ||
           !caller_has_neighbors(call, acl_need_find("CSI_WRITE"));
}

/* The prefix has a fixed length, so that no two namespaces can form the same name. Its
 * characters are valid in a DNS label, as some storage systems require. */
static const char *namespace_get_prefix(struct nm_arena *arena, const char *namespace)
{
    char digits[2 * PREFIX_DIGEST_BYTES + 1];
    uint8_t digest[64];

    nm_digest(NM_SHA256, namespace, strlen(namespace), digest);
    nm_hex(digest, PREFIX_DIGEST_BYTES, digits);
    return nm_arena_printf(arena, "ns%s-", digits);
}

const char *csi_owner_get_storage_name(struct endpoint_call *call, const char *namespace,
                                       const char *name)
{
    if (nm_empty(name) || caller_manages_storage(call, namespace))
        return name;
    return nm_arena_printf(call->arena, "%s%s",
                           namespace_get_prefix(call->arena, namespace), name);
}

bool csi_owner_may_drop_claims(struct endpoint_call *call)
{
    return caller_manages_storage(call, endpoint_ns(call));
}

static bool cluster_can_have_teams(struct endpoint_call *call)
{
    struct store_iter namespaces = store_namespaces(endpoint_store(call), NULL);

    (void)store_next(&namespaces); /* "default" always exists. */
    return server_get_options(call->server)->acl_enabled && store_next(&namespaces);
}

void csi_owner_warn_of_name(struct endpoint_call *call,
                            const struct nm_csi_volume *volume)
{
    const char *prefix = namespace_get_prefix(call->arena, volume->namespace);
    const char *name = volume->name, *text = NULL;

    if (nm_empty(name) || !cluster_can_have_teams(call))
        return;
    if (!caller_manages_storage(call, volume->namespace))
        text = nm_arena_printf(
            call->arena,
            "The storage has the name \"%s%s\". If you expect the data of earlier "
            "storage named \"%s\", an operator must register that storage instead.",
            prefix, name, name);
    else if (!nm_has_prefix(name, prefix))
        text = nm_arena_printf(
            call->arena,
            "The storage has the name \"%s\". If you expect the data of storage that a "
            "team's token has created, deregister this volume, and create it with such "
            "a token, or with name = \"%s%s\".",
            name, prefix, name);
    if (text)
        nm_strings_push(call->arena, &call->warnings, text);
}

void csi_owner_filter_list(struct endpoint_call *call, const char *plugin,
                           nm_list *entries, size_t id_offset)
{
    struct store_iter volumes = store_scan(
        endpoint_store(call), STORE_CSI_VOLUMES_BY_PLUGIN, 1, plugin, NULL, NULL);
    _cleanup_(nm_places_done) struct nm_places ids = { 0 };
    const struct acl_need *need = acl_need_find("CSI_LIST");
    const struct nm_csi_volume *volume;
    nm_list visible = { 0 };

    if (caller_manages_storage(call, endpoint_ns(call)) ||
        !caller_has_neighbors(call, need))
        return;
    while ((volume = store_next(&volumes)) != NULL)
        if (acl_meets_need(call->caller.acl, need, volume->namespace))
            nm_places_insert(&ids, jobspec_csi_remote_id(volume));
    for (uint32_t i = 0; i < entries->n; i++) {
        char *entry = entries->v[i];
        const char **id = entry ? (void *)(entry + id_offset) : NULL;

        if (id && nm_places_get(&ids, nm_s(*id)) != NM_NOWHERE)
            nm_list_push(call->arena, &visible, entry);
    }
    *entries = visible;
}

static int owner_refuse(const char *action, const char *plugin, struct nm_error *reterr)
{
    return nm_fail_http(reterr, 403,
                        "%s needs the capability csi-register-plugin, because it can "
                        "reach other storage of the plugin \"%s\"",
                        action, plugin);
}

static int owner_refuse_sharing(const struct nm_csi_volume *volume,
                                struct nm_error *reterr)
{
    return nm_fail_http(reterr, 403,
                        "another namespace uses the storage of the volume \"%s\": choose "
                        "another name. Sharing needs the capability csi-write-volume in "
                        "both namespaces",
                        volume->id);
}

int csi_owner_check_unshared(struct endpoint_call *call,
                             const struct nm_csi_volume *volume, const char *action,
                             struct nm_error *reterr)
{
    if (caller_manages_storage(call, volume->namespace) ||
        !others_share_storage(call, volume))
        return 0;
    return nm_fail_http(reterr, 403,
                        "another namespace uses the storage of the volume \"%s\", so %s "
                        "needs the capability csi-write-volume in both namespaces",
                        volume->id, action);
}

/* ---- secrets ----------------------------------------------------------------------- */
static bool map_has_pair(const nomad_map *map, const char *name, const char *value)
{
    const char *found = nm_map_value(map, name);

    return found && nm_streq(found, value);
}

/* Returns true if each secret is a credential, or is among the approved ones. */
static bool secrets_are_approved(const nomad_map *secrets, const nomad_map *approved)
{
    for (uint32_t i = 0; i < secrets->n; i++)
        if (!csi_secret_is_credential(secrets->k[i], nm_s(secrets->v[i])) &&
            !map_has_pair(approved, secrets->k[i], secrets->v[i]))
            return false;
    return true;
}

int csi_owner_check_secrets(struct endpoint_call *call, const char *namespace,
                            const char *plugin, const nomad_map *secrets,
                            struct nm_error *reterr)
{
    struct store_iter volumes = store_scan(
        endpoint_store(call), STORE_CSI_VOLUMES_BY_PLUGIN, 2, plugin, namespace, NULL);
    const struct nm_csi_volume *volume;

    if (secrets_are_approved(secrets, &(nomad_map){ 0 }) ||
        caller_manages_storage(call, namespace))
        return 0;
    while ((volume = store_next(&volumes)) != NULL)
        if (secrets_are_approved(secrets, &volume->secrets))
            return 0;
    return owner_refuse("using secrets that no volume of this namespace has", plugin,
                        reterr);
}

/* ---- volumes ----------------------------------------------------------------------- */
static nomad_strings volume_get_flags(const struct nm_csi_volume *volume)
{
    return volume->mount_options ? volume->mount_options->mount_flags
                                 : (nomad_strings){ 0 };
}

/* Returns the type of the file system if it needs an approval, and otherwise "". */
static const char *volume_get_unknown_fs_type(const struct nm_csi_volume *volume)
{
    const char *type = volume->mount_options ? volume->mount_options->fs_type : "";

    return csi_fs_type_is_storage(type) ? "" : type;
}

static bool volume_flags_only_tune(const struct nm_csi_volume *volume)
{
    nomad_strings flags = volume_get_flags(volume);

    for (uint32_t i = 0; i < flags.n; i++)
        if (!csi_flags_only_tune(flags.v[i]))
            return false;
    return true;
}

static bool volume_options_only_tune(const struct nm_csi_volume *volume)
{
    for (uint32_t i = 0; i < volume->parameters.n; i++)
        if (!csi_parameter_only_tunes(volume->parameters.k[i]))
            return false;
    return volume_flags_only_tune(volume) && nm_empty(volume_get_unknown_fs_type(volume));
}

static bool volumes_have_same_flags(const struct nm_csi_volume *left,
                                    const struct nm_csi_volume *right)
{
    nomad_strings flags = volume_get_flags(left), others = volume_get_flags(right);

    if (flags.n != others.n)
        return false;
    for (uint32_t i = 0; i < flags.n; i++)
        if (!nm_streq(flags.v[i], others.v[i]))
            return false;
    return true;
}

static bool volumes_have_same_options(const struct nm_csi_volume *left,
                                      const struct nm_csi_volume *right)
{
    return volumes_have_same_flags(left, right) &&
           nm_streq(volume_get_unknown_fs_type(left),
                    volume_get_unknown_fs_type(right)) &&
           nm_maps_equal(&left->parameters, &right->parameters);
}

/* Returns true if the namespace has this storage, and shares it with no others. The
 * source of a copy must have no flag such as "subvol": the team could create another
 * volume with the name of the copy, and see all data without the flag. */
static bool namespace_owns_storage(struct endpoint_call *call, const char *namespace,
                                   const char *plugin, const char *id, bool is_copied)
{
    struct store_iter volumes = store_scan(
        endpoint_store(call), STORE_CSI_VOLUMES_BY_PLUGIN, 2, plugin, namespace, NULL);
    const struct nm_csi_volume *source;

    while ((source = store_next(&volumes)) != NULL)
        if (volume_has_remote_id(source, id) &&
            (!is_copied || volume_flags_only_tune(source)))
            return !others_share_storage(call, source);
    return false;
}

/* An operator approves options for a namespace by creating one volume with them. */
static bool namespace_uses_options(struct endpoint_call *call,
                                   const struct nm_csi_volume *volume)
{
    struct store_iter volumes =
        store_scan(endpoint_store(call), STORE_CSI_VOLUMES_BY_PLUGIN, 2,
                   volume->plugin_id, volume->namespace, NULL);
    const struct nm_csi_volume *other;

    while ((other = store_next(&volumes)) != NULL)
        if (volumes_have_same_options(volume, other))
            return true;
    return false;
}

/* Checks the name of a new volume or snapshot. Plugins copy it into paths, and into IDs
 * that they later split at characters such as '#'. SMB ignores a dot at its end. */
static int name_check(struct endpoint_call *call, const struct nm_csi_volume *volume,
                      const char *name, struct nm_error *reterr)
{
    const char *plugin = volume->plugin_id;

    if (name[strspn(name, NAME_CHARACTERS)] || *name == '.' || *name == '-' ||
        nm_has_suffix(name, "."))
        return owner_refuse("choose another name, of letters and digits with \"-_.[]\" "
                            "between them: this name",
                            plugin, reterr);
    /* An operator can have registered this storage in another namespace. */
    name = csi_owner_get_storage_name(call, volume->namespace, name);
    if (*name && others_have_volume(call, plugin, volume_mentions_name, name))
        return owner_refuse(
            "choose another name: one that occurs in a volume of another namespace",
            plugin, reterr);
    return 0;
}

static bool volumes_have_same_limits(const struct nm_csi_volume *left,
                                     const struct nm_csi_volume *right)
{
    const nm_list *modes = &left->requested_capabilities;

    if (modes->n != right->requested_capabilities.n)
        return false;
    for (uint32_t i = 0; i < modes->n; i++)
        if (!nm_equal(&nm_csi_volume_capability_schema, modes->v[i],
                      right->requested_capabilities.v[i]))
            return false;
    return left->requested_capacity_min == right->requested_capacity_min &&
           left->requested_capacity_max == right->requested_capacity_max &&
           jobspec_csi_mount_options_are_equal(left->mount_options, right->mount_options);
}

static bool volume_allows_block_device(const struct nm_csi_volume *volume)
{
    const nm_list *modes = &volume->requested_capabilities;

    for (uint32_t i = 0; i < modes->n; i++)
        if (modes->v[i] &&
            nm_streq(nm_s(NM_AT(nm_csi_volume_capability, *modes, i)->attachment_mode),
                     "block-device"))
            return true;
    return false;
}

static int volume_check_change(struct endpoint_call *call,
                               const struct nm_csi_volume *stored,
                               const struct nm_csi_volume *volume,
                               struct nm_error *reterr)
{
    if (!nm_maps_equal(&stored->context, &volume->context))
        return owner_refuse("changing the context of a volume", volume->plugin_id,
                            reterr);
    /* Without a flag such as "subvol", a volume can show more of the storage. */
    if (!volume_flags_only_tune(stored) && !volumes_have_same_flags(stored, volume))
        return owner_refuse("changing these mount_options", volume->plugin_id, reterr);
    if (!volume_flags_only_tune(stored) && !volume_allows_block_device(stored) &&
        volume_allows_block_device(volume))
        return owner_refuse(
            "using this volume as a block device, without its mount_flags,",
            volume->plugin_id, reterr);
    for (uint32_t i = 0; i < stored->secrets.n; i++)
        if (!csi_secret_is_credential(stored->secrets.k[i], nm_s(stored->secrets.v[i])) &&
            !nm_map_value(&volume->secrets, stored->secrets.k[i]))
            return owner_refuse("removing secrets other than credentials",
                                volume->plugin_id, reterr);
    if (volumes_have_same_limits(stored, volume) &&
        secrets_are_approved(&stored->secrets, &volume->secrets))
        return 0;
    return csi_owner_check_unshared(call, stored, "changing it", reterr);
}

int csi_owner_check_volume(struct endpoint_call *call, const struct nm_csi_volume *volume,
                           bool creates, struct nm_error *reterr)
{
    const char *plugin = volume->plugin_id;
    const struct nm_csi_volume *stored =
        store_csi_volume(endpoint_store(call), volume->namespace, volume->id);
    int code = csi_owner_check_secrets(call, volume->namespace, plugin, &volume->secrets,
                                       reterr);

    if (code < 0)
        return code;
    /* For a known name, a controller returns the existing volume. */
    if (creates && !stored && caller_manages_storage(call, volume->namespace) &&
        others_have_volume(call, plugin, volume_has_name, volume->name))
        return owner_refuse_sharing(volume, reterr);
    /* A type such as devtmpfs gives access to the node, also without other teams. */
    if (*volume_get_unknown_fs_type(volume) &&
        !caller_may_run_plugins(call, volume->namespace) &&
        !namespace_uses_options(call, volume))
        return owner_refuse("the first volume of a namespace with this fs_type", plugin,
                            reterr);
    if (caller_manages_storage(call, volume->namespace))
        return 0;
    /* Some plugins take the location of the data from the options or the context. */
    if (!volume_options_only_tune(volume) && !namespace_uses_options(call, volume))
        return owner_refuse(
            "the first volume of a namespace with these parameters and mount_options",
            plugin, reterr);
    if (stored)
        return volume_check_change(call, stored, volume, reterr);
    if (!creates)
        return owner_refuse("registering existing storage", plugin, reterr);
    if (name_check(call, volume, nm_s(volume->name), reterr) < 0)
        return reterr->code;
    if (!nm_empty(volume->clone_id) &&
        !namespace_owns_storage(call, volume->namespace, plugin, volume->clone_id, true))
        return owner_refuse("cloning storage that does not belong to this namespace "
                            "alone, or has mount_flags that can hide data,",
                            plugin, reterr);
    return 0;
}

int csi_owner_check_external_id(struct endpoint_call *call,
                                const struct nm_csi_volume *volume,
                                struct nm_error *reterr)
{
    const struct nm_csi_volume *stored =
        store_csi_volume(endpoint_store(call), volume->namespace, volume->id);

    if ((stored && volume_has_remote_id(stored, jobspec_csi_remote_id(volume))) ||
        !others_share_storage(call, volume))
        return 0;
    return owner_refuse_sharing(volume, reterr);
}

/* ---- snapshots --------------------------------------------------------------------- */
int csi_owner_check_new_snapshot(struct endpoint_call *call,
                                 const struct nm_csi_volume *volume,
                                 const struct nm_csi_snapshot *snapshot,
                                 struct nm_error *reterr)
{
    const nomad_map *parameters = &snapshot->parameters;
    const char *plugin = volume->plugin_id;

    if (caller_manages_storage(call, volume->namespace))
        return 0;
    if (csi_owner_check_unshared(call, volume, "a snapshot", reterr) < 0 ||
        name_check(call, volume, nm_s(snapshot->name), reterr) < 0)
        return reterr->code;
    for (uint32_t i = 0; i < parameters->n; i++)
        if (!csi_parameter_only_tunes(parameters->k[i]) &&
            !map_has_pair(&volume->parameters, parameters->k[i], parameters->v[i]))
            return owner_refuse("a snapshot with parameters that its volume lacks",
                                plugin, reterr);
    return csi_owner_check_secrets(call, volume->namespace, plugin, &snapshot->secrets,
                                   reterr);
}

/* Snapshots are not part of the state, so only the controller knows their volumes. */
struct snapshot_search {
    struct endpoint_call *call;
    const char *namespace;
    struct nm_csi_snapshot wanted;
    bool is_copied;
    unsigned page_count;
    csi_owner_cb *done;
    void *arg;
};

static void snapshot_search_refuse(struct snapshot_search *search)
{
    struct nm_error error = { 0 };

    owner_refuse("a snapshot that the plugin does not list for an unshared volume of "
                 "this namespace, or a copy of a volume whose mount_flags can hide data,",
                 search->wanted.plugin_id, &error);
    search->done(search->arg, &error);
}

static void snapshot_search_read_page(struct snapshot_search *search, const char *token);

static void snapshot_search_on_page(void *arg, const struct nm_error *error,
                                    const void *response)
{
    const struct nm_client_csi_controller_list_snapshots_response *page = response;
    struct snapshot_search *search = arg;

    if (error) {
        search->done(search->arg, error);
        return;
    }
    for (uint32_t i = 0; i < page->entries.n; i++) {
        const struct nm_csi_snapshot *entry = page->entries.v[i];

        if (entry && nm_streq(entry->id, search->wanted.id) &&
            namespace_owns_storage(search->call, search->namespace,
                                   search->wanted.plugin_id,
                                   entry->external_source_volume_id, search->is_copied)) {
            search->done(search->arg, NULL);
            return;
        }
    }
    if (nm_empty(page->next_token) || ++search->page_count == SNAPSHOT_PAGES_MAX)
        snapshot_search_refuse(search);
    else
        snapshot_search_read_page(search, page->next_token);
}

static void snapshot_search_read_page(struct snapshot_search *search, const char *token)
{
    struct nm_client_csi_controller_list_snapshots_request *request =
        NM_NEW(search->call->arena, nm_client_csi_controller_list_snapshots_request);

    request->starting_token = nm_arena_str(search->call->arena, token);
    request->secrets = search->wanted.secrets;
    csi_ask_controller(search->call->server, search->wanted.plugin_id,
                       RPC_client_csi_controller_list_snapshots, request,
                       search->namespace, NULL, snapshot_search_on_page, search);
}

void csi_owner_check_snapshot(struct endpoint_call *call, const char *namespace,
                              const struct nm_csi_snapshot *snapshot, bool is_copied,
                              csi_owner_cb *done, void *arg)
{
    const struct nm_csi_plugin *plugin =
        store_csi_plugin(endpoint_store(call), snapshot->plugin_id);
    struct snapshot_search *search = NM_GET(call->arena, struct snapshot_search);
    struct nm_error error = { 0 };

    *search = (struct snapshot_search){ .call = call,
                                        .namespace = namespace,
                                        .wanted = *snapshot,
                                        .is_copied = is_copied,
                                        .done = done,
                                        .arg = arg };
    if (caller_manages_storage(call, namespace))
        done(arg, NULL);
    else if (csi_owner_check_secrets(call, namespace, snapshot->plugin_id,
                                     &snapshot->secrets, &error) < 0)
        done(arg, &error);
    else if (plugin && CSI_PLUGIN_SUPPORTS(plugin, list_snapshots))
        snapshot_search_read_page(search, "");
    else
        snapshot_search_refuse(search);
}

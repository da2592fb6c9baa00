/* SPDX-License-Identifier: Apache-2.0 */
/* Converts the environment and the volumes of a Kubernetes container, with the
 * ConfigMaps, Secrets and claims that they name. */
#include "import/kubernetes.h"

struct input *kubernetes_find(struct kubernetes *kubernetes, const char *kind,
                              const char *name)
{
    IMPORT_EACH (struct input, object, kubernetes->objects)
        if (nm_streq(object->scope, kind) &&
            nm_streq(input_peek(object, "metadata.name"), name))
            return object;
    return NULL;
}

int64_t kubernetes_read_bytes(struct input *node, const char *path)
{
    static const struct input_unit units[] = { { "", 1 },
                                               { "m", 1e-3 },
                                               { "k", 1e3 },
                                               { "M", 1e6 },
                                               { "G", 1e9 },
                                               { "T", 1e12 },
                                               { "Ki", 0x1p10 },
                                               { "Mi", 0x1p20 },
                                               { "Gi", 0x1p30 },
                                               { "Ti", 0x1p40 },
                                               { 0 } };

    return input_parse_quantity(input_get(node, path), input_text(node, path), units);
}

/* ---- ConfigMap and Secret ---------------------------------------------------------- */
/* A reference of a pod to a ConfigMap or Secret. */
struct kubernetes_source {
    struct input *reference, *object; /* the object is NULL if the manifests lack it */
    const char *name;
    bool is_secret, is_optional;
};

/* Of equal keys in several members, the first one counts. */
static const char *const data_members[] = { "stringData", "data", "binaryData" };

/* Reads the reference at one of two paths. Its member `reference` is NULL if none exists.
 */
static struct kubernetes_source source_read(struct kubernetes_pod *pod,
                                            struct input *node, const char *config_path,
                                            const char *secret_path)
{
    struct kubernetes_source source = { .is_secret =
                                            input_get(node, secret_path) != NULL };

    source.reference = input_get(node, source.is_secret ? secret_path : config_path);
    source.name =
        input_text(source.reference,
                   input_get(source.reference, "secretName") ? "secretName" : "name");
    source.is_optional = input_flag(source.reference, "optional", false);
    source.object = kubernetes_find(
        pod->kubernetes, source.is_secret ? "Secret" : "ConfigMap", source.name);
    input_consume(input_get(source.object, "kind"));  /* the object now counts as used */
    input_get(source.object, "metadata.annotations"); /* accepts an empty map */
    if (source.is_optional && !source.object)
        input_report(source.reference, DIFFERENCE_OPTIONAL_SOURCE);
    return source;
}

static nomad_strings source_list_keys(const struct kubernetes_source *source)
{
    nomad_strings keys = { 0 };

    if (!source->object && !source->is_optional)
        input_reject(source->reference, "Add this ConfigMap or Secret to the file.");
    for (size_t i = 0; i < NM_COUNT(data_members); i++)
        INPUT_EACH (item, input_get(source->object, data_members[i]))
            if (!nm_strings_has(&keys, item->key))
                nm_strings_push(item->import->arena, &keys, item->key);
    return keys;
}

/* Returns the value of a key, or NULL if an optional key is missing. */
static const char *source_read_key(const struct kubernetes_source *source,
                                   const char *key)
{
    struct import *import = source->reference->import;
    _cleanup_(nm_buf_done) struct nm_buf decoded = { 0 };
    struct input *item = NULL;
    const char *value;

    for (size_t i = 0; i < NM_COUNT(data_members) && !item; i++)
        item = input_member(input_get(source->object, data_members[i]), key);
    if (!item)
        return source->is_optional
                   ? NULL
                   : output_missing_secret(
                         source->reference, source->is_secret ? "Secret" : "ConfigMap",
                         nm_arena_printf(import->arena, "%s/%s", source->name, key));
    value = input_value(item, "");
    if (!input_reserve(import, strlen(value)))
        return "";
    if (nm_streq(item->parent->key, source->is_secret ? "data" : "binaryData")) {
        if (nm_unbase64(&decoded, value, strlen(value), false) < 0 ||
            !input_is_text(nm_buf_cstr(&decoded), decoded.n))
            input_reject(
                item,
                "The value must be a text in base64. Mount binary files from the node.");
        value = nm_arena_str(import->arena, nm_buf_cstr(&decoded));
    }
    return value;
}

/* ---- environment ------------------------------------------------------------------- */
const char *kubernetes_expand(struct input *node, const nomad_map *variables)
{
    _cleanup_(nm_buf_done) struct nm_buf out = { 0 };
    const char *text = input_value(node, "");

    while (*text) {
        const char *end = nm_has_prefix(text, "$(") ? strchr(text, ')') : NULL, *value;

        if (!end) {
            nm_buf_putc(&out, *text);
            text += 1 + nm_has_prefix(text, "$$");
            continue;
        }
        value = nm_map_value(variables, nm_arena_strn(node->import->arena, text + 2,
                                                      (size_t)(end - text - 2)));
        if (value && input_reserve(node->import, strlen(value)))
            nm_buf_puts(&out, value);
        else
            nm_buf_put(&out, text, (size_t)(end + 1 - text));
        text = end + 1;
    }
    return node ? nm_arena_str(node->import->arena, nm_buf_cstr(&out)) : "";
}

/* Returns the value of a field of the pod, or NULL after a report. */
static const char *pod_read_field(struct kubernetes_pod *pod, struct input *from)
{
    const struct {
        const char *path, *value;
    } fields[] = {
        { "metadata.name", pod->hostname },
        { "metadata.namespace", pod->kubernetes->namespace },
        { "metadata.uid", REFERENCE("NOMAD_ALLOC_ID") },
        { "spec.nodeName", REFERENCE("node.unique.name") },
        { "status.hostIP", REFERENCE("attr.unique.network.ip-address") },
        { "status.podIP", pod->hostname },
    };
    const char *path = input_text(from, "fieldRef.fieldPath");

    input_accept(from, "fieldRef.apiVersion", "v1");
    if (nm_streq(path, "status.podIP")) {
        if (pod->group->has_host_network)
            path = "status.hostIP";
        else if (*input_peek(pod->spec, "hostname"))
            path = ""; /* the name of the pod does not resolve */
        else
            input_report(from, DIFFERENCE_POD_ADDRESS);
    }
    for (size_t i = 0; i < NM_COUNT(fields); i++)
        if (nm_streq(fields[i].path, path))
            return fields[i].value;
    input_report(from, nm_has_prefix(path, "metadata.") ? DIFFERENCE_POD_IDENTITY
                                                        : DIFFERENCE_POD_FIELD);
    input_consume(input_get(from, "resourceFieldRef"));
    return NULL;
}

/* Rejects NAME=VALUE and NAME:VALUE as a name, which the job file would show. */
static void env_check_name(struct input *item, const char *name, bool has_own_value)
{
    if (strpbrk(name, has_own_value ? "=" : "=: "))
        input_reject(item, "The name of a variable contains a part of its value. Write "
                           "the name and the value separately.");
}

nomad_map kubernetes_convert_env(struct kubernetes_pod *pod, struct import_task *task)
{
    struct nm_arena *arena = pod->import->arena;
    nomad_map variables = { 0 };

    if (pod->is_indexed)
        nm_map_set(arena, &variables, "JOB_COMPLETION_INDEX",
                   REFERENCE("NOMAD_ALLOC_INDEX"));
    INPUT_EACH (item, input_get(task->origin, "envFrom")) {
        struct kubernetes_source source =
            source_read(pod, item, "configMapRef", "secretRef");
        nomad_strings keys = source_list_keys(&source);
        const char *prefix = input_text(item, "prefix");

        for (uint32_t i = 0; source.reference && i < keys.n; i++) {
            env_check_name(item, keys.v[i], false);
            nm_map_set(arena, &variables,
                       nm_arena_printf(arena, "%s%s", prefix, keys.v[i]),
                       nm_s(source_read_key(&source, keys.v[i])));
        }
    }
    INPUT_EACH (item, input_get(task->origin, "env")) {
        struct input *from = input_get(item, "valueFrom");
        struct kubernetes_source source =
            source_read(pod, from, "configMapKeyRef", "secretKeyRef");
        const char *name = input_text(item, "name"), *value;

        env_check_name(item, name, from || input_member(item, "value"));
        if (source.reference)
            value = source_read_key(&source, input_text(source.reference, "key"));
        else if (from)
            value = pod_read_field(pod, from);
        else
            value = kubernetes_expand(input_get(item, "value"), &variables);
        if (value)
            nm_map_set(arena, &variables, name, value);
    }
    for (uint32_t i = 0; i < variables.n; i++)
        task_set_env(task, task->origin, variables.k[i], variables.v[i]);
    return variables;
}

/* ---- volumes ----------------------------------------------------------------------- */
struct kubernetes_mount {
    struct kubernetes_pod *pod;
    struct import_task *task;
    struct input *origin;
    const char *name, *target;
    const char *subpath; /* "", or begins with a slash */
    bool is_read_only;
};

/* Returns a path within a volume in the form "/a/b", or "" for the volume itself. */
static const char *subpath_normalize(struct input *origin, const char *path)
{
    path = nm_arena_printf(origin->import->arena, "/%s", path);
    if (strstr(path, "/.."))
        input_reject(origin, "Remove \"..\" from the paths of the volume.");
    path = input_resolve_path(origin->import, path);
    return path[1] ? path : "";
}

static void mount_add_file(const struct kubernetes_mount *mount, const char *folder,
                           const char *path, int64_t mode, const char *text)
{
    int64_t gid = input_number(mount->pod->spec, "securityContext.fsGroup", 0);
    bool has_group = input_get(mount->pod->spec, "securityContext.fsGroup") != NULL;
    size_t length = strlen(mount->subpath);

    path = subpath_normalize(mount->origin, path);
    if (text && nm_has_prefix(path, mount->subpath) &&
        (!path[length] || path[length] == '/'))
        output_value(task_add_template(
                         mount->task,
                         nm_arena_printf(mount->pod->import->arena, "%s%s", folder, path),
                         has_group ? mode | 0440 : mode, 0, gid),
                     "data", text);
}

/* Creates the folders for other mounts below a read-only mount, as the kubelet does. The
 * inner mount hides the empty file that creates its folder. */
static void mount_add_mount_points(const struct kubernetes_mount *mount,
                                   const char *folder)
{
    struct import *import = mount->pod->import;
    const char *target = input_resolve_path(import, mount->target);

    INPUT_EACH (other, mount->origin->parent) {
        const char *rest = input_path_strip_folder(
            input_resolve_path(import, input_peek(other, "mountPath")), target);

        if (rest && *input_peek(other, "subPath"))
            input_reject(other, "This path is inside of a ConfigMap or Secret. Remove "
                                "subPath, or mount each outer file with subPath, too.");
        else if (rest)
            mount_add_file(
                mount, folder,
                nm_arena_printf(import->arena, "%s/%s/.mount", mount->subpath, rest),
                0444, "");
    }
}

static void mount_convert_files(const struct kubernetes_mount *mount,
                                const struct kubernetes_source *source)
{
    struct import *import = mount->pod->import;
    const char *folder = nm_arena_printf(
        import->arena, "%s/%s", source->is_secret ? SECRET_FILES_FOLDER : FILES_FOLDER,
        project_make_name(import, nm_arena_printf(import->arena, "%s-%s", mount->name,
                                                  mount->origin->key)));
    int64_t mode = input_mode(source->reference, "defaultMode", 0644);
    struct input *items = input_get(source->reference, "items");
    nomad_strings keys = { 0 };

    if (!input_first(items))
        keys = source_list_keys(source);
    for (uint32_t i = 0; i < keys.n; i++)
        mount_add_file(mount, folder, keys.v[i], mode,
                       source_read_key(source, keys.v[i]));
    INPUT_EACH (item, items)
        mount_add_file(mount, folder, input_text(item, "path"),
                       input_mode(item, "mode", mode),
                       source_read_key(source, input_text(item, "key")));
    mount_add_mount_points(mount, folder);
    task_mount(mount->task, "bind",
               nm_arena_printf(import->arena, "%s%s", folder, mount->subpath),
               mount->target, true);
}

/* Reads the fields of a claim that a volume fulfills. The report lists the others. */
static void claim_use(struct input *claim)
{
    input_text(claim, "metadata.name");
    input_accept(claim, "spec.volumeMode", "Filesystem");
    INPUT_EACH (mode, input_get(claim, "spec.accessModes")) {
        input_accept(mode, "", "ReadWriteOnce");
        input_accept(mode, "", "ReadWriteMany");
    }
}

/* Keeps a VOLUME of the image from receiving the data that is meant for this mount. */
static void mount_protect_data(const struct kubernetes_mount *mount)
{
    if (mount->is_read_only)
        return;
    input_report(mount->origin, DIFFERENCE_IMAGE_VOLUME);
    output_text(output_list(mount->task->config, "require_mounts_below"), NULL,
                mount->target);
}

/* Mounts a claim. Each subPath is a volume of its own, so the paths must not overlap. */
static struct import_volume *mount_convert_claim(const struct kubernetes_mount *mount,
                                                 struct input *claim, const char *name)
{
    struct import *import = mount->pod->import;
    nomad_strings *paths = &mount->pod->kubernetes->claim_paths;
    const char *path = nm_arena_printf(import->arena, "%s%s/", name, mount->subpath);
    struct import_volume *volume = project_get_volume(
        mount->origin,
        project_make_name(import, nm_arena_printf(import->arena, "%s_%s%s", import->name,
                                                  name, mount->subpath)),
        path);

    for (uint32_t i = 0; i < paths->n; i++)
        if (nm_has_prefix(path, paths->v[i]) != nm_has_prefix(paths->v[i], path))
            input_report(mount->origin, DIFFERENCE_STORAGE);
    nm_strings_push(import->arena, paths, path);
    claim_use(claim);
    volume->shared_gid =
        input_number(mount->pod->spec, "securityContext.fsGroup", volume->shared_gid);
    input_report(mount->origin, DIFFERENCE_VOLUME_OWNER);
    mount_protect_data(mount);
    return volume;
}

/* Rejects a claim whose name is that of a volume of a StatefulSet. The pod would get a
 * separate, empty volume. */
static void mount_check_claim(const struct kubernetes_mount *mount, const char *claim)
{
    struct nm_arena *arena = mount->pod->import->arena;

    IMPORT_EACH (struct input, object, mount->pod->kubernetes->objects)
        INPUT_EACH (template, input_get(object, "spec.volumeClaimTemplates")) {
            const char *name =
                nm_arena_printf(arena, "%s-%s", input_peek(template, "metadata.name"),
                                input_peek(object, "metadata.name"));
            const char *patterns[] = { name, nm_arena_printf(arena, "%s-[0-9]*", name),
                                       NULL };

            if (input_text_matches(claim, patterns))
                input_reject(
                    mount->origin,
                    "Only the StatefulSet can use a claim with this name. If it has one "
                    "replica, replace its volumeClaimTemplates with a claim. Several "
                    "replicas would write to the same files.");
        }
}

/* How the containers of a pod use the volume of a mount. */
struct kubernetes_sharing {
    unsigned mount_count;   /* mounts of the volume */
    unsigned overlap_count; /* those that reach files of the mount, including itself */
    bool is_common;         /* each container mounts the same part, or the whole volume */
};

static struct kubernetes_sharing mount_get_sharing(const struct kubernetes_mount *part)
{
    static const char *const lists[] = { "containers", "initContainers" };
    struct kubernetes_sharing sharing = { .is_common = true };
    struct nm_arena *arena = part->pod->import->arena;
    const char *folder = nm_arena_printf(arena, "%s/", part->subpath);

    for (size_t i = 0; i < NM_COUNT(lists); i++)
        INPUT_EACH (container, input_get(part->pod->spec, lists[i])) {
            bool has_part = false;

            INPUT_EACH (mount, input_get(container, "volumeMounts"))
                if (nm_streq(input_peek(mount, "name"), part->name)) {
                    const char *subpath =
                        subpath_normalize(mount, input_peek(mount, "subPath"));
                    const char *other = nm_arena_printf(arena, "%s/", subpath);

                    has_part |= !*subpath || nm_streq(subpath, part->subpath);
                    sharing.mount_count++;
                    sharing.overlap_count +=
                        nm_has_prefix(folder, other) || nm_has_prefix(other, folder);
                }
            sharing.is_common &= has_part;
        }
    return sharing;
}

/* Adds a tmpfs to which all users can write, and returns the block of its options. */
static struct output *mount_add_tmpfs(const struct kubernetes_mount *mount)
{
    struct output *options = output_block(
        task_mount(mount->task, "tmpfs", "", mount->target, mount->is_read_only),
        "tmpfs_options", NULL);

    output_number(options, "mode", 01777);
    input_report(mount->origin, DIFFERENCE_TMPFS);
    return options;
}

/* Returns the folder in /alloc of an emptyDir, or NULL if only root could write to it. */
static const char *pod_get_open_folder(struct kubernetes_pod *pod, const char *name)
{
    static const char *const open_folders[] = { "data", "tmp" };
    nomad_strings *names = &pod->empty_dirs;

    if (!nm_strings_has(names, name))
        nm_strings_push(pod->import->arena, names, name);
    for (uint32_t i = 0; i < names->n && i < NM_COUNT(open_folders); i++)
        if (nm_streq(names->v[i], name))
            return open_folders[i];
    return NULL;
}

static void mount_convert_empty_dir(const struct kubernetes_mount *mount,
                                    struct input *node)
{
    struct import *import = mount->pod->import;
    struct kubernetes_sharing sharing = mount_get_sharing(mount);
    bool is_user_writer =
        !mount->is_read_only && strspn(nm_s(mount->task->user), "123456789");
    bool can_use_tmpfs = is_user_writer && sharing.overlap_count == 1;
    const char *folder = NULL;

    if (input_get(mount->pod->spec, "securityContext.fsGroup"))
        input_report(mount->origin, DIFFERENCE_EMPTY_DIR_GROUP);
    input_accept(node, "medium", "");
    if (sharing.mount_count == 1 && input_accept(node, "medium", "Memory")) {
        output_number(mount_add_tmpfs(mount), "size",
                      kubernetes_read_bytes(node, "sizeLimit"));
        return;
    }
    if (!can_use_tmpfs || !*mount->subpath)
        folder = pod_get_open_folder(mount->pod, mount->name);
    /* No field of a job creates a folder on the disk for another user than root. */
    if (!folder && can_use_tmpfs) {
        mount_add_tmpfs(mount);
        input_report(mount->origin, DIFFERENCE_EMPTY_DIR_IN_MEMORY);
        return;
    }
    if (!folder || *mount->subpath)
        input_report(mount->origin,
                     is_user_writer ? DIFFERENCE_EMPTY_DIR_OWNER : DIFFERENCE_EMPTY_DIR);
    if (!folder)
        folder = nm_arena_printf(import->arena, "empty-%s",
                                 project_make_name(import, mount->name));
    if (mount->is_read_only)
        input_report(mount->origin, DIFFERENCE_EMPTY_DIR_WRITABLE);
    if (!sharing.is_common)
        input_report(mount->origin, DIFFERENCE_EMPTY_DIR_SHARED);
    task_mount(mount->task, "bind",
               nm_arena_printf(import->arena, "../alloc/%s%s", folder, mount->subpath),
               mount->target, mount->is_read_only);
}

static void mount_convert_host_path(const struct kubernetes_mount *mount,
                                    const char *path, const char *type)
{
    path = nm_arena_printf(mount->pod->import->arena, "%s%s", path, mount->subpath);
    if (*mount->subpath)
        input_report(mount->origin, DIFFERENCE_HOST_SUBPATH);
    mount_protect_data(mount);
    if (!*type || nm_streq(type, "DirectoryOrCreate"))
        task_mount_node_path(mount->task, mount->origin, path, mount->target,
                             mount->is_read_only ? "ro" : "rw");
    else
        task_mount_existing_path(mount->task, mount->origin, path, mount->target,
                                 mount->is_read_only);
}

static void mount_convert_volume(const struct kubernetes_mount *mount,
                                 struct input *volume)
{
    struct kubernetes_source source =
        source_read(mount->pod, volume, "configMap", "secret");
    const char *claim = input_text(volume, "persistentVolumeClaim.claimName"),
               *path = input_text(volume, "hostPath.path");

    volume->scope = NULL;
    if (source.reference) {
        mount_convert_files(mount, &source);
    } else if (*claim) {
        struct input *object =
            kubernetes_find(mount->pod->kubernetes, "PersistentVolumeClaim", claim);
        struct kubernetes_mount part = *mount;

        if (!object)
            input_report(volume, DIFFERENCE_CLAIM_MISSING);
        mount_check_claim(mount, claim);
        part.is_read_only |= input_flag(volume, "persistentVolumeClaim.readOnly", false);
        task_mount_volume(mount->task, mount_convert_claim(&part, object, claim),
                          mount->target, part.is_read_only);
    } else if (*path) {
        mount_convert_host_path(mount, path, input_peek(volume, "hostPath.type"));
    } else if (input_member(volume, "emptyDir") || volume->count == 1) {
        mount_convert_empty_dir(mount, input_get(volume, "emptyDir"));
    } else {
        input_report(volume, DIFFERENCE_STORAGE);
        input_consume(volume);
    }
}

/* Uses the claims of the file that a StatefulSet takes instead of creating them from the
 * template of a mount. Such a claim can name a snapshot or existing storage. */
static void mount_adopt_claims(const struct kubernetes_mount *mount, int64_t count)
{
    struct kubernetes_pod *pod = mount->pod;

    for (int index = 0; index < NM_MIN(count, VOLUME_COPIES_MAX); index++)
        claim_use(kubernetes_find(
            pod->kubernetes, "PersistentVolumeClaim",
            nm_arena_printf(pod->import->arena, "%s-%s-%d", mount->name,
                            input_peek(pod->workload, "metadata.name"), index)));
}

static void mount_convert(const struct kubernetes_mount *mount)
{
    struct kubernetes_pod *pod = mount->pod;

    INPUT_EACH (claim, input_get(pod->workload, "spec.volumeClaimTemplates")) {
        struct import_volume *volume;

        if (!input_accept(claim, "metadata.name", mount->name))
            continue;
        claim->scope = "PersistentVolumeClaim";
        volume = mount_convert_claim(
            mount, claim,
            nm_arena_printf(pod->import->arena, "%s-%s", mount->name, pod->group->name));
        volume_set_copies(volume, claim, pod->group->count);
        mount_adopt_claims(mount, volume->copy_count);
        task_mount_volume(mount->task, volume, mount->target, mount->is_read_only);
        return;
    }
    INPUT_EACH (volume, input_get(pod->spec, "volumes"))
        if (input_accept(volume, "name", mount->name)) {
            mount_convert_volume(mount, volume);
            return;
        }
    input_reject(mount->origin, "Add a volume with this name to the pod.");
}

void kubernetes_convert_mounts(struct kubernetes_pod *pod, struct import_task *task)
{
    INPUT_EACH (item, input_get(task->origin, "volumeMounts")) {
        struct kubernetes_mount mount = { .pod = pod,
                                          .task = task,
                                          .origin = item,
                                          .name = input_text(item, "name"),
                                          .target = input_text(item, "mountPath"),
                                          .is_read_only =
                                              input_flag(item, "readOnly", false) };

        mount.subpath = subpath_normalize(item, input_text(item, "subPath"));
        if (*mount.target != '/')
            input_reject(item, "Write an absolute mountPath.");
        input_accept(item, "mountPropagation", "None");
        mount_convert(&mount);
    }
}

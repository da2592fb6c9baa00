/* SPDX-License-Identifier: Apache-2.0 */
/* Converts the volumes, secrets and configs of Compose services. Nothing that a container
 * can write is in the folder of its allocation, which an update deletes.
 *
 *   a named or anonymous volume                   a volume of the project
 *   a missing, writable folder of the project     a volume of the project
 *   small read-only texts of the project          templates
 *   any other path                                the same absolute path on the node */
#include <dirent.h>
#include <sys/stat.h>
#include <sys/xattr.h>

#include "import/compose.h"

#define TEXT_MAX (32u << 10) /* size of all files that become a part of the jobs */
#define MODE_EXECUTE (S_IXUSR | S_IXGRP | S_IXOTH)
#define MODE_PUBLIC_FOLDER (MODE_EXECUTE | S_IRUSR | S_IRGRP | S_IROTH)
#define ENTRIES_MAX 20 /* files and folders of one mount that do so */

struct compose_mount {
    struct compose_service *service;
    struct input *origin;
    enum { MOUNT_VOLUME, MOUNT_PATH, MOUNT_TMPFS } kind;
    const char
        *source;       /* key of a volume, "" for an anonymous one, or an absolute path */
    const char *place; /* identifies the storage; see mount_find_place() */
    const char *target;
    const char *label, *propagation; /* SELinux label and propagation, or NULL */
    int64_t size, mode;              /* of a tmpfs; 0: default */
    bool is_read_only, skips_copy, is_secret, must_exist;
};

/* Popular images whose VOLUME contains their database. */
static const struct image_folder {
    const char *image, *folder;
} data_folders[] = {
    { "postgres", "/var/lib/postgresql" },
    { "postgis", "/var/lib/postgresql" },
    { "mysql", "/var/lib/mysql" },
    { "mariadb", "/var/lib/mysql" },
    { "mongo", "/data/db" },
    { "nextcloud", "/var/www/html" },
    { "wordpress", "/var/www/html" },
    { "rabbitmq", "/var/lib/rabbitmq" },
};

/* Popular images with a VOLUME that few files mount. The conversion adds a volume. */
static const struct image_folder implied_folders[] = {
    { "redis", "/data" },
    { "valkey", "/data" },
    { "mongo", "/data/configdb" },
};

/* Popular data stores without a VOLUME, which require_mounts therefore cannot protect. */
static const struct image_folder undeclared_folders[] = {
    { "elasticsearch", "/usr/share/elasticsearch/data" },
    { "opensearch", "/usr/share/opensearch/data" },
    { "grafana", "/var/lib/grafana" },
    { "grafana-oss", "/var/lib/grafana" },
    { "grafana-enterprise", "/var/lib/grafana" },
    { "mssql/server", "/var/opt/mssql/data" },
    { "azure-sql-edge", "/var/opt/mssql/data" },
};

/* ---- reading ----------------------------------------------------------------------- */
static struct compose_mount *service_add_mount(struct compose_service *service,
                                               struct input *origin)
{
    struct compose_mount *mount = NM_GET(service->import->arena, struct compose_mount);

    *mount = (struct compose_mount){ .service = service, .origin = origin, .source = "" };
    nm_list_push(service->import->arena, &service->compose->mounts, mount);
    return mount;
}

static void mount_parse_options(struct compose_mount *mount, char *options)
{
    static const char *defaults[] = { "",       "cached", "delegated", "consistent",
                                      "noexec", "nosuid", "nodev" };
    const nomad_strings ignored = { NM_COUNT(defaults), defaults };

    for (const char *option; (option = strsep(&options, ","));) {
        if (nm_streq(option, "ro") || nm_streq(option, "rw"))
            mount->is_read_only = nm_streq(option, "ro");
        else if (nm_streq(option, "nocopy"))
            mount->skips_copy = true;
        else if (nm_strcaseeq(option, "z"))
            mount->label = option;
        else if (nm_has_suffix(option, "shared") || nm_has_suffix(option, "slave") ||
                 nm_has_suffix(option, "private"))
            mount->propagation = option;
        else if (!nm_strings_has(&ignored, option))
            import_report(mount->service->import, mount->origin, DIFFERENCE_MOUNT_OPTION,
                          option);
    }
}

/* Reads an option of mount(8). The engine mounts a tmpfs with noexec, nosuid and nodev.
 */
static void mount_parse_tmpfs_option(struct compose_mount *mount, const char *option)
{
    static const char *defaults[] = { "",       "defaults", "noexec",
                                      "nosuid", "nodev",    "relatime" };
    static const char *harmless[] = { "exec", "suid", "dev", "noatime", "nodiratime" };
    struct import *import = mount->service->import;
    char *end;

    if (nm_streq(option, "ro") || nm_streq(option, "rw")) {
        mount->is_read_only = nm_streq(option, "ro");
    } else if (nm_has_prefix(option, "size=")) {
        mount->size = compose_parse_bytes(mount->origin, option + strlen("size="));
    } else if (nm_has_prefix(option, "mode=")) {
        mount->mode = strtol(option + strlen("mode="), &end, 8);
        if (*end || mount->mode < 1 || mount->mode > 07777) /* 0 would mean 1777 */
            input_reject(mount->origin, "Write an octal mode above 0, such as mode=770.");
    } else if (nm_has_prefix(option, "uid=") || nm_has_prefix(option, "gid=")) {
        if (!nm_has_suffix(option, "=0"))
            input_report(mount->origin, DIFFERENCE_TMPFS_OWNER);
    } else if (nm_strings_has(&(nomad_strings){ NM_COUNT(harmless), harmless }, option)) {
        input_report(mount->origin, DIFFERENCE_TMPFS);
    } else if (!nm_strings_has(&(nomad_strings){ NM_COUNT(defaults), defaults },
                               option)) {
        import_report(import, mount->origin, DIFFERENCE_MOUNT_OPTION, option);
    }
}

static void mount_read_map(struct compose_mount *mount, struct input *item)
{
    if (input_accept(item, "type", "bind"))
        mount->kind = MOUNT_PATH;
    else if (input_accept(item, "type", "tmpfs"))
        mount->kind = MOUNT_TMPFS;
    else if (!input_accept(item, "type", "volume"))
        input_reject(
            item,
            "Set type to volume, bind or tmpfs, or write SOURCE:TARGET without blanks.");
    mount->source = input_text(item, "source");
    mount->target = input_text(item, "target");
    mount->is_read_only = input_flag(item, "read_only", false);
    mount->skips_copy = input_flag(item, "volume.nocopy", false);
    mount->label = input_text(item, "bind.selinux");
    mount->propagation = input_text(item, "bind.propagation");
    mount->size = compose_read_bytes(item, "tmpfs.size");
    mount->mode = input_mode(item, "tmpfs.mode", 0);
    input_accept(item, "bind.create_host_path", "true");
    if (nm_empty(mount->label) && nm_empty(mount->propagation))
        mount->must_exist = input_accept(item, "bind.create_host_path", "false");
}

static void service_read_volume(struct compose_service *service, struct input *item)
{
    struct compose_mount *mount = service_add_mount(service, item);
    char *rest = nm_arena_str(service->import->arena, input_text(item, ""));

    if (item->kind == INPUT_MAP) {
        mount_read_map(mount, item);
    } else {
        if (strchr(rest, ':') && !*(mount->source = strsep(&rest, ":")))
            input_reject(
                item, "The source is empty. Write SOURCE:TARGET, and set its variables.");
        mount->target = strsep(&rest, ":");
        mount_parse_options(mount, rest);
        if (strspn(mount->source, "./~"))
            mount->kind = MOUNT_PATH;
    }
    if (mount->kind == MOUNT_PATH)
        mount->source = input_resolve_path(service->import, mount->source);
}

static void service_read_tmpfs(struct compose_service *service, struct input *item)
{
    struct compose_mount *mount = service_add_mount(service, item);
    char *rest = nm_arena_str(service->import->arena, input_text(item, ""));

    mount->kind = MOUNT_TMPFS;
    mount->target = strsep(&rest, ":");
    while (rest)
        mount_parse_tmpfs_option(mount, strsep(&rest, ","));
}

/* Returns the path in the task's folder of the file that is mounted at `target`. Each
 * entry has its own folder, so that the files of nested mounts do not mix. */
static const char *target_get_file(struct input *entry, const char *target,
                                   bool is_secret)
{
    struct import *import = entry->import;
    const char *folder =
        nm_arena_printf(import->arena, "%s-%s", entry->parent->key, entry->key);

    return nm_arena_printf(
        import->arena, "%s/%s%s", is_secret ? SECRET_FILES_FOLDER : FILES_FOLDER,
        project_make_name(import, folder), input_resolve_path(import, target));
}

/* Converts an entry of `secrets` or `configs`. */
static void service_convert_entry(struct compose_service *service, struct input *item,
                                  bool is_secret)
{
    struct compose *compose = service->compose;
    const char *key = input_text(item, item->kind == INPUT_MAP ? "source" : ""),
               *target = input_text(item, "target"), *text, *file;
    struct input *definition =
        compose_use_definition(compose, item, is_secret ? "secret" : "config", key);
    bool is_external;
    const char *name = compose_read_name(compose, definition, key, &is_external);
    int64_t mode;

    if (!*target)
        target = key;
    if (*target != '/')
        target = nm_arena_printf(service->import->arena, "%s/%s",
                                 is_secret ? "/run/secrets" : "", target);
    if (input_get(definition, "file")) {
        struct compose_mount *mount = service_add_mount(service, item);

        mount->kind = MOUNT_PATH;
        mount->source =
            input_resolve_path(compose->import, input_text(definition, "file"));
        mount->target = target;
        mount->is_read_only = true;
        mount->is_secret = is_secret;
        mount->must_exist = true;
        return;
    }
    text =
        compose_read_variable(compose, definition, input_text(definition, "environment"));
    if (input_get(definition, "content"))
        text = input_value(definition, "content");
    if (!text)
        text = output_missing_secret(item, item->parent->key, is_external ? name : key);
    mode = input_mode(item, "mode", 0444);
    is_secret |= !(mode & MODE_EXECUTE);
    if (!is_secret)
        input_report(item, DIFFERENCE_SCRIPT_READABLE);
    input_report(item, DIFFERENCE_INLINE_FILE);
    file = target_get_file(item, target, is_secret);
    output_value(task_add_template(service->task, file, mode,
                                   input_number(item, "uid", 0),
                                   input_number(item, "gid", 0)),
                 "data", text);
    task_mount(service->task, "bind", file, target, true);
}

/* ---- places ------------------------------------------------------------------------ */
/* Returns an absolute path without links. The last parts of the path can be missing.
 * Returns NULL if a link is broken or a folder is closed. */
static const char *path_follow_links(struct import *import, const char *path)
{
    const char *rest = path + strlen(path);
    char *existing = nm_arena_str(import->arena, path);
    _cleanup_free_ char *real = NULL;

    while (*existing && input_path_is_missing(existing)) {
        *strrchr(existing, '/') = '\0';
        rest = path + strlen(existing);
    }
    real = realpath(*existing ? existing : "/", NULL);
    if (!real)
        return NULL;
    return input_resolve_path(import, nm_arena_printf(import->arena, "%s%s", real, rest));
}

/* Returns the real path or the Docker volume that a mount reaches, or "" if no other
 * mount can reach its storage. Different sources can have the same place. */
static const char *mount_find_place(const struct compose_mount *mount)
{
    struct compose *compose = mount->service->compose;
    const char *path = mount->source, *real;

    if (mount->kind == MOUNT_TMPFS || !*path)
        return "";
    if (mount->kind == MOUNT_VOLUME) {
        struct input *definition =
            compose_use_definition(compose, mount->origin, "volume", mount->source);
        bool is_external;

        path = input_peek(definition, "driver_opts.device");
        if (!strspn(path, "./~"))
            return compose_read_name(compose, definition, mount->source, &is_external);
        path = input_resolve_path(compose->import, path);
    }
    real = path_follow_links(compose->import, path);
    return real ? real : path;
}

static bool mounts_overlap(const struct compose_mount *mount,
                           const struct compose_mount *other)
{
    return *mount->place && *other->place &&
           (nm_streq(mount->place, other->place) ||
            input_path_strip_folder(mount->place, other->place) ||
            input_path_strip_folder(other->place, mount->place));
}

/* Returns true if a path is in the folder of the project, and leads through no link. */
static bool path_is_in_project(struct import *import, const char *path)
{
    const char *relative = input_path_strip_folder(path, import->folder),
               *folder = path_follow_links(import, import->folder),
               *real = path_follow_links(import, path);

    return relative && folder && real &&
           nm_streq(input_path_strip_folder(real, folder), relative);
}

/* ---- volumes ----------------------------------------------------------------------- */
/* Records the device of a Docker volume if it is a path. A URL can have a password, and
 * so can the parameters in ":s3,key=value:bucket". */
static void volume_record_device(struct input *option, const char *name, const char *path)
{
    struct import *import = option->import;
    const char *line;

    if (option->has_secret || !strspn(path, ":/") || strpbrk(path, "@="))
        return;
    input_text(option, ""); /* reports that the job file shows a variable */
    line = nm_arena_printf(import->arena, "%s %s", import_quote_word(import, name),
                           import_quote_word(import, path));
    if (!nm_strings_has(&import->devices, line))
        nm_strings_push(import->arena, &import->devices, line);
}

static void mount_convert_engine_volume(const struct compose_mount *mount,
                                        struct input *definition, const char *name)
{
    struct output *block = task_mount(mount->service->task, "volume", name, mount->target,
                                      mount->is_read_only);

    if (mount->skips_copy)
        output_flag(output_block(block, "volume_options", NULL), "no_copy", true);
    if (input_get(definition, "driver") || input_get(definition, "driver_opts")) {
        struct output *driver = output_block(output_block(block, "volume_options", NULL),
                                             "driver_config", NULL);

        input_report(definition, DIFFERENCE_VOLUME_OPTIONS);
        output_text(driver, "name", "local");
        output_text(driver, "name", input_text(definition, "driver"));
        INPUT_EACH (option, input_get(definition, "driver_opts")) {
            const char *value = input_value(option, "");

            if (nm_streq(option->key, "device") && strspn(value, ".~") &&
                !option->has_secret)
                value = input_resolve_path(mount->service->import, value);
            if (nm_streq(option->key, "device") && *value == '/' &&
                input_path_has_project(mount->service->import, value))
                input_report(mount->origin, DIFFERENCE_VALUES_MOUNTED);
            if (nm_streq(option->key, "device"))
                volume_record_device(option, name, value);
            output_value(output_map(driver, "options"), option->key, value);
        }
    }
    input_report(mount->origin, DIFFERENCE_NODE_PATH);
    if (!mount->is_read_only) {
        input_report(mount->origin, DIFFERENCE_SHARED_DATA);
        project_use_storage(mount->service->import, "Docker volume", name,
                            mount->service->task->group);
    }
}

/* Returns true if `other` lets another service write to the named volume of `mount`. */
static bool mount_has_writer(const struct compose_mount *mount,
                             const struct compose_mount *other)
{
    return other->service != mount->service && other->kind == MOUNT_VOLUME &&
           !other->is_read_only && mounts_overlap(mount, other);
}

/* Returns true if a dependency has copied the same folder of the same image. */
static bool mount_is_populated(const struct compose_mount *mount)
{
    const struct compose_service *service = mount->service;
    const char *image = input_peek(service->node, "image");

    IMPORT_EACH (struct compose_mount, other, service->compose->mounts) {
        const struct compose_service *work = other->service;

        if (!mount_has_writer(mount, other) || other->skips_copy || !work->is_batch ||
            !work->task->group->count)
            continue;
        if (*image && nm_streq(image, input_peek(work->node, "image")) &&
            nm_streq(mount->target, input_resolve_path(work->import, other->target)) &&
            input_member(input_get(service->node, "depends_on"), work->node->key))
            return true;
    }
    return false;
}

/* Gives an empty volume the files of the image. Compose does this for all services before
 * it starts the first one. The driver does it at each start, after other services ran. */
static void mount_populate(const struct compose_mount *mount)
{
    const struct compose_service *service = mount->service;

    IMPORT_EACH (struct compose_mount, other, service->compose->mounts) {
        const struct compose_service *writer = other->service->owner;

        if (!mount_has_writer(mount, other) || writer->stage > service->owner->stage)
            continue;
        if (writer->is_batch && writer->stage < service->owner->stage)
            input_report(mount->origin, DIFFERENCE_PREPARED_VOLUME);
        else
            input_report(mount->origin, DIFFERENCE_SHARED_VOLUME);
    }
    output_text(output_list(service->task->config, "populate_volumes"), NULL,
                mount->target);
}

/* Returns true if a named volume remains a volume of the Docker Engine. */
static bool mount_keeps_engine_volume(const struct compose_mount *mount)
{
    struct compose *compose = mount->service->compose;
    struct input *definition =
        compose_use_definition(compose, mount->origin, "volume", mount->source);
    bool is_external, is_local = !input_get(definition, "driver") ||
                                 input_accept(definition, "driver", "local");

    compose_read_name(compose, definition, mount->source, &is_external);
    return is_external || !is_local || input_get(definition, "driver_opts");
}

/* Reports the mounts that still reach the Docker volume which `mount` no longer uses. */
static void mount_check_split(const struct compose_mount *mount)
{
    struct import *import = mount->service->import;
    const char *folders[] = {
        "/var/lib/docker", "*/docker/volumes",
        nm_arena_printf(import->arena, "*/volumes/%s", mount->place),
        nm_arena_printf(import->arena, "*/volumes/%s/_data*", mount->place), NULL
    };

    IMPORT_EACH (struct compose_mount, other, mount->service->compose->mounts)
        if (input_text_matches(other->source, folders) ||
            input_text_matches(other->place, folders) ||
            (other->kind == MOUNT_VOLUME && mounts_overlap(mount, other) &&
             mount_keeps_engine_volume(other)))
            import_report(import, other->origin, DIFFERENCE_SPLIT_VOLUME, mount->source);
}

static void mount_use_volume(const struct compose_mount *mount,
                             struct import_volume *volume)
{
    struct output *block = task_mount_volume(mount->service->task, volume, mount->target,
                                             mount->is_read_only);

    output_text(block, "selinux_label", mount->label);
    if (volume->user)
        input_report(mount->origin, DIFFERENCE_VOLUME_USER);
}

static void mount_convert_volume(const struct compose_mount *mount)
{
    struct import_task *task = mount->service->task;
    struct compose *compose = mount->service->compose;
    struct import *import = compose->import;
    struct import_volume *volume;
    const char *source;

    if (*mount->source) {
        struct input *definition =
            compose_use_definition(compose, mount->origin, "volume", mount->source);
        bool is_external;
        const char *name =
            compose_read_name(compose, definition, mount->source, &is_external);

        if (mount_keeps_engine_volume(mount)) {
            if (is_external && mount->is_read_only) /* otherwise SHARED_DATA */
                input_report(mount->origin, DIFFERENCE_EXTERNAL_VOLUME);
            mount_convert_engine_volume(mount, definition, name);
            return;
        }
        mount_check_split(mount);
        source = name;
        if (!nm_has_prefix(name, nm_arena_printf(import->arena, "%s_", import->name))) {
            name = nm_arena_printf(import->arena, "%s_%s", import->name, name);
            input_report(definition, DIFFERENCE_VOLUME_NAME);
        }
        volume = project_get_volume(mount->origin, name, source);
    } else {
        source = nm_arena_printf(import->arena, "%s_%s%s", import->name, task->name,
                                 mount->target);
        volume =
            project_get_volume(mount->origin, project_make_name(import, source), source);
        volume_set_copies(volume, mount->origin, task->group->count);
    }
    mount_use_volume(mount, volume);
    if (mount->skips_copy)
        return;
    if (mount->is_read_only)
        input_report(mount->origin, DIFFERENCE_READ_ONLY_VOLUME);
    else if (!mount_is_populated(mount))
        mount_populate(mount);
}

/* ---- paths ------------------------------------------------------------------------- */
/* Lists a file, or the files in a folder. Returns false if templates cannot create the
 * same tree, with the same access for other users. */
static bool path_list_texts(struct import *import, const char *path, nomad_map *texts,
                            int *entries_left)
{
    struct dirent **entries;
    struct stat status;
    bool is_plain;
    int count;

    if (--*entries_left < 0 || !input_is_text(path, strlen(path)) ||
        lstat(path, &status) < 0 ||
        lgetxattr(path, "system.posix_acl_access", NULL, 0) > 0)
        return false;
    if (!S_ISDIR(status.st_mode)) {
        const char *text =
            S_ISREG(status.st_mode) ? input_read_file(import, path, TEXT_MAX) : NULL;

        nm_map_set(import->arena, texts, path, nm_s(text));
        return text != NULL;
    }
    count = scandir(path, &entries, NULL, alphasort);
    if (count < 0)
        return false;
    is_plain = count > 2 && (status.st_mode & MODE_PUBLIC_FOLDER) == MODE_PUBLIC_FOLDER;
    for (int i = 0; i < count; i++) {
        const char *name = entries[i]->d_name;

        if (is_plain && !nm_streq(name, ".") && !nm_streq(name, ".."))
            is_plain = path_list_texts(
                import, nm_arena_printf(import->arena, "%s/%s", path, name), texts,
                entries_left);
        free(entries[i]);
    }
    free(entries);
    return is_plain;
}

/* Returns false if the texts would take too much of a variable. Each file counts once. */
static bool compose_reserve_texts(struct compose *compose, const nomad_map *texts)
{
    size_t size = compose->copied_bytes;

    for (uint32_t i = 0; i < texts->n; i++)
        if (!nm_strings_has(&compose->copied_paths, texts->k[i]))
            size += strlen(texts->v[i]);
    if (size > TEXT_MAX)
        return false;
    for (uint32_t i = 0; i < texts->n; i++)
        nm_strings_push(compose->import->arena, &compose->copied_paths, texts->k[i]);
    compose->copied_bytes = size;
    return true;
}

/* The folder of secrets has the option noexec, so programs cannot be copied there. */
static bool texts_have_program(const nomad_map *texts)
{
    struct stat status;

    for (uint32_t i = 0; i < texts->n; i++)
        if (stat(texts->k[i], &status) == 0 && (status.st_mode & MODE_EXECUTE))
            return true;
    return false;
}

static bool mount_convert_texts(const struct compose_mount *mount)
{
    struct import_task *task = mount->service->task;
    struct import *import = task->import;
    const char *root = target_get_file(mount->origin, mount->target, true);
    int entries_left = ENTRIES_MAX;
    nomad_map texts = { 0 };

    if (!path_list_texts(import, mount->source, &texts, &entries_left))
        return false;
    if (!mount->is_secret && (texts_have_program(&texts) ||
                              !compose_reserve_texts(mount->service->compose, &texts)))
        return false;
    for (uint32_t i = 0; i < texts.n; i++) {
        const char *path = texts.k[i],
                   *destination = nm_arena_printf(import->arena, "%s%s", root,
                                                  path + strlen(mount->source));
        struct stat status = { 0 };

        if (stat(path, &status) < 0)
            input_reject(mount->origin, "A file was removed. Repeat the import.");
        output_value(task_add_template(task, destination, status.st_mode, status.st_uid,
                                       status.st_gid),
                     "data", texts.v[i]);
    }
    task_mount(task, "bind", root, mount->target, true);
    input_report(mount->origin, DIFFERENCE_FILES_COPIED);
    return true;
}

static void mount_convert_path(const struct compose_mount *mount)
{
    struct import_task *task = mount->service->task;
    struct import *import = task->import;
    const char *relative = input_path_strip_folder(mount->source, import->folder),
               *options = mount->is_read_only ? "ro" : "rw";
    bool is_written = false, must_exist = false;
    bool must_stay = !path_is_in_project(import, mount->source);

    IMPORT_EACH (struct compose_mount, other, mount->service->compose->mounts) {
        if (other->kind == MOUNT_PATH && nm_streq(other->source, mount->source)) {
            is_written |= !other->is_read_only;
            must_stay |= !nm_empty(other->propagation);
            must_exist |= other->must_exist;
        } else {
            must_stay |= mounts_overlap(mount, other);
        }
    }
    if (!must_stay && !is_written && mount_convert_texts(mount))
        return;
    if (!must_stay && !must_exist && is_written && input_path_is_missing(mount->source)) {
        const char *name = project_make_name(
            import, nm_arena_printf(import->arena, "%s_%s", import->name, relative));

        mount_use_volume(mount, project_get_volume(mount->origin, name, mount->source));
        input_report(mount->origin, DIFFERENCE_FOLDER_REPLACED);
        return;
    }
    if (relative && !input_path_is_missing(nm_arena_printf(
                        import->arena, "%s/%s_%s.volume.hcl", import->folder,
                        import->name, project_make_name(import, relative))))
        input_report(mount->origin, DIFFERENCE_WAS_VOLUME);
    if (mount->must_exist) {
        task_mount_existing_path(task, mount->origin, mount->source, mount->target,
                                 mount->is_read_only);
        return;
    }
    if (!nm_empty(mount->label))
        options = nm_arena_printf(import->arena, "%s,%s", options, mount->label);
    if (!nm_empty(mount->propagation))
        options = nm_arena_printf(import->arena, "%s,%s", options, mount->propagation);
    task_mount_node_path(task, mount->origin, mount->source, mount->target, options);
}

static void mount_convert_tmpfs(const struct compose_mount *mount)
{
    struct output *options = output_block(
        task_mount(mount->service->task, "tmpfs", "", mount->target, mount->is_read_only),
        "tmpfs_options", NULL);

    if (mount->size)
        output_number(options, "size", mount->size);
    if (mount->mode)
        output_number(options, "mode", mount->mode);
}

/* Returns true if a service mounts a folder, a part of it, or a path that its environment
 * names, such as PGDATA. */
static bool service_has_storage(struct compose_service *service, const char *folder)
{
    IMPORT_EACH (struct compose_mount, mount, service->compose->mounts) {
        if (mount->service != service || mount->is_read_only)
            continue;
        if (nm_has_prefix(mount->target, folder))
            return true;
        INPUT_EACH (item, input_get(service->node, "environment"))
            if (nm_find_text(input_peek(item, ""), mount->target))
                return true;
    }
    return false;
}

/* Adds an anonymous volume, unless the service has a mount with this target. */
static void service_add_image_volume(struct compose_service *service, const char *target)
{
    IMPORT_EACH (struct compose_mount, mount, service->compose->mounts)
        if (mount->service == service &&
            nm_streq(input_resolve_path(service->import, mount->target), target))
            return;
    service_add_mount(service, input_get(service->node, "image"))->target = target;
}

static bool service_can_write_to_mount(struct compose_service *service, const char *path)
{
    IMPORT_EACH (struct compose_mount, mount, service->compose->mounts) {
        const char *target;

        if (mount->service != service || mount->is_read_only)
            continue;
        target = input_resolve_path(service->import, mount->target);
        if (nm_streq(path, target) || input_path_strip_folder(path, target))
            return true;
    }
    return false;
}

/* Reports a data store that writes into its container. `repository` has no tag. */
static void service_check_undeclared_data(struct compose_service *service,
                                          const char *repository)
{
    struct import *import = service->import;

    if (strstr(repository, "bitnami")) /* these images use other folders */
        return;
    for (size_t i = 0; i < NM_COUNT(undeclared_folders); i++) {
        const struct image_folder *row = &undeclared_folders[i];
        const char *names[] = { row->image,
                                nm_arena_printf(import->arena, "*/%s", row->image),
                                NULL };

        if (input_text_matches(repository, names) &&
            !service_can_write_to_mount(service, row->folder))
            import_report(import, service->node, DIFFERENCE_CONTAINER_DATA, row->folder);
    }
}

/* Protects the data in each VOLUME of the image. Only the node knows all of them. */
static void service_check_data(struct compose_service *service)
{
    char *image =
             nm_arena_str(service->import->arena, input_peek(service->node, "image")),
         *slash = strrchr(image, '/');
    const char *repository = image;
    bool is_usual = !strstr(image, "linuxserver/"); /* these images use /config */

    if (service->is_batch && service->has_dependents)
        return; /* a migration often uses the image of its database as a client */
    image = slash ? slash + 1 : image;
    image[strcspn(image, ":@")] = '\0';
    service_check_undeclared_data(service, repository);
    for (size_t i = 0; is_usual && i < NM_COUNT(data_folders); i++)
        if (nm_streq(image, data_folders[i].image) &&
            !service_has_storage(service, data_folders[i].folder)) {
            import_report(service->import, service->node, DIFFERENCE_NO_DATA_VOLUME,
                          data_folders[i].folder);
            return; /* a job exists only if the user accepts the loss */
        }
    for (size_t i = 0; is_usual && i < NM_COUNT(implied_folders); i++)
        if (nm_streq(image, implied_folders[i].image))
            service_add_image_volume(service, implied_folders[i].folder);
    output_flag(service->task->config, "require_mounts", true);
}

/* Reports an update in which batch work writes to the storage of a later service. Compose
 * stops the old version of this service first, but one job cannot stop another. */
static void mount_check_work(const struct compose_mount *mount)
{
    const struct compose_service *work = mount->service->owner;

    if (!work->is_batch || !work->has_dependents || mount->is_read_only)
        return;
    IMPORT_EACH (struct compose_mount, other, work->compose->mounts) {
        const struct compose_service *user = other->service->owner;
        const struct import_job *job = user->task->group->job;

        if (user->is_batch || user->stage < work->stage)
            continue;
        if (mounts_overlap(mount, other) && job_was_imported(work->import, job))
            import_report(work->import, mount->origin, DIFFERENCE_WORK_BESIDE_SERVICE,
                          job->name);
    }
}

void compose_convert_mounts(struct compose *compose)
{
    IMPORT_EACH (struct compose_service, service, compose->services) {
        struct input *tmpfs = input_get(service->node, "tmpfs");

        INPUT_EACH (item, input_get(service->node, "volumes"))
            service_read_volume(service, item);
        if (input_is(tmpfs, INPUT_SCALAR))
            service_read_tmpfs(service, tmpfs);
        INPUT_EACH (item, tmpfs)
            service_read_tmpfs(service, item);
        INPUT_EACH (item, input_get(service->node, "secrets"))
            service_convert_entry(service, item, true);
        INPUT_EACH (item, input_get(service->node, "configs"))
            service_convert_entry(service, item, false);
        service_check_data(service);
    }
    IMPORT_EACH (struct compose_mount, mount, compose->mounts)
        mount->place = mount_find_place(mount);
    IMPORT_EACH (struct compose_mount, mount, compose->mounts) {
        if (*mount->target != '/')
            input_reject(mount->origin, "The target must be an absolute path.");
        mount->target = input_resolve_path(compose->import, mount->target);
        IMPORT_EACH (struct compose_mount, other, compose->mounts)
            if (other != mount && other->service == mount->service &&
                nm_streq(other->target, mount->target))
                input_reject(mount->origin,
                             "Two mounts have the same target. Remove one of them.");
        mount_check_work(mount);
        if (mount->kind == MOUNT_VOLUME)
            mount_convert_volume(mount);
        else if (mount->kind == MOUNT_PATH)
            mount_convert_path(mount);
        else
            mount_convert_tmpfs(mount);
    }
}

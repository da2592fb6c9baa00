/* SPDX-License-Identifier: Apache-2.0 */
/* Lists the files and folders of the agent that tasks must not see.
 *
 * The list is derived from the names of settings. The same names apply to the schema of
 * the configuration, to the settings of all plugins, and to environment variables. A new
 * setting such as `client_key_file` therefore needs no code here. */
#include "agent/config/claimed_settings.h"
#include "agent/modules.h"
#include "base/text/strings.h"
#include "client/client.h"
#include "plugin/config.h"
#include "plugin/facts.h"

#include <dirent.h>
#include <strings.h>
#include <sys/stat.h>
#include <unistd.h>

/* A setting names a private path if its full name ends with one of these texts. The full
 * name of a plugin's setting begins with the name of the plugin. */
static const char *const credential_names[] = {
    "key_file",      "token_file",       "jwt_file",    "secret_file",
    "password_file", "credentials_file", "credentials", "kubeconfig",
    "tls.key",       "_client_key",      "auth.config", "credentials_directory",
    "secret_from",   "file.dir", /* the folder of the secret store "file" */
};
/* These paths are private, too, but config_check_key_modes() accepts any mode. */
static const char *const private_names[] = {
    "license_path",
    /* If no file of a key is set, libcurl reads the key from the certificate's file. */
    ".cert_file",
    "tls.cert",
    "_client_cert",
    /* state */
    "data_dir",
    "state_dir",
    "alloc_dir",
    /* the folder of snapshots */
    "local.path",
};
/* Tasks can see these paths, but must not replace them. ":" separates paths. */
static const char *const used_names[] = { "_file", "path", "image_paths" };
/* A driver mounts these folders writable in all its tasks. */
static const char *const writable_names[] = { ".image_paths" };
/* Tasks must not replace the files in these folders either. */
static const char *const folder_names[] = { "_dir", "ca_path", "log_file" };

/* Folders of the packages. They can contain tokens and the key of the authority, even if
 * the agent reads no file there. The folder "tls" can be a link. Most nodes lack some of
 * them: because of the final "/", tasks then need no copy of /etc (see hide.h). */
static const char *const usual_folders[] = {
    "/etc/nomad/",
    "/etc/nomad/tls/",
    "/etc/nomad.d/",
    "/etc/systemd/system/nomad.service.d/",
    "/var/lib/nomad-launcher/",
    "/var/lib/nomad-mounts/",
};

struct path_search {
    struct nm_arena *arena;
    nomad_strings found;
    nm_list driver_folders; /* struct client_driver_folder */
    bool only_credentials, includes_used;
};

static void search_add_path(struct path_search *search, const char *path)
{
    char folder[PATH_MAX];

    /* This value turns a setting off, and downloads need the device. */
    if (nm_streq(path, "/dev/null"))
        return;
    while (nm_has_suffix(path, "/"))
        path = nm_arena_strn(search->arena, path, strlen(path) - 1);
    if (*path == '/')
        nm_strings_push(search->arena, &search->found, path);
    else if (*path && access(path, F_OK) == 0 && getcwd(folder, sizeof folder))
        nm_strings_push(search->arena, &search->found,
                        nm_arena_printf(search->arena, "%s/%s", folder, path));
}

static bool name_has_ending(const char *name, const char *const *endings, size_t count)
{
    size_t name_length = strlen(name);

    for (size_t i = 0; i < count; i++) {
        size_t length = strlen(endings[i]);

        if (length <= name_length &&
            strcasecmp(name + name_length - length, endings[i]) == 0)
            return true;
    }
    return false;
}

/* Adds the paths that ":" separates. For a folder, adds a name inside it. */
static void search_add_used(struct path_search *search, const char *paths, bool is_folder)
{
    for (char *rest = nm_arena_str(search->arena, paths); rest;) {
        uint32_t index = search->found.n;
        const char *added;

        search_add_path(search, strsep(&rest, ":"));
        if (!is_folder || index == search->found.n)
            continue;
        added = search->found.v[index];
        search->found.v[index] = nm_arena_printf(search->arena, "%s/*", added);
    }
}

static void search_add_driver_folder(struct path_search *search, const char *name,
                                     const char *path)
{
    struct client_driver_folder *folder =
        NM_GET(search->arena, struct client_driver_folder);

    folder->plugin = nm_arena_strn(search->arena, name, strcspn(name, "."));
    folder->setting = strrchr(name, '.') + 1;
    folder->path = path;
    nm_list_push(search->arena, &search->driver_folders, folder);
}

static void search_visit_text(struct path_search *search, const char *name,
                              const char *text)
{
    bool is_folder = name_has_ending(name, folder_names, NM_COUNT(folder_names));

    if (nm_has_prefix(text, "file:"))
        text += strlen("file:");
    if (name_has_ending(name, credential_names, NM_COUNT(credential_names)) ||
        (!search->only_credentials &&
         name_has_ending(name, private_names, NM_COUNT(private_names))))
        search_add_path(search, text);
    if (search->includes_used &&
        (is_folder || name_has_ending(name, used_names, NM_COUNT(used_names))))
        search_add_used(search, text, is_folder);
    if (*text && name_has_ending(name, writable_names, NM_COUNT(writable_names)))
        search_add_driver_folder(search, name, text);
}

static const char *search_join(struct path_search *search, const char *block,
                               const char *key)
{
    return nm_arena_printf(search->arena, "%s.%s", block, key);
}

static void search_visit_value(struct path_search *search, const char *name,
                               const struct nm_value *value)
{
    if (value && value->type == NM_STRING)
        search_visit_text(search, name, value->s);
    for (size_t i = 0; value && value->type == NM_LIST && i < value->n; i++)
        search_visit_value(search, name, value->v[i]);
    for (size_t i = 0; value && value->type == NM_MAP && i < value->n; i++)
        search_visit_value(search, search_join(search, name, value->k[i]), value->v[i]);
}

static void search_visit_object(struct path_search *search, const char *block,
                                const struct nomad_schema *schema, const void *object)
{
    for (uint32_t i = 0; object && i < schema->n; i++) {
        const struct nomad_field *field = &schema->fields[i];
        const char *name = search_join(search, block, nm_s(field->name));
        const void *member = (const char *)object + field->offset;
        const nm_list *list = member;
        const nomad_map *map = member;

        /* The keys of these maps are not names of settings. */
        if (nm_streq(name, ".client.meta") || nm_streq(name, ".client.chroot_env"))
            continue;
        if (field->kind == NOMAD_STRING)
            search_visit_text(search, name, nm_s(*(const char *const *)member));
        if (field->kind == NOMAD_BLOCK)
            search_visit_object(search, name, field->sub, *(const void *const *)member);
        for (uint32_t k = 0; field->kind == NOMAD_BLOCKS && k < list->n; k++)
            search_visit_object(search, name, field->sub, list->v[k]);
        for (uint32_t k = 0; field->kind == NOMAD_MAP && k < map->n; k++)
            search_visit_text(search, search_join(search, name, map->k[k]), map->v[k]);
    }
}

/* Adds the files NAME.cfg in a folder of plugins, and visits their settings. */
static void search_visit_cfg_files(struct path_search *search, const char *folder)
{
    DIR *entries = opendir(folder);

    if (!entries)
        return;
    for (struct dirent *entry; (entry = readdir(entries));) {
        const char *file = entry->d_name, *name;
        struct nm_value *settings = NULL;

        if (!nm_has_suffix(file, ".cfg"))
            continue;
        if (!search->only_credentials)
            search_add_path(search,
                            nm_arena_printf(search->arena, "%s/%s", folder, file));
        name = nm_arena_strn(search->arena, file, strlen(file) - strlen(".cfg"));
        if (plugin_read_cfg_file(dirfd(entries), name, search->arena, &settings,
                                 NM_UNREAD) == 0)
            search_visit_value(search, name, settings);
    }
    closedir(entries);
}

static void search_visit_plugins(struct path_search *search,
                                 const struct nm_agent_config *config)
{
    const struct plugin_settings *plugins;
    /* Claimed blocks and options are visited as parts of the configuration. */
    const nm_list claimants = { 0 };
    size_t plugin_count =
        plugin_settings_make_for(config, &claimants, search->arena, &plugins);
    struct agent_settings programs = { 0 };

    for (size_t i = 0; i < plugin_count; i++)
        search_visit_value(search, plugins[i].name, plugins[i].config);
    settings_find_programs(search->arena, &programs);
    search_visit_cfg_files(search, config->plugin_dir);
    search_visit_cfg_files(search, nm_s(programs.plugins));
}

static void search_visit_environment(struct path_search *search)
{
    for (char **variable = environ; *variable; variable++) {
        const char *equals = strchr(*variable, '=');

        /* The folders of other programs are not private, such as JAVA_DATA_DIR. */
        if (equals && !strstr(*variable, "_DIR="))
            search_visit_text(
                search,
                nm_arena_strn(search->arena, *variable, (size_t)(equals - *variable)),
                equals + 1);
    }
}

/* Visits the variables that any installed plugin declares, even one that is not used. */
static void search_visit_declared(struct path_search *search, const char *plugin_dir)
{
    /* Certificates and configuration files can have any mode, like the agent's own. */
    static const char *const open_names[] = { "_cert", "_config_file", "_config_global" };
    nm_list files = plugin_files_list(plugin_dir, search->arena);

    for (uint32_t i = 0; i < files.n; i++) {
        const struct installed_plugin *plugin = files.v[i];
        char *rest = nm_arena_str(
            search->arena, nm_s(nm_map_value(&plugin->facts, "private_variables")));

        for (const char *name; (name = strtok_r(rest, " ", &rest));)
            if (!search->only_credentials ||
                !name_has_ending(name, open_names, NM_COUNT(open_names)))
                search_add_path(search, nm_s(getenv(name)));
    }
}

static void search_visit_settings(struct path_search *search,
                                  const struct nm_agent_config *config)
{
    search_visit_object(search, "", &nm_agent_config_schema, config);
    search_visit_plugins(search, config);
    search_visit_environment(search);
    search_visit_declared(search, config->plugin_dir);
}

nomad_strings config_list_private_paths(const struct nm_agent_config *config,
                                        const char *data_dir, struct nm_arena *arena)
{
    struct path_search search = { .arena = arena };

    /* Folders come first: a file in a hidden folder needs no further mounts. */
    for (size_t i = 0; i < NM_COUNT(usual_folders); i++)
        nm_strings_push(arena, &search.found, usual_folders[i]);
    search_add_path(&search, data_dir);
    for (uint32_t i = 0; i < config->config_paths.n; i++)
        search_add_path(&search, config->config_paths.v[i]);
    /* A file in a folder of the configuration can be a link to another folder. */
    for (uint32_t i = 0; i < config->files.n; i++)
        search_add_path(&search, config->files.v[i]);
    search_visit_settings(&search, config);
    return search.found;
}

nomad_strings config_list_used_paths(const struct nm_agent_config *config,
                                     const char *data_dir, struct nm_arena *arena)
{
    struct path_search search = {
        .arena = arena,
        .found = config_list_private_paths(config, data_dir, arena),
        .includes_used = true,
    };
    nomad_strings shown = plugins_list_chroot_paths(&config->client->chroot_env, arena);

    /* Each private path can be a folder, such as that of the secret store "file". */
    for (uint32_t i = 0, count = search.found.n; i < count; i++)
        nm_strings_push(arena, &search.found,
                        nm_arena_printf(arena, "%s/*", search.found.v[i]));
    for (uint32_t i = 0; i < shown.n; i++)
        search_add_path(&search, shown.v[i]);
    search_add_used(&search, nm_s(config->client->cni_path), true);
    search_visit_settings(&search, config);
    return search.found;
}

nm_list config_list_driver_folders(const struct nm_agent_config *config,
                                   struct nm_arena *arena)
{
    struct path_search search = { .arena = arena };

    search_visit_plugins(&search, config);
    return search.driver_folders;
}

/* Returns true if any user can open the path from a folder in `shown`. If `shown` has the
 * path itself, the operator wants tasks to see it. */
static bool path_is_exposed(const char *path, const nomad_strings *shown)
{
    char real[PATH_MAX];
    struct stat status;

    if (!realpath(path, real) || nm_strings_has(shown, real))
        return false;
    while (stat(real, &status) == 0 &&
           status.st_mode & (S_ISDIR(status.st_mode) ? S_IXOTH : S_IROTH)) {
        if (nm_strings_has(shown, real))
            return true;
        *strrchr(real, '/') = 0;
    }
    return !*real && nm_strings_has(shown, "/");
}

int config_check_key_modes(const struct nm_agent_config *config, struct nm_error *reterr)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct path_search search = { .arena = arena, .only_credentials = true };
    const struct nm_agent_client *client = config->client;
    nomad_strings shown = plugins_list_chroot_paths(&client->chroot_env, arena);
    nomad_strings hung;
    char real[PATH_MAX];

    for (uint32_t i = 0; i < client->host_volume.n; i++)
        nm_strings_push(arena, &shown,
                        NM_AT(nm_agent_host_volume, client->host_volume, i)->path);
    hung = client_list_hung_paths(&shown, arena);
    for (uint32_t i = 0; i < shown.n; i++)
        if (!nm_strings_has(&hung, shown.v[i]) && realpath(shown.v[i], real))
            shown.v[i] = nm_arena_str(arena, real);
    search_visit_settings(&search, config);
    for (uint32_t i = 0; i < search.found.n; i++)
        if (path_is_exposed(search.found.v[i], &shown))
            return nm_fail(reterr, -EINVAL,
                           "all users can read the credentials in '%s', which the option "
                           "\"driver.hardened\" does not allow: give this path the "
                           "agent's group, and run \"chmod o=\" on it",
                           search.found.v[i]);
    return 0;
}

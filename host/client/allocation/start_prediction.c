/* SPDX-License-Identifier: Apache-2.0 */
/* Predicts the variables, mounts and files of a task before its start. */
#include "client/allocation/start_prediction.h"

#include "base/memory/hash.h"
#include "client/allocation/allocation.h"
#include "client/hooks/artifact.h"
#include "client/hooks/artifact_stage.h"
#include "client/template/template_hook.h"
#include "jobspec/jobspec.h"
#include "plugin/facts.h"
#include "plugin/program_search.h"

#define EXAMINED_REFERENCES_MAX 1024 /* with more, the result counts as unknown */
#define SEARCHED_BYTES_MAX (64u << 10)
#define SMALL_ENV_BYTES (128u << 10) /* every kernel accepts a smaller environment */
#define PROVIDED_PATHS_BYTES_MAX (16u << 10)
#define SCRIPT_LINE_MAX 127 /* bytes; every kernel reads the whole of a shorter line */

bool task_follows_another(const struct task_runner *task)
{
    if (task->alloc->tg->update && task->alloc->tg->update->prefetch)
        return false;
    if (task->task->lifecycle)
        return !nm_streq(task->task->lifecycle->hook, "prestart");
    for (size_t i = 0; i < task->alloc->tasks_n; i++) {
        const struct nm_task_lifecycle_config *other =
            task->alloc->tasks[i]->task->lifecycle;

        if (other && nm_streq(other->hook, "prestart") && !other->sidecar)
            return true;
    }
    return false;
}

bool task_has_prestart_neighbor(const struct task_runner *task)
{
    for (size_t i = 0; i < task->alloc->tasks_n; i++) {
        const struct nm_task *other = task->alloc->tasks[i]->task;

        if (other != task->task && other->lifecycle &&
            nm_streq(other->lifecycle->hook, "prestart"))
            return true;
    }
    return false;
}

/* Returns true if the text has a variable that is not one of the client's own. */
static bool text_can_use_template(const char *text)
{
    for (; (text = strstr(text, "${")) != NULL; text++)
        if (!nm_has_prefix(text, "${NOMAD_") && !nm_has_prefix(text, "${attr.") &&
            !nm_has_prefix(text, "${meta.") && !nm_has_prefix(text, "${node."))
            return true;
    return false;
}

/* Returns true if the text before `at` calls a function that reads a variable. */
static bool text_reads_variable(const char *text, const char *at)
{
    static const char *const calls[] = { "env \"", "mustEnv \"", "envOrDefault \"" };

    for (size_t i = 0; i < NM_COUNT(calls); i++)
        if ((size_t)(at - text) >= strlen(calls[i]) &&
            nm_has_prefix(at - strlen(calls[i]), calls[i]))
            return true;
    return false;
}

/* Returns true if an env template names a variable of `meta` and can set it, or if the
 * templates are too long for a search before each use of such a variable. */
static bool task_templates_set_meta(const struct nm_task *spec)
{
    size_t space = SEARCHED_BYTES_MAX;

    for (uint32_t i = 0; i < spec->templates.n; i++) {
        const struct nm_template *template = spec->templates.v[i];
        const char *text = nm_s(template->embedded_tmpl);

        if (!template->envvars)
            continue;
        if (!*text || strnlen(text, space) == space)
            return true;
        space -= strlen(text);
        for (const char *at = text; (at = strstr(at, "NOMAD_META_")) != NULL; at++)
            if (!text_reads_variable(text, at))
                return true;
    }
    return false;
}

static bool text_awaits_template(const struct task_runner *task, const char *text)
{
    return task_lacks_template_env(task) &&
           (text_can_use_template(text) ||
            (strstr(text, "${NOMAD_META_") && task_templates_set_meta(task->task)));
}

bool value_is_known(const struct task_runner *task, const struct task_env *env,
                    struct nm_arena *arena, const struct nm_value *value)
{
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };

    if (value)
        nm_value_to_json(value, &text);
    if (text_awaits_template(task, nm_buf_cstr(&text)))
        return false;
    return !strstr(task_env_replace(env, arena, nm_buf_cstr(&text)), "${");
}

bool task_value_is_known(struct task_runner *task, const struct nm_value *value)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    return value_is_known(task, task_runner_env(task, arena), arena, value);
}

const char *task_predict_text(const struct task_runner *task, const struct task_env *env,
                              const char *text, struct nm_arena *arena)
{
    if (text_awaits_template(task, nm_s(text)))
        return UNKNOWN_VALUE;
    text = task_env_replace(env, arena, text);
    return strstr(text, "${") ? UNKNOWN_VALUE : text;
}

const char *task_predict_user(struct task_runner *task, struct nm_arena *arena)
{
    const char *user = nm_s(task->task->user);

    if (!strstr(user, "${"))
        return user;
    return task_predict_text(task, task_runner_env(task, arena), user, arena);
}

bool task_is_local_container(const struct task_runner *task)
{
    return plugin_driver_isolation(task->plugin) == NOMAD_FS_IMAGE &&
           !(plugin_driver_flags(task->plugin) & NOMAD_RUNS_ELSEWHERE);
}

static bool task_gets_plugin_variables(const struct nm_task *spec)
{
    return !nm_empty(spec->kind) || spec->vault || spec->ingress_plugin ||
           (spec->resources && spec->resources->devices.n);
}

/* Returns true if a template or a plugin can define variables with any name. */
static bool task_can_get_any_variable(const struct task_runner *task)
{
    return task_lacks_template_env(task) || task_gets_plugin_variables(task->task);
}

/* Returns true if a template or a plugin can change PATH. A secret store sets only the
 * variables for its token and its namespace. */
static bool task_can_get_path(const struct task_runner *task)
{
    const struct nm_task *spec = task->task;

    if (!nm_empty(spec->kind) || spec->ingress_plugin ||
        (spec->resources && spec->resources->devices.n))
        return true;
    return hook_template_can_set(task, "PATH");
}

const char *const *task_predict_env(struct task_runner *task, const char *const *env,
                                    struct nm_arena *arena)
{
    bool is_final =
        !task_lacks_template_env(task) && task_value_is_known(task, task->task->config);
    bool can_get_path = task_can_get_path(task);
    size_t count = 0, space = SMALL_ENV_BYTES;
    const char **kept;

    while (env[count])
        count++;
    kept = NM_GET_N(arena, count + 2, const char *);
    for (count = 0; *env; env++) {
        size_t uncertain = is_final && !strstr(*env, "${") ? 0 : strlen(*env);

        /* The name of a variable can also contain a reference. */
        can_get_path |= uncertain >= space || (*env)[strcspn(*env, "$=")] == '$';
        if (uncertain >= space)
            continue;
        space -= uncertain;
        kept[count++] = *env;
    }
    if (can_get_path && task_is_local_container(task))
        kept[count] = "PATH=" UNKNOWN_VALUE;
    return kept;
}

/* Returns true if no hook can change an option that decides about the task's files. */
static bool task_has_known_files(struct task_runner *task, struct nm_arena *arena)
{
    const struct nm_value *config = task->task->config;
    const struct task_env *env = task_runner_env(task, arena);

    if (!config || config->type != NM_MAP)
        return value_is_known(task, env, arena, config);
    for (size_t i = 0; i < config->n; i++)
        if (!plugin_has_fact(task->plugin, FACT_INERT_OPTIONS, config->k[i]) &&
            !value_is_known(task, env, arena, config->v[i]))
            return false;
    return true;
}

nm_list task_predict_mounts(struct task_runner *task, struct nm_arena *arena)
{
    struct nomad_mount mount = { .size = sizeof mount, .task_path = UNKNOWN_VALUE };
    const struct nm_task *spec = task->task;
    const struct task_env *env =
        spec->volume_mounts.n || spec->templates.n ? task_runner_env(task, arena) : NULL;
    nm_list mounts = { 0 };
    uint32_t count;

    mount.host_path = mount.propagation = mount.selinux_label = "";
    hook_storage_add_mounts(task, arena, &mounts);
    for (uint32_t i = 0; i < mounts.n; i++)
        ((struct nomad_mount *)mounts.v[i])->host_path = "";
    if (!task_has_known_files(task, arena) ||
        (spec->resources && spec->resources->devices.n))
        nm_list_push(arena, &mounts, nm_arena_mem(arena, &mount, sizeof mount));
    for (uint32_t i = 0; i < spec->volume_mounts.n; i++) {
        const struct nm_volume_mount *wanted = spec->volume_mounts.v[i];
        const struct nomad_mount *resolved =
            hook_volumes_predict_mount(task, i, arena, NM_UNREAD);

        mount.task_path = task_predict_text(task, env, wanted->destination, arena);
        mount.readonly = resolved ? resolved->readonly : wanted->read_only;
        mount.host_path =
            resolved && task_is_local_container(task) ? resolved->host_path : "";
        nm_list_push(arena, &mounts, nm_arena_mem(arena, &mount, sizeof mount));
    }
    count = mounts.n;
    template_mounts_add(task, env, arena, &mounts);
    for (uint32_t i = count; i < mounts.n; i++) {
        struct nomad_mount *file = mounts.v[i];

        file->selinux_label = "";
        if (strstr(file->task_path, "${"))
            file->task_path = UNKNOWN_VALUE;
        if (!task_is_local_container(task))
            file->host_path = "";
    }
    return mounts;
}

nomad_strings task_list_identity_paths(const struct nm_task *spec, struct nm_arena *arena)
{
    nomad_strings paths = { 0 };

    for (uint32_t i = 0; i <= spec->identities.n; i++) {
        const struct nm_workload_identity *identity =
            i < spec->identities.n ? spec->identities.v[i] : spec->identity;

        if (identity && identity->file && !nm_empty(identity->filepath))
            nm_strings_push(arena, &paths, identity->filepath);
    }
    return paths;
}

bool task_has_final_downloads(struct task_runner *task, const struct task_env *env,
                              struct nm_arena *arena)
{
    for (uint32_t i = 0; i < task->task->artifacts.n; i++) {
        const struct nm_task_artifact *artifact = task->task->artifacts.v[i];

        if (!artifact_is_staged(task, i) ||
            strstr(artifact_slot_get(task, i)->request, "${") ||
            !value_is_known(task, env, arena,
                            nm_value_str(arena, nm_s(artifact->relative_dest))))
            return false;
    }
    return true;
}

bool task_distrusts_disk(const struct task_runner *task)
{
    const struct alloc_runner *alloc = task->alloc;

    return jobspec_group_passes_disk(alloc->tg) &&
           !client_allows_shared_templates(alloc->client, alloc->alloc->namespace);
}

const nomad_strings *task_list_provided_paths(struct task_runner *task,
                                              bool with_templates, struct nm_arena *arena)
{
    const struct nm_task *spec = task->task;
    const struct nm_ephemeral_disk *disk = task->alloc->tg->ephemeral_disk;
    const char *folder = nm_arena_printf(arena, "%s/%s", task->alloc->id, spec->name);
    nomad_strings *paths = NM_GET_N(arena, 1, nomad_strings);
    nomad_strings destinations = task_list_identity_paths(spec, arena), files = { 0 };
    const struct task_env *env = task_runner_env(task, arena);

    if (!nm_empty(spec->kind) || spec->ingress_plugin || task_has_prestart_neighbor(task))
        return NULL;
    if (spec->dispatch_payload ||
        (disk && (disk->sticky || disk->migrate || disk->retain.ns) &&
         (with_templates || !task_distrusts_disk(task))))
        nm_strings_push(arena, paths, "local");
    if (spec->artifacts.n && task_has_final_downloads(task, env, arena))
        files = artifacts_list_staged(task, arena);
    else
        for (uint32_t i = 0; i < spec->artifacts.n; i++)
            nm_strings_push(
                arena, &destinations,
                nm_s(NM_AT(nm_task_artifact, spec->artifacts, i)->relative_dest));
    for (uint32_t i = 0; with_templates && i < spec->templates.n; i++)
        nm_strings_push(arena, &destinations,
                        nm_s(NM_AT(nm_template, spec->templates, i)->dest_path));
    for (uint32_t i = 0; i < destinations.n; i++) {
        const char *text = destinations.v[i];
        const char *path = hook_path(task, env, arena, text, true, NM_UNREAD);

        if (!path || !value_is_known(task, env, arena, nm_value_str(arena, text)))
            return NULL;
        nm_strings_push(arena, &files, path);
    }
    for (uint32_t i = 0; i < files.n; i++) {
        if (nm_streq(files.v[i], task->alloc->id))
            return NULL;
        if (nm_has_prefix(files.v[i], folder))
            nm_strings_push(arena, paths, files.v[i] + strlen(folder));
    }
    return paths;
}

/* Returns the text after "#!" in the first line that a template writes, or NULL if this
 * line is uncertain. */
static const char *template_get_script_line(const struct nm_template *template,
                                            struct nm_arena *arena)
{
    const char *left = nm_empty(template->left_delim) ? "{{" : template->left_delim;
    const char *text = nm_s(template->embedded_tmpl), *end = strchr(text, '\n'), *action;

    if (!nm_has_prefix(text, "#!") || !end || end - text > SCRIPT_LINE_MAX)
        return NULL;
    action = nm_find_text(text, left);
    /* An action with "-" removes the line break before it. */
    if (action && (action <= end || (action <= end + strspn(end, " \t\r\n") &&
                                     action[strlen(left)] == '-')))
        return NULL;
    return nm_arena_strn(arena, text + 2, (size_t)(end - text) - 2);
}

static bool template_is_executable(const struct nm_template *template)
{
    char *end;
    unsigned long mode = strtoul(nm_s(template->perms), &end, 8);

    return *end || mode & 0111;
}

/* The files that templates write to the task's folder, as paths such as "/local/NAME". */
struct template_files {
    nomad_strings all;
    nomad_strings noexec; /* those that the task cannot execute */
    nomad_strings invalid_scripts; /* those whose first line names no interpreter */
};

static struct template_files task_list_template_files(struct task_runner *task,
                                                      struct nm_arena *arena)
{
    _cleanup_(nm_places_done) struct nm_places executable = { 0 };
    const char *folder =
        nm_arena_printf(arena, "%s/%s/", task->alloc->id, task->task->name);
    const nm_list *templates = &task->task->templates;
    const struct task_env *env = templates->n ? task_runner_env(task, arena) : NULL;
    bool has_noexec_secrets =
        templates->n && alloc_dir_has_noexec_secrets(task->alloc->client, false);
    struct template_files files = { 0 };

    for (uint32_t i = 0; i < templates->n; i++) {
        const struct nm_template *template = templates->v[i];
        const char *path =
            hook_path(task, env, arena, nm_s(template->dest_path), true, NM_UNREAD);

        if (!path || !nm_has_prefix(path, folder))
            continue;
        path += strlen(folder) - 1;
        nm_strings_push(arena, &files.all, path);
        if (template_is_executable(template) && jobspec_script_find_fault(template))
            nm_strings_push(arena, &files.invalid_scripts, path);
        if (template_is_executable(template) &&
            !(has_noexec_secrets && nm_has_prefix(path, "/secrets/")))
            nm_places_put(&executable, path, i);
    }
    for (uint32_t i = 0; i < files.all.n; i++)
        if (nm_places_get(&executable, files.all.v[i]) == NM_NOWHERE)
            nm_strings_push(arena, &files.noexec, files.all.v[i]);
    return files;
}

/* Returns the variable that lists all that can appear in the task's folder, or NULL. */
static const char *task_format_provided_paths(struct task_runner *task,
                                              struct nm_arena *arena)
{
    const nomad_strings *paths = task_list_provided_paths(task, true, arena);
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };

    nm_buf_puts(&text, "NOMAD_PROVIDED_PATHS=");
    for (uint32_t i = 0; paths && i < paths->n; i++) {
        if (strchr(paths->v[i], ':') || text.n > PROVIDED_PATHS_BYTES_MAX)
            return NULL;
        nm_buf_printf(&text, "/%s:", paths->v[i] + (*paths->v[i] == '/'));
    }
    return paths ? nm_arena_str(arena, nm_buf_cstr(&text)) : NULL;
}

const char *const *task_add_file_env(struct task_runner *task, const char *const *env,
                                     struct nm_arena *arena)
{
    const char *provided =
        task_is_local_container(task) ? task_format_provided_paths(task, arena) : NULL;
    struct template_files files = task_list_template_files(task, arena);
    nomad_strings all = { 0 };

    if (provided)
        nm_strings_push(arena, &all, provided);
    for (uint32_t i = 0; i < files.noexec.n; i++)
        nm_strings_push(
            arena, &all,
            nm_arena_printf(arena, "NOMAD_NOEXEC_FILE=%s", files.noexec.v[i]));
    for (uint32_t i = 0; i < files.invalid_scripts.n; i++)
        nm_strings_push(arena, &all,
                        nm_arena_printf(arena, "NOMAD_INVALID_SCRIPT=%s",
                                        files.invalid_scripts.v[i]));
    for (uint32_t i = 0; i < files.all.n; i++)
        nm_strings_push(arena, &all,
                        nm_arena_printf(arena, "NOMAD_TEMPLATE_FILE=%s", files.all.v[i]));
    if (!all.n)
        return env;
    for (size_t i = 0; env && env[i]; i++)
        nm_strings_push(arena, &all, env[i]);
    nm_strings_push(arena, &all, NULL);
    return all.v;
}

void task_predict_scripts(struct task_runner *task, struct driver_task *handle,
                          struct nm_arena *arena)
{
    const char *folder =
        nm_arena_printf(arena, "%s/%s/", task->alloc->id, task->task->name);
    const nm_list *templates = &task->task->templates;
    const struct task_env *env = templates->n ? task_runner_env(task, arena) : NULL;
    nomad_map scripts = { 0 };

    for (uint32_t i = 0; i < templates->n; i++) {
        const struct nm_template *template = templates->v[i];
        const char *path =
            hook_path(task, env, arena, nm_s(template->dest_path), true, NM_UNREAD);

        if (path && nm_has_prefix(path, folder))
            nm_map_add(arena, &scripts, path + strlen(folder) - 1,
                       nm_s(template_get_script_line(template, arena)));
    }
    if (scripts.n)
        program_set_scripts(handle, &scripts, !task_can_get_path(task),
                            alloc_dir_has_noexec_secrets(task->alloc->client, false));
}

/* Returns true if a template with env = true has the text, or is not in the job. */
static bool task_templates_mention(const struct nm_task *spec, const char *text)
{
    for (uint32_t i = 0; i < spec->templates.n; i++) {
        const struct nm_template *template = spec->templates.v[i];

        if (template->envvars && (nm_empty(template->embedded_tmpl) ||
                                  nm_find_text(template->embedded_tmpl, text)))
            return true;
    }
    return false;
}

/* Returns true if `name` is BLOCK.KEY for a secret block of the task. */
static bool task_has_secret_block(const struct nm_task *spec, const char *name)
{
    for (uint32_t i = 0; i < spec->secrets.n; i++) {
        const char *block = nm_s(NM_AT(nm_secret, spec->secrets, i)->name);

        if (nm_has_prefix(name, block) && name[strlen(block)] == '.')
            return true;
    }
    return false;
}

bool task_can_get_variable(struct task_runner *task, const char *name)
{
    _cleanup_free_ char *reference = nm_asprintf("${%s}", name);
    const struct nm_task *spec = task->task;

    if (nm_has_prefix(name, "secret."))
        return !task_has_final_secrets(task) &&
               task_has_secret_block(spec, name + strlen("secret."));
    if (!nm_empty(spec->kind) || spec->ingress_plugin)
        return true;
    /* A computed name is most unlikely to look like one of the client's own. */
    if (!text_can_use_template(reference))
        return task_templates_mention(spec, name) && hook_template_can_set(task, name);
    return spec->vault || (spec->resources && spec->resources->devices.n) ||
           hook_template_can_set(task, name);
}

/* Returns the image, its credentials and the artifacts, with known variables replaced. */
static const char *task_describe_downloads(struct task_runner *task,
                                           struct nm_arena *arena)
{
    static const char *const keys[] = { "image", "auth" };
    const struct nm_task *spec = task->task;
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };

    for (size_t i = 0; spec->config && i < NM_COUNT(keys); i++)
        if (nm_value_get(spec->config, keys[i]))
            nm_value_to_json(nm_value_get(spec->config, keys[i]), &text);
    for (uint32_t i = 0; i < spec->artifacts.n; i++)
        nm_json_encode(&nm_task_artifact_schema, spec->artifacts.v[i], NM_JSON_FULL,
                       &text);
    return task_env_replace(task_runner_env(task, arena), arena,
                            nm_arena_str(arena, nm_buf_cstr(&text)));
}

bool task_has_secret_program(const struct task_runner *task)
{
    for (uint32_t i = 0; i < task->task->secrets.n; i++) {
        const char *provider = NM_AT(nm_secret, task->task->secrets, i)->provider;

        if (!nm_streq(provider, "nomad") &&
            !plugins_find(task->alloc->client->plugins, NOMAD_SECRETS, provider))
            return true;
    }
    return false;
}

bool task_secrets_are_known(struct task_runner *task)
{
    return task->task->secrets.n && !task_follows_another(task) &&
           !task_has_prestart_neighbor(task) &&
           !task_blocks_lack_variable(task, &nm_secret_schema, &task->task->secrets);
}

bool task_has_final_secrets(struct task_runner *task)
{
    return !task->task->secrets.n ||
           (task->secrets_arena && task_secrets_are_known(task));
}

bool task_downloads_need_credentials(struct task_runner *task)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct nm_task *spec = task->task;

    if (!spec->secrets.n && !spec->identities.n && !spec->vault)
        return false;
    /* Values from earlier downloads can be outdated. */
    return task->secrets_arena || strstr(task_describe_downloads(task, arena), "${");
}

bool task_downloads_lack_secret(struct task_runner *task)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    return (task->secrets_arena || !task->task->secrets.n) &&
           strstr(task_describe_downloads(task, arena), "${secret.");
}

/* Returns true if the network, a credential or an earlier task can define the name. */
static bool variable_can_appear(const struct task_runner *task, const char *name)
{
    static const char *const prefixes[] = {
        "NOMAD_ALLOC_ADDR_", "NOMAD_ALLOC_INTERFACE_", "NOMAD_ALLOC_IP_",
        "NOMAD_TOKEN",       "NOMAD_UNIX_ADDR",        "env.",
        "secret.",
    };

    for (size_t i = 0; i < NM_COUNT(prefixes); i++)
        if (nm_has_prefix(name, prefixes[i]))
            return true;
    if (nm_has_prefix(name, "meta."))
        return task_follows_another(task);
    return plugins_find_by_fact(task->alloc->client->plugins, NOMAD_DISCOVERY,
                                FACT_CREDENTIAL_VARIABLES, name);
}

bool task_template_can_get_variable(struct task_runner *task, const char *name)
{
    return task_gets_plugin_variables(task->task) || variable_can_appear(task, name);
}

/* Searches only the values of a map, because its keys are not interpolated. */
static bool value_uses_undefined_variable(const struct task_runner *task,
                                          const struct task_env *env,
                                          struct nm_arena *arena,
                                          const struct nm_value *value)
{
    const char *text = value->type == NM_STRING ? value->s : "";
    size_t count = value->type == NM_LIST || value->type == NM_MAP ? value->n : 0;

    for (size_t i = 0; i < count; i++)
        if (value_uses_undefined_variable(task, env, arena, value->v[i]))
            return true;
    for (const char *at = text; (at = strstr(at, "${")) != NULL; at++) {
        const char *name = nm_arena_strn(arena, at + 2, strcspn(at + 2, "}$[ \t\r\n"));

        if ((at == text || at[-1] != '$') && at[2 + strlen(name)] == '}' &&
            !task_env_get_variable(env, name) && !task_env_get_attribute(env, name) &&
            !variable_can_appear(task, name))
            return true;
    }
    return false;
}

bool task_uses_undefined_variable(struct task_runner *task, struct nm_arena *arena)
{
    const struct nm_task *spec = task->task;
    const struct task_env *env = task_runner_env(task, arena);

    return spec->config && !task_can_get_any_variable(task) &&
           value_uses_undefined_variable(task, env, arena, spec->config);
}

bool task_artifacts_are_known(struct task_runner *task)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };
    const nm_list *artifacts = &task->task->artifacts;
    const char *at;

    for (uint32_t i = 0; i < artifacts->n; i++)
        nm_json_encode(&nm_task_artifact_schema, artifacts->v[i], NM_JSON_FULL, &text);
    at = task_env_replace(task_runner_env(task, arena), arena, nm_buf_cstr(&text));
    if (strstr(at, "${") && task_can_get_any_variable(task))
        return false;
    for (int count = 0; (at = strstr(at, "${")) != NULL; count++) {
        at += 2;
        if (count == EXAMINED_REFERENCES_MAX ||
            variable_can_appear(task, nm_arena_strn(arena, at, strcspn(at, "}$"))))
            return false;
    }
    return true;
}

/* SPDX-License-Identifier: Apache-2.0 */
#include "common/engine/process.h"

#include "common/engine/targets.h"

#define ALPHANUMERIC "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
#define PATH_FOLDERS_MAX 16 /* each folder costs the start of a probe */

bool engine_name_is_valid(const char *name)
{
    return strspn(name, ALPHANUMERIC) && !name[strspn(name, ALPHANUMERIC "_.-")];
}

int container_check_name(struct nomad_task *task)
{
    if (engine_name_is_valid(task->name))
        return 0;
    return nomad_fail(task, -EINVAL,
                      "the name of the task is not valid for a container; begin it with "
                      "an ASCII letter or a digit, and use only these and \"_.-\"");
}

bool account_needs_probe(const char *account)
{
    const char *group = strchr(account, ':');

    if (account[strspn(account, "0123456789:")])
        return !strstr(account, "${");
    return strtoull(account, NULL, 10) > INT32_MAX ||
           (group && strtoull(group + 1, NULL, 10) > INT32_MAX);
}

bool targets_cover_accounts(const json_t *targets)
{
    return json_object_get(targets, "/etc") || json_object_get(targets, "/etc/passwd") ||
           json_object_get(targets, "/etc/group");
}

/* Returns true if a probe resolves the path like the task. */
static bool program_can_be_probed(const char *program)
{
    char path[PATH_MAX];

    /* ".." can leave the working directory, which the engine creates only for the task.
     */
    if (*program != '/' || strstr(program, "/.."))
        return false;
    snprintf(path, sizeof path, "%s", program);
    engine_normalize_path(path);
    /* The engine can add its init program to all tasks. */
    return strncmp(path, "/dev/", 5) && strncmp(path, "/proc/", 6) &&
           !strstr(path, "/docker-init") && !strstr(path, "/podman-init");
}

/* Returns the value of PATH in the container, or NULL if it is uncertain. Without the
 * variable, the engine chooses a value. */
static const char *process_get_search_path(const struct nomad_task *task,
                                           const json_t *defaults)
{
    const char *found = NULL;
    const json_t *item;
    size_t i, count = 0;

    /* The host appends PATH=${unknown} if a template can still set the variable. */
    for (const char *const *variable = task->env; variable && *variable; variable++)
        if (!strncmp(*variable, "PATH=", strlen("PATH=")))
            found = *variable;
    if (found)
        return strstr(found, "${") ? NULL : found + strlen("PATH=");
    json_array_foreach (json_object_get(defaults, "Env"), i, item) {
        const char *variable = json_string_value(item);

        if (variable && !strncmp(variable, "PATH=", strlen("PATH="))) {
            found = variable + strlen("PATH=");
            count++;
        }
    }
    return count == 1 ? found : NULL;
}

/* Adds the path of `name` in each folder of `search`, which has the format of PATH.
 * Returns false if there are too many. The order saves probes for common programs. */
static bool paths_add_folders(json_t *paths, const char *search, const char *name)
{
    for (const char *folder = search; json_array_size(paths) < PATH_FOLDERS_MAX;) {
        size_t length = strcspn(folder, ":");
        json_t *path = json_sprintf("%.*s/%s", (int)length, folder, name);

        if (!path)
            return false;
        json_array_insert_new(
            paths, strstr(json_string_value(path), "sbin/") ? json_array_size(paths) : 0,
            path);
        if (!length) /* This entry means the working directory. */
            return false;
        if (!folder[length])
            return true;
        folder += length + 1;
    }
    return false;
}

/* Returns each absolute path at which the runtime searches the program, or NULL if a
 * probe cannot decide about one of them. */
static json_t *program_list_paths(const struct nomad_task *task, const json_t *defaults,
                                  const char *work_dir, const char *name)
{
    const char *search = process_get_search_path(task, defaults);
    json_auto_t *paths = json_array();
    const json_t *path;
    size_t i;

    if (!*work_dir)
        work_dir = json_text(defaults, "WorkingDir");
    if (*name == '/')
        json_array_append_new(paths, json_string(name));
    else if (strchr(name, '/'))
        json_array_append_new(paths, json_sprintf("%s/%s", work_dir, name));
    else if (!search || !paths_add_folders(paths, search, name))
        return NULL;
    json_array_foreach (paths, i, path)
        if (!program_can_be_probed(json_string_value(path)))
            return NULL;
    return json_array_size(paths) ? json_incref(paths) : NULL;
}

int process_find_program(struct nomad_task *task, const json_t *image,
                         const json_t *entrypoint, const json_t *command,
                         const char *work_dir, struct process_program *ret)
{
    const json_t *defaults = json_object_get(image, "Config");

    *ret = (struct process_program){ 0 };
    if (!json_is_object(defaults))
        return 0;
    if (!json_array_size(entrypoint) &&
        json_array_size(json_object_get(defaults, "Entrypoint")))
        return 0;
    if (json_array_size(entrypoint))
        command = entrypoint;
    if (!command && !json_array_size(json_object_get(defaults, "Cmd")))
        return nomad_fail(task, -ENOENT,
                          "the image has no default command; set command in the config "
                          "block");
    ret->name = json_string_value(json_array_get(command, 0));
    /* The entrypoint "" only removes the entrypoint of the image. */
    if (ret->name && *ret->name && !strstr(ret->name, "${") &&
        !json_object_size(json_object_get(defaults, "Volumes")))
        ret->paths = program_list_paths(task, defaults, work_dir, ret->name);
    return 0;
}

enum file_fault {
    FILE_USABLE,
    FILE_MISSING,
    FILE_INVALID_SCRIPT,
    FILE_WITHOUT_BIT,
    FILE_AMONG_SECRETS
};

/* Returns FILE_USABLE unless the host has reported a fault of this path. */
static enum file_fault path_find_fault(const struct nomad_task *task, const char *text,
                                       json_t *targets, const json_t *binds)
{
    char inside[PATH_MAX], path[PATH_MAX];
    bool has_modes;

    snprintf(inside, sizeof inside, "%s", text);
    engine_normalize_path(inside);
    if (!task->env ||
        !binds_find_task_file(task, binds, targets, inside, path, &has_modes))
        return FILE_USABLE;
    if (task_has_variable(task, "NOMAD_NOEXEC_FILE", path)) {
        if (strncmp(path, "/secrets/", strlen("/secrets/")))
            return FILE_WITHOUT_BIT;
        return has_modes ? FILE_USABLE : FILE_AMONG_SECRETS;
    }
    if (task_has_variable(task, "NOMAD_INVALID_SCRIPT", path))
        return FILE_INVALID_SCRIPT;
    /* The host's own files in /secrets are not in its list, but none is a program. */
    if ((!strncmp(path, "/local/", strlen("/local/")) ||
         !strncmp(path, "/secrets/", strlen("/secrets/"))) &&
        task_lacks_file(task, path))
        return FILE_MISSING;
    return FILE_USABLE;
}

void process_drop_unusable_paths(const struct nomad_task *task,
                                 struct process_program *program, json_t *targets,
                                 const json_t *binds, bool has_init)
{
    for (size_t i = json_array_size(program->paths); i-- > 0;) {
        enum file_fault fault = path_find_fault(
            task, json_string_value(json_array_get(program->paths, i)), targets, binds);

        /* An init program calls execvp(3), which passes a file without #! to a shell. */
        if (fault == FILE_INVALID_SCRIPT && has_init)
            continue;
        if (fault != FILE_USABLE)
            json_array_remove(program->paths, i);
        if ((int)fault > program->fault)
            program->fault = (int)fault;
    }
}

bool probe_found_no_file(const char *message)
{
    /* For a folder, older versions of runc report a denied permission. A failure of
     * stat() has no quotation mark at this place. */
    return strstr(message, "/.: no such file or directory") ||
           strstr(message, "/.\": is a directory") ||
           strstr(message, "/.\": permission denied");
}

int process_fail_program(struct nomad_task *task, const struct process_program *program)
{
    const char *place = "";

    if (program->fault == FILE_MISSING)
        return nomad_fail(task, -ENOENT,
                          "no template or artifact provides the program %s; correct "
                          "command, entrypoint or the destination",
                          program->name);
    if (program->fault == FILE_INVALID_SCRIPT)
        return nomad_fail(
            task, -ENOENT,
            "the first line of the script \"%s\" names no interpreter; begin "
            "its template with #!/bin/sh, without indentation, and with LF "
            "instead of CRLF",
            program->name);
    if (program->fault != FILE_USABLE)
        return nomad_fail(
            task, -ENOENT,
            "the task cannot execute \"%s\", because %s, or pass it in args to its "
            "interpreter, such as command = \"/bin/sh\"",
            program->name,
            program->fault == FILE_WITHOUT_BIT
                ? "its template has no execute bit; add perms = \"755\""
                : "secrets/ is mounted with noexec; write the file to local/");
    if (!strchr(program->name, '/'))
        place = " in a folder of PATH";
    else if (*program->name != '/')
        place = " in its working directory";
    return nomad_fail(
        task, -ENOENT, "the image does not have the program %s%s; %s", program->name,
        place,
        strchr(program->name, ' ')
            ? "write only the program in command or entrypoint, and its arguments in args"
            : "correct command, entrypoint or image");
}

int process_check_accounts(struct nomad_task *task, const char *message)
{
    if (!strstr(message, "no matching entries in") &&
        !strstr(message, "gids must be in range"))
        return 0;
    return nomad_fail(task, -ENOENT, "%s%s", engine_explain_error(message),
                      engine_shorten_error(message));
}

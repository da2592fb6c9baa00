/* SPDX-License-Identifier: Apache-2.0 */
/* Finds settings that are valid alone, but contradict another setting. */
#include "cli/review/review.h"

#include "base/text/strings.h"
#include "jobspec/admission/governance.h"
#include "jobspec/fixed_names.h"
#include "jobspec/jobspec.h"

#define DEFAULT_MAX_KILL_TIMEOUT_NS (30 * NM_SECOND)
#define KILL_LIMIT "nomad.max_kill_timeout" /* an attribute of nodes */
#define KILL_LIMITS_MAX 8

/* Returns the value of an argument of a block, or "". */
static const char *block_get_text(const struct job_setting *block, const char *name)
{
    const struct job_setting *child = setting_find_child(block, name);

    return child ? nm_s(child->text) : "";
}

static bool constraint_is_equality(const struct job_setting *block)
{
    const char *operand = block_get_text(block, "operator");

    return nm_streq(block->name, "constraint") && *block_get_text(block, "value") &&
           !strchr(block_get_text(block, "value"), '$') &&
           (!*operand || *operand == '=' || nm_streq(operand, "is"));
}

/* Compares the constraints of a group and of its tasks. `values` has the value for each
 * attribute so far. */
static void block_check_constraints(struct job_review *review,
                                    const struct job_setting *block, nomad_map *values)
{
    for (uint32_t i = 0; i < block->children.n; i++) {
        const struct job_setting *child = block->children.v[i];
        const char *attribute = block_get_text(child, "attribute");
        const char *value = block_get_text(child, "value");
        const char *other = nm_map_value(values, attribute);

        if (nm_streq(child->name, "task"))
            block_check_constraints(review, child, values);
        if (!constraint_is_equality(child))
            continue;
        if (other && !nm_streq(other, value))
            review_report(review, HCL_WARNING, child,
                          "No node has both \"%s\" and \"%s\" in %s, and all tasks of a "
                          "group run on one node. Use one group for each value, or "
                          "operator = \"set_contains_any\".",
                          other, value, attribute);
        nm_map_set(review->cli->arena, values, attribute, value);
    }
}

/* Finds a leader that is meant to end before the main tasks have done their work. */
static void group_check_leader(struct job_review *review, const struct job_setting *block)
{
    const char *type = block_get_text(block->parent, "type");
    bool is_batch = nm_streq(type, "batch") || nm_streq(type, "sysbatch");

    for (uint32_t i = 0; i < block->children.n; i++) {
        const struct job_setting *child = block->children.v[i];
        const struct nm_task *task = nm_streq(child->name, "task") ? child->task : NULL;
        const struct job_setting *leader = setting_find_child(child, "leader");
        bool is_prestart;

        if (!task || !leader || !task->leader || !task->lifecycle ||
            task->lifecycle->sidecar)
            continue;
        is_prestart = nm_streq(task->lifecycle->hook, "prestart");
        if (is_prestart || (!is_batch && nm_streq(task->lifecycle->hook, "poststart")))
            review_report(review, is_prestart ? HCL_ERROR : HCL_WARNING, leader,
                          "The end of the leader stops all other tasks, so the main "
                          "tasks %s. Remove leader; the lifecycle block sets the order.",
                          is_prestart ? "never start" : "fail when this task has ended");
    }
}

static void group_check_tasks(struct job_review *review, const struct job_setting *block)
{
    const nm_list *tasks = &block->group->tasks;
    nomad_map values = { 0 };

    block_check_constraints(review, block, &values);
    for (uint32_t i = 0; i < tasks->n; i++)
        if (!tasks->v[i] || !NM_AT(nm_task, *tasks, i)->lifecycle) {
            group_check_leader(review, block);
            return;
        }
    if (tasks->n)
        review_report(review, HCL_WARNING, block,
                      "The group has no main task. Remove the lifecycle block from the "
                      "task that does the work.");
}

/* Returns a path without empty parts and ".", and with a slash before each part. */
static const char *path_simplify(struct nm_arena *arena, const char *path)
{
    _cleanup_(nm_buf_done) struct nm_buf result = { 0 };
    char *rest = nm_arena_str(arena, path);

    for (const char *part; (part = strsep(&rest, "/"));)
        if (*part && !nm_streq(part, "."))
            nm_buf_printf(&result, "/%s", part);
    return nm_arena_str(arena, nm_buf_cstr(&result));
}

/* Returns true if a template or an artifact can write a path, or a file below it. */
static bool task_writes_path(struct nm_arena *arena, const struct job_setting *task,
                             const char *path)
{
    path = nm_arena_printf(arena, "%s/", path_simplify(arena, path));
    for (uint32_t i = 0; i < task->children.n; i++) {
        const struct job_setting *block = task->children.v[i];
        const char *written = block_get_text(block, "destination");

        if (!*written ||
            !(nm_streq(block->name, "template") || nm_streq(block->name, "artifact")))
            continue;
        written = nm_arena_printf(arena, "%s/", path_simplify(arena, written));
        if (nm_has_prefix(written, path) || nm_has_prefix(path, written))
            return true;
    }
    return false;
}

/* Returns true if a block of the task can write files whose names are not in the job. */
static bool task_writes_unknown_files(const struct job_setting *task)
{
    for (uint32_t i = 0; i < task->children.n; i++) {
        const struct job_setting *block = task->children.v[i];

        if (nm_streq(block->name, "artifact") ||
            nm_streq(block->name, "dispatch_payload") ||
            strchr(block_get_text(block, "destination"), '$') ||
            *block_get_text(block, "filepath"))
            return true;
    }
    return task->task->ingress_plugin != NULL;
}

/* Replaces a variable at the start of a path, if the job file has its value. */
static const char *path_expand_start(const struct job_review *review,
                                     const struct job_setting *task, const char *path)
{
    const struct nm_job *job = NM_AT(job_setting, review->settings, 0)->object;
    const nomad_map *metas[] = { &task->task->meta, &task->group->meta, &job->meta };
    const char *end = strchr(path, '}'), *name, *value;
    struct nm_arena *arena = review->cli->arena;

    if (!nm_has_prefix(path, "${") || !end)
        return path;
    name = nm_arena_strn(arena, path + 2, (size_t)(end - path) - 2);
    value = nm_map_value(&task->task->env, name);
    for (size_t i = 0; !value && i < NM_COUNT(metas); i++)
        if (nm_has_prefix(name, "NOMAD_META_"))
            value = nm_map_value(metas[i], name + strlen("NOMAD_META_"));
    return value ? nm_arena_printf(arena, "%s%s", value, end + 1) : path;
}

/* Returns true if a source is certainly in the allocation, and in none of its standard
 * folders. values.tbl.h reports "~", $PWD, $HOME and the variables for folders. */
static bool source_is_private_folder(const char *source)
{
    static const char standard[] =
        "^(\\./|\\.\\./[^/]+/)?(local|secrets|tmp)(/|$)|^\\.\\./(alloc|\\.\\.)(/|$)";
    static const char absolute[] = "^(\\.\\./)?([/~\\\\]|$)|^\\$(PWD|HOME)|^[^.].*:";
    static const char variable[] = "^(\\.\\./)?\\$\\{";
    /* The other variables can contain paths. */
    static const char name[] = "^(\\.\\./)?\\$\\{(node\\.|attr\\.|NOMAD_)";
    static const char no_name[] = "^(\\.\\./)?\\$\\{NOMAD_(META_|\\w+_DIR\\})";

    if (review_pattern_matches(standard, source))
        return false;
    if (review_pattern_matches(variable, source))
        return review_pattern_matches(name, source) &&
               !review_pattern_matches(no_name, source);
    return !review_pattern_matches(absolute, source);
}

static void mount_check_source(struct job_review *review, const struct job_setting *task,
                               const struct job_setting *setting, const char *source)
{
    static const char file[] =
        "^(\\./)?(local|secrets)/[^$]*\\.(conf|cfg|ini|json|toml|xml|ya?ml)$";
    const char *expanded = path_expand_start(review, task, source);

    if (task_writes_path(review->cli->arena, task, source))
        return;
    if (review_pattern_matches(file, source) && !task_writes_unknown_files(task))
        review_report(review, HCL_WARNING, setting,
                      "No template of the task writes \"%s\". Write the same path here "
                      "and in the destination of a template.",
                      source);
    else if (source_is_private_folder(expanded) &&
             !task_writes_path(review->cli->arena, task, expanded))
        review_report(review, HCL_WARNING, setting,
                      "The source is a folder of the allocation, not a named volume or a "
                      "folder beside the job file. Its data is lost with the next "
                      "update.\n  To keep data, use a volume block in the group and a "
                      "volume_mount block in the task. For temporary data, write the "
                      "source \"local/NAME\".");
}

/* Reports a source in the task's own folder that no block of the task writes. */
static void template_check_source(struct job_review *review,
                                  const struct job_setting *source)
{
    const struct job_setting *task = source->parent->parent;

    if (review_pattern_matches("^(\\./)?(\\w[\\w.-]*/)*\\w[\\w.-]*$", source->text) &&
        !strstr(source->text, "alloc/") && !*block_get_text(source->parent, "data") &&
        !source->task->artifacts.n && !source->task->dispatch_payload &&
        !task_writes_path(review->cli->arena, task, source->text))
        review_report(review, HCL_WARNING, source,
                      "The node reads this file from the folder of the task, but no "
                      "artifact provides it. For a file beside the job file, write "
                      "data = file(\"%s\").",
                      source->text);
}

static void mount_check_target(struct job_review *review, struct nm_map *targets,
                               const struct job_setting *setting, const char *target)
{
    const char *path = path_simplify(review->cli->arena, target);

    if (review_pattern_matches("^([$\\\\]|\\w:)", target))
        return; /* This is a variable, or a path of Windows. */
    if (*target != '/')
        review_report(review, HCL_ERROR, setting,
                      "The target in the container must be absolute. Begin it with /.");
    else if (review_pattern_matches("^(/alloc|/local|/secrets|)$", path))
        review_report(review, HCL_ERROR, setting,
                      "The driver mounts %s itself. Write another target.", target);
    else if (nm_map_put(targets, path, targets))
        review_report(review, HCL_ERROR, setting,
                      "Two entries have the target %s. Give each entry its own path in "
                      "the container.",
                      path);
}

/* The node mounts the file of a template into the task, but not into a volume. */
static void volume_check_templates(struct job_review *review,
                                   const struct job_setting *task, const char *target)
{
    struct nm_arena *arena = review->cli->arena;
    const char *folder = nm_arena_printf(arena, "%s/", path_simplify(arena, target));
    const char *remedy =
        review_pattern_matches("^(docker|podman)$", task->task->driver)
            ? nm_arena_printf(arena, "mount it with volumes = [\"local/FILE:%sFILE\"]",
                              folder)
            : "let the program read it there";

    for (uint32_t i = 0; i < task->children.n; i++) {
        const struct job_setting *block = task->children.v[i];

        if (nm_streq(block->name, "template") &&
            !nm_streq(block_get_text(block, "env"), "true") &&
            nm_has_prefix(block_get_text(block, "destination"), folder))
            review_report(review, HCL_WARNING, setting_find_child(block, "destination"),
                          "The file is written to the folder of the task, not into the "
                          "volume. Write it to local/, and %s.",
                          remedy);
    }
}

static bool setting_mentions_text(const struct job_setting *setting, const char *text)
{
    for (uint32_t i = 0; i < setting->children.n; i++)
        if (setting_mentions_text(setting->children.v[i], text))
            return true;
    return review_pattern_matches("!^(image|command|args|entrypoint|target)$",
                                  nm_s(setting->name)) &&
           nm_find_text(nm_s(setting->text), text);
}

/* Returns true if a driver of the group can mount or read the file `name` of a task. */
static bool group_can_use_file(const struct job_setting *group, const char *name)
{
    for (uint32_t i = 0; i < group->children.n; i++) {
        const struct job_setting *config =
            setting_find_child(group->children.v[i], "config");

        if (config && setting_mentions_text(config, name))
            return true;
    }
    return false;
}

static bool path_has_long_name(const char *path)
{
    for (size_t length; *path; path += length + (path[length] == '/'))
        if ((length = strcspn(path, "/")) > NAME_MAX && !memchr(path, '$', length))
            return true;
    return false;
}

static const char *destination_simplify(struct nm_arena *arena, const char *text)
{
    static const char variable[] = "${NOMAD_TASK_DIR}";

    if (nm_has_prefix(text, variable))
        text = nm_arena_printf(arena, "local%s", text + strlen(variable));
    return path_simplify(arena, text);
}

static bool task_has_template_below(struct nm_arena *arena,
                                    const struct job_setting *task, const char *path)
{
    const char *folder = nm_arena_printf(arena, "%s/", path);

    for (uint32_t i = 0; i < task->children.n; i++) {
        const struct job_setting *block = task->children.v[i];
        const char *other = block_get_text(block, "destination");

        if (nm_streq(block->name, "template") && !strstr(other, "..") &&
            nm_has_prefix(destination_simplify(arena, other), folder))
            return true;
    }
    return false;
}

static void template_check_destination(struct job_review *review,
                                       const struct job_setting *destination)
{
    const struct job_setting *block = destination->parent, *task = block->parent;
    struct nm_arena *arena = review->cli->arena;
    const char *text = nm_s(destination->text), *path = destination_simplify(arena, text);
    const char *top = nm_arena_strn(arena, path + !!*path, strcspn(path + !!*path, "/"));

    if (!*path || strstr(path, ".."))
        return;
    if (path_has_long_name(path))
        review_report(
            review, HCL_ERROR, destination,
            "A name of a file has at most 255 bytes, so the task will fail. Shorten it.");
    else if (task_has_template_below(arena, task, path))
        review_report(review, HCL_ERROR, destination,
                      "Another template needs a folder with this name, so the task "
                      "will fail. Change one of the destinations.");
    else if (strchr(path, '$') ||
             !review_pattern_matches("^(docker|podman)$", task->task->driver) ||
             nm_streq(block_get_text(block, "env"), "true") ||
             review_pattern_matches("^(local|secrets)$", top))
        return;
    else if (nm_streq(top, "alloc") && !group_can_use_file(task->parent, "alloc"))
        review_report(review, HCL_WARNING, destination,
                      "The container does not see this file. For the shared folder, "
                      "write \"${NOMAD_ALLOC_DIR}%s\".",
                      path + strlen("/alloc"));
    else if (*text != '/' && !group_can_use_file(task->parent, top))
        review_report(review, HCL_WARNING, destination,
                      "The container does not see this file. Write \"local%s\", or the "
                      "absolute path at which the program expects it.",
                      path);
}

/* With volume_driver, each relative source in `volumes` is the name of a volume. */
static void volume_check_name(struct job_review *review, const struct job_setting *config,
                              const struct job_setting *entry, const char *source)
{
    bool is_local = nm_streq(block_get_text(config, "volume_driver"), "local");

    if (review_pattern_matches(is_local ? "!^/|\\$|^[a-zA-Z0-9][\\w.-]+$"
                                        : "^(\\.\\.?|local|secrets)/",
                               source))
        review_report(review, is_local ? HCL_ERROR : HCL_WARNING, entry,
                      "With volume_driver, \"%s\" is the name of a volume, which has "
                      "only letters, digits and \"_.-\". For a path, use a mount block "
                      "with type = \"bind\".",
                      source);
}

/* Checks all forms of a container's mounts, because they share the targets. */
static void config_check_mounts(struct job_review *review,
                                const struct job_setting *config)
{
    /* The first colon can follow a drive of Windows, be in an expression, or stand
     * between a variable that contains the target and the modes. */
    static const char ambiguous[] =
        "(^|:)\\w:[/\\\\]|\\$\\{[^}]*:|^[^:]*\\$\\{[^:]*:[^/:]*$";
    _cleanup_(nm_map_freep) struct nm_map *targets = nm_map_new();
    const struct job_setting *task = config->parent;
    bool is_container = review_pattern_matches("^(docker|podman)$", config->task->driver);

    for (uint32_t i = 0; i < task->children.n; i++) {
        const struct job_setting *block = task->children.v[i];
        const struct job_setting *target = setting_find_child(block, "destination");

        if (!nm_streq(block->name, "volume_mount") || !target)
            continue;
        if (is_container)
            mount_check_target(review, targets, target, target->text);
        if (is_container || review_pattern_matches("^(exec|java)$", config->task->driver))
            volume_check_templates(review, task, target->text);
    }
    if (!is_container)
        return;
    for (uint32_t i = 0; i < config->children.n; i++) {
        const struct job_setting *entry = config->children.v[i];
        const struct job_setting *target = setting_find_child(entry, "target");

        if (nm_streq(entry->name, "volumes") && strchr(nm_s(entry->text), ':')) {
            char *rest = nm_arena_str(review->cli->arena, entry->text);
            const char *source = strsep(&rest, ":");

            if (!*block_get_text(config, "volume_driver"))
                mount_check_source(review, task, entry, source);
            else
                volume_check_name(review, config, entry, source);
            if (!review_pattern_matches(ambiguous, entry->text))
                mount_check_target(review, targets, entry, strsep(&rest, ":"));
        } else if (nm_has_prefix(entry->name, "mount") && entry->children.n) {
            if (!*block_get_text(entry, "source") &&
                !setting_find_child(entry, "volume_options") &&
                review_pattern_matches("^(bind|volume|)$", block_get_text(entry, "type")))
                review_report(
                    review, HCL_WARNING, entry,
                    "This mount has no source, so its data is lost with the next update. "
                    "To keep data, write a source, or use a volume_mount block.");
            else if (nm_streq(block_get_text(entry, "type"), "bind") &&
                     *block_get_text(entry, "source"))
                mount_check_source(review, task, setting_find_child(entry, "source"),
                                   block_get_text(entry, "source"));
            mount_check_target(review, targets, target ? target : entry,
                               block_get_text(entry, "target"));
        }
    }
}

static void config_check_shell(struct job_review *review,
                               const struct job_setting *config)
{
    static const char *const shells[] = { "sh", "bash", "/bin/sh", "/bin/bash" };
    const struct nm_value *args = nm_value_get(config->task->config, "args");

    if (nm_is_one_of(block_get_text(config, "command"), shells, NM_COUNT(shells)) &&
        nm_streq(block_get_text(config, "args"), "-c") && args && args->type == NM_LIST &&
        args->n > 2 && args->v[1]->type == NM_STRING && *args->v[1]->s != '-' &&
        !strchr(args->v[1]->s, '$'))
        review_report(review, HCL_WARNING, setting_find_child(config, "args"),
                      "The shell runs only the item after \"-c\". Write the whole "
                      "command line in this item.");
}

/* Returns a path in the task's folder in the form of path_simplify(). */
static const char *task_path_simplify(struct nm_arena *arena, const char *path)
{
    if (nm_has_prefix(path, "${NOMAD_TASK_DIR}/"))
        path = nm_arena_printf(arena, "local%s", strchr(path, '/'));
    else if (nm_has_prefix(path, "${NOMAD_SECRETS_DIR}/"))
        path = nm_arena_printf(arena, "secrets%s", strchr(path, '/'));
    return path_simplify(arena, path);
}

/* This is no error: an agent that cannot mount creates a plain folder. */
static void script_check_secret(struct job_review *review,
                                const struct job_setting *block)
{
    bool is_container = review_pattern_matches("^(docker|podman)$", block->task->driver);

    if (is_container || review_pattern_matches("^(exec|raw_exec)$", block->task->driver))
        review_report(
            review, HCL_WARNING, block,
            "This file is the command of the task, but nodes mount secrets/ with "
            "noexec. Write it to local/, or pass it in args to its interpreter, "
            "such as command = \"/bin/sh\"%s.",
            is_container ? ", unless the entrypoint of the image reads the file" : "");
}

/* Checks the line that the kernel reads to find the interpreter. `is_certain` is false if
 * another program can start the script. */
static void script_check_first_line(struct job_review *review,
                                    const struct job_setting *block, bool is_certain)
{
    const struct nm_template *template = block->object;
    const struct job_setting *data = setting_find_child(block, "data");
    enum jobspec_script_fault fault = jobspec_script_find_fault(template);
    const char *result = is_certain ? "the task will fail"
                                    : "the task will fail unless the entrypoint of the "
                                      "image passes it to a shell";

    /* Windows runs scripts by their extension. */
    if (review_pattern_matches("(?i)\\.(bat|cmd)$", template->dest_path))
        return;
    if (fault == JOBSPEC_SCRIPT_NO_INTERPRETER)
        review_report(review, is_certain ? HCL_ERROR : HCL_WARNING, data,
                      "The script does not begin with #!, so %s. Write #!/bin/sh as its "
                      "first line. For an indented text, write <<- instead of <<. End an "
                      "action before that line with -}}.",
                      result);
    else if (fault == JOBSPEC_SCRIPT_CARRIAGE_RETURN)
        review_report(review, is_certain ? HCL_ERROR : HCL_WARNING, data,
                      "The script has the line ends of Windows, so %s. Save the file "
                      "with LF instead of CRLF.",
                      result);
}

static bool template_is_closed_to_user(const struct nm_template *template,
                                       const char *user)
{
    return review_pattern_matches("!^(root|0|)(:|$)|\\$", user) &&
           review_pattern_matches("^[0-7]*[0-46]$", nm_s(template->perms)) &&
           !NM_HAS(nm_template, template, uid) && !NM_HAS(nm_template, template, gid);
}

/* exec and raw_exec set the execute bits of a program, but container engines do not. */
static void script_check(struct job_review *review, const struct job_setting *config,
                         const struct job_setting *block)
{
    const struct nm_template *template = block->object;
    bool is_entrypoint = *block_get_text(config, "entrypoint");

    if (review_pattern_matches("^(exec|raw_exec)$", block->task->driver))
        script_check_first_line(review, block, true);
    if (!review_pattern_matches("^(docker|podman)$", block->task->driver))
        return;
    if (!review_pattern_matches("[1357][0-7]{0,2}$|\\$", nm_s(template->perms)))
        review_report(review, HCL_WARNING, block,
                      "This file is the command of the container, but it is not "
                      "executable. Add perms = \"755\", unless the entrypoint of "
                      "the image reads the file.");
    else if (template_is_closed_to_user(template, nm_s(block->task->user)))
        review_report(review, HCL_WARNING, block,
                      "This file is the command of the container, but the user of the "
                      "task does not own it, and cannot execute it. Write perms = "
                      "\"755\", or set uid.");
    /* An init program calls execvp(3), which passes a file without #! to a shell. */
    else if (!nm_streq(block_get_text(config, "init"), "true") ||
             nm_has_prefix(nm_s(template->embedded_tmpl), "#!"))
        script_check_first_line(review, block, is_entrypoint);
}

/* Returns the path in the task's folder that a path of the container has, if the
 * innermost bind mount of `config` provides it. Otherwise, returns `path`. */
static const char *config_follow_mounts(struct nm_arena *arena,
                                        const struct job_setting *config,
                                        const char *path)
{
    const char *found = path;
    size_t longest = 0;

    for (uint32_t i = 0; i < config->children.n; i++) {
        const struct job_setting *entry = config->children.v[i];
        const char *source = "", *target = "";
        size_t length;

        if (nm_streq(entry->name, "volumes") && strchr(nm_s(entry->text), ':')) {
            char *rest = nm_arena_str(arena, entry->text);

            source = strsep(&rest, ":");
            target = strsep(&rest, ":");
            if (*block_get_text(config, "volume_driver"))
                source = "";
        } else if (nm_has_prefix(entry->name, "mount")) {
            target = block_get_text(entry, "target");
            if (nm_streq(block_get_text(entry, "type"), "bind"))
                source = block_get_text(entry, "source");
        }
        target = path_simplify(arena, target);
        length = strlen(target);
        if (length <= longest || strncmp(path, target, length) != 0 ||
            (path[length] && path[length] != '/'))
            continue;
        longest = length;
        found = !*source || *source == '/'
                    ? ""
                    : nm_arena_printf(arena, "%s%s", path_simplify(arena, source),
                                      path + length);
    }
    return found;
}

/* Checks the template that writes the program of a task, if there is one. */
static void config_check_script(struct job_review *review,
                                const struct job_setting *config)
{
    struct nm_arena *arena = review->cli->arena;
    const struct job_setting *task = config->parent;
    const char *program = block_get_text(config, "entrypoint"), *path;
    const char *folder = block_get_text(config, "work_dir");

    program = *program ? program : block_get_text(config, "command");
    folder = *folder ? folder : block_get_text(config, "working_dir");
    if (*folder && strchr(program, '/') && !strchr("/$", *program) &&
        review_pattern_matches("^(docker|podman)$", config->task->driver))
        program = nm_arena_printf(arena, "%s/%s", folder, program);
    path = task_path_simplify(arena, program);
    program = *program == '/' ? config_follow_mounts(arena, config, path) : path;
    for (uint32_t i = 0; i < task->children.n; i++) {
        const struct job_setting *block = task->children.v[i];

        if (!nm_streq(block->name, "template") ||
            !nm_streq(task_path_simplify(arena, block_get_text(block, "destination")),
                      program))
            continue;
        if (nm_has_prefix(program, "/local/"))
            script_check(review, config, block);
        else if (nm_has_prefix(program, "/secrets/") && program == path)
            script_check_secret(review, block);
    }
}

static bool port_is_translated(const struct nm_port *port)
{
    return port->to > 0 && port->to != port->value;
}

static bool ports_translate_label(const nm_list *ports, const char *label)
{
    for (uint32_t i = 0; i < ports->n; i++) {
        const struct nm_port *port = ports->v[i];

        if (port && nm_streq(port->label, label))
            return port_is_translated(port);
    }
    return false;
}

static void port_check_translation(struct job_review *review,
                                   const struct job_setting *label)
{
    const nm_list *networks = &label->group->networks;
    const struct nm_network_resource *network = networks->n ? networks->v[0] : NULL;

    if (network && nm_streq(block_get_text(label->parent, "network_mode"), "host") &&
        (ports_translate_label(&network->dynamic_ports, label->text) ||
         ports_translate_label(&network->reserved_ports, label->text)))
        review_report(review, HCL_WARNING, label,
                      "With network_mode = \"host\", the port \"%s\" is not forwarded. "
                      "Remove network_mode, or write the number of \"to\" in \"static\".",
                      label->text);
}

static bool task_is_isolated(const struct nm_task *task)
{
    return review_pattern_matches("^(docker|podman)$", task->driver) &&
           !nm_streq(nm_value_get_str(task->config, "network_mode", ""), "host");
}

/* Returns true if a setting in this block can publish the port, or can make a container
 * reachable at an address of its own. */
static bool block_can_use_port(const struct job_setting *block, const char *label)
{
    if (nm_streq(block->path, "group.task.driver"))
        return !review_pattern_matches("^(docker|podman|exec|raw_exec|java)$",
                                       block->text);
    if (nm_streq(block->path, "group.task.config.ports"))
        return nm_streq(block->text, label) || strchr(nm_s(block->text), '$');
    if (nm_streq(block->path, "group.task.config.network_mode"))
        return !review_pattern_matches("^(bridge|host|)$", block->text);
    if (nm_streq(block->path, "group.task.config.port_map"))
        return true;
    /* The servers can add a proxy that listens on the port. */
    if (nm_streq(block->path, "group.service.connect") && block->object &&
        !((const struct nm_consul_connect *)block->object)->native)
        return true;
    /* A program of the node can listen on the node's port, or forward it. */
    if (block->task && strstr(nm_s(block->text), "NOMAD_HOST_PORT_") &&
        !task_is_isolated(block->task))
        return true;
    if (block->field && nm_streq(block->name, "address_mode"))
        return !review_pattern_matches("^(auto|host|)$", block->text);
    for (uint32_t i = 0; i < block->children.n; i++)
        if (block_can_use_port(block->children.v[i], label))
            return true;
    return false;
}

/* Reports a port of the node whose connections cannot reach any task. */
static void port_check_use(struct job_review *review, const struct job_setting *block)
{
    const struct nm_port *port = block->object;
    const nm_list *tasks = &block->group->tasks;
    uint32_t isolated_count = 0;

    if (!group_uses_host_network(block->group) ||
        block_can_use_port(block->parent->parent, port->label))
        return;
    for (uint32_t i = 0; i < tasks->n; i++)
        isolated_count += tasks->v[i] && task_is_isolated(tasks->v[i]);
    if (isolated_count && (isolated_count == tasks->n || port_is_translated(port)))
        review_report(review, HCL_WARNING, block,
                      "No container publishes the port \"%s\", so its connections are "
                      "refused. Add it to the config block of a task: ports = [\"%s\"].",
                      nm_s(port->label), nm_s(port->label));
    else if (port_is_translated(port))
        review_report(review, HCL_WARNING, block,
                      "In the network of the node, the port \"%s\" is not forwarded. "
                      "Write \"static\" instead of \"to\", or set mode = \"bridge\".",
                      nm_s(port->label));
}

static bool group_has_network_mode(const struct nm_task_group *group, const char *mode)
{
    return group->networks.n && group->networks.v[0] &&
           nm_streq(NM_AT(nm_network_resource, group->networks, 0)->mode, mode);
}

static void address_mode_check(struct job_review *review, const struct job_setting *mode)
{
    bool is_unused = review_pattern_matches("^(script|command)$",
                                            block_get_text(mode->parent, "type"));

    if (!mode->task && nm_has_prefix(mode->text, "alloc") &&
        (group_uses_host_network(mode->group) ||
         group_has_network_mode(mode->group, "none")))
        review_report(review, is_unused ? HCL_WARNING : HCL_ERROR, mode,
                      "In this network mode, an allocation has no address of its "
                      "own. Write mode = \"bridge\" in the network block, or remove "
                      "address_mode.");
    else if (nm_streq(mode->text, "driver") && mode->task && !is_unused &&
             nm_streq(mode->task->driver, "docker") &&
             group_has_network_mode(mode->group, "bridge") &&
             !*nm_value_get_str(mode->task->config, "network_mode", ""))
        review_report(review, HCL_WARNING, mode,
                      "The container uses the network of the group, and has no address "
                      "of its own. Move the service to the group, and write "
                      "address_mode = \"alloc\".");
    else if (nm_streq(mode->text, "driver") && mode->task &&
             nm_streq(mode->parent->name, "service") &&
             review_pattern_matches("^(exec|raw_exec|java)$", mode->task->driver))
        review_report(review, HCL_ERROR, mode,
                      "This driver gives a task no address of its own, so the service "
                      "cannot be registered. Remove address_mode.");
}

/* The engine rejects an entry without an address. The network of a group ignores it. */
static void config_check_hosts(struct job_review *review,
                               const struct job_setting *config)
{
    static const char valid[] =
        "^[^:]+:\\s*([\\d.]+|[\\da-fA-F]*:.*|host-gateway)\\s*$|\\$";
    bool is_docker = nm_streq(config->task->driver, "docker");
    bool is_certain = is_docker && (group_uses_host_network(config->group) ||
                                    *block_get_text(config, "network_mode"));

    if (!is_docker && !nm_streq(config->task->driver, "podman"))
        return;
    for (uint32_t i = 0; i < config->children.n; i++) {
        const struct job_setting *entry = config->children.v[i];

        if (nm_streq(entry->name, "extra_hosts") && entry->text &&
            !review_pattern_matches(valid, entry->text))
            review_report(review,
                          is_certain || (!is_docker && !strchr(entry->text, ':'))
                              ? HCL_ERROR
                              : HCL_WARNING,
                          entry,
                          "The entry has no IP address after a colon. Write "
                          "\"name:10.0.0.1\".");
    }
}

/* Returns true if the servers can add a proxy to the tasks of the group. */
static bool group_has_mesh(const struct nm_task_group *group)
{
    for (uint32_t i = 0; i < group->services.n; i++) {
        const struct nm_service *service = group->services.v[i];

        if (service && service->connect)
            return true;
    }
    return false;
}

/* Reports the ports of a group whose containers all leave its network. */
static void network_check_members(struct job_review *review,
                                  const struct job_setting *block)
{
    const struct nm_network_resource *network = block->object;
    const nm_list *tasks = &block->group->tasks;

    if (!tasks->n || !nm_streq(network->mode, "bridge") || group_has_mesh(block->group) ||
        !(network->dynamic_ports.n || network->reserved_ports.n))
        return;
    for (uint32_t i = 0; i < tasks->n; i++) {
        const struct nm_task *task = tasks->v[i];

        if (!task || !nm_streq(task->driver, "docker") ||
            !review_pattern_matches("^[^$:]+$",
                                    nm_value_get_str(task->config, "network_mode", "")))
            return;
    }
    review_report(review, HCL_WARNING, setting_find_child(block, "mode"),
                  "The ports lead to the network of the group, but network_mode puts "
                  "each task into another network. Remove this mode or network_mode.");
}

/* A container with a network_mode of its own can publish the ports. */
static void network_check_closed(struct job_review *review,
                                 const struct job_setting *block)
{
    const struct job_setting *port = setting_find_child(block, "port");
    const nm_list *tasks = &block->group->tasks;

    if (!port || !nm_streq(block_get_text(block, "mode"), "none"))
        return;
    for (uint32_t i = 0; i < tasks->n; i++)
        if (!tasks->v[i] ||
            *nm_value_get_str(NM_AT(nm_task, *tasks, i)->config, "network_mode", ""))
            return;
    review_report(
        review, HCL_WARNING, port,
        "With the mode \"none\", no connection from outside of the group reaches "
        "a port. Write mode = \"bridge\", or remove the port blocks.");
}

static void config_check_class(struct job_review *review,
                               const struct job_setting *config)
{
    if (nm_streq(config->task->driver, "java") && !*block_get_text(config, "class") &&
        !*block_get_text(config, "jar_path"))
        review_report(review, HCL_ERROR, config,
                      "The task has no program. Set jar_path or class.");
}

/* The name of a container begins with the name of its task. */
static void task_check_name(struct job_review *review, const struct job_setting *task)
{
    if (review_pattern_matches("^(docker|podman)$", task->task->driver) &&
        review_pattern_matches("^[_.-]|[^A-Za-z0-9_.-]", task->task->name))
        review_report(review, HCL_ERROR, task,
                      "A container cannot have this name, so the task will fail. Begin "
                      "the name with an ASCII letter or a digit, and use only these and "
                      "\"_.-\".");
}

static bool group_has_only_raw_exec(const struct nm_task_group *group)
{
    const nm_list *tasks = &group->tasks;

    for (uint32_t i = 0; i < tasks->n; i++)
        if (!tasks->v[i] || !nm_streq(NM_AT(nm_task, *tasks, i)->driver, "raw_exec"))
            return false;
    return !group_has_mesh(group);
}

/* Warns about a dns block if no task uses it, and one has name servers of its own. */
static void network_check_dns(struct job_review *review,
                              const struct job_setting *network)
{
    const nm_list *tasks = &network->group->tasks;
    const char *driver = NULL;

    for (uint32_t i = 0; i < tasks->n; i++) {
        const char *name = tasks->v[i] ? NM_AT(nm_task, *tasks, i)->driver : NULL;

        if (nm_streq(name, "qemu") || nm_streq(name, "kubernetes"))
            driver = name;
        else if (!nm_streq(name, "raw_exec"))
            return;
    }
    if (driver && setting_find_child(network, "dns") && !group_has_mesh(network->group))
        review_report(review, HCL_WARNING, setting_find_child(network, "dns"),
                      "The driver \"%s\" ignores this block. Remove it, and set the name "
                      "servers in the %s.",
                      driver, nm_streq(driver, "qemu") ? "virtual machine" : "pod");
}

static void network_check_drivers(struct job_review *review,
                                  const struct job_setting *network)
{
    network_check_closed(review, network);
    network_check_dns(review, network);
    if (!group_has_only_raw_exec(network->group))
        return;
    if (*block_get_text(network, "hostname"))
        review_report(review, HCL_ERROR, setting_find_child(network, "hostname"),
                      "The driver \"raw_exec\" cannot set a host name, so the task will "
                      "fail. Remove hostname, or use the driver \"exec\".");
    if (setting_find_child(network, "dns"))
        review_report(review, HCL_WARNING, setting_find_child(network, "dns"),
                      "The driver \"raw_exec\" uses the name servers of the node. Remove "
                      "this block, or use the driver \"exec\".");
}

/* A task of raw_exec reaches a volume by its path on the node. */
static bool block_can_use_volume(const struct job_setting *block, const char *name)
{
    if (nm_streq(block->name, "volume_mount"))
        return nm_streq(block_get_text(block, "volume"), name) ||
               strchr(block_get_text(block, "volume"), '$');
    for (uint32_t i = 0; block->object && i < block->children.n; i++)
        if (block_can_use_volume(block->children.v[i], name))
            return true;
    return block->task && nm_streq(block->task->driver, "raw_exec");
}

static void volume_check_use(struct job_review *review, const struct job_setting *volume)
{
    const nm_dict *volumes = &volume->group->volumes;

    if (nm_streq(block_get_text(volume, "type"), "bind")) {
        review_report(
            review, HCL_WARNING, volume,
            "The servers ignore a volume without a known type. Create a host "
            "volume with 'nomad volume create', and write type = \"host\" and "
            "its name in source. For a path, docker has a mount block in config.");
        return;
    }
    if (!review_pattern_matches("^(host|csi)$", block_get_text(volume, "type"))) {
        review_report(review, HCL_WARNING, volume,
                      "The servers ignore a volume without a known type. Write type = "
                      "\"host\" or type = \"csi\".");
        return;
    }
    for (uint32_t i = 0; i < volumes->n; i++)
        if (volumes->v[i] == volume->object &&
            !block_can_use_volume(volume->parent, volumes->k[i]))
            review_report(review, HCL_WARNING, volume,
                          "No task mounts this volume, so it only selects the node. Add "
                          "a volume_mount block to a task.");
}

/* Returns true if a sidecar can listen at the port, and no sidecar lists this port. */
static bool group_has_unknown_sidecar(const struct nm_task_group *group,
                                      const char *label)
{
    bool has_sidecar = false;

    for (uint32_t i = 0; i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];

        if (!task || !task->lifecycle || !task->lifecycle->sidecar ||
            !nm_empty(task->kind))
            continue;
        if (jobspec_task_lists_port(task, label))
            return false;
        has_sidecar = true;
    }
    return has_sidecar;
}

static bool service_has_unknown_server(const struct nm_service *service,
                                       const struct nm_task_group *group)
{
    enum service_task server = jobspec_service_identify_task(service, group);

    /* No main task serves a gateway, or a service that only has upstreams. */
    if (service->connect && (service->connect->gateway || nm_empty(service->port_label)))
        return false;
    return review_pattern_matches("^(nomad)?$", service->provider) &&
           (server == SERVICE_TASK_UNKNOWN ||
            (server == SERVICE_TASK_ONLY_MAIN &&
             group_has_unknown_sidecar(group, nm_s(service->port_label))));
}

static void service_check_use(struct job_review *review, const struct job_setting *block)
{
    const struct nm_job *job = NM_AT(job_setting, review->settings, 0)->object;
    const struct job_setting *restart = setting_find_child(block, "check_restart");
    const struct job_setting *canary = setting_find_child(block, "canary_tags");
    const struct nm_update_strategy *update = block->group->update;
    const struct nm_service *service = block->object;

    if (restart && !setting_find_child(block, "check"))
        review_report(review, HCL_WARNING, restart,
                      "The service has no check. Add one, or remove this block.");
    if (!block->task && service_has_unknown_server(service, block->group))
        review_report(review, HCL_WARNING, block,
                      "The group has several tasks, and nothing shows which one "
                      "listens for this service. DNS therefore keeps the instance after "
                      "a crash of that task. Add a check block. With the provider "
                      "\"nomad\", you can also name the task: task = \"NAME\".");
    if (!setting_find_child(block, "name") && nm_streq(service->provider, "nomad") &&
        review_pattern_matches(
            "[A-Z]", nm_arena_printf(review->cli->arena, "%s%s%s", nm_s(job->name),
                                     nm_s(block->group->name),
                                     block->task ? nm_s(block->task->name) : "")))
        review_report(review, HCL_WARNING, block,
                      "The default name of this service has capital letters, so the "
                      "built-in DNS does not find it. Set a name in lower case.");
    if (nm_streq(service->provider, "nomad") &&
        review_pattern_matches("[A-Z]", nm_s(job->namespace)))
        review_report(review, HCL_WARNING, block,
                      "The namespace has capital letters, so the built-in DNS does not "
                      "find its services. If clients use DNS, use a namespace in lower "
                      "case.");
    if (!canary)
        canary = setting_find_child(block, "canary_meta");
    if (canary && !(update && update->canary) && !(job->update && job->update->canary))
        review_report(review, HCL_WARNING, canary,
                      "The group has no canaries. Set canary in the update block, or "
                      "remove this setting.");
}

/* Returns the first node that matches the filter, or NULL. The caller frees it. */
static json_t *node_find_first(struct cli *cli, const char *filter)
{
    json_t *list = NULL, *node = NULL;

    if (cli_get(cli, &list, "/v1/nodes?per_page=1&filter=%s", cli_esc(cli, filter)) ==
            0 &&
        json_array_size(list))
        cli_get(cli, &node, "/v1/node/%s", json_text(json_array_get(list, 0), "ID"));
    json_decref(list);
    return node;
}

/* Reads one node for each limit in the cluster. Without any, assumes the default. */
static void kill_timeout_check(struct job_review *review,
                               const struct job_setting *timeout)
{
    struct cli *cli = review->cli;
    const char *filter = "Status == ready", *subject = "By default, a node";
    int64_t wanted_ns = timeout->task->kill_timeout.ns;
    int64_t limit_ns = DEFAULT_MAX_KILL_TIMEOUT_NS;
    char limit[40];

    if (wanted_ns <= limit_ns || !cli_hints_enabled())
        return;
    for (int i = 0; i < KILL_LIMITS_MAX && !cli_flag(cli, "output"); i++) {
        json_t *node = node_find_first(cli, filter);

        if (!node)
            break;
        if (nm_duration_parse(json_text(json_member(node, "Attributes"), KILL_LIMIT),
                              &limit_ns) < 0)
            limit_ns = DEFAULT_MAX_KILL_TIMEOUT_NS;
        subject = nm_arena_printf(cli->arena, "The node \"%s\"", json_text(node, "Name"));
        json_decref(node);
        if (limit_ns < wanted_ns)
            break;
        nm_duration_text(limit_ns, limit);
        filter = nm_arena_printf(
            cli->arena, "%s and Attributes[\"" KILL_LIMIT "\"] != \"%s\"", filter, limit);
    }
    nm_duration_text(limit_ns, limit);
    if (limit_ns < wanted_ns)
        review_report(review, HCL_WARNING, timeout,
                      "%s kills a task after %s. Raise max_kill_timeout on the clients "
                      "that run this job.",
                      subject, limit);
}

/* In a service job, the default of unlimited overrides attempts. */
static void attempts_check(struct job_review *review, const struct job_setting *attempts)
{
    if (nm_streq(attempts->text, "0") &&
        review_pattern_matches("^(service)?$", setting_get_context(attempts, "/type")) &&
        !*setting_get_context(attempts, "@unlimited"))
        review_report(review, HCL_WARNING, attempts,
                      "A service job is rescheduled without a limit. To disable "
                      "rescheduling, add unlimited = false.");
}

/* Reports a number of port_map that the port of the group overrides. */
static void port_map_check(struct job_review *review, const struct job_setting *entry)
{
    const struct job_setting *network =
        setting_find_child(entry->parent->parent->parent->parent, "network");
    const struct job_setting *config = entry->parent->parent;
    const char *mode = setting_get_context(entry, "@network");
    bool is_docker = nm_streq(entry->task->driver, "docker"), is_listed = false;
    int64_t number;

    if (!network || !review_pattern_matches("^(docker|podman)$", entry->task->driver) ||
        review_pattern_matches("^(host|none|container:.*|task:.*)$|\\$", mode) ||
        nm_parse_i64(entry->text, &number) < 0 || number <= 0)
        return;
    for (uint32_t i = 0; i < config->children.n; i++) {
        const struct job_setting *label = config->children.v[i];

        is_listed |= nm_streq(label->name, "ports") && nm_streq(label->text, entry->name);
    }
    for (uint32_t i = 0; i < network->children.n; i++) {
        const struct job_setting *block = network->children.v[i];
        const struct nm_port *port = block->object;

        if (nm_streq(block->name, "port") && nm_streq(port->label, entry->name) &&
            number != (port->to > 0 ? port->to : port->value) &&
            (nm_streq(mode, GROUP_NETWORK) || (is_docker ? is_listed : port->to > 0)))
            review_report(review, HCL_WARNING, entry,
                          "This number has no effect. Remove the entry, and write to = "
                          "%s in the port block of the group.",
                          entry->text);
    }
}

/* Only groups with the count 0 get the count of a region. The default of a group's count
 * is scaling.min. A stored job already has the counts of its region. */
static void region_count_check(struct job_review *review, const struct job_setting *count)
{
    const struct job_setting *job = review->settings.v[0];

    for (uint32_t i = 0; i < job->children.n; i++) {
        const struct job_setting *group = job->children.v[i];
        const char *own = block_get_text(group, "count");

        if (!*own)
            own = block_get_text(setting_find_child(group, "scaling"), "min");
        if (group->group && nm_streq(own, "0"))
            return;
    }
    if (count->place)
        review_report(review, HCL_WARNING, count,
                      "No group uses this count. Write count = 0 in each group that "
                      "needs the count of its region.");
}

static void payload_check(struct job_review *review, const struct job_setting *block)
{
    if (!setting_find_child(review->settings.v[0], "parameterized"))
        review_report(review, HCL_WARNING, block,
                      "Only a dispatched job has a payload. Add a parameterized block to "
                      "the job, or remove this block.");
}

/* The block of a check inherits the limit from that of its service. */
/* Returns true if a proxy accepts the connections to the published ports of a task. */
static bool task_has_port_proxy(const struct nm_task *task)
{
    return nm_streq(task->driver, "qemu") ||
           (nm_streq(task->driver, "podman") &&
            review_pattern_matches("^(slirp4netns|pasta)(:|$)",
                                   nm_value_get_str(task->config, "network_mode", "")));
}

static void tcp_check_proxy(struct job_review *review, const struct job_setting *check)
{
    const struct job_setting *type = setting_find_child(check, "type");
    const char *label = block_get_text(check, "port");

    if (!type || !nm_strcaseeq(nm_s(type->text), "tcp") || !check->group)
        return;
    if (!*label)
        label = block_get_text(check->parent, "port");
    for (uint32_t i = 0; i < check->group->tasks.n; i++) {
        const struct nm_task *task = check->group->tasks.v[i];

        if (task && task_has_port_proxy(task) && jobspec_task_lists_port(task, label)) {
            review_report(
                review, HCL_WARNING, type,
                "A proxy accepts the connections to this port, so the check "
                "passes even if the task does not listen. Use type = \"http\" if "
                "the task answers such requests.");
            return;
        }
    }
}

static void restart_check_limit(struct job_review *review,
                                const struct job_setting *check)
{
    const struct job_setting *own = setting_find_child(check, "check_restart");
    const struct job_setting *shared = setting_find_child(check->parent, "check_restart");

    if ((own || shared) && !*block_get_text(own, "limit") &&
        !*block_get_text(shared, "limit"))
        review_report(review, HCL_WARNING, own ? own : shared,
                      "Without a limit, the task is never restarted. Write limit = 3.");
}

static void protocol_check_label(struct job_review *review,
                                 const struct job_setting *protocol)
{
    const struct job_setting *config = protocol->parent->parent;

    /* In these cases, the driver can ignore all settings for ports. */
    if (!nm_streq(protocol->task->driver, "docker") || strchr(protocol->name, '$') ||
        !group_uses_host_network(protocol->group) ||
        review_pattern_matches("^(host|none|container:.*)$|\\$",
                               block_get_text(config, "network_mode")))
        return;
    for (uint32_t i = 0; i < config->children.n; i++) {
        const struct job_setting *label = config->children.v[i];

        if (nm_streq(label->name, "ports") && label->text &&
            (nm_streq(label->text, protocol->name) || strchr(label->text, '$')))
            return;
    }
    review_report(review, HCL_ERROR, protocol,
                  "The port is not published, so the task will fail. Add \"%s\" to "
                  "ports, or remove this entry.",
                  protocol->name);
}

static void populated_folder_check(struct job_review *review,
                                   const struct job_setting *folder)
{
    const nm_list *mounts = &folder->task->volume_mounts;

    if (!nm_streq(folder->task->driver, "docker") || strchr(folder->text, '$'))
        return;
    for (uint32_t i = 0; i < mounts->n; i++) {
        const struct nm_volume_mount *mount = mounts->v[i];
        const struct nm_volume_request *volume =
            mount ? nm_dict_get(&folder->group->volumes, nm_s(mount->volume)) : NULL;

        if (mount && !mount->read_only && !(volume && volume->read_only) &&
            (nm_streq(mount->destination, folder->text) ||
             strchr(nm_s(mount->destination), '$')))
            return;
    }
    review_report(review, HCL_ERROR, folder,
                  "No writable volume is mounted at \"%s\", so the task will fail. Write "
                  "the destination of a volume_mount block that is not read-only.",
                  folder->text);
}

static void hard_limit_check(struct job_review *review, const struct job_setting *limit)
{
    const struct nm_resources *resources = limit->task->resources;
    int64_t memory_mb = resources && resources->memory_mb ? resources->memory_mb
                                                          : JOBSPEC_DEFAULT_MEMORY_MB;
    int64_t limit_mb;

    if (nm_streq(limit->task->driver, "docker") &&
        nm_parse_i64(limit->text, &limit_mb) == 0 && limit_mb > 0 && limit_mb < memory_mb)
        review_report(review, HCL_WARNING, limit,
                      "A limit below the memory of the resources block has no effect. "
                      "Reduce memory, or remove this setting.");
}

static bool identity_is_default(const struct nm_workload_identity *identity)
{
    return identity && (nm_empty(identity->name) || nm_streq(identity->name, "default"));
}

/* The servers replace task->identity with a default identity in task->identities. */
static void identity_check_replaced(struct job_review *review,
                                    const struct job_setting *block)
{
    const nm_list *others = &block->task->identities;

    for (uint32_t i = 0; i < others->n; i++)
        if (identity_is_default(others->v[i])) {
            review_report(review, HCL_WARNING, block,
                          "A later identity block without a name replaces this one. "
                          "Merge the blocks, or give one of them a name.");
            return;
        }
}

/* Each built-in provider knows one setting. The servers reject a config for the others.
 */
static void secret_check_option(struct job_review *review,
                                const struct job_setting *option)
{
    const char *provider = setting_get_context(option, "../provider");
    const char *known = nm_streq(provider, "nomad") ? "namespace" : "engine";

    if (review_pattern_matches("^(nomad|vault)$", provider) &&
        !nm_streq(option->name, known))
        review_report(review, HCL_WARNING, option,
                      "The provider \"%s\" ignores this setting, and knows only \"%s\". "
                      "Correct the name, or remove the setting.",
                      provider, known);
}

/* An unknown option becomes a parameter of the URL, which only a web server can use. */
static void artifact_check_option(struct job_review *review,
                                  const struct job_setting *option)
{
    static const struct {
        const char *source, *names;
    } getters[] = {
        { "^(git|ssh):", "ref|depth|sshkey" },
        { "^s3:",
          "version|region|aws_access_key_id|aws_access_key_secret|aws_access_token" },
    };
    static const char *const checksum[] = { "checksum" };
    struct nm_arena *arena = review->cli->arena;
    const char *source =
        jobspec_expand_source(arena, nm_s(setting_get_context(option, "../source")));

    if (review_pattern_matches("^(archive|checksum|filename)$", option->name))
        return;
    if (nm_did_you_mean(option->name, checksum, 1) ||
        review_pattern_matches("^(md5|sha1|sha256|sha512)(sum)?$", option->name)) {
        review_report(
            review, HCL_WARNING, option,
            "This option does not verify the download. Write checksum = \"sha256:...\".");
        return;
    }
    for (size_t i = 0; i < NM_COUNT(getters); i++)
        if (review_pattern_matches(getters[i].source, source) &&
            review_pattern_matches(nm_arena_printf(arena, "!^(%s)$", getters[i].names),
                                   option->name))
            review_report(review, HCL_WARNING, option,
                          "This kind of download does not know the option. Remove it, or "
                          "write one of "
                          "archive|checksum|filename|%s.",
                          getters[i].names);
}

/* Other sources than web servers can return a folder in each mode. */
static void artifact_check_destination(struct job_review *review,
                                       const struct job_setting *destination)
{
    const char *source = jobspec_expand_source(
        review->cli->arena, block_get_text(destination->parent, "source"));

    if (nm_streq(block_get_text(destination->parent, "mode"), "file") &&
        review_pattern_matches("^https?://", source) &&
        review_pattern_matches(TASK_FOLDER_PATTERN, destination->text))
        review_report(review, HCL_ERROR, destination,
                      "With mode = \"file\", the destination names the file, so the task "
                      "will fail. Add the name of the file, or remove mode.");
}

/* Reports a template at the destination of an artifact. Without a mode or a refresh, this
 * destination is always a folder. */
static void artifact_check_templates(struct job_review *review,
                                     const struct job_setting *destination)
{
    const struct job_setting *artifact = destination->parent, *task = artifact->parent;
    struct nm_arena *arena = review->cli->arena;
    const char *folder = path_simplify(arena, nm_s(destination->text));

    if (!*folder || *block_get_text(artifact, "refresh") ||
        !review_pattern_matches("^(any)?$", block_get_text(artifact, "mode")))
        return;
    for (uint32_t i = 0; i < task->children.n; i++) {
        const struct job_setting *block = task->children.v[i];

        if (nm_streq(block->name, "template") &&
            nm_streq(path_simplify(arena, block_get_text(block, "destination")), folder))
            review_report(review, HCL_ERROR, setting_find_child(block, "destination"),
                          "An artifact creates a folder with this name, so the task will "
                          "fail. Change one of the destinations.");
    }
}

/* Reports nothing if this machine has no time zone database. */
static void schedule_check_zone(struct job_review *review, const struct job_setting *name)
{
    struct nm_zone *zone;

    if (!nm_empty(name->text) &&
        !jobspec_zone_load(name->text, review->cli->arena, &zone) &&
        jobspec_zone_load("Europe/Berlin", review->cli->arena, &zone))
        review_report(review, HCL_WARNING, name,
                      "This time zone is unknown, so the schedule uses UTC. Write a name "
                      "such as \"Europe/Berlin\".");
}

void review_check_combinations(struct job_review *review,
                               const struct job_setting *setting)
{
    if (nm_streq(setting->path, "group") && setting->group) {
        group_check_tasks(review, setting);
    } else if (nm_streq(setting->path, "group.task.config")) {
        config_check_mounts(review, setting);
        config_check_hosts(review, setting);
        config_check_shell(review, setting);
        config_check_script(review, setting);
        config_check_class(review, setting);
        task_check_name(review, setting->parent);
    } else if (nm_streq(setting->path, "group.network") &&
               setting != setting_find_child(setting->parent, "network")) {
        review_report(review, HCL_WARNING, setting,
                      "Only the first network block of a group has an effect. Move the "
                      "contents of this block there.");
    } else if (nm_streq(setting->path, "group.network")) {
        network_check_drivers(review, setting);
        network_check_members(review, setting);
    } else if (setting->field && setting->field->sub == &nm_port_schema &&
               nm_streq(setting->parent->path, "group.network")) {
        port_check_use(review, setting);
    } else if (nm_streq(setting->path, "group.volume")) {
        volume_check_use(review, setting);
    } else if (setting->field && setting->field->sub == &nm_service_schema) {
        service_check_use(review, setting);
    } else if (nm_streq(setting->path, "group.task.template.source")) {
        template_check_source(review, setting);
    } else if (nm_streq(setting->path, "group.task.template.destination")) {
        template_check_destination(review, setting);
    } else if (nm_streq(setting->path, "group.task.artifact.destination")) {
        artifact_check_destination(review, setting);
        artifact_check_templates(review, setting);
    } else if (nm_streq(setting->path, "group.task.schedule.cron.timezone")) {
        schedule_check_zone(review, setting);
    } else if (nm_streq(setting->path, "group.task.kill_timeout")) {
        kill_timeout_check(review, setting);
    } else if (setting->field && setting_is(setting, "reschedule.attempts")) {
        attempts_check(review, setting);
    } else if (setting->text &&
               nm_streq(setting->parent->path, "group.task.config.port_map")) {
        port_map_check(review, setting);
    } else if (nm_streq(setting->path, "multiregion.region.count")) {
        region_count_check(review, setting);
    } else if (nm_streq(setting->path, "group.task.dispatch_payload")) {
        payload_check(review, setting);
    } else if (setting->object && setting_is(setting, "service.check")) {
        restart_check_limit(review, setting);
        tcp_check_proxy(review, setting);
    } else if (nm_streq(setting->path, "group.task.config.ports") && setting->text) {
        port_check_translation(review, setting);
    } else if (setting->text && strstr(setting->path, ".service.") && setting->field &&
               nm_streq(setting->name, "address_mode")) {
        address_mode_check(review, setting);
    } else if (setting->text &&
               nm_streq(setting->parent->path, "group.task.config.port_protocols")) {
        protocol_check_label(review, setting);
    } else if (setting->text &&
               nm_streq(setting->path, "group.task.config.populate_volumes")) {
        populated_folder_check(review, setting);
    } else if (setting->text &&
               nm_streq(setting->path, "group.task.config.memory_hard_limit")) {
        hard_limit_check(review, setting);
    } else if (setting->task && setting->object &&
               setting->object == setting->task->identity) {
        identity_check_replaced(review, setting);
    } else if (setting->task &&
               nm_streq(setting->parent->path, "group.task.secret.config")) {
        secret_check_option(review, setting);
    } else if (setting->task &&
               nm_streq(setting->parent->path, "group.task.artifact.options")) {
        artifact_check_option(review, setting);
    }
}

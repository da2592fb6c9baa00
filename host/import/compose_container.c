/* SPDX-License-Identifier: Apache-2.0 */
/* Converts the image, program, environment, limits and health check of a Compose service.
 */
#include <ctype.h>
#include <signal.h>

#include "base/signal_names.h"
#include "base/unicode.h"
#include "import/compose.h"

#define CHECK_DEFAULT_NS (30 * NM_SECOND)
#define SHORT_WORD_MAX 7 /* letters; as base64, they are five bytes */

/* Fields that the driver passes to the engine as Compose does. */
static const struct compose_setting {
    const char *field, *option;
    enum {
        SETTING_TEXT,
        SETTING_FOLDER,
        SETTING_MODE,
        SETTING_FLAG,
        SETTING_NUMBER,
        SETTING_BYTES,
        SETTING_LIST,
        SETTING_PAIRS
    } kind;
    const char *permission; /* setting of the plugin that can be necessary, or NULL */
} settings[] = {
    { "cap_add", "cap_add", SETTING_LIST, "allow_caps" },
    { "cap_drop", "cap_drop", SETTING_LIST, NULL },
    { "cgroup", "cgroupns", SETTING_TEXT, NULL },
    { "cpuset", "cpuset_cpus", SETTING_TEXT, NULL },
    { "dns", "dns_servers", SETTING_LIST, NULL },
    { "dns_opt", "dns_options", SETTING_LIST, NULL },
    { "dns_search", "dns_search_domains", SETTING_LIST, NULL },
    { "group_add", "group_add", SETTING_LIST, NULL },
    { "hostname", "hostname", SETTING_TEXT, NULL },
    { "init", "init", SETTING_FLAG, NULL },
    { "ipc", "ipc_mode", SETTING_MODE, "allowed_modes" },
    { "mac_address", "mac_address", SETTING_TEXT, NULL },
    { "oom_score_adj", "oom_score_adj", SETTING_NUMBER, "allow_privileged" },
    { "pid", "pid_mode", SETTING_MODE, "allowed_modes" },
    { "pids_limit", "pids_limit", SETTING_NUMBER, NULL },
    /* As in Compose, this row replaces the value of the previous one. */
    { "deploy.resources.limits.pids", "pids_limit", SETTING_NUMBER, NULL },
    { "privileged", "privileged", SETTING_FLAG, "allow_privileged" },
    { "read_only", "readonly_rootfs", SETTING_FLAG, NULL },
    { "runtime", "runtime", SETTING_TEXT, "allow_runtimes" },
    { "shm_size", "shm_size", SETTING_BYTES, NULL },
    { "stdin_open", "interactive", SETTING_FLAG, NULL },
    { "storage_opt", "storage_opt", SETTING_PAIRS, NULL },
    { "sysctls", "sysctl", SETTING_PAIRS, NULL },
    { "tty", "tty", SETTING_FLAG, NULL },
    { "userns_mode", "userns_mode", SETTING_MODE, "allowed_modes" },
    { "uts", "uts_mode", SETTING_MODE, "allowed_modes" },
    { "working_dir", "work_dir", SETTING_FOLDER, NULL },
};

/* Lists in which an item replaces an earlier one with the same key. */
static const struct compose_keyed_list {
    const char *field;
    const char *member;     /* key of an item that is a map */
    const char *separators; /* divide an item that is a text */
    bool prefers_second;    /* the key is the second part, if the text has one */
} keyed_lists[] = {
    { "devices", "target", ":", true },
    { "env_file", "path", "", false },
    { "environment", "", "=", false },
};

static const char *item_peek_key(struct input *item, const struct compose_keyed_list *row)
{
    char *rest = nm_arena_str(item->import->arena, input_peek(item, ""));
    const char *first = strsep(&rest, row->separators);

    if (item->kind == INPUT_MAP)
        return input_peek(item, row->member);
    return rest && row->prefers_second ? strsep(&rest, row->separators) : first;
}

/* Keeps the last item with each key, at the position of the first, as Compose does. */
static void list_remove_replaced(struct input *list, const struct compose_keyed_list *row)
{
    nomad_strings keys = { 0 };
    nm_list items = { 0 };
    struct input **link;

    if (!input_is(list, INPUT_LIST))
        return;
    INPUT_EACH (item, list) {
        const char *key = item_peek_key(item, row);
        uint32_t i = 0;

        while (i < keys.n && (!*key || !nm_streq(keys.v[i], key)))
            i++;
        if (i < keys.n) {
            items.v[i] = item;
            continue;
        }
        nm_strings_push(list->import->arena, &keys, key);
        nm_list_push(list->import->arena, &items, item);
    }
    link = &list->first;
    IMPORT_EACH (struct input, item, items) {
        *link = list->last = item;
        link = &item->next;
    }
    *link = NULL;
    list->count = items.n;
}

/* Returns true for a word such as Address whose base64 is no secret: it has too few bytes
 * for a random key, and these bytes are no text that a person can have chosen. */
static bool word_encodes_no_secret(const char *word)
{
    _cleanup_(nm_buf_done) struct nm_buf bytes = { 0 };
    _cleanup_free_ char *padded = nm_asprintf("%s=", word);

    if (strlen(word) > SHORT_WORD_MAX ||
        strpbrk(word + 1, "ABCDEFGHIJKLMNOPQRSTUVWXYZ") ||
        nm_unbase64(&bytes, padded, strlen(padded), false) < 0)
        return false;
    for (size_t i = 0; i < bytes.n; i++)
        if (iscntrl((unsigned char)bytes.p[i]) && !isspace((unsigned char)bytes.p[i]))
            return true;
    return !nm_utf8_valid(nm_buf_cstr(&bytes), bytes.n);
}

/* Returns true for a name of .NET such as ConnectionStrings:Default. Its last part has
 * only letters. This part is a short word, or its length or last letter is impossible
 * before one "=" of base64 (RFC 4648, section 3.5). */
static bool name_has_sections(const char *name)
{
    const char *last = strrchr(name, ':');
    size_t length = last ? strspn(++last, LETTERS) : 0;

    return length && !last[length] && !strchr(name, ' ') &&
           (length % 4 != 3 || !strchr("AEIMQUYcgkosw", last[length - 1]) ||
            word_encodes_no_secret(last));
}

/* Returns true if a colon or blank in a name is followed by more than further words, as
 * in URL:user:password@host?option. */
static bool name_has_other_text(const char *name)
{
    const char *rest = name + strcspn(name, ": ");

    return rest[strspn(rest, LETTERS DIGITS "_.-/: ")];
}

/* Rejects a name that contains its value because of a wrong separator. The job file shows
 * each name. After NAME:VALUE in a list, "=" can be the padding of a secret in base64. */
static void pair_check_name(struct input *item, const char *name, const char *value)
{
    bool is_in_list = item->parent->kind == INPUT_LIST;
    bool lacks_value = !value || (is_in_list && !value[strspn(value, "=")]);

    if (value && !*value && (item->assigns_variable || name_has_sections(name)))
        lacks_value = false;
    if (strchr(name, '=') || strstr(name, ": ") || (lacks_value && strpbrk(name, ": ")) ||
        (is_in_list && name_has_other_text(name)))
        input_reject(item->parent,
                     "A name seems to contain its value. Write NAME=VALUE in a list, or "
                     "NAME: \"VALUE\" in a map. If the name is right, use a map.");
}

static nomad_map pairs_convert(struct input *pairs, struct output *block,
                               const char *option)
{
    nomad_map map = { 0 };

    INPUT_EACH (item, pairs) {
        const char *value, *name = compose_read_pair(item, &value);

        pair_check_name(item, name, value);
        output_value(output_map(block, option), name, nm_s(value));
        nm_map_set(item->import->arena, &map, name, item->has_secret ? "?" : nm_s(value));
    }
    return map;
}

static void setting_convert(const struct compose_setting *setting, struct input *node,
                            struct output *config)
{
    switch (setting->kind) {
    case SETTING_MODE:
    case SETTING_TEXT:
        if (setting->kind == SETTING_MODE && strchr(input_peek(node, ""), ':'))
            return; /* names another container */
        output_text(config, setting->option, input_text(node, ""));
        break;
    case SETTING_FOLDER:
        output_text(config, setting->option, input_folder(node, ""));
        break;
    case SETTING_FLAG:
        if (!input_flag(node, "", false))
            return;
        output_flag(config, setting->option, true);
        break;
    case SETTING_NUMBER:
        output_number(config, setting->option, input_signed(node, "", 0));
        break;
    case SETTING_BYTES:
        output_number(config, setting->option, compose_read_bytes(node, ""));
        break;
    case SETTING_LIST:
        output_texts(config, setting->option, input_texts(node, ""));
        break;
    case SETTING_PAIRS:
        pairs_convert(node, config, setting->option);
    }
    if (setting->permission)
        import_report(node->import, node, DIFFERENCE_PERMISSION, setting->permission);
}

/* Returns the name that Compose uses for the image of a service, without ":latest". */
static const char *service_peek_image(struct input *node)
{
    struct import *import = node->import;
    const char *image = input_peek(node, "image");

    if (!*image)
        return nm_arena_printf(import->arena, "%s-%s", import->name, node->key);
    if (nm_has_suffix(image, ":latest"))
        return nm_arena_strn(import->arena, image, strlen(image) - strlen(":latest"));
    return image;
}

/* Returns the service, of any profile, that builds the image of this one, or NULL. */
static struct input *service_find_builder(struct input *node)
{
    const char *image = service_peek_image(node);

    if (input_get(node, "build"))
        return node;
    INPUT_EACH (other, node->parent)
        if (input_get(other, "build") && nm_streq(service_peek_image(other), image))
            return other;
    return NULL;
}

/* Reports a context from which a build can copy the secrets of the jobs into its image.
 * `recipe` is the Dockerfile, which can have rules of its own, or "". */
static void build_check_context(struct input *origin, const char *context,
                                const char *recipe)
{
    struct import *import = origin->import;
    const char *names[] = { recipe, "" };
    const char *rules = NULL;
    bool is_excluded = false;

    context = input_resolve_path(import, context);
    if (!input_path_has_project(import, context))
        return;
    for (size_t i = 0; i < NM_COUNT(names) && !rules; i++)
        rules = input_read_file(
            import,
            nm_arena_printf(import->arena, "%s/%s.dockerignore", context, names[i]),
            INPUT_FILE_MAX);
    for (char *rest = nm_arena_str(import->arena, nm_s(rules)); rest;) {
        const char *rule = strsep(&rest, "\r\n");

        if (strchr(rule, '!')) /* a later exception can include the files again */
            is_excluded = false;
        is_excluded |= nm_streq(rule, "**/*.nv.hcl");
    }
    if (!is_excluded)
        input_report(origin, DIFFERENCE_BUILD_RULES);
}

static void build_check_contexts(struct input *build)
{
    const char *recipe = input_peek(build, "dockerfile");

    build_check_context(build,
                        input_peek(build, build->kind == INPUT_MAP ? "context" : ""),
                        *recipe ? recipe : "Dockerfile");
    INPUT_EACH (item, input_get(build, "additional_contexts")) {
        const char *context;

        compose_read_pair(item, &context);
        build_check_context(item, nm_s(context), "");
    }
}

/* Reports the commands that build an image, and returns its name in the job. */
static const char *builder_convert(struct compose *compose, struct input *builder)
{
    struct import *import = compose->import;
    struct input *build = input_get(builder, "build");
    const char *image = input_text(builder, "image");
    const char *file_option =
        compose->is_piped ? ""
                          : nm_arena_printf(import->arena, " -f %s",
                                            import_quote_word(import, import->path));
    const char *command =
        nm_arena_printf(import->arena, "docker compose -p %s%s build %s", import->name,
                        file_option, import_quote_word(import, builder->key));

    /* The node would pull the tag "latest", and so could run an image of a stranger. */
    if (image_is_latest(image)) {
        const char *built =
            *image ? image
                   : nm_arena_printf(import->arena, "%s-%s", import->name, builder->key);
        size_t length;

        image = nm_arena_printf(import->arena, "%s-%s:1", import->name,
                                project_make_name(import, builder->key));
        image = unicode_map(import->arena, image, strlen(image), unicode_lower, &length);
        command = nm_arena_printf(import->arena, "%s && docker tag %s %s", command,
                                  import_quote_word(import, built), image);
    }
    import_report(import, build, DIFFERENCE_BUILD, command);
    input_report(build, DIFFERENCE_BUILD_AGAIN);
    build_check_contexts(build);
    input_consume(build);
    return image;
}

static void service_convert_image(struct compose_service *service)
{
    struct input *node = service->node, *builder = service_find_builder(node);
    struct input *base = input_get(node, "extends");
    const char *image = input_text(node, "image");
    bool is_forced = !builder && input_accept(node, "pull_policy", "always");

    if (base && base->kind != INPUT_SCALAR && !base->first)
        input_reject(base, "Name the service to extend, or remove this field.");
    if (builder) {
        image = builder_convert(service->compose, builder);
        if (!strchr(image, '/')) { /* only Docker can publish an image with such a name */
            input_accept(node, "pull_policy", "build");
            input_accept(node, "pull_policy", "never");
        }
    } else if (base) {
        input_report_unread(base);
    } else if (!*image) {
        input_reject(node, "Give the service an image.");
    }
    task_set_image(service->task, image);
    if (is_forced)
        output_flag(service->task->config, "force_pull", true);
    if (is_forced || image_is_latest(image)) /* Compose pulls only in `up` */
        task_record_pull(service->task);
}

/* Converts "term" or "15" to "SIGTERM", the only form that nodes offer. */
static const char *signal_convert(struct nm_arena *arena, struct input *field)
{
    const char *text = input_text(field, "");
    int64_t number;
    size_t length;

    if (!*text)
        return text;
    if (nm_parse_i64(text, &number) == 0 && number > 0 && number < NSIG &&
        sigabbrev_np((int)number))
        text = sigabbrev_np((int)number);
    text = unicode_map(arena, text, strlen(text), unicode_upper, &length);
    if (!nm_has_prefix(text, "SIG"))
        text = nm_arena_printf(arena, "SIG%s", text);
    if (!nm_find_text("," NM_SIGNAL_NAMES ",", nm_arena_printf(arena, ",%s,", text)))
        input_reject(field,
                     "No node offers this signal. Write one of these: " NM_SIGNAL_NAMES);
    return text;
}

static void service_convert_program(struct compose_service *service)
{
    struct import_task *task = service->task;
    struct input *node = service->node, *grace = input_get(node, "stop_grace_period");
    nomad_strings entrypoint = compose_read_words(input_get(node, "entrypoint")),
                  command = compose_read_words(input_get(node, "command"));

    if (input_get(node, "entrypoint") && !entrypoint.n) /* removes that of the image */
        output_empty_list(task->config, "entrypoint");
    for (uint32_t i = 0; i < entrypoint.n; i++)
        output_value(output_list(task->config, "entrypoint"), NULL, entrypoint.v[i]);
    for (uint32_t i = 0; i < command.n; i++)
        output_value(output_list(task->config, "args"), NULL, command.v[i]);
    task->user = input_text(node, "user");
    output_text(task->block, "user", task->user);
    output_text(task->block, "kill_signal",
                signal_convert(node->import->arena, input_get(node, "stop_signal")));
    task_set_kill_timeout(task, grace, input_duration_ns(grace, "", 10 * NM_SECOND));
}

static void service_read_env_file(struct compose_service *service, struct input *entry,
                                  const nomad_map *environment, nomad_map *variables)
{
    const char *path = input_text(entry, entry->kind == INPUT_MAP ? "path" : "");
    bool is_required = input_flag(entry, "required", true);

    if (!compose_read_env_file(service->compose, entry, path, environment, variables) &&
        is_required)
        input_reject(entry, "This file is missing. Create it, or set required: false.");
}

static void service_convert_env(struct compose_service *service)
{
    struct input *files = input_get(service->node, "env_file");
    struct import *import = service->import;
    nomad_map environment = { 0 }, variables = { 0 };
    nomad_strings unset = { 0 };

    INPUT_EACH (item, input_get(service->node, "environment")) {
        const char *value, *name = compose_read_pair(item, &value);

        if (value || strchr(name, '=')) /* The job omits other names without a value. */
            pair_check_name(item, name, value);
        if (!value)
            value = compose_read_variable(service->compose, item, name);
        if (value) {
            nm_map_set(import->arena, &environment, name, value);
            continue;
        }
        /* The report shows the key of an item, which can be a mistyped NAME:VALUE. */
        import_report(import, strpbrk(item->key, ": ") ? item->parent : item,
                      DIFFERENCE_VARIABLE_UNSET,
                      "see the names without a value. They keep the value of the "
                      "image, which Compose removes.");
        nm_strings_push(import->arena, &unset, name);
    }
    if (input_is(files, INPUT_SCALAR))
        service_read_env_file(service, files, &environment, &variables);
    INPUT_EACH (entry, files)
        service_read_env_file(service, entry, &environment, &variables);
    for (uint32_t i = 0; i < environment.n; i++)
        nm_map_set(import->arena, &variables, environment.k[i], environment.v[i]);
    for (uint32_t i = 0; i < variables.n; i++)
        if (!nm_strings_has(&unset, variables.k[i]))
            task_set_env(service->task, service->node, variables.k[i], variables.v[i]);
}

static struct input *service_get_either(struct compose_service *service, const char *path,
                                        const char *other_path)
{
    struct input *node = input_get(service->node, path);

    if (!node)
        return input_get(service->node, other_path);
    input_accept(service->node, other_path, input_peek(node, ""));
    return node;
}

static void service_convert_limits(struct compose_service *service)
{
    struct input *reserved = service_get_either(
        service, "deploy.resources.reservations.memory", "mem_reservation");
    struct input *limit =
        service_get_either(service, "deploy.resources.limits.memory", "mem_limit");
    int64_t reserved_bytes = compose_read_bytes(reserved, "");
    int64_t limit_bytes = compose_read_bytes(limit, "");
    struct import_task *task = service->task;

    if (reserved_bytes || limit_bytes)
        input_report(reserved_bytes ? reserved : limit, DIFFERENCE_MEMORY_RESERVED);
    task_set_memory(task, reserved_bytes, limit_bytes);
    task_set_cpu(task, input_get(service->node, "deploy.resources.reservations.cpus"),
                 service_get_either(service, "deploy.resources.limits.cpus", "cpus"));
    INPUT_EACH (item, input_get(service->node, "ulimits")) {
        bool is_pair = item->kind == INPUT_MAP;
        const char *soft = input_text(item, is_pair ? "soft" : ""),
                   *hard = input_text(item, is_pair ? "hard" : "");

        if (is_pair && !input_get(item, "soft")) /* in JSON, Compose omits a 0 */
            soft = "0";
        if (is_pair && !input_get(item, "hard"))
            hard = "0";
        output_text(output_map(task->config, "ulimit"), item->key,
                    nm_arena_printf(service->import->arena, "%s:%s", soft, hard));
    }
}

static void service_convert_devices(struct compose_service *service)
{
    INPUT_EACH (item, input_get(service->node, "devices")) {
        char *rest = nm_arena_str(service->import->arena, input_text(item, ""));
        bool is_map = item->kind == INPUT_MAP;
        const char *source = is_map ? input_text(item, "source") : strsep(&rest, ":");
        struct output *block;

        if (*source != '/' && strchr(source, '=')) { /* such as nvidia.com/gpu=all */
            input_report(item, DIFFERENCE_CDI_DEVICE);
            input_consume(item);
            continue;
        }
        block = output_add_block(service->task->config, "devices", NULL);
        output_text(block, "host_path", source);
        output_text(block, "container_path",
                    is_map ? input_text(item, "target") : strsep(&rest, ":"));
        output_text(block, "cgroup_permissions",
                    is_map ? input_text(item, "permissions") : rest);
        import_report(service->import, item, DIFFERENCE_PERMISSION, "allow_devices");
    }
}

static void service_convert_security(struct compose_service *service)
{
    struct input *node = input_get(service->node, "security_opt");
    nomad_strings options = input_texts(node, "");
    struct import *import = service->import;

    for (uint32_t i = 0; i < options.n; i++) {
        char *value = nm_arena_str(import->arena, options.v[i]);
        const char *name = strsep(&value, "=:");

        if (nm_streq(name, "systempaths") ||
            (nm_streq(name, "seccomp") && nm_streq(nm_s(value), "builtin")))
            input_reject(node, "The driver supports neither systempaths nor "
                               "seccomp=builtin. Remove the option.");
        if (!nm_streq(name, "no-new-privileges") || (value && !nm_streq(value, "true")))
            import_report(import, node, DIFFERENCE_PERMISSION, "allow_security_opts");
        if (nm_streq(name, "seccomp") && value && !nm_streq(value, "unconfined")) {
            const char *path = input_resolve_path(import, value);

            options.v[i] = nm_arena_printf(import->arena, "seccomp=%s", path);
            import_report(import, node, DIFFERENCE_SECCOMP_FILE, path);
        }
    }
    output_texts(service->task->config, "security_opt", options);
}

static bool healthcheck_is_disabled(struct input *node)
{
    return input_flag(node, "disable", false) ||
           input_accept(input_first(input_get(node, "test")), "", "NONE");
}

bool compose_has_check(struct compose_service *service)
{
    struct input *node = input_get(service->node, "healthcheck");

    return input_get(node, "test") && !healthcheck_is_disabled(node);
}

static void service_convert_check(struct compose_service *service)
{
    struct input *node = input_get(service->node, "healthcheck"),
                 *test = input_get(node, "test"), *word = input_first(test);
    struct import_task *task = service->task;
    struct nm_arena *arena = service->import->arena;
    struct import_check *check;
    int64_t start_s;

    if (healthcheck_is_disabled(node))
        input_consume(node);
    else if (!test)
        return;
    output_flag(output_block(task->config, "healthchecks", NULL), "disable", true);
    if (node->is_read)
        return;
    check = task_add_check(task, node);
    if (test->kind == INPUT_SCALAR || input_accept(word, "", "CMD-SHELL")) {
        nm_strings_push(arena, &check->command, "/bin/sh");
        nm_strings_push(arena, &check->command, "-c");
    } else if (!input_accept(word, "", "CMD") || !word->next) {
        input_reject(test,
                     "Begin the list with CMD or CMD-SHELL, followed by a command.");
    }
    if (test->kind == INPUT_SCALAR)
        nm_strings_push(arena, &check->command, input_value(test, ""));
    while (word && (word = input_next(word)))
        nm_strings_push(arena, &check->command, input_value(word, ""));
    check->interval_ns = input_duration_ns(node, "interval", 0);
    if (!check->interval_ns)
        check->interval_ns = CHECK_DEFAULT_NS;
    check->timeout_ns = input_duration_ns(node, "timeout", 0);
    if (!check->timeout_ns)
        check->timeout_ns = CHECK_DEFAULT_NS;
    start_s =
        input_duration_ns(node, "start_period", 0) / NM_SECOND +
        (input_number(node, "retries", 3) + 1) * (check->interval_ns / NM_SECOND + 1);
    task->group->start_s = NM_MAX(task->group->start_s, start_s);
}

/* Accepts label_file in the output of `docker compose config`. That command copies the
 * labels of the files, but keeps the field, with absolute paths. */
static void service_check_label_files(struct compose_service *service)
{
    INPUT_EACH (item, input_get(service->node, "label_file"))
        if (service->compose->is_piped && *input_peek(item, "") == '/') {
            input_report(item, DIFFERENCE_LABEL_FILE);
            input_consume(item);
        }
}

void compose_convert_container(struct compose_service *service)
{
    struct output *config = service->task->config;
    struct input *node = service->node, *logging = input_get(node, "logging");

    for (size_t i = 0; i < NM_COUNT(keyed_lists); i++)
        list_remove_replaced(input_get(node, keyed_lists[i].field), &keyed_lists[i]);
    service_convert_image(service);
    service_convert_program(service);
    service_convert_env(service);
    service_convert_limits(service);
    service_convert_devices(service);
    service_convert_check(service);
    for (size_t i = 0; i < NM_COUNT(settings); i++)
        if (input_get(node, settings[i].field))
            setting_convert(&settings[i], input_get(node, settings[i].field), config);
    service_convert_security(service);
    service->labels = pairs_convert(input_get(node, "labels"), config, "labels");
    service_check_label_files(service);
    input_report(logging, DIFFERENCE_LOGGING);
    output_text(output_block(config, "logging", NULL), "type",
                input_text(logging, "driver"));
    pairs_convert(input_get(logging, "options"), output_block(config, "logging", NULL),
                  "config");
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Converts the services of a Compose file to tasks.
 *
 * Reference: the Compose specification (github.com/compose-spec/compose-spec). */
#include <ctype.h>

#include "cli/import/import.h"

/* A service of the file while it is converted. */
struct compose_service {
    struct import *im;
    const struct nm_value *file; /* the whole file */
    struct import_task *t;
    struct import_port *ports;
    const char *context;    /* folder from which the image is built, or NULL */
    const char *check_path; /* HTTP path of the health check, or NULL */
    nomad_map labels;       /* labels for Traefik, with names in lowercase */
    int64_t replicas;
    bool host_network;
};

/* Returns the expanded text of a scalar, and its expression. */
static const char *value_expand(struct compose_service *s, const struct nm_value *v,
                                const char **ret_expression)
{
    return compose_expand(s->im, import_value_text(s->im, v), ret_expression);
}

static const char *value_expression(struct compose_service *s, const struct nm_value *v)
{
    const char *expression;

    value_expand(s, v, &expression);
    return expression;
}

/* Calls `add` for each item of a list, or for a scalar. */
static void items_each(struct compose_service *s, const struct nm_value *v,
                       void add(struct compose_service *, const struct nm_value *))
{
    if (v->type != NM_LIST) {
        add(s, v);
        return;
    }
    for (size_t i = 0; i < v->n; i++)
        add(s, v->v[i]);
}

/* Calls `add` for each pair of a map, or of a list with "name=value". `value` is NULL if
 * there is none. */
static void pairs_each(struct compose_service *s, const struct nm_value *v,
                       void add(struct compose_service *, const char *name,
                                const char *value))
{
    for (size_t i = 0; (v->type == NM_LIST || v->type == NM_MAP) && i < v->n; i++) {
        const char *text = import_value_text(s->im, v->v[i]),
                   *equal = v->type == NM_LIST ? strchr(text, '=') : NULL;

        if (v->type == NM_MAP)
            add(s, v->k[i], v->v[i]->type == NM_NULL ? NULL : text);
        else if (equal)
            add(s, nm_arena_strn(s->im->a, text, (size_t)(equal - text)), equal + 1);
        else
            add(s, text, NULL);
    }
}

/* ---- program and environment ------------------------------------------------------- */
static nomad_strings command_convert(struct compose_service *s, const struct nm_value *v)
{
    nomad_strings words = { 0 }, ret = { 0 };

    if (v->type == NM_LIST)
        for (size_t i = 0; i < v->n; i++)
            nm_strings_push(s->im->a, &words, import_value_text(s->im, v->v[i]));
    else
        words = import_split_words(s->im, import_value_text(s->im, v));
    for (uint32_t i = 0; i < words.n; i++) {
        const char *expression;

        compose_expand(s->im, words.v[i], &expression);
        nm_strings_push(s->im->a, &ret, expression);
    }
    return ret;
}

static void service_set_command(struct compose_service *s, const struct nm_value *v)
{
    s->t->command = command_convert(s, v);
}

static void service_set_entrypoint(struct compose_service *s, const struct nm_value *v)
{
    s->t->entrypoint = command_convert(s, v);
}

static void service_add_env(struct compose_service *s, const char *name,
                            const char *value)
{
    const char *expression;

    /* If a variable has no value, Compose reads the value from its own environment. */
    value = compose_expand(
        s->im, value ? value : nm_arena_printf(s->im->a, "${%s}", name), &expression);
    import_set_env(s->im, s->t, name, value, expression);
}

static void service_set_env(struct compose_service *s, const struct nm_value *v)
{
    pairs_each(s, v, service_add_env);
}

static void service_add_env_file(struct compose_service *s, const struct nm_value *v)
{
    const struct nm_value *path = v->type == NM_MAP ? nm_value_get(v, "path") : v;
    const char *name = value_expand(s, path, NULL);
    nomad_map env = { 0 };

    if (import_read_env_file(
            s->im,
            *name == '/' ? name : nm_arena_printf(s->im->a, "%s/%s", s->im->folder, name),
            &env) < 0)
        import_add_note(s->im, &s->t->notes, "The env_file %s cannot be read.", name);
    for (uint32_t i = 0; i < env.n; i++)
        import_set_env(s->im, s->t, env.k[i], env.v[i], import_quote(s->im, env.v[i]));
}

static void service_set_env_file(struct compose_service *s, const struct nm_value *v)
{
    items_each(s, v, service_add_env_file);
}

static void service_add_label(struct compose_service *s, const char *name,
                              const char *value)
{
    const char *expression;
    char *key;

    if (!nm_has_prefix(name, "traefik."))
        return; /* other labels have no effect on the container */
    compose_expand(s->im, nm_arena_printf(s->im->a, "%s=%s", name, nm_s(value)),
                   &expression);
    nm_strings_push(s->im->a, &s->t->tags, expression);
    key = nm_arena_str(s->im->a, compose_expand(s->im, name, NULL));
    for (char *p = key; *p; p++)
        *p = (char)tolower((unsigned char)*p);
    nm_map_set(s->im->a, &s->labels, key, compose_expand(s->im, nm_s(value), NULL));
}

static void service_set_labels(struct compose_service *s, const struct nm_value *v)
{
    pairs_each(s, v, service_add_label);
}

/* ---- ports ------------------------------------------------------------------------- */
static void service_add_port(struct compose_service *s, int64_t outside, int64_t inside,
                             bool published)
{
    struct import_port *p, **at = &s->ports;

    for (; *at; at = &(*at)->next)
        if ((*at)->inside == inside) {
            (*at)->is_published = (*at)->is_published || published;
            (*at)->outside = (*at)->outside ? (*at)->outside : outside;
            return;
        }
    p = *at = NM_GET(s->im->a, struct import_port);
    *p = (struct import_port){ .inside = inside,
                               .outside = outside,
                               .is_published = published };
}

/* Reads "80" or "8000-8005". Returns the number of ports, or 0 if the text is invalid. */
static int64_t ports_parse(struct import *im, const char *text, int64_t *ret_first)
{
    const char *dash = strchr(text, '-');
    int64_t last;

    if (nm_parse_i64(dash ? nm_arena_strn(im->a, text, (size_t)(dash - text)) : text,
                     ret_first) < 0)
        return 0;
    last = *ret_first;
    if (dash && nm_parse_i64(dash + 1, &last) < 0)
        return 0;
    return *ret_first < 1 || last > 65535 || last < *ret_first || last - *ret_first > 99
               ? 0
               : last - *ret_first + 1;
}

static void service_publish(struct compose_service *s, const char *outside,
                            const char *inside, const char *text)
{
    int64_t out = 0, in, n = ports_parse(s->im, inside, &in);

    if (!n || (*outside && ports_parse(s->im, outside, &out) != n)) {
        import_add_note(s->im, &s->t->notes, "The port \"%s\" was not converted.", text);
        return;
    }
    for (int64_t i = 0; i < n; i++)
        service_add_port(s, out ? out + i : 0, in + i, true);
}

/* Converts "[IP:][OUTSIDE:]INSIDE[/PROTOCOL]", or a map. */
static void service_add_published(struct compose_service *s, const struct nm_value *v)
{
    char *text, *colon, *outside = "";

    if (v->type == NM_MAP) {
        service_publish(s, value_expand(s, nm_value_get(v, "published"), NULL),
                        value_expand(s, nm_value_get(v, "target"), NULL), "target");
        return;
    }
    text = nm_arena_str(s->im->a, value_expand(s, v, NULL));
    text[strcspn(text, "/")] = '\0';
    colon = strrchr(text, ':');
    if (colon) {
        *colon++ = '\0';
        outside = strrchr(text, ':');
        if (outside)
            import_add_note(s->im, &s->t->notes,
                            "The port %s was published on one address only. Here it is "
                            "published on the address of the node.",
                            colon);
        outside = outside ? outside + 1 : text;
    }
    service_publish(s, outside, colon ? colon : text, import_value_text(s->im, v));
}

static void service_set_ports(struct compose_service *s, const struct nm_value *v)
{
    items_each(s, v, service_add_published);
}

static void service_add_exposed(struct compose_service *s, const struct nm_value *v)
{
    int64_t in;

    if (ports_parse(s->im, value_expand(s, v, NULL), &in))
        service_add_port(s, 0, in, false);
}

static void service_set_expose(struct compose_service *s, const struct nm_value *v)
{
    items_each(s, v, service_add_exposed);
}

static void service_set_healthcheck(struct compose_service *s, const struct nm_value *v)
{
    const struct nm_value *test = nm_value_get(v, "test");
    struct nm_buf line = { 0 };
    const char *url;

    if (test && test->type == NM_LIST)
        for (size_t i = 0; i < test->n; i++)
            nm_buf_printf(&line, " %s", value_expand(s, test->v[i], NULL));
    else if (test)
        nm_buf_puts(&line, value_expand(s, test, NULL));
    url = strstr(nm_buf_cstr(&line), "http://");
    if (url) {
        const char *path = url + 7 + strcspn(url + 7, "/ '\"|");

        s->check_path =
            *path == '/' ? nm_arena_strn(s->im->a, path, strcspn(path, " '\"|")) : "/";
    }
    nm_buf_done(&line);
}

/* ---- volumes, secrets, configurations ---------------------------------------------- */
/* Returns true if the relative `path` is `folder` or is inside it. */
static bool source_is_in(const char *path, const char *folder)
{
    size_t n =
        strcspn(folder, "/") == strlen(folder) - 1 ? strlen(folder) - 1 : strlen(folder);

    if (*path != '.')
        return false;
    path += nm_has_prefix(path, "./") ? 2 : 0;
    return nm_streq(folder, ".") || !n ||
           (!strncmp(path, folder, n) && (!path[n] || path[n] == '/'));
}

static void service_mount(struct compose_service *s, const char *source,
                          const char *target, bool read_only)
{
    const struct nm_value *volumes = nm_value_get(s->file, "volumes"),
                          *volume = volumes ? nm_value_get(volumes, source) : NULL;

    if (!*source)
        return; /* an anonymous volume: the data stays in the container */
    if (s->context && source_is_in(source, s->context))
        return; /* sources mounted for development; the image already contains them */
    if (strchr("./~", *source)) {
        import_mount_path(s->im, s->t, source, target, read_only);
        return;
    }
    if (volume && nm_value_get(volume, "driver_opts"))
        import_add_note(s->im, &s->t->notes,
                        "The driver options of the volume %s were not converted.",
                        source);
    import_mount_volume(s->im, s->t, source, target, read_only);
}

static void service_add_volume(struct compose_service *s, const struct nm_value *v)
{
    char *source, *target, *options;

    if (v->type == NM_MAP) {
        const char *type = nm_value_get_str(v, "type", "volume"),
                   *to = value_expand(s, nm_value_get(v, "target"), NULL);

        if (nm_streq(type, "tmpfs"))
            nm_strings_push(s->im->a, &s->t->blocks,
                            nm_arena_printf(s->im->a,
                                            "mount {\ntype = \"tmpfs\"\ntarget = %s\n}",
                                            import_quote(s->im, to)));
        else
            service_mount(
                s, value_expand(s, nm_value_get(v, "source"), NULL), to,
                nm_streq(import_value_text(s->im, nm_value_get(v, "read_only")), "true"));
        return;
    }
    source = nm_arena_str(s->im->a, value_expand(s, v, NULL));
    target = strchr(source, ':');
    if (!target)
        return;
    *target++ = '\0';
    options = strchr(target, ':');
    if (options)
        *options++ = '\0';
    service_mount(s, source, target, options && strstr(options, "ro"));
}

static void service_set_volumes(struct compose_service *s, const struct nm_value *v)
{
    items_each(s, v, service_add_volume);
}

static void service_add_tmpfs(struct compose_service *s, const struct nm_value *v)
{
    char *path = nm_arena_str(s->im->a, value_expand(s, v, NULL));

    path[strcspn(path, ":")] = '\0';
    nm_strings_push(s->im->a, &s->t->blocks,
                    nm_arena_printf(s->im->a, "mount {\ntype = \"tmpfs\"\ntarget = %s\n}",
                                    import_quote(s->im, path)));
}

static void service_set_tmpfs(struct compose_service *s, const struct nm_value *v)
{
    items_each(s, v, service_add_tmpfs);
}

/* Returns the name of an entry of `secrets` or `configs`. *ret_target is its path in the
 * container. */
static const char *entry_read(struct compose_service *s, const struct nm_value *v,
                              const char *folder, const char **ret_target)
{
    const char *name = v->type == NM_MAP ? nm_value_get_str(v, "source", "")
                                         : import_value_text(s->im, v),
               *target = v->type == NM_MAP ? nm_value_get_str(v, "target", name) : name;

    *ret_target =
        *target == '/' ? target : nm_arena_printf(s->im->a, "%s%s", folder, target);
    return name;
}

static const char *definition_get(struct compose_service *s, const char *kind,
                                  const char *name, const char *member)
{
    const struct nm_value *all = nm_value_get(s->file, kind),
                          *one = all ? nm_value_get(all, name) : NULL;

    return one && one->type == NM_MAP ? nm_value_get_str(one, member, "") : "";
}

static void service_add_secret(struct compose_service *s, const struct nm_value *v)
{
    const char *target, *name = entry_read(s, v, "/run/secrets/", &target),
                        *file = definition_get(s, "secrets", name, "file"),
                        *variable = definition_get(s, "secrets", name, "environment"),
                        *value = nm_map_value(&s->im->dotenv, variable);
    struct nm_buf b = { 0 };

    if (*file &&
        cli_read_text(s->im->c, nm_arena_printf(s->im->a, "%s/%s", s->im->folder, file),
                      65536, &b) == 0)
        value = nm_arena_str(s->im->a, nm_buf_cstr(&b));
    nm_buf_done(&b);
    if (!value)
        import_add_note(s->im, &s->t->notes,
                        "The value of the secret %s is not known: write it to %s.nv.hcl.",
                        name, s->im->name);
    import_add_secret_file(s->im, s->t, name,
                           import_add_secret(s->im, "secret", name, nm_s(value)), target);
}

static void service_set_secrets(struct compose_service *s, const struct nm_value *v)
{
    items_each(s, v, service_add_secret);
}

static void service_add_config(struct compose_service *s, const struct nm_value *v)
{
    const char *target, *name = entry_read(s, v, "/", &target),
                        *file = definition_get(s, "configs", name, "file"),
                        *content = definition_get(s, "configs", name, "content");

    if (*file)
        import_mount_path(s->im, s->t, file, target, true);
    else
        import_mount_text(s->im, s->t, compose_expand(s->im, content, NULL), target);
}

static void service_set_configs(struct compose_service *s, const struct nm_value *v)
{
    items_each(s, v, service_add_config);
}

/* ---- resources and end ------------------------------------------------------------- */
static void service_set_memory(struct compose_service *s, const struct nm_value *v)
{
    s->t->memory_mb = import_parse_mb(value_expand(s, v, NULL));
}

static void service_set_cpus(struct compose_service *s, const struct nm_value *v)
{
    s->t->cpu_mhz = (int64_t)(strtod(value_expand(s, v, NULL), NULL) * 1000);
}

static void service_set_deploy(struct compose_service *s, const struct nm_value *v)
{
    const struct nm_value *resources = nm_value_get(v, "resources"),
                          *limits = resources ? nm_value_get(resources, "limits") : NULL,
                          *n = nm_value_get(v, "replicas"),
                          *labels = nm_value_get(v, "labels");

    if (n && nm_parse_i64(value_expand(s, n, NULL), &s->replicas) < 0)
        s->replicas = 1;
    if (limits && nm_value_get(limits, "memory"))
        service_set_memory(s, nm_value_get(limits, "memory"));
    if (limits && nm_value_get(limits, "cpus"))
        service_set_cpus(s, nm_value_get(limits, "cpus"));
    if (labels)
        service_set_labels(s, labels);
}

static void service_set_scale(struct compose_service *s, const struct nm_value *v)
{
    (void)nm_parse_i64(value_expand(s, v, NULL), &s->replicas);
}

static void service_set_restart(struct compose_service *s, const struct nm_value *v)
{
    s->t->runs_once = nm_streq(value_expand(s, v, NULL), "no") ||
                      nm_streq(value_expand(s, v, NULL), "false");
}

static void service_set_grace(struct compose_service *s, const struct nm_value *v)
{
    s->t->kill_timeout_s = import_parse_seconds(value_expand(s, v, NULL));
}

static void service_set_signal(struct compose_service *s, const struct nm_value *v)
{
    s->t->kill_signal = value_expression(s, v);
}

/* ---- image and names --------------------------------------------------------------- */
static void service_set_image(struct compose_service *s, const struct nm_value *v)
{
    s->t->image = value_expression(s, v);
}

/* Converts the setting `build`. The locally built image needs an explicit tag, because
 * nodes always pull an image with the tag "latest". */
static void service_set_build(struct compose_service *s, const struct nm_value *v)
{
    const char *context = v->type == NM_MAP ? nm_value_get_str(v, "context", ".")
                                            : import_value_text(s->im, v),
               *file = v->type == NM_MAP ? nm_value_get_str(v, "dockerfile", "") : "",
               *stage = v->type == NM_MAP ? nm_value_get_str(v, "target", "") : "",
               *image = nm_arena_printf(s->im->a, "%s-%s:1", s->im->name, s->t->name);

    s->context = nm_has_prefix(context, "./") ? context + 2 : context;
    if (!s->t->image)
        s->t->image = import_quote(s->im, image);
    import_add_note(
        s->im, &s->t->notes,
        "Build the image, and push it to a registry if the cluster has several "
        "nodes: docker build -t %s%s%s%s%s %s",
        image, *file ? " -f " : "", file, *stage ? " --target " : "", stage, context);
}

static void service_set_user(struct compose_service *s, const struct nm_value *v)
{
    s->t->user = value_expression(s, v);
}

static void service_add_name(struct compose_service *s, const struct nm_value *v)
{
    const char *name = value_expand(s, v, NULL);

    if (*name && !nm_streq(name, s->t->name))
        nm_strings_push(s->im->a, &s->im->hosts, name);
}

static void service_add_host(struct compose_service *s, const char *name,
                             const char *address)
{
    const char *host = compose_expand(s->im, name, NULL); /* can be "name:address" */

    nm_strings_push(s->im->a, &s->im->hosts,
                    address ? nm_arena_printf(s->im->a, "%s:%s", host, address) : host);
}

static void service_set_hosts(struct compose_service *s, const struct nm_value *v)
{
    pairs_each(s, v, service_add_host);
}

static void service_set_network_mode(struct compose_service *s, const struct nm_value *v)
{
    s->host_network = nm_streq(value_expand(s, v, NULL), "host");
}

/* ---- settings with the same meaning in the driver ---------------------------------- */
static const struct {
    const char *compose, *driver;
    enum { TEXT, FLAG, LIST, PAIRS, BYTES } kind;
} same_settings[] = {
    { "cap_add", "cap_add", LIST },
    { "cap_drop", "cap_drop", LIST },
    { "group_add", "group_add", LIST },
    { "init", "init", FLAG },
    { "ipc", "ipc_mode", TEXT },
    { "pid", "pid_mode", TEXT },
    { "pids_limit", "pids_limit", FLAG },
    { "privileged", "privileged", FLAG },
    { "read_only", "readonly_rootfs", FLAG },
    { "runtime", "runtime", TEXT },
    { "security_opt", "security_opt", LIST },
    { "shm_size", "shm_size", BYTES },
    { "stdin_open", "interactive", FLAG },
    { "sysctls", "sysctl", PAIRS },
    { "tty", "tty", FLAG },
    { "userns_mode", "userns_mode", TEXT },
    { "working_dir", "work_dir", TEXT },
};

static const char *list_expression(struct compose_service *s, const struct nm_value *v)
{
    struct nm_buf b = { 0 };
    const char *text;

    nm_buf_putc(&b, '[');
    for (size_t i = 0; v->type == NM_LIST && i < v->n; i++)
        nm_buf_printf(&b, "%s%s", i ? ", " : "", value_expression(s, v->v[i]));
    nm_buf_putc(&b, ']');
    text = nm_arena_str(s->im->a, nm_buf_cstr(&b));
    nm_buf_done(&b);
    return text;
}

static const char *pairs_expression(struct compose_service *s, const struct nm_value *v)
{
    struct nm_buf b = { 0 };
    const char *text;

    nm_buf_puts(&b, "{\n");
    for (size_t i = 0; (v->type == NM_LIST || v->type == NM_MAP) && i < v->n; i++) {
        const char *item = import_value_text(s->im, v->v[i]);
        size_t n = strcspn(item, "=");

        if (v->type == NM_MAP)
            nm_buf_printf(&b, "%s = %s\n", import_quote(s->im, v->k[i]),
                          import_quote(s->im, item));
        else
            nm_buf_printf(&b, "%s = %s\n",
                          import_quote(s->im, nm_arena_strn(s->im->a, item, n)),
                          import_quote(s->im, item + n + (item[n] == '=')));
    }
    nm_buf_putc(&b, '}');
    text = nm_arena_str(s->im->a, nm_buf_cstr(&b));
    nm_buf_done(&b);
    return text;
}

static bool service_set_same(struct compose_service *s, const char *name,
                             const struct nm_value *v)
{
    for (size_t i = 0; i < NM_COUNT(same_settings); i++) {
        const char *expression;
        int64_t number;

        if (!nm_streq(name, same_settings[i].compose))
            continue;
        switch (same_settings[i].kind) {
        case LIST:
            expression = list_expression(s, v);
            break;
        case PAIRS:
            expression = pairs_expression(s, v);
            break;
        case BYTES:
            expression = nm_arena_printf(
                s->im->a, "%lld",
                (long long)import_parse_mb(value_expand(s, v, NULL)) << 20);
            break;
        case FLAG:
            expression = value_expand(s, v, NULL);
            if (!nm_streq(expression, "true") && nm_parse_i64(expression, &number) < 0)
                expression = "false";
            break;
        default:
            expression = value_expression(s, v);
        }
        nm_map_set(s->im->a, &s->t->config, same_settings[i].driver, expression);
        return true;
    }
    return false;
}

/* ---- services ---------------------------------------------------------------------- */
static const struct {
    const char *name;
    void (*convert)(struct compose_service *s, const struct nm_value *v);
} settings[] = {
    { "build", service_set_build },
    { "command", service_set_command },
    { "configs", service_set_configs },
    { "container_name", service_add_name },
    { "cpus", service_set_cpus },
    { "deploy", service_set_deploy },
    { "entrypoint", service_set_entrypoint },
    { "env_file", service_set_env_file },
    { "environment", service_set_env },
    { "expose", service_set_expose },
    { "extra_hosts", service_set_hosts },
    { "healthcheck", service_set_healthcheck },
    { "hostname", service_add_name },
    { "image", service_set_image },
    { "labels", service_set_labels },
    { "mem_limit", service_set_memory },
    { "network_mode", service_set_network_mode },
    { "ports", service_set_ports },
    { "restart", service_set_restart },
    { "scale", service_set_scale },
    { "secrets", service_set_secrets },
    { "stop_grace_period", service_set_grace },
    { "stop_signal", service_set_signal },
    { "tmpfs", service_set_tmpfs },
    { "user", service_set_user },
    { "volumes", service_set_volumes },
};

/* Returns true for Compose settings that need no equivalent in the job and no decision of
 * the user. */
static bool setting_is_unneeded(const char *name)
{
    static const char *const names[] = { "depends_on",  "links",      "logging",
                                         "networks",    "platform",   "profiles",
                                         "pull_policy", "develop",    "mem_reservation",
                                         "attach",      "annotations" };

    for (size_t i = 0; i < NM_COUNT(names); i++)
        if (nm_streq(name, names[i]))
            return true;
    return nm_has_prefix(name, "x-");
}

static void service_convert_settings(struct compose_service *s, const struct nm_value *v)
{
    for (size_t i = 0; i < NM_COUNT(settings); i++) {
        const struct nm_value *one = nm_value_get(v, settings[i].name);

        if (one && one->type != NM_NULL)
            settings[i].convert(s, one);
    }
    for (size_t i = 0; i < v->n; i++) {
        size_t k = 0;

        while (k < NM_COUNT(settings) && !nm_streq(settings[k].name, v->k[i]))
            k++;
        if (k == NM_COUNT(settings) && v->v[i]->type != NM_NULL &&
            !service_set_same(s, v->k[i], v->v[i]) && !setting_is_unneeded(v->k[i]))
            import_add_note(s->im, &s->t->notes, "The setting \"%s\" was not converted.",
                            v->k[i]);
    }
}

/* Returns when the service `name` must run, relative to the services that depend on it.
 */
static enum import_hook service_get_hook(const struct nm_value *services,
                                         const char *name)
{
    enum import_hook hook = IMPORT_MAIN;

    for (size_t i = 0; i < services->n; i++) {
        const struct nm_value *v = services->v[i]->type == NM_MAP
                                       ? nm_value_get(services->v[i], "depends_on")
                                       : NULL;

        for (size_t k = 0; v && v->type == NM_LIST && k < v->n; k++)
            if (v->v[k]->type == NM_STRING && nm_streq(v->v[k]->s, name))
                hook = IMPORT_BESIDE;
        v = v && v->type == NM_MAP ? nm_value_get(v, name) : NULL;
        if (v && v->type == NM_MAP &&
            nm_streq(nm_value_get_str(v, "condition", ""),
                     "service_completed_successfully"))
            return IMPORT_BEFORE;
        hook = v ? IMPORT_BESIDE : hook;
    }
    return hook;
}

static void service_convert(struct import *im, const struct nm_value *file,
                            const char *name, const struct nm_value *v)
{
    const struct nm_value *services = nm_value_get(file, "services");
    struct compose_service s = { .im = im, .file = file, .replicas = 1 };
    struct import_group *g;

    s.t = NM_GET(im->a, struct import_task);
    s.t->name = import_make_name(im, name);
    s.t->hook = service_get_hook(services, name);
    service_convert_settings(&s, v);
    import_traefik_labels(im, s.t, &s.labels, &s.ports);
    for (struct import_port *p = s.ports; p; p = p->next)
        p->check_path = s.check_path;
    if (!s.t->image) {
        s.t->image = "\"\"";
        import_add_note(im, &s.t->notes,
                        "The service has no image: set one in the config of this task.");
    }
    g = import_find_group(im, im->jobs, s.t->name, s.host_network, s.ports);
    import_add_task(im, g, s.t, s.ports);
    if (s.replicas > 1 && services->n == 1)
        g->count = s.replicas;
    else if (s.replicas > 1)
        import_add_note(
            im, &s.t->notes,
            "This service had %lld instances. To run more than one, move it to a "
            "group of its own, with this count.",
            (long long)s.replicas);
}

int import_compose(struct import *im, const struct nm_value *file)
{
    const struct nm_value *services = nm_value_get(file, "services"),
                          *name = nm_value_get(file, "name");
    size_t converted = 0;

    if (services->type != NM_MAP)
        return cli_fail("\"services\" is not a map.");
    if (name && !cli_given(im->c, "name"))
        im->name = import_make_name(im, import_value_text(im, name));
    (void)import_read_env_file(im, nm_arena_printf(im->a, "%s/.env", im->folder),
                               &im->dotenv);
    if (nm_value_get(file, "include"))
        import_add_note(im, &im->notes,
                        "The files of \"include\" were not converted: import them, too.");
    im->jobs = NM_GET(im->a, struct import_job);
    im->jobs->name = im->name;
    for (size_t i = 0; i < services->n; i++) {
        const struct nm_value *v = services->v[i];

        if (v->type != NM_MAP)
            return cli_fail("The service \"%s\" is not a map.", services->k[i]);
        if (nm_value_get(v, "profiles")) {
            import_add_note(im, &im->notes,
                            "The service %s belongs to a profile and was omitted.",
                            services->k[i]);
            continue;
        }
        nm_strings_push(im->a, &im->hosts, services->k[i]);
        service_convert(im, file, services->k[i], v);
        converted++;
    }
    return converted ? 0
                     : cli_fail("The file has no services that run without a profile.");
}

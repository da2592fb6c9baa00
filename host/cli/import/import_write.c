/* SPDX-License-Identifier: Apache-2.0 */
/* Writes a job as HCL. hcl_format() indents the lines afterwards. */
#include <ctype.h>

#include "cli/import/import.h"

#define MEMORY_DEFAULT 512 /* MiB */

/* Writes an empty line before a block, unless the block is the first item in its parent
 * block. */
static void write_gap(struct nm_buf *b)
{
    if (b->n < 2 || memcmp(b->p + b->n - 2, "{\n", 2) != 0)
        nm_buf_putc(b, '\n');
}

/* Writes the beginning of a block, or a whole one. */
NM_PRINTF(2, 3) static void write_block(struct nm_buf *b, const char *fmt, ...)
{
    char *text = NULL;
    va_list ap;

    write_gap(b);
    va_start(ap, fmt);
    if (vasprintf(&text, fmt, ap) < 0)
        abort();
    va_end(ap);
    nm_buf_puts(b, text);
    free(text);
}

static void write_notes(struct nm_buf *b, const nomad_strings *notes)
{
    for (uint32_t i = 0; i < notes->n; i++)
        nm_buf_printf(b, "# %s\n", notes->v[i]);
}

static void write_list(struct nm_buf *b, const char *name, const char *const *v, size_t n)
{
    if (!n)
        return;
    nm_buf_printf(b, "%s = [", name);
    for (size_t i = 0; i < n; i++)
        nm_buf_printf(b, "%s%s", i ? ", " : "", v[i]);
    nm_buf_puts(b, "]\n");
}

static void write_attribute(struct nm_buf *b, const char *name, const char *expression)
{
    if (expression)
        nm_buf_printf(b, "%s = %s\n", name, expression);
}

/* ---- tasks ------------------------------------------------------------------------- */
static void write_mounts(struct import *im, struct nm_buf *b, const struct import_task *t)
{
    nomad_strings volumes = { 0 };

    for (const struct import_mount *m = t->mounts; m; m = m->next) {
        const char *target = import_quote(im, m->target);

        if (!m->volume) /* joins the quoted source and target into one string */
            nm_strings_push(im->a, &volumes,
                            nm_arena_printf(im->a, "%.*s:%.*s%s\"",
                                            (int)strlen(m->source) - 1, m->source,
                                            (int)strlen(target) - 2, target + 1,
                                            m->read_only ? ":ro" : ""));
    }
    write_list(b, "volumes", volumes.v, volumes.n);
}

static void write_config(struct import *im, struct nm_buf *b,
                         const struct import_group *g, const struct import_task *t)
{
    write_block(b, "config {\n");
    write_attribute(b, "image", t->image);
    write_list(b, "entrypoint", t->entrypoint.v, t->entrypoint.n);
    if (t->command.n) {
        write_attribute(b, "command", t->command.v[0]);
        write_list(b, "args", t->command.v + 1, t->command.n - 1);
    }
    if (g->has_host_network)
        write_attribute(b, "network_mode", "\"host\"");
    else if (im->hosts.n > 1)
        write_attribute(b, "extra_hosts", "local.hosts");
    write_mounts(im, b, t);
    for (uint32_t i = 0; i < t->config.n; i++)
        write_attribute(b, t->config.k[i], t->config.v[i]);
    for (uint32_t i = 0; i < t->blocks.n; i++)
        nm_buf_printf(b, "\n%s\n", t->blocks.v[i]);
    nm_buf_puts(b, "}\n");
}

static void write_files(struct import *im, struct nm_buf *b, const struct import_task *t)
{
    for (const struct import_file *f = t->files; f; f = f->next) {
        write_block(b, "template {\ndestination = %s\n",
                    import_quote(im, f->destination));
        if (f->is_env)
            write_attribute(b, "env", "true");
        if (f->has_braces) /* the literal "{{" must not start a template action */
            nm_buf_puts(b, "left_delimiter = \"[[[\"\nright_delimiter = \"]]]\"\n");
        write_attribute(b, "data", f->is_env ? import_quote(im, f->data) : f->data);
        nm_buf_puts(b, "}\n");
    }
}

static bool name_is_identifier(const char *name)
{
    if (!isalpha((unsigned char)*name) && *name != '_')
        return false;
    while (isalnum((unsigned char)*name) || *name == '_')
        name++;
    return !*name;
}

static void write_env(struct import *im, struct nm_buf *b, const struct import_task *t)
{
    if (!t->env.n)
        return;
    write_block(b, "env = {\n");
    for (uint32_t i = 0; i < t->env.n; i++)
        nm_buf_printf(b, "%s = %s\n",
                      name_is_identifier(t->env.k[i]) ? t->env.k[i]
                                                      : import_quote(im, t->env.k[i]),
                      t->env.v[i]);
    nm_buf_puts(b, "}\n");
}

/* Returns true if the group has a main task. A group has no main task if it contains only
 * dependencies of tasks in other groups. */
static bool group_has_main_task(const struct import_group *g)
{
    const struct import_task *t = g->tasks;

    while (t && t->hook != IMPORT_MAIN)
        t = t->next;
    return t != NULL;
}

static void write_task(struct import *im, struct nm_buf *b, const struct import_group *g,
                       const struct import_task *t)
{
    write_gap(b);
    write_notes(b, &t->notes);
    nm_buf_printf(b, "task \"%s\" {\ndriver = \"docker\"\n", t->name);
    write_attribute(b, "user", t->user);
    write_attribute(b, "kill_signal", t->kill_signal);
    if (t->kill_timeout_s)
        nm_buf_printf(b, "kill_timeout = \"%llds\"%s\n", (long long)t->kill_timeout_s,
                      t->kill_timeout_s > 30 /* the default of max_kill_timeout */
                          ? " # a client allows at most its max_kill_timeout"
                          : "");
    if (t->hook != IMPORT_MAIN && group_has_main_task(g))
        write_block(b, "lifecycle {\nhook = \"prestart\"\nsidecar = %s\n}\n",
                    t->hook == IMPORT_BESIDE ? "true" : "false");
    write_config(im, b, g, t);
    write_env(im, b, t);
    write_files(im, b, t);
    for (const struct import_mount *m = t->mounts; m; m = m->next)
        if (m->volume)
            write_block(b, "volume_mount {\nvolume = \"%s\"\ndestination = %s\n%s}\n",
                        m->volume, import_quote(im, m->target),
                        m->read_only ? "read_only = true\n" : "");
    if (t->runs_once)
        write_block(b, "restart {\nattempts = 0\n}\n");
    write_block(b, "resources {\n");
    if (t->cpu_mhz)
        nm_buf_printf(b, "cpu = %lld # MHz\n", (long long)t->cpu_mhz);
    nm_buf_printf(b, "memory = %lld # MiB\n}\n}\n",
                  (long long)(t->memory_mb ? t->memory_mb : MEMORY_DEFAULT));
}

/* ---- groups ------------------------------------------------------------------------ */
/* Returns why a block `ingress` is written as a comment, or NULL. */
static const char *ingress_find_obstacle(const struct import_group *g,
                                         const struct import_ingress *block)
{
    if (block->obstacle || !g->has_host_network)
        return block->obstacle;
    return "the container has a fixed port in the host network. Remove static, and make "
           "the program listen on $NOMAD_PORT_<label>";
}

static bool port_has_ingress(const struct import_group *g, const struct import_port *p)
{
    for (uint32_t i = 0; i < p->ingress.n; i++)
        if (!ingress_find_obstacle(g, p->ingress.v[i]))
            return true;
    return false;
}

/* Returns the suffix for the port label of a service. An ingress cannot route to a static
 * port, so the service gets a second, dynamic port. */
static const char *port_get_service_suffix(const struct import_group *g,
                                           const struct import_port *p)
{
    return p->outside && port_has_ingress(g, p) ? "-ingress" : "";
}

static void write_network(struct nm_buf *b, const struct import_group *g)
{
    bool host = g->has_host_network, any = false;

    for (const struct import_port *p = g->ports; p; p = p->next)
        any = any || p->is_published;
    if (host && !any)
        return;
    write_block(b, "network {\n");
    if (!host)
        write_attribute(b, "mode", "\"bridge\"");
    for (const struct import_port *p = g->ports; p; p = p->next) {
        if (!p->is_published)
            continue;
        write_block(b, "port \"%s\" {\n", p->label);
        if (p->outside)
            nm_buf_printf(b, "static = %lld\n", (long long)p->outside);
        if (!host)
            nm_buf_printf(b, "to = %lld\n", (long long)p->inside);
        nm_buf_puts(b, "}\n");
        if (*port_get_service_suffix(g, p))
            write_block(b, "port \"%s%s\" {\nto = %lld\n}\n", p->label,
                        port_get_service_suffix(g, p), (long long)p->inside);
    }
    nm_buf_puts(b, "}\n");
}

static void write_ingress(struct import *im, struct nm_buf *b,
                          const struct import_group *g,
                          const struct import_ingress *block)
{
    const char *obstacle = ingress_find_obstacle(g, block);
    nomad_strings lines = { 0 };

    if (!obstacle) {
        write_block(b, "%s", block->text);
        return;
    }
    import_add_note(im, &lines, "Not published: %s.", obstacle);
    for (const char *at = block->text, *end; (end = strchr(at, '\n')) != NULL;
         at = end + 1)
        import_add_note(im, &lines, "%s%.*s", at == block->text || !end[1] ? "" : "  ",
                        (int)(end - at), at);
    write_gap(b);
    write_notes(b, &lines);
}

static void write_service(struct import *im, struct nm_buf *b,
                          const struct import_group *g, const struct import_port *p)
{
    write_block(b, "service {\nname = \"%s\"\nprovider = \"nomad\"\nport = \"%s%s\"\n",
                p->label, p->label, port_get_service_suffix(g, p));
    write_list(b, "tags", p->task->tags.v, p->task->tags.n);
    for (uint32_t i = 0; i < p->ingress.n; i++)
        write_ingress(im, b, g, p->ingress.v[i]);
    write_block(b, "check {\ntype = \"%s\"\n", p->check_path ? "http" : "tcp");
    if (p->check_path)
        write_attribute(b, "path", import_quote(im, p->check_path));
    nm_buf_puts(b, "interval = \"10s\"\ntimeout = \"2s\"\n}\n}\n");
}

/* Writes a block for each volume that a task of the group mounts. */
static void write_volumes(struct import *im, struct nm_buf *b,
                          const struct import_group *g)
{
    for (uint32_t i = 0; i < im->volumes.n; i++) {
        const char *name = im->volumes.v[i];
        bool used = false;

        for (const struct import_task *t = g->tasks; t; t = t->next)
            for (const struct import_mount *m = t->mounts; m; m = m->next)
                used = used || nm_streq(nm_s(m->volume), name);
        if (used)
            write_block(b, "volume \"%s\" {\ntype = \"host\"\nsource = \"%s\"\n}\n", name,
                        name);
    }
}

static bool group_has_ingress(const struct import_group *g)
{
    const struct import_port *p = g->ports;

    while (p && !port_has_ingress(g, p))
        p = p->next;
    return p != NULL;
}

static void write_group(struct import *im, struct nm_buf *b, const struct import_job *j,
                        const struct import_group *g)
{
    bool service = !j->type || nm_streq(j->type, "system");

    write_gap(b);
    write_notes(b, &g->notes);
    nm_buf_printf(b, "group \"%s\" {\n", g->name);
    if (g->count != 1)
        nm_buf_printf(b, "count = %lld\n", (long long)g->count);
    if (service)
        write_block(b, "restart {\ninterval = \"5m\"\nattempts = 10\ndelay = \"5s\"\n"
                       "mode = \"delay\"\n}\n");
    if (service && group_has_ingress(g))
        write_block(
            b,
            "shutdown_delay = \"5s\" # gives the proxy time to stop sending requests\n");
    write_network(b, g);
    for (const struct import_port *p = g->ports; p && service; p = p->next)
        if (p->is_published)
            write_service(im, b, g, p);
    write_volumes(im, b, g);
    for (const struct import_task *t = g->tasks; t; t = t->next)
        write_task(im, b, g, t);
    nm_buf_puts(b, "}\n");
}

/* ---- the file ---------------------------------------------------------------------- */
static void write_variables(struct import *im, struct nm_buf *b)
{
    for (uint32_t i = 0; i < im->variables.n; i++) {
        nm_buf_printf(b, "variable \"%s\" {\ntype = string\n", im->variables.k[i]);
        if (*im->variables.v[i])
            write_attribute(b, "default", im->variables.v[i]);
        nm_buf_puts(b, "}\n\n");
    }
}

static void write_hosts(struct import *im, struct nm_buf *b)
{
    if (im->hosts.n < 2)
        return; /* a single container needs no host names */
    nm_buf_puts(b, "locals {\n# The containers share a network, in which they find each "
                   "other by these names.\nhosts = [\n");
    for (uint32_t i = 0; i < im->hosts.n; i++) {
        uint32_t k = 0;

        while (!nm_streq(im->hosts.v[k], im->hosts.v[i]))
            k++;
        if (k < i)
            continue; /* duplicate: a service and its container can share a name */
        nm_buf_printf(b, "%s,\n",
                      import_quote(im, strchr(im->hosts.v[i], ':')
                                           ? im->hosts.v[i]
                                           : nm_arena_printf(im->a, "%s:127.0.0.1",
                                                             im->hosts.v[i])));
    }
    nm_buf_puts(b, "]\n}\n\n");
}

void import_write_job(struct import *im, const struct import_job *j, struct nm_buf *out)
{
    write_notes(out, &im->notes);
    write_variables(im, out);
    write_hosts(im, out);
    nm_buf_printf(out, "job \"%s\" {\n", j->name);
    if (j->type)
        nm_buf_printf(out, "type = \"%s\"\n", j->type);
    if (j->cron)
        nm_buf_printf(out, "\nperiodic {\ncrons = [%s]\nprohibit_overlap = true\n}\n",
                      import_quote(im, j->cron));
    for (const struct import_group *g = j->groups; g; g = g->next)
        write_group(im, out, j, g);
    nm_buf_puts(out, "}\n");
}

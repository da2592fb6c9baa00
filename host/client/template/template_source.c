/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the files that templates use, and keeps the text of each `source`.
 *
 * A template has rights that its task can lack, and the task can change each file in its
 * folder. A template can also replace its source with its output. So the client reads a
 * source only once, before the first start of the task, and saves it in the journal. Only
 * a download replaces the saved text, before any task can see the downloaded files. The
 * exception is a source in alloc/, which other tasks of the group can generate. A
 * hardened client refuses such a source, unless the operator allows it. On a kept disk,
 * an earlier allocation can have written each file: this client then accepts only the
 * text of a download or of the payload.
 *
 * A record has the path of the source, a null byte, and the text. Files of secrets/ must
 * not stay on a disk: their record has a digest instead, and private/ has a copy. A file
 * of the node (disable_file_sandbox) belongs to the operator, and has no record. */
#include <fcntl.h>
#include <limits.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/resolve.h"
#include "base/text/strings.h"
#include "client/state/redact.h"
#include "client/task/task_run.h"
#include "client/template/template_hook.h"
#include "jobspec/jobspec.h"

#define SOURCE_MAX (4u << 20)
/* The copies share the space in private/ with the saved secrets. */
#define SECRET_COPY_MAX (64u << 10)
#define NAME_DIGEST_BYTES 16

/* ---- files ------------------------------------------------------------------------- */

static int template_read_fd(int fd, const char *name, struct nm_buf *out,
                            struct nm_error *reterr)
{
    char buf[65536];
    ssize_t n;

    while ((n = read(fd, buf, sizeof buf)) > 0) {
        if (out->n + (size_t)n > SOURCE_MAX)
            return nm_fail(reterr, NM_EINVALID, "'%s' is too large for a template", name);
        nm_buf_put(out, buf, (size_t)n);
    }
    return n < 0 ? nm_fail(reterr, -errno, "cannot read '%s'", name) : 0;
}

/* Returns true if an open file is in alloc/, or in the task's folder outside private/.
 * hook_path() checks only the text of a path, and the task can create links. */
static bool task_can_read_file(const struct task_runner *task,
                               const struct alloc_file *file)
{
    _cleanup_free_ char *own = nm_asprintf("/%s/", task->task->name);
    const char *inside = nm_find_text(file->real_path, task->alloc->id);

    if (!inside)
        return false;
    inside += strlen(task->alloc->id);
    if (nm_has_prefix(inside, own))
        return !nm_has_prefix(inside + strlen(own), "private/");
    return nm_has_prefix(inside, "/alloc/");
}

/* `rel` begins with the ID of the allocation. */
static struct alloc_file *template_fetch(struct task_templates *templates,
                                         const char *rel)
{
    return template_reader_read(templates, rel + strlen(templates->task->alloc->id) + 1,
                                O_RDONLY, SOURCE_MAX);
}

static int file_copy_content(const struct alloc_file *file, const char *name,
                             struct nm_buf *out, struct nm_error *reterr)
{
    nm_buf_put(out, file->content.p, file->content.n);
    if (file->code == -EFBIG)
        return nm_fail(reterr, NM_EINVALID, "'%s' is too large for a template", name);
    if (file->code < 0)
        *reterr = file->error;
    return file->code;
}

int template_read_alloc_file(struct task_templates *templates, const char *rel,
                             struct nm_buf *out, struct nm_error *reterr)
{
    const struct alloc_file *file = template_fetch(templates, rel);

    if (file->is_open && !task_can_read_file(templates->task, file))
        return nm_fail(reterr, NM_EINVALID,
                       "'%s' is a link to a file that does not belong to the task: put "
                       "shared files into alloc/",
                       rel + strlen(templates->task->alloc->id) + 1);
    return file_copy_content(file, rel, out, reterr);
}

/* Reads any file of this machine, which disable_file_sandbox allows. */
static int template_read_host_file(struct task_templates *templates, const char *path,
                                   struct nm_buf *out, struct nm_error *reterr)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    bool escapes;
    const char *at = nm_arena_str(
        arena, task_env_client_path(templates->env, arena, path, false, &escapes));
    const struct alloc_file *file =
        template_reader_read(templates, at, ALLOC_READ_NODE_FILE, SOURCE_MAX);

    if (file->code == -EACCES && !escapes)
        return template_read_alloc_file(
            templates, at + strlen(templates->task->alloc->client->o.alloc_dir) + 1, out,
            reterr);
    return file_copy_content(file, at, out, reterr);
}

/* Refuses a file of the node if disable_file_sandbox is only for other namespaces. */
static int path_check_node_file(const struct task_runner *task,
                                const struct task_env *env, const char *path,
                                struct nm_error *reterr)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct alloc_runner *alloc = task->alloc;
    bool escapes = false;

    if (alloc->client->o.template_any_file && !alloc_can_read_node_files(alloc))
        (void)task_env_client_path(env, arena, path, false, &escapes);
    if (!escapes)
        return 0;
    return nm_fail(reterr, NM_EINVALID,
                   "'%.200s' is a file of the node: list the namespace in the client's "
                   "option \"node_files.namespaces\"",
                   path);
}

int template_read_file(struct task_templates *templates, const char *path,
                       struct nm_buf *out, struct nm_error *reterr)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *rel;

    if (alloc_can_read_node_files(templates->task->alloc))
        return template_read_host_file(templates, path, out, reterr);
    if (path_check_node_file(templates->task, templates->env, path, reterr) < 0)
        return reterr->code;
    rel = hook_path(templates->task, templates->env, arena, path, true, reterr);
    return rel ? template_read_alloc_file(templates, rel, out, reterr) : reterr->code;
}

/* ---- saved sources ----------------------------------------------------------------- */

struct saved_source {
    struct task_runner *task;
    const char *name;  /* of the record */
    const char *rel;   /* the source file; relative to alloc_dir */
    const char *value; /* the text or its digest */
    size_t value_n;
};

/* Templates with the same `source` share one record. */
static const char *source_get_name(const struct task_runner *task,
                                   const struct nm_template *template,
                                   struct nm_arena *arena)
{
    const char *path = nm_s(template->source_path);
    char hex[2 * NAME_DIGEST_BYTES + 1];
    uint8_t sum[64];

    (void)nm_digest(NM_SHA256, path, strlen(path), sum);
    nm_hex(sum, NAME_DIGEST_BYTES, hex);
    return nm_arena_printf(arena, "%s.%zu.%s.source", task->alloc->id, task->index, hex);
}

/* Sets `task` and `name`, and loads the other members. Returns -ENOENT if the template
 * has no record. */
static int source_load(struct task_runner *task, const struct nm_template *template,
                       struct nm_arena *arena, struct saved_source *ret)
{
    _cleanup_(nm_buf_done) struct nm_buf record = { 0 };
    char *copy;
    size_t length;
    int code;

    *ret = (struct saved_source){ .task = task,
                                  .name = source_get_name(task, template, arena) };
    code = statedb_get(task->alloc->client->db, ret->name, &record);
    if (code < 0)
        return code;
    length = strlen(nm_buf_cstr(&record));
    if (length == record.n)
        return -NM_ECORRUPT;
    copy = NM_GET_N(arena, record.n + 1, char);
    memcpy(copy, record.p, record.n);
    ret->rel = copy;
    ret->value = copy + length + 1;
    ret->value_n = record.n - length - 1;
    return 0;
}

static bool source_is_secret(const struct saved_source *source)
{
    _cleanup_free_ char *folder =
        nm_asprintf("%s/%s/secrets/", source->task->alloc->id, source->task->task->name);

    return nm_has_prefix(source->rel, folder);
}

/* Returns the path of the copy in private/, relative to alloc_dir. */
static char *source_get_copy_path(const struct saved_source *source)
{
    return nm_asprintf("%s/%s/private/%s", source->task->alloc->id,
                       source->task->task->name, source->name);
}

static void source_on_copied(struct task_runner *task, const struct nm_error *error)
{
    if (error)
        task_log(NM_LOG_WARN, task, "cannot save the source of a template", error->what);
}

static void source_save(const struct saved_source *source, const char *text, size_t size)
{
    _cleanup_(nm_buf_done) struct nm_buf record = { 0 };
    _cleanup_free_ char *copy = source_get_copy_path(source);
    struct task_runner *task = source->task;
    uint8_t sum[64];

    if (task->alloc->phase == ALLOC_DESTROYING)
        return;
    nm_buf_put(&record, source->rel, strlen(source->rel) + 1);
    if (!source_is_secret(source)) {
        nm_buf_put(&record, text, size);
    } else {
        nm_buf_put(&record, sum, nm_digest(NM_SHA256, text, size, sum));
        if (size <= SECRET_COPY_MAX)
            hook_write(task, copy, text, size, 0600, "0:0", source_on_copied);
    }
    statedb_put(task->alloc->client->db, source->name, record.p, record.n);
}

/* Reads a file, and returns true if it has the saved digest. */
static bool source_read_verified(struct task_templates *templates,
                                 const struct saved_source *source, const char *rel,
                                 struct nm_buf *out)
{
    const struct alloc_file *file = template_fetch(templates, rel);
    uint8_t sum[64];

    nm_buf_clear(out);
    return file_copy_content(file, rel, out, NM_UNREAD) == 0 &&
           nm_digest(NM_SHA256, nm_buf_cstr(out), out->n, sum) == source->value_n &&
           memcmp(sum, source->value, source->value_n) == 0;
}

/* Returns true if the file of a source exists, and differs from the saved `text`. */
static bool source_has_changed(struct task_templates *templates,
                               const struct saved_source *source, struct nm_buf *text)
{
    struct alloc_file *file = template_fetch(templates, source->rel);

    if (!file->is_open || !task_can_read_file(source->task, file))
        return false;
    return file->code < 0 || file->content.n != text->n ||
           memcmp(nm_buf_cstr(&file->content), nm_buf_cstr(text), text->n) != 0;
}

static bool source_is_shared(const struct alloc_runner *alloc, const char *rel)
{
    return alloc->tasks_n > 1 && nm_has_prefix(rel + strlen(alloc->id), "/alloc/");
}

static bool alloc_can_share_sources(const struct alloc_runner *alloc)
{
    return client_allows_shared_templates(alloc->client, alloc->alloc->namespace);
}

/* Returns true if the client must not read the file, because the next allocation of the
 * group gets its folder (alloc_migrate.c). The first allocation has the same rule, so
 * that a job fails at once, and not at its first replacement. */
static bool source_is_inherited(const struct alloc_runner *alloc, const char *rel)
{
    const char *inside = rel + strlen(alloc->id);

    if (!*inside || !jobspec_group_passes_disk(alloc->tg) ||
        alloc_can_share_sources(alloc))
        return false;
    return nm_has_prefix(inside, "/alloc/data/") ||
           (!nm_has_prefix(inside, "/alloc/") &&
            nm_has_prefix(nm_s(strchr(inside + 1, '/')), "/local/"));
}

/* Returns the path of a source relative to alloc_dir, or NULL for a file of the node. */
static const char *source_get_path(struct task_runner *task, const struct task_env *env,
                                   const struct nm_template *template,
                                   struct nm_arena *arena)
{
    return hook_path(task, env, arena, nm_s(template->source_path),
                     !alloc_can_read_node_files(task->alloc), NM_UNREAD);
}

int template_source_check(struct task_runner *task, const struct task_env *env,
                          const struct nm_template *template, struct nm_error *reterr)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *rel;

    if (!nm_empty(template->embedded_tmpl))
        return 0;
    if (path_check_node_file(task, env, nm_s(template->source_path), reterr) < 0)
        return reterr->code;
    if (alloc_can_share_sources(task->alloc))
        return 0;
    rel = source_get_path(task, env, template, arena);
    if (!rel || !source_is_shared(task->alloc, rel))
        return 0;
    return nm_fail(reterr, NM_EINVALID,
                   "other tasks can write the source '%.200s' and so read the secrets of "
                   "this task: use data, or a file in local/, or list the namespace in "
                   "the client's option \"shared_templates.namespaces\"",
                   template->source_path);
}

/* Reads a source that has no saved text. */
static int source_read_first(struct task_templates *templates,
                             const struct nm_template *template, struct nm_buf *out,
                             struct nm_error *reterr)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct task_runner *task = templates->task;
    const char *rel = source_get_path(task, templates->env, template, arena);
    const nm_bytes *payload = &task->alloc->alloc->job->payload;
    int code = template_source_check(task, templates->env, template, reterr);

    if (code < 0)
        return code;
    if (!rel || !source_is_inherited(task->alloc, rel))
        return template_read_file(templates, template->source_path, out, reterr);
    if (payload->n &&
        nm_streq(rel, task_payload_path(task, templates->env, arena, NM_UNREAD)) &&
        nm_snappy_decode(out, payload->p, payload->n, SOURCE_MAX) >= 0)
        return 0;
    return nm_fail(reterr, NM_EINVALID,
                   "no artifact contains the source '%.200s', and an earlier allocation "
                   "can have written it to the kept disk: use data, or list the "
                   "namespace in the client's option \"shared_templates.namespaces\"",
                   template->source_path);
}

int template_source_read(struct task_templates *templates,
                         const struct template_file *file, struct nm_buf *out,
                         struct nm_error *reterr)
{
    const struct nm_template *template = file->spec;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_free_ char *copy = NULL;
    struct saved_source source;
    int code = source_load(templates->task, template, arena, &source);

    if (code == -ENOENT)
        return source_read_first(templates, template, out, reterr);
    if (code < 0)
        return nm_fail(reterr, code, "cannot read the saved text of '%s': %s",
                       template->source_path, nm_code_text(code));
    copy = source_get_copy_path(&source);
    if (!source_is_secret(&source))
        nm_buf_put(out, source.value, source.value_n);
    else if (!source_read_verified(templates, &source, copy, out) &&
             !source_read_verified(templates, &source, source.rel, out))
        return nm_fail(reterr, NM_EINVALID,
                       "the source '%s' was changed or deleted after the first start of "
                       "the task: put it into local/",
                       template->source_path);
    if (!templates->first || nm_streq(source.rel, file->rel) ||
        !source_has_changed(templates, &source, out))
        return 0;
    if (templates->rereads_shared && source_is_shared(source.task->alloc, source.rel) &&
        alloc_can_share_sources(source.task->alloc)) {
        statedb_put(templates->task->alloc->client->db, source.name, NULL, 0);
        nm_buf_clear(out);
        return template_read_file(templates, template->source_path, out, reterr);
    }
    if (!templates->has_reported_source)
        task_runner_message(templates->task, "Task hook message",
                            nm_arena_printf(arena,
                                            "The source '%.200s' has changed, but the "
                                            "template keeps its saved text. To use the "
                                            "new text, replace the allocation",
                                            template->source_path));
    templates->has_reported_source = true;
    return 0;
}

void template_source_keep(struct task_templates *templates,
                          const struct nm_template *template, struct nm_buf *text)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct task_runner *task = templates->task;
    const struct client *client = task->alloc->client;
    struct saved_source source = { .task = task,
                                   .name = source_get_name(task, template, arena) };

    source.rel = source_get_path(task, templates->env, template, arena);
    if (source.rel && !statedb_has(client->db, source.name))
        source_save(&source, nm_buf_cstr(text), text->n);
}

/* Reads the file `path` of a download. Returns -ENOENT if the download has no such file.
 * Links cannot leave `folder`, which no task sees. */
static int download_read_file(const char *folder, const char *path, struct nm_buf *out,
                              struct nm_error *reterr)
{
    _cleanup_close_ int top = open(folder, O_PATH | O_DIRECTORY | O_CLOEXEC);
    _cleanup_close_ int found = top < 0 ? -errno : nm_resolve_beneath(top, path, 0);
    _cleanup_free_ char *link = nm_asprintf("/proc/self/fd/%d", found);
    _cleanup_close_ int fd = -1;
    struct stat status;

    if (found == -ENOENT || found == -ENOTDIR || found == -EXDEV || found == -ELOOP ||
        (found >= 0 && (fstat(found, &status) < 0 || !S_ISREG(status.st_mode))))
        return -ENOENT;
    fd = found < 0 ? -1 : open(link, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return nm_fail(reterr, -EIO, "cannot read the source of a template: %s",
                       nm_code_text(found < 0 ? found : -errno));
    return template_read_fd(fd, path, out, reterr);
}

/* Loads the records of all tasks, and adds their sizes to `*bytes`. Also lists the
 * sources that get their first text from a download; their `value` is NULL. */
static nm_list sources_load_all(struct alloc_runner *alloc, struct nm_arena *arena,
                                size_t *bytes)
{
    nm_list sources = { 0 };

    for (size_t i = 0; i < alloc->tasks_n; i++) {
        struct task_runner *task = alloc->tasks[i];
        const nm_list *templates = &task->task->templates;
        const struct task_env *env = NULL;

        for (uint32_t k = 0; k < templates->n; k++) {
            const struct nm_template *template = templates->v[k];
            struct saved_source *source = NM_GET(arena, struct saved_source);
            int code;

            if (*bytes > TEMPLATE_SOURCE_BYTES_MAX || !nm_empty(template->embedded_tmpl))
                continue;
            code = source_load(task, template, arena, source);
            if (code == -ENOENT && jobspec_group_passes_disk(alloc->tg)) {
                env = env ? env : task_runner_env(task, arena);
                source->rel = source_get_path(task, env, template, arena);
                if (!source->rel || !source_is_inherited(alloc, source->rel) ||
                    source_is_shared(alloc, source->rel))
                    continue;
            } else if (code < 0) {
                continue;
            }
            *bytes += source->value_n;
            nm_list_push(arena, &sources, source);
        }
    }
    return sources;
}

int template_sources_refresh(struct alloc_runner *alloc, const char *folder,
                             const char *from, const char *to, struct nm_error *reterr)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *top = nm_arena_printf(arena, "%s/%s", alloc->client->o.alloc_dir, folder);
    size_t bytes = 0, length = strlen(to);
    nm_list sources = sources_load_all(alloc, arena, &bytes);

    for (uint32_t i = 0; i < sources.n; i++) {
        _cleanup_(nm_buf_done) struct nm_buf text = { 0 };
        const struct saved_source *source = sources.v[i];
        const char *path;
        int code;

        if (!nm_has_prefix(source->rel, to) ||
            (source->rel[length] && source->rel[length] != '/'))
            continue;
        path = nm_arena_printf(arena, "%s%s", from + strlen(folder) + 1,
                               source->rel + length);
        code = download_read_file(top, path, &text, reterr);
        if (code == -ENOENT)
            continue;
        if (code < 0)
            return code;
        bytes = bytes - source->value_n + text.n;
        if (bytes > TEMPLATE_SOURCE_BYTES_MAX)
            return nm_fail(reterr, NM_EINVALID,
                           "the templates of the allocation need more than %u bytes of "
                           "source text",
                           TEMPLATE_SOURCE_BYTES_MAX);
        if (source->value && text.n == source->value_n &&
            memcmp(nm_buf_cstr(&text), source->value, text.n) == 0)
            continue;
        source_save(source, nm_buf_cstr(&text), text.n);
        hook_template_expire(source->task);
    }
    return 0;
}

void template_sources_remove(struct task_runner *task)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct statedb *db = task->alloc->client->db;

    for (uint32_t i = 0; i < task->task->templates.n; i++) {
        const char *name = source_get_name(task, task->task->templates.v[i], arena);

        if (statedb_has(db, name))
            statedb_put(db, name, NULL, 0);
    }
}

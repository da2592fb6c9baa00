/* SPDX-License-Identifier: Apache-2.0 */
/* Lets the code for templates read files as if the reads were synchronous.
 *
 * Which file a template needs next depends on the earlier files and on the budget. This
 * code therefore runs on a fiber of the loop, which pauses while a worker thread reads a
 * file (state/alloc_files.h). The task can change meanwhile, so the code must not keep
 * pointers to its block or to its allocation's version across a read. */
#include "base/memory/fiber.h"
#include "client/template/template_hook.h"

struct template_reader {
    struct task_templates *templates;
    struct nm_fiber *fiber;
    void (*done)(void *arg);
    void *arg;
    struct alloc_read *read; /* The fiber waits for it. */
    struct alloc_file *file; /* its result, while the fiber continues */
    bool is_canceled;
};

static void reader_free(struct template_reader *reader)
{
    reader->templates->reader = NULL;
    nm_fiber_free(reader->fiber);
    free(reader);
}

static void reader_finish(struct template_reader *reader)
{
    void (*done)(void *arg) = reader->done;
    void *arg = reader->arg;

    reader_free(reader);
    done(arg);
}

static void reader_on_file(struct alloc_file *file, void *arg)
{
    struct template_reader *reader = arg;

    reader->file = file;
    if (nm_fiber_resume(reader->fiber))
        reader_finish(reader);
}

void template_reader_start(struct task_templates *templates, void (*run)(void *arg),
                           void (*done)(void *arg), void *arg)
{
    struct template_reader *reader = nm_alloc(sizeof *reader);

    assert(!templates->reader);
    *reader = (struct template_reader){
        .templates = templates, .fiber = nm_fiber_new(), .done = done, .arg = arg
    };
    templates->reader = reader;
    if (nm_fiber_start(reader->fiber, run, arg))
        reader_finish(reader);
}

struct alloc_file *template_reader_read(struct task_templates *templates,
                                        const char *path, int flags, size_t size_max)
{
    static struct alloc_file canceled = { .code = -ECANCELED,
                                          .error = { .code = -ECANCELED,
                                                     .what = "the read was canceled" } };
    struct template_reader *reader = templates->reader;

    if (reader->is_canceled)
        return &canceled;
    reader->read = alloc_read_start(templates->task->alloc, path, flags, size_max,
                                    reader_on_file, reader);
    nm_fiber_pause(reader->fiber);
    return reader->is_canceled ? &canceled : reader->file;
}

void template_reader_cancel(struct task_templates *templates)
{
    struct template_reader *reader = templates->reader;

    if (!reader)
        return;
    assert(!nm_fiber_inside(reader->fiber));
    reader->is_canceled = true;
    alloc_read_cancel(reader->read);
    (void)nm_fiber_resume(reader->fiber);
    reader_free(reader);
}

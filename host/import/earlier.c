/* SPDX-License-Identifier: Apache-2.0 */
/* Compares a conversion with the earlier imports in its folder.
 *
 * The import does not contact the cluster. Comments at the head of each job file record
 * the storage, writers, networks, ports and addresses of the whole project. If the folder
 * shows an earlier import without a record, or a similar project, the conversion stops.
 */
#include <dirent.h>

#include "import/project.h"

#define JOB_SUFFIX ".nomad.hcl"

/* The beginnings of the lines of a record. */
#define RECORD_PROJECT "# Written by 'nomad job import' for the project "
#define RECORD_STORAGE "\n# The project stores data using the "
#define RECORD_WRITER "\n# Write access: "        /* JOB/GROUP PLACE */
#define RECORD_DEVICE "\n# Device of the volume " /* NAME DEVICE */
#define RECORD_HOLDER "\n# Port or address: "     /* see import.holders */
#define RECORD_NETWORK "\n# The project needs: "

struct earlier_job {
    struct import *import;
    const char *file, *text;
    nomad_strings storage, writers;
};

/* ---- the record -------------------------------------------------------------------- */
static void record_put_lines(struct nm_buf *out, const char *mark, nomad_strings lines)
{
    for (uint32_t i = 0; i < lines.n; i++)
        nm_buf_printf(out, "%s%s", mark, lines.v[i]);
}

void earlier_write_record(struct import *import, struct nm_buf *out)
{
    nm_buf_printf(out, RECORD_PROJECT "%s.", import->name);
    record_put_lines(out, RECORD_STORAGE, import->storage);
    record_put_lines(out, RECORD_WRITER, import->writers);
    record_put_lines(out, RECORD_HOLDER, import->holders);
    record_put_lines(out, RECORD_DEVICE, import->devices);
    record_put_lines(out, RECORD_NETWORK, import->shown_commands);
}

/* Returns the text after each `mark`, up to one of the characters of `ends`. */
static nomad_strings earlier_find_all(const struct earlier_job *earlier, const char *mark,
                                      const char *ends)
{
    struct nm_arena *arena = earlier->import->arena;
    nomad_strings found = { 0 };

    for (const char *at = earlier->text; (at = nm_find_text(at, mark));) {
        size_t length;

        at += strlen(mark);
        length = strcspn(at, ends);
        nm_strings_push(arena, &found, nm_arena_strn(arena, at, length));
        at += length;
    }
    return found;
}

static const char *line_skip_word(const char *line)
{
    line += strcspn(line, " ");
    return line + (*line == ' ');
}

static bool lines_share_first_word(const char *line, const char *other)
{
    return strncmp(line, other, strcspn(line, " ") + 1) == 0;
}

/* ---- jobs of the same project ------------------------------------------------------ */
static bool project_has_group(struct import *import, const char *name)
{
    IMPORT_EACH (struct import_job, job, import->jobs)
        if (nm_strings_has(&job->group_names, name))
            return true;
    return false;
}

/* Returns the new job that has the name of an earlier one, or NULL. */
static struct import_job *earlier_find_successor(const struct earlier_job *earlier)
{
    nomad_strings names = earlier_find_all(earlier, "\njob \"", "\"");

    IMPORT_EACH (struct import_job, job, earlier->import->jobs)
        if (nm_strings_has(&names, job->name))
            return job;
    return NULL;
}

static void earlier_check_groups(const struct earlier_job *earlier)
{
    nomad_strings groups = earlier_find_all(earlier, " group \"", "\"");
    struct import_job *successor = earlier_find_successor(earlier);
    struct import *import = earlier->import;

    if (!successor) {
        import_report(import, NULL, DIFFERENCE_EARLIER_JOB, earlier->file);
        return;
    }
    for (uint32_t i = 0; i < groups.n; i++) {
        if (nm_strings_has(&successor->group_names, groups.v[i]))
            continue;
        if (project_has_group(import, groups.v[i]))
            import_report(import, NULL, DIFFERENCE_EARLIER_JOB, earlier->file);
        else
            import_report(import, NULL, DIFFERENCE_GROUP_REMOVED, groups.v[i]);
        /* Earlier builds have recorded no writers, so each group can be one. */
        if (earlier->storage.n && !earlier->writers.n && import->writers.n)
            import_report(import, NULL, DIFFERENCE_EARLIER_WRITER, successor->name);
    }
}

/* Checks a write access that the new jobs lack. An allocation waits only for the one of
 * its own group that it replaces, so another group would start beside the old writer. */
static void earlier_check_writer(const struct earlier_job *earlier, const char *former)
{
    struct import *import = earlier->import;
    const char *job = nm_arena_strn(import->arena, former, strcspn(former, "/"));
    const char *place = line_skip_word(former);

    for (uint32_t i = 0; i < import->writers.n; i++) {
        const char *writer = import->writers.v[i];

        if (nm_strings_has(&earlier->writers, writer))
            continue;
        if (nm_streq(line_skip_word(writer), place))
            import_report(import, NULL, DIFFERENCE_EARLIER_WRITER, job);
        else if (lines_share_first_word(writer, former))
            import_report(import, NULL, DIFFERENCE_EARLIER_STORAGE, place);
    }
}

static void earlier_check_storage(const struct earlier_job *earlier)
{
    nomad_strings devices = earlier_find_all(earlier, RECORD_DEVICE, "\r\n");
    struct import *import = earlier->import;

    for (uint32_t i = 0; i < earlier->storage.n; i++)
        if (!nm_strings_has(&import->storage, earlier->storage.v[i]))
            import_report(import, NULL, DIFFERENCE_EARLIER_STORAGE,
                          earlier->storage.v[i]);
    for (uint32_t i = 0; i < earlier->writers.n; i++)
        if (!nm_strings_has(&import->writers, earlier->writers.v[i]))
            earlier_check_writer(earlier, earlier->writers.v[i]);
    for (uint32_t i = 0; i < devices.n; i++)
        for (uint32_t k = 0; k < import->devices.n; k++)
            if (lines_share_first_word(devices.v[i], import->devices.v[k]) &&
                !nm_strings_has(&devices, import->devices.v[k]))
                import_report(import, NULL, DIFFERENCE_EARLIER_DEVICE, devices.v[i]);
}

/* Returns true if the update stops the group of a line at once, because it removes it. */
static bool project_removes_group(struct import *import, const char *job_name,
                                  const char *line)
{
    const char *group = line + strlen(job_name);

    group += *group == '/';
    group = nm_arena_strn(import->arena, group, strcspn(group, " "));
    IMPORT_EACH (struct import_job, job, import->jobs)
        if (nm_streq(job->name, job_name))
            return !nm_strings_has(&job->group_names, group);
    return false;
}

/* Reports the ports and addresses that pass to another group. The former group keeps them
 * while its own update waits, which can be for that other group. The scheduler awaits the
 * ports of a removed group, but does not know the addresses of containers. */
static void earlier_check_holders(const struct earlier_job *earlier)
{
    nomad_strings holders = earlier_find_all(earlier, RECORD_HOLDER, "\r\n");
    struct import *import = earlier->import;

    for (uint32_t i = 0; i < holders.n; i++) {
        const char *former = holders.v[i], *held = line_skip_word(former);
        const char *job = nm_arena_strn(import->arena, former, strcspn(former, "/"));
        bool is_port = nm_has_prefix(line_skip_word(held), "on ");

        if (nm_strings_has(&import->holders, former) ||
            (is_port && project_removes_group(import, job, former)))
            continue;
        for (uint32_t k = 0; k < import->holders.n; k++) {
            const char *holder = import->holders.v[k];

            if (lines_share_first_word(held, line_skip_word(holder)) &&
                !lines_share_first_word(former, holder) &&
                !nm_strings_has(&holders, holder))
                import_report(import, NULL, DIFFERENCE_EARLIER_HOLDER, job);
        }
    }
}

/* Reports the networks for which an earlier job file has other options. */
static void earlier_check_networks(const struct earlier_job *earlier)
{
    nomad_strings commands = earlier_find_all(earlier, RECORD_NETWORK, "\r\n");
    struct import *import = earlier->import;

    for (uint32_t i = 0; i < commands.n; i++) {
        /* Earlier builds have recorded the complete command. */
        if (nm_strings_has(&import->shown_commands, commands.v[i]) ||
            nm_strings_has(&import->node_commands, commands.v[i]))
            continue;
        for (uint32_t k = 0; k < import->node_commands.n; k++) {
            const char *command = import->shown_commands.v[k]; /* for the job file */
            const char *name = strrchr(command, ' ');

            if (nm_has_suffix(commands.v[i], name))
                import_report(import, NULL, DIFFERENCE_EARLIER_NETWORK, command);
        }
    }
}

/* ---- the folder -------------------------------------------------------------------- */
static bool project_replaces_file(struct import *import, const char *file)
{
    IMPORT_EACH (struct import_job, job, import->jobs)
        if (nm_has_prefix(file, job->name) &&
            nm_streq(file + strlen(job->name), JOB_SUFFIX))
            return true;
    return false;
}

static bool earlier_shares_storage(const struct earlier_job *earlier)
{
    for (uint32_t i = 0; i < earlier->storage.n; i++)
        if (!nm_has_prefix(earlier->storage.v[i], "node ") &&
            nm_strings_has(&earlier->import->storage, earlier->storage.v[i]))
            return true;
    return false;
}

/* Returns true if a job of another project can be this one with a former name. */
static bool earlier_resembles_project(const struct earlier_job *earlier)
{
    nomad_strings groups = earlier_find_all(earlier, " group \"", "\"");

    for (uint32_t i = 0; i < groups.n; i++)
        if (project_has_group(earlier->import, groups.v[i]))
            return true;
    return earlier->storage.n && earlier->import->storage.n;
}

/* Checks a job file, and returns the name of its project. Returns NULL if the file has no
 * record, or belongs to an unrelated project. */
static const char *earlier_check_file(struct import *import, const char *file)
{
    const char *path = nm_arena_printf(import->arena, "%s/%s", import->folder, file);
    const char *text = input_read_file(import, path, INPUT_FILE_MAX);
    struct earlier_job earlier = { .import = import, .file = file, .text = nm_s(text) };
    nomad_strings projects = earlier_find_all(&earlier, RECORD_PROJECT, ".\r\n");

    if (!projects.n) {
        /* The shell creates an empty file for the output of -stdout. */
        if ((!text || *text) && project_replaces_file(import, file))
            import_report(import, NULL, DIFFERENCE_RECORD_MISSING, file);
        return NULL;
    }
    earlier.storage = earlier_find_all(&earlier, RECORD_STORAGE, "\r\n");
    earlier.writers = earlier_find_all(&earlier, RECORD_WRITER, "\r\n");
    if (nm_streq(projects.v[0], import->name)) {
        earlier_check_storage(&earlier);
        earlier_check_holders(&earlier);
        earlier_check_networks(&earlier);
        earlier_check_groups(&earlier);
    } else if (earlier_find_successor(&earlier) || earlier_shares_storage(&earlier)) {
        import_report(import, NULL, DIFFERENCE_PROJECT_OVERLAP, projects.v[0]);
    } else if (!earlier_resembles_project(&earlier)) {
        return NULL;
    }
    return projects.v[0];
}

void earlier_check_folder(struct import *import)
{
    const char *prefix = nm_arena_printf(import->arena, "%s_", import->name);
    const char *volume_file = NULL;
    DIR *folder = opendir(import->folder);
    nomad_strings projects = { 0 };

    if (!folder)
        return;
    for (const struct dirent *entry; (entry = readdir(folder));) {
        const char *file = entry->d_name, *project = NULL;

        if (nm_has_suffix(file, JOB_SUFFIX))
            project = earlier_check_file(import, file);
        if (project)
            nm_strings_push(import->arena, &projects, project);
        if (nm_has_prefix(file, prefix) && nm_has_suffix(file, ".volume.hcl"))
            volume_file = nm_arena_str(import->arena, file);
    }
    closedir(folder);
    if (nm_strings_has(&projects, import->name))
        return;
    if (volume_file)
        import_report(import, NULL, DIFFERENCE_RECORD_MISSING, volume_file);
    for (uint32_t i = 0; i < projects.n; i++)
        import_report(import, NULL, DIFFERENCE_OTHER_PROJECT, projects.v[i]);
}

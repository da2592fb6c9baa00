/* SPDX-License-Identifier: Apache-2.0 */
/* Detects restarts and shutdowns of the machine, which terminate containers so that their
 * exit code is not the task's result.
 *
 * The engine reports how a container ended, but not why. The exit code is not the task's
 * result in two cases:
 *
 *   - The init system reports that the machine is stopping while the container ends.
 *   - The container was started under another boot ID, and the engine has recorded no
 *     exit, or SIGTERM or SIGKILL, or the machine was stopping when this plugin ended. In
 *     the last case the container outlived the plugin, so its exit code does not matter.
 *
 * Without a recorded shutdown, a container that is found with the exit code 0 after a
 * restart has either done its work, or handled the signal of a shutdown. Its result is
 * unknown.
 *
 * STOP_FILE records that the machine was stopping. It contains the boot ID. */
#include <limits.h>
#include <signal.h>
#include <unistd.h>

#include "common/engine/engine.h"

#define BOOT_ID_SIZE 40
#define STOP_FILE "shutdown"

/* Reads the first line of a file; "" if there is none. */
static void line_read(const char *path, char ret[BOOT_ID_SIZE])
{
    FILE *file = fopen(path, "re");

    if (!file || !fgets(ret, BOOT_ID_SIZE, file))
        *ret = '\0';
    ret[strcspn(ret, "\n")] = '\0';
    if (file)
        fclose(file);
}

/* ---- restarts ---------------------------------------------------------------------- */
static char boot_id[BOOT_ID_SIZE];

static void boot_id_read(void)
{
    line_read("/proc/sys/kernel/random/boot_id", boot_id);
}

static const char *machine_boot_id(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;

    pthread_once(&once, boot_id_read);
    return boot_id;
}

bool machine_was_restarted(struct output_place *output)
{
    if (!output->boot_id || !*output->boot_id)
        output->boot_id = machine_boot_id();
    return strcmp(output->boot_id, machine_boot_id()) != 0;
}

/* ---- shutdowns --------------------------------------------------------------------- */
/* Asks systemd, then the init systems that record a run level, and then OpenRC. */
bool machine_is_stopping(void)
{
    static const char command[] = "exec 2>/dev/null; systemctl is-system-running || "
                                  "{ LC_ALL=C who -r; rc-status --runlevel; }";
    /* NOLINTNEXTLINE(cert-env33-c): the command is constant */
    FILE *answers = popen(command, "re");
    bool is_stopping = false;
    char line[128];

    if (!answers)
        return false;
    while (fgets(line, sizeof line, answers))
        is_stopping |= !strcmp(line, "stopping\n") || !strcmp(line, "shutdown\n") ||
                       strstr(line, "run-level 0") || strstr(line, "run-level 6");
    pclose(answers);
    return is_stopping;
}

static void stop_file_path(const struct nomad_instance *in, char ret[PATH_MAX])
{
    snprintf(ret, PATH_MAX, "%s/" STOP_FILE, in->data_dir);
}

void machine_stop_record(const struct nomad_instance *in)
{
    char path[PATH_MAX];
    FILE *file;

    if (!machine_is_stopping())
        return;
    stop_file_path(in, path);
    file = fopen(path, "we");
    if (!file || fputs(machine_boot_id(), file) < 0 || fflush(file) != 0)
        nomad_warn(in, "cannot write '%s': %s", path, strerror(errno));
    if (file)
        fclose(file);
}

void machine_stop_forget(const struct nomad_instance *in)
{
    char path[PATH_MAX], id[BOOT_ID_SIZE];

    stop_file_path(in, path);
    line_read(path, id);
    if (!strcmp(id, machine_boot_id()))
        (void)unlink(path);
}

bool box_is_interrupted(const struct engine_container *container, const json_t *state)
{
    char path[PATH_MAX], id[BOOT_ID_SIZE];

    if (container->exit.oom || !container->machine_restarted)
        return false;
    if (!strncmp(json_text(state, "FinishedAt"), "0001-", 5) || /* no end was recorded */
        container->exit.signal == SIGTERM || container->exit.signal == SIGKILL)
        return true;
    stop_file_path(container->task->instance, path);
    line_read(path, id);
    return !strcmp(id, container->output->boot_id);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* nomad-plugin-worker NAME [FILE DATA_DIR ARGS...]: the process of one plugin, or of the
 * bridge to a program FILE (struct nomad_guest). Descriptor 3 is a socket to the agent, 4
 * the sealed copy of the plugin, and 5, if it is open, becomes stderr. Only the agent
 * starts this program. */
#include <fcntl.h>
#include <signal.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <unistd.h>

#include "base/confine.h"
#include "base/crypto/fips.h"
#include "base/crypto/guard.h"
#include "plugin/kinds/registry.h"
#include "plugin/worker/worker.h"

int main(int argc, char **argv)
{
    struct nomad_guest guest = { .size = sizeof guest };
    /* core dump limit, which the programs that a plugin starts inherit */
    const struct rlimit core = { 1, 1 };
    struct nm_error error = { 0 };
    int result;

    if (argc < 2 || argc == 3 || fcntl(3, F_SETFD, FD_CLOEXEC) < 0 ||
        fcntl(4, F_SETFD, FD_CLOEXEC) < 0) {
        fprintf(stderr, "nomad-plugin-worker is started by the agent, with the plugin as "
                        "descriptor 4\n");
        return 64;
    }
    if (fcntl(5, F_GETFD) >= 0) {
        dup2(5, 2);
        close(5);
    }
    signal(SIGPIPE, SIG_IGN);
    /* Plugins made for Nomad start tasks, which would inherit the score. */
    if (argc == 2)
        nm_oom_score_raise();
    nm_guard_process(); /* the memory contains settings and secrets of tasks */
    if (nm_fips_init(&error) < 0) {
        fprintf(stderr, "%s\n", error.what);
        return 1;
    }
    (void)setrlimit(RLIMIT_CORE, &core);
    prctl(PR_SET_NAME, argv[1]);
    if (argc > 3) {
        guest.path = argv[2];
        guest.data_dir = argv[3];
        guest.args = (const char *const *)argv + 4;
    }
    result =
        worker_run(3, 4, argv[1], guest.path ? &guest : NULL, false, plugin_kind_get);
    return result < 0 ? 1 : 0;
}

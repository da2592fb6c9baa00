/* SPDX-License-Identifier: Apache-2.0 */
/* Entry point of the daemon `nomad-agent`, which contains no command of the command line.
 * `nomad agent` executes it with the same arguments. */
#include "agent/agent.h"
#include "agent/job_parser.h"
#include "base/crypto/fips.h"
#include "client/client.h"

#include <signal.h>
#include <sys/prctl.h>

int main(int argc, char **argv)
{
    struct nm_error error = { 0 };

    /* Operators find the agent by the name that they have typed: pgrep -x nomad. */
    (void)prctl(PR_SET_NAME, program_invocation_short_name);
    if (nm_fips_init(&error) < 0) {
        fprintf(stderr, "Error: %s\n", error.what);
        return 1;
    }
    if (argc == 2 && !strcmp(argv[1], JOB_PARSER_ARGUMENT))
        job_parser_main();
    if (argc == 2 && !strcmp(argv[1], CLIENT_RENDERER_ARGUMENT))
        client_renderer_main();
    if (argc < 2 || strcmp(argv[1], "agent") != 0) {
        fputs("To start an agent, run: nomad agent\n", stderr);
        return 1;
    }
    signal(SIGPIPE, SIG_IGN);
    return agent_main(argc - 2, argv + 2);
}

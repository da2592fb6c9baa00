/* SPDX-License-Identifier: Apache-2.0 */
/* Entry point of the command line `nomad`. */
#include "agent/agent.h"
#include "agent/programs.h"
#include "base/crypto/fips.h"
#include "base/crypto/guard.h"
#include "cli/cli.h"
#include "client/client.h"
#include "hcl/hcl.h"
#include "plugin/plugin.h"

#include <unistd.h>

/* Checks a task's template. The module `cli` cannot do this itself, because only the
 * client knows the functions of templates. */
static int template_check(const char *name, const char *text, const char *left,
                          const char *right, struct nm_error *reterr)
{
    const nomad_strings none = { 0 }; /* Only a node knows its function_denylist. */
    struct renderer_options options = {
        .name = name, .left = left, .right = right, .deny = &none
    };

    return renderer_check(text, &options, &(struct renderer_io){ 0 }, reterr);
}

/* Runs `nomad agent`. The daemon keeps the ID, the arguments and the environment of this
 * process, so a service manager sees no difference. */
static int daemon_execute(int argc, char **argv)
{
    _cleanup_free_ const char **arguments = nm_alloc((argc + 3) * sizeof *arguments);

    arguments[0] = program_invocation_name;
    arguments[1] = "agent";
    memcpy(arguments + 2, argv, argc * sizeof *argv);
    agent_execute_sibling("nomad-agent", arguments);
    return 1;
}

int main(int argc, char **argv)
{
    char cwd[PATH_MAX];
    struct nm_error error = { 0 };
    struct hcl_io io = agent_io;
    struct cli_hooks hooks = { .io = &io,
                               .agent = daemon_execute,
                               .plugin = plugin_cli,
                               .validate = agent_validate,
                               .check_template = template_check,
                               .check_task = agent_check_task,
                               .read_secret = agent_read_secret,
                               .simulate = agent_simulate,
                               .access_snapshots = agent_access_snapshots,
                               .at_rest = agent_at_rest };

    if (nm_fips_init(&error) < 0) {
        fprintf(stderr, "Error: %s\n", error.what);
        return 1;
    }
    if (!strcmp(program_invocation_name, FIRST_JOIN_NAME)) {
        nm_guard_process(); /* the environment is that of the agent, with its secrets */
        hooks.agent = NULL;
    }
    io.cwd = getcwd(cwd, sizeof cwd);
    io.home = getenv("HOME");
    return cli_main(argc, argv, &hooks);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Public header of the command line (module `cli`), which uses only the HTTP API of an
 * agent.
 *
 * A command is a row of commands.tbl.h: name, arguments, options with their help, and the
 * function that runs it. Parsing, help and completion use the row. Commands run on one
 * thread with blocking calls. Results are printed to stdout, errors to stderr. Exit codes
 * are Nomad's: 0 success, 1 failure or wrong usage, 2 partly placed, 255 failed plan. */
#ifndef NM_CLI_H
#define NM_CLI_H

#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

struct hcl_io;
struct nm_agent_snapshot_storage;
struct nm_buf;
struct nm_byte_source;
struct nm_error;

/* Selects what to read from the files of a stopped agent, or from a snapshot archive. */
enum cli_at_rest {
    CLI_RAFT_INFO,
    CLI_RAFT_LOGS,
    CLI_RAFT_STATE,
    CLI_CLIENT_STATE, /* this and the previous values read the data directory `path` */
    CLI_SNAPSHOT_INSPECT,
    CLI_SNAPSHOT_STATE,
    CLI_SNAPSHOT_REDACT, /* all CLI_SNAPSHOT_* values read `archive` */
    CLI_SNAPSHOT_EXPORT,
    CLI_SNAPSHOT_CHECK,
    CLI_SNAPSHOT_COMPARE
};
struct cli_at_rest_options {
    const char *path;
    const struct nm_byte_source *archive;
    const struct nm_byte_source *earlier_archive; /* for CLI_SNAPSHOT_COMPARE */
    FILE *converted;       /* receives the archive of CLI_SNAPSHOT_REDACT and _EXPORT */
    uint64_t last_index;   /* last entry of the log to apply to the state; 0: all */
    const char *selection; /* value of -filter or -accept-loss, or NULL */
};

/* A snapshot, and the changes whose effect the command simulate predicts. */
struct cli_simulation {
    const struct nm_byte_source *archive;
    const char *const *drain; /* names of nodes, or prefixes of their IDs */
    const char *const *add;   /* nodes to copy: "NODE" or "NODE=COUNT" */
    const char *const *jobs;  /* jobs as JSON of the API */
    size_t drain_n, add_n, jobs_n;
};

/* One access to a storage of snapshots. */
struct cli_snapshot_access {
    const struct nm_agent_snapshot_storage *storage;
    FILE *archive;     /* the snapshot to store; NULL: only read the list */
    uint64_t index;    /* last entry of the log that the archive contains */
    int64_t retain;    /* number of snapshots to keep; 0: all */
    int64_t newest_ns; /* result: time of the newest stored snapshot; 0: there is none */
    char name[64];     /* result: name under which the archive was stored */
};

/* Functions of other modules, whose headers the module `cli` must not include. The main
 * program provides them. */
struct cli_hooks {
    const struct hcl_io *io; /* access to files for the parsers */
    /* runs `nomad agent`; argv[0] is the first argument after "agent" */
    int (*agent)(int argc, char **argv);
    int (*plugin)(int argc, char **argv); /* argv[0] is "list", "inspect" or "check" */
    /* Checks configurations of agents. With `strict`, also fails if an agent could not
     * start with them on this machine. */
    int (*validate)(int n, char **paths, bool strict);
    /* Checks the syntax of a task's template. Returns 0, or a negative code with the line
     * and the reason. name is used in the error; left and right are the delimiters, ""
     * for Go's defaults. */
    int (*check_template)(const char *name, const char *text, const char *left,
                          const char *right, struct nm_error *reterr);
    /* Checks a task's configuration, which is JSON, with its driver. Returns 0 if the
     * configuration is valid or the driver is not available here. On failure, reterr
     * lists all errors. */
    int (*check_task)(const char *driver, const char *config, struct nm_error *reterr);
    /* Appends the content of the files as JSON to out, or the lines that a check has
     * found. */
    int (*at_rest)(enum cli_at_rest what, const struct cli_at_rest_options *options,
                   struct nm_buf *out, struct nm_error *reterr);
    /* Runs the scheduler on a snapshot, and appends the result as JSON to out. */
    int (*simulate)(const struct cli_simulation *simulation, struct nm_buf *out,
                    struct nm_error *reterr);
    /* Reads a secret with a plugin of the kind secrets, such as "azure_keyvault". Uses
     * the plugin's settings in the configuration `config`, a file or folder, if it
     * exists. Appends the value as JSON to out. */
    int (*read_secret)(const char *config, const char *plugin, const char *path,
                       struct nm_buf *out, struct nm_error *reterr);
    /* Lists the stored snapshots, or stores one and deletes the oldest ones. */
    int (*access_snapshots)(struct cli_snapshot_access *access, struct nm_error *reterr);
};

/* Runs the command in argv and returns the exit code. The caller keeps ownership of the
 * arguments. */
int cli_main(int argc, char **argv, const struct cli_hooks *hooks);

/* Returns false if NOMAD_CLI_SHOW_HINTS=0: then only Nomad's own messages are printed. */
bool cli_hints_enabled(void);

#endif

/* SPDX-License-Identifier: Apache-2.0 */
/* Private header of the `nomad cluster` commands, which create a secure cluster and add
 * machines to it.
 *
 *   cluster.c         commands create, invite, join and renew
 *   cluster_invite.c  the server that machines connect to while a command waits for them
 *   cluster_secret.c  command secret, and joining with a join secret
 *   cluster_files.c   the data that a machine receives, and the files that it writes
 *   cluster_state.c   the current settings that all machines share
 *
 * A machine receives one JSON object: Role ("server" or "client"), Region, Address (its
 * own, as the first machine sees it), Servers, Jobs (the server also runs jobs), CA,
 * Cert, Key. A client also receives NodePool, which its certificate names, too.
 * A server also receives Expect, Encrypt, Token, Issuer and IssuerKey. With a
 * join secret, the machine creates the key itself, and Expect and Token are missing,
 * because the cluster already runs. The first machine stores the shared settings in
 * tls/state.json, next to the certificate authority, with the members Names (the address
 * of each server) and Aliases (further names in the certificates of servers). Another
 * server rebuilds the shared settings from its own files after it has received the
 * authority's key. */
#ifndef CLI_CLUSTER_H
#define CLI_CLUSTER_H

#include "cli/cli_internal.h"

#define CLUSTER_SECRET 16 /* bytes of the secret in a join token */
#define CLUSTER_PIN 32    /* bytes of the hash of the server's key (cert_get_pin()) */
#define CLUSTER_ALIASES_MAX 32

/* Lifetime of certificate authorities in seconds. */
#define CLUSTER_CA_LIFE (INT64_C(10950) * 86400)

/* Returns the Unix time from which a new certificate with this lifetime in seconds is
 * valid. It is in the past, so that machines whose clocks are behind accept it. */
int64_t cluster_certificate_start(int64_t lifetime);

struct cluster_setup {
    struct cli *cli;
    const char *dir, *data; /* folders of the agent's configuration and data */
    uid_t agent;            /* user of the agent, who owns the data folder */
    gid_t agent_group;
    json_t *state;         /* shared settings on the first machine; NULL on others */
    const char *node_pool; /* of the clients that this machine admits */
};

/* ---- files; functions return 0 or an exit code ------------------------------------- */
/* Finds the configuration and data folders that the options name, and creates them if
 * they are missing. Fails if the machine already belongs to a cluster, unless `member` is
 * set. */
int cluster_open(struct cluster_setup *setup, struct cli *cli, bool member);
int cluster_save(const struct cluster_setup *setup, const char *name, const char *text,
                 int mode);
int cluster_load(const struct cluster_setup *setup, const char *name, struct nm_buf *ret);
/* Writes all files that the agent of a machine needs. */
int cluster_write_machine(const struct cluster_setup *setup, const json_t *settings);
/* Writes only the certificates and keys of the agent, without the authority. */
int cluster_write_certificates(const struct cluster_setup *setup, const json_t *settings);
/* Creates a new issuer, and returns the data for this server with a new certificate.
 * Needs setup->state. The caller frees *ret, also after a failure. */
int cluster_sign_own(const struct cluster_setup *setup, json_t **ret);
/* Returns the data for a new machine. Signs its certificate, and records the host name of
 * a server. */
int cluster_admit_machine(const struct cluster_setup *setup, const char *role,
                          const char *name, const char *address, json_t **ret);
/* Returns the address of another server with this name, or NULL. Servers need unique
 * names, but machines that were copied from one image have the same name. */
const char *cluster_find_same_name(const struct cluster_setup *setup, const char *name,
                                   const char *address);
/* Reads setup->state on a server that has the authority's key. The caller frees it. */
int cluster_load_state(struct cluster_setup *setup);
/* Adds a server to the list of servers that machines join. An IPv6 address must be in
 * brackets. */
void cluster_add_server(const struct cluster_setup *setup, const char *host);
/* returns the name that this machine's agent will use */
const char *cluster_host_name(struct cli *cli);

/* Reads the option -node-pool. Returns 0 or an exit code. */
int cluster_get_node_pool(struct cli *cli, const char **ret);

/* ---- joining ----------------------------------------------------------------------- */
/* Requests this machine's certificate and settings from the cluster, with the join secret
 * that `from` names ("file:PATH", "env:NAME" or "PLUGIN:PATH"). With `as_client`, it
 * rejects a secret for servers. Returns 0 or an exit code. */
int cluster_join_with_secret(const struct cluster_setup *setup, const char *from,
                             bool as_client, json_t **ret);

/* ---- server ------------------------------------------------------------------------ */
struct cluster_invitation {
    const char *address;      /* "10.0.0.11:4649"      */
    int64_t servers, clients; /* number of machines that can still join */
    int64_t open_ns;          /* how long machines can join */
};
/* Checks, before any file is written, that the address can be used. Returns an exit code.
 */
int cluster_check_address(struct cli *cli, const struct cluster_invitation *invitation);
/* Prints the join token and waits until all machines have joined or the time is over. */
int cluster_wait_for_machines(const struct cluster_setup *setup,
                              const struct cluster_invitation *invitation);

#endif

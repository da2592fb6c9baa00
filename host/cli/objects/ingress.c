/* SPDX-License-Identifier: Apache-2.0 */
/* The command ingress list, and the public addresses in the output of job run and job
 * status. */
#include "cli/cli_internal.h"

#define LOCAL_ADDRESS_REMEDY                                                             \
    "Only a proxy on the same node reaches a loopback or link-local address, or an "     \
    "address that the node of the proxy has too. Use a port of another host_network."

static const struct {
    const char *status, *remedy;
} remedies[] = {
    { "no proxy",
      "Run a job with an ingress_plugin, such as the example ingress.nomad.hcl. If that "
      "job exists, it is being updated, does not run or has loaded no routes: check "
      "'nomad job status' and 'nomad alloc status'. For a TCP route, the proxy needs "
      "this port." },
    { "proxy outdated", "A proxy has not loaded the newest routes. 'nomad alloc status' "
                        "of the proxy shows the reason." },
    { "disconnected", "All instances or all proxies of the route are on disconnected "
                      "nodes. Check 'nomad node status'." },
    { "unreachable", LOCAL_ADDRESS_REMEDY },
    { "partly unreachable", LOCAL_ADDRESS_REMEDY },
    { "denied", "The host or port is not assigned to the namespace. 'nomad job plan' "
                "prints the remedy." },
    { "conflict", "Another service has this path with another strip_path. Write the same "
                  "value in both." },
    { "over limit", "The namespace has too many routes, instances or own certificates. "
                    "Remove hosts or paths, or use another namespace." },
    { "unsupported", "The plugin of a proxy lacks a feature of this route. Upgrade the "
                     "node of the proxy, or use another type of ingress_plugin." },
    { "no certificate", "The ACME authority has issued no certificate, or it has "
                        "expired. 'nomad alloc logs' of the proxy shows the reason. "
                        "Check the DNS record and port 80, then restart the proxy. "
                        "Without ACME, read the events of the proxy." },
    { "certificate missing", "Run 'nomad var put ingress-certificates/NAME chain=@FILE "
                             "key=@FILE' in the namespace of the job." },
    { "certificate invalid",
      "The variable needs the items chain and key in PEM format, a key without a "
      "password that belongs to the first certificate, and only DNS names." },
    { "certificate locked",
      "The key service has not decrypted the root key of the variable, so the "
      "proxies get no changes. Repair the service, or store the variable again." },
    { "certificate denied", "The certificate includes a host that is not assigned to the "
                            "namespace. Use a certificate without this host." },
    { "certificate mismatch",
      "The certificate does not include this host. Store another certificate." },
    { "certificate not yet valid",
      "Store a certificate that is valid now, or correct the clocks of the servers." },
    { "certificate expired", "Store a new certificate in the variable." },
};

static void routes_print(const json_t *routes)
{
    struct cli_table table = { 0 };
    bool is_seen[NM_COUNT(remedies)] = { 0 };
    json_t *r;
    size_t i;

    cli_row(&table, "Address|Namespace|Job|Service|Instances|Status");
    json_array_foreach (routes, i, r) {
        const char *status = json_text(r, "Status");

        cli_row(&table, "%s|%s|%s|%s|%zu|%s", json_text(r, "URL"),
                json_text(r, "Namespace"), json_text(r, "JobID"), json_text(r, "Service"),
                json_array_size(json_member(r, "Endpoints")), status);
        for (size_t k = 0; k < NM_COUNT(remedies); k++)
            is_seen[k] |= nm_streq(status, remedies[k].status);
    }
    cli_table_print(&table, "");
    for (size_t k = 0; k < NM_COUNT(remedies); k++)
        if (is_seen[k])
            printf("\n%s: %s\n", remedies[k].status, remedies[k].remedy);
}

int cli_ingress_list(struct cli *cli)
{
    json_t *routes = NULL;
    int r = 0;

    if (cli_get(cli, &routes, "/v1/ingress/routes?job=%s",
                cli_esc(cli, nm_s(cli_value(cli, "job")))) < 0)
        return cli_fail("Error listing routes: %s", cli->err.what);
    if (!cli_print_formatted(cli, routes, &r)) {
        if (json_array_size(routes))
            routes_print(routes);
        else
            puts("No routes found");
    }
    json_decref(routes);
    return r;
}

void cli_print_job_ingress(struct cli *cli, const json_t *job)
{
    json_t *routes = NULL;

    if (!cli_job_has_ingress(job))
        return;
    cli_heading("Ingress");
    if (cli_get(cli, &routes, "/v1/ingress/routes?job=%s",
                cli_esc(cli, json_text(job, "ID"))) < 0)
        printf("The routes cannot be read: %s\n", cli->err.what);
    else if (json_array_size(routes))
        routes_print(routes);
    else
        puts("No routes: no allocation with an ingress block is running");
    json_decref(routes);
}

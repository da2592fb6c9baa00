// SPDX-License-Identifier: Apache-2.0
// The driver hello in C++11 or later. This shows that all headers and macros can be used in C++. The
// plugin must pass the same checks as the one in C.
#include <cerrno>
#include <cstring>
#include <string>

#include "nomad/blob.h"
#include "nomad/controller.h"
#include "nomad/device.h"
#include "nomad/discovery.h"
#include "nomad/driver.h"
#include "nomad/fetch.h"
#include "nomad/http.h"
#include "nomad/logs.h"
#include "nomad/metrics.h"
#include "nomad/network.h"
#include "nomad/policy.h"
#include "nomad/scaling.h"
#include "nomad/secrets.h"
#include "nomad/storage.h"
#include "nomad/task_events.h"

namespace {

struct settings { bool enabled; };
struct config { const char *command; nomad_strings args; nomad_duration unused; };
struct state { nomad_exec exec; };

const nomad_field settings_rows[] = {
    NOMAD_FIELD(settings, enabled, .dflt = "true", .doc = "Offer this driver."),
};
const nomad_field config_rows[] = {
    NOMAD_FIELD(config, command, .flags = NOMAD_REQUIRED, .doc = "Program to run."),
    NOMAD_FIELD(config, args, .doc = "Its arguments."),
    NOMAD_FIELD(config, unused, .dflt = "\"1m\"", .doc = "A duration."),
};
const nomad_field state_rows[] = { NOMAD_EXEC_FIELDS(struct state, exec) };

const nomad_schema settings_schema = NOMAD_SCHEMA(settings, settings_rows);
const nomad_schema config_schema = NOMAD_SCHEMA(config, config_rows);
const nomad_schema state_schema = NOMAD_SCHEMA(struct state, state_rows);

nomad_exec *exec_of(nomad_task *t)
{
    return &static_cast<struct state *>(t->state)->exec;
}

int fingerprint(nomad_instance *in, nomad_fingerprint *out)
{
    const bool on = static_cast<const settings *>(in->config)->enabled;

    if (on)
        out->set(out->ref, std::string("driver.hello-cc").c_str(), "1");
    out->health(out->ref, on ? NOMAD_HEALTHY : NOMAD_UNDETECTED, "");
    return 0;
}

int start(nomad_task *t, nomad_network *)
{
    const config *c = static_cast<const config *>(t->config);
    nomad_exec_spec spec = {};

    if (!NOMAD_KNOWS(t, kill_signal) || c->unused.ns != 60000000000)
        return nomad_fail(t, -EINVAL, "the default of '%s' is lost", "unused");
    spec.size = sizeof spec;
    spec.command = c->command;
    spec.args = c->args;
    return t->host->driver->exec_start(t, &spec, exec_of(t));
}

int recover(nomad_task *t) { return t->host->driver->exec_attach(t, exec_of(t)); }

int stop(nomad_task *t, nomad_duration timeout, const char *signal)
{
    return t->host->driver->exec_stop(t, exec_of(t), timeout, signal);
}

nomad_driver driver()
{
    nomad_driver d = {};

    d.size = sizeof d;
    d.task_config = &config_schema;
    d.task_state = &state_schema;
    d.fingerprint = fingerprint;
    d.start = start;
    d.recover = recover;
    d.stop = stop;
    return d;
}
const nomad_driver functions = driver();

} // namespace

NOMAD_PLUGIN(DRIVER, "hello-cc", "1.0.0", &functions, .config = &settings_schema);

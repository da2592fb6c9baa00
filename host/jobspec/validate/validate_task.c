/* SPDX-License-Identifier: Apache-2.0 */
/* Validates a task and its resources. */
#include <stdckdint.h>

#include "jobspec/validate/validate.h"
#include "jobspec/fixed_names.h"

enum { CPU_MIN = 1, MEMORY_MIN_MB = 10, NAME_MAX_LEN = 128 };
/* A supervisor's folder, "<alloc ID>-<task>-<8 digits>.0", has at most 255 bytes. */
enum { TASK_NAME_BYTES_MAX = 207 };
enum { TASK_DEPTH = 1, LOCAL_DEPTH = 2 }; /* depth of <alloc>/<task>/local */

/* Returns true if the name of an action has 1 to 128 characters and no white space. */
static bool action_name_is_valid(const char *text)
{
    size_t chars = 0, n = strlen(text);
    uint32_t cp;

    for (size_t i = 0; i < n; chars++) {
        if (strchr("\t\n\f\r ", text[i]))
            return false;
        i += NM_MAX(nm_utf8_next(text + i, n - i, &cp), (size_t)1);
    }
    return chars >= 1 && chars <= NAME_MAX_LEN;
}

/* Returns true if a relative path escapes from the allocation directory. The path starts
 * `depth` levels below that directory. */
static bool path_escapes(const char *path, int depth)
{
    assert(depth >= 0);
    for (const char *p = path; *p;) {
        size_t n = strcspn(p, "/");
        if (n == 2 && !strncmp(p, "..", 2)) {
            if (--depth < 0)
                return true;
        } else if (n && !(n == 1 && *p == '.')) {
            depth++;
        }
        p += n;
        p += *p == '/';
    }
    return false;
}

/* ---- resources --------------------------------------------------------------------- */
/* Limits an amount, so that the sums for nodes and quotas cannot overflow. */
static void amount_validate(const char *name, uint64_t amount,
                            struct validation_faults *faults)
{
    if (amount > INT32_MAX)
        faults_add(faults, "maximum %s value is %d; got %llu", name, INT32_MAX,
                   (unsigned long long)amount);
}

static void device_validate(const struct nm_requested_device *device,
                            struct validation_faults *faults)
{
    if (nm_empty(device->name))
        faults_add(
            faults,
            "device name must be given as one of the following: type, vendor/type, "
            "or vendor/type/name");
    amount_validate("Count", device->count, faults);
    for (uint32_t i = 0; i < device->constraints.n; i++) {
        const struct nm_constraint *constraint =
            NM_AT(nm_constraint, device->constraints, i);
        struct validation_faults inner = { .arena = faults->arena,
                                           .admission = faults->admission };
        if (ONE_OF(constraint->operand, "distinct_hosts", "distinct_property")) {
            faults_add(faults,
                       "Constraint %u validation failed: using unsupported operand %s",
                       i + 1, nm_quoted(faults->arena, constraint->operand));
            continue;
        }
        constraint_validate(constraint, &inner);
        faults_add_list_with_prefix(faults, &inner,
                                    "Constraint %u validation failed: ", i + 1);
    }
    affinities_validate(&device->affinities, faults);
}

static void numa_validate(const struct nm_resources *resources,
                          struct validation_faults *faults)
{
    struct nm_places asked = { 0 };

    if (!resources->numa)
        return;
    if (!ONE_OF(resources->numa->affinity, "none", "prefer", "require"))
        faults_add(faults, "numa affinity must be one of none, prefer, or require");
    for (uint32_t i = 0; i < resources->devices.n; i++)
        nm_places_put(&asked, NM_AT(nm_requested_device, resources->devices, i)->name, i);
    for (uint32_t i = 0; i < resources->numa->devices.n; i++)
        if (nm_places_get(&asked, resources->numa->devices.v[i]) == NM_NOWHERE)
            faults_add(faults, "numa device %s not requested as task resource",
                       nm_quoted(faults->arena, resources->numa->devices.v[i]));
    nm_places_done(&asked);
    if (nm_streq(resources->numa->affinity, "require") && resources->cores == 0 &&
        !resources->numa->devices.n)
        faults_add(faults,
                   "numa affinity require needs cores or devices: the CPU share of a "
                   "task does not belong to a NUMA node");
}

void resources_validate(const struct nm_resources *resources,
                        struct validation_faults *faults)
{
    struct validation_faults inner = { .arena = faults->arena,
                                       .admission = faults->admission };

    if (resources->cores > 0 && resources->cpu > 0)
        faults_add(faults, "Task can only ask for 'cpu' or 'cores' resource, not both.");
    if (resources->cpu < CPU_MIN && resources->cores == 0)
        faults_add(&inner, "minimum CPU value is %d; got %lld", CPU_MIN,
                   (long long)resources->cpu);
    if (resources->memory_mb < MEMORY_MIN_MB)
        faults_add(&inner, "minimum MemoryMB value is %d; got %lld", MEMORY_MIN_MB,
                   (long long)resources->memory_mb);
    faults_add_list(faults, &inner);
    amount_validate("CPU", (uint64_t)NM_MAX(resources->cpu, 0), faults);
    amount_validate("Cores", (uint64_t)NM_MAX(resources->cores, 0), faults);
    amount_validate("MemoryMB", (uint64_t)NM_MAX(resources->memory_mb, 0), faults);
    amount_validate("MemoryMaxMB", (uint64_t)NM_MAX(resources->memory_max_mb, 0), faults);
    if (resources->cores < 0)
        faults_add(faults, "cores value (%lld) cannot be negative",
                   (long long)resources->cores);
    if (resources->disk_mb > 0)
        faults_add(faults,
                   "Task can't ask for disk resources, they have to be specified at the "
                   "task group level.");
    for (uint32_t i = 0; i < resources->devices.n; i++) {
        inner.v = (nomad_strings){ 0 };
        device_validate(NM_AT(nm_requested_device, resources->devices, i), &inner);
        faults_add_list_with_prefix(faults, &inner,
                                    "device %u failed validation: ", i + 1);
    }
    numa_validate(resources, faults);
    if (resources->memory_max_mb != 0 && resources->memory_max_mb != -1 &&
        resources->memory_max_mb < resources->memory_mb)
        faults_add(faults,
                   "MemoryMaxMB value (%lld) should be larger than MemoryMB value (%lld)",
                   (long long)resources->memory_max_mb, (long long)resources->memory_mb);
    if (resources->secrets_mb < 0)
        faults_add(faults, "SecretsMB value (%lld) cannot be negative",
                   (long long)resources->secrets_mb);
    if (resources->secrets_mb > resources->memory_mb)
        faults_add(faults,
                   "SecretsMB value (%lld) cannot be larger than MemoryMB value (%lld)",
                   (long long)resources->secrets_mb, (long long)resources->memory_mb);
}

static void task_logs_validate(const struct nm_log_config *config,
                               const struct nm_ephemeral_disk *disk,
                               struct validation_faults *faults)
{
    int64_t used;

    if (ckd_mul(&used, config->max_files, config->max_file_size_mb))
        used = INT64_MAX;
    if (config->max_files < 1)
        faults_add(faults, "minimum number of files is 1; got %lld",
                   (long long)config->max_files);
    if (config->max_file_size_mb < 1)
        faults_add(faults, "minimum file size is 1MB; got %lld",
                   (long long)config->max_file_size_mb);
    if (disk && disk->size_mb <= used)
        faults_add(
            faults,
            "log storage (%lld MB) must be less than requested disk capacity (%lld MB)",
            (long long)used, (long long)disk->size_mb);
}

/* ---- files ------------------------------------------------------------------------- */
static const char *text_trim(struct nm_arena *arena, const char *text)
{
    size_t n;

    text += strspn(text, " \t\r\n");
    for (n = strlen(text); n && strchr(" \t\r\n", text[n - 1]);)
        n--;
    return nm_arena_strn(arena, text, n);
}

static void checksum_validate(const char *text, struct validation_faults *faults)
{
    static const struct {
        const char *name;
        int size;
    } kinds[] = { { "md5", 16 }, { "sha1", 20 }, { "sha256", 32 }, { "sha512", 64 } };
    const char *sum = text_trim(faults->arena, text);
    const char *colon = strchr(sum, ':'), *hex = colon ? colon + 1 : "";
    uint8_t bytes[128];
    size_t i, n = strlen(hex);

    if (strstr(sum, "${"))
        return;
    if (nm_empty(sum)) {
        faults_add(faults, "checksum value cannot be empty");
        return;
    }
    if (!colon || strchr(colon + 1, ':')) {
        faults_add(faults, "checksum must be given as \"type:value\"; got %s",
                   nm_quoted(faults->arena, sum));
        return;
    }
    if (n / 2 > sizeof bytes || nm_unhex(hex, bytes, sizeof bytes) < 0) {
        size_t ok = strspn(hex, "0123456789abcdefABCDEF");
        if (ok == n)
            faults_add(faults, "invalid checksum: encoding/hex: odd length hex string");
        else
            faults_add(faults,
                       "invalid checksum: encoding/hex: invalid byte: U+%04X '%c'",
                       (unsigned char)hex[ok], hex[ok]);
        return;
    }
    for (i = 0; i < NM_COUNT(kinds); i++)
        if (strlen(kinds[i].name) == (size_t)(colon - sum) &&
            !strncmp(kinds[i].name, sum, (size_t)(colon - sum)))
            break;
    if (i == NM_COUNT(kinds))
        faults_add(faults, "unsupported checksum type: %.*s", (int)(colon - sum), sum);
    else if (n != (size_t)kinds[i].size * 2)
        faults_add(faults, "invalid %s checksum: %s", kinds[i].name, hex);
}

void artifact_validate(const struct nm_task_artifact *artifact,
                       struct validation_faults *faults)
{
    const char *sum = nm_map_value(&artifact->getter_options, "checksum");

    if (nm_empty(artifact->getter_source))
        faults_add(faults, "source must be specified");
    if (!nm_empty(artifact->getter_mode) &&
        !ONE_OF(artifact->getter_mode, "any", "file", "dir"))
        faults_add(faults, "invalid artifact mode %s; must be one of: any, file, dir",
                   nm_quoted(faults->arena, artifact->getter_mode));
    if (path_escapes(artifact->relative_dest, TASK_DEPTH))
        faults_add(faults, "destination escapes allocation directory");
    artifact_refresh_validate(artifact, faults);
    if (sum)
        checksum_validate(sum, faults);
}

static void template_change_validate(const struct nm_template *template,
                                     struct validation_faults *faults)
{
    if (ONE_OF(template->change_mode, "noop", "restart", "rollout"))
        return;
    if (nm_streq(template->change_mode, "signal")) {
        if (nm_empty(template->change_signal))
            faults_add(faults, "Must specify signal value when change mode is signal");
        if (template->envvars)
            faults_add(faults, "cannot use signals with env var templates");
    } else if (nm_streq(template->change_mode, "script")) {
        if (!template->change_script)
            faults_add(
                faults,
                "must specify change script configuration value when change mode is "
                "script");
        else if (nm_empty(template->change_script->command))
            faults_add(faults,
                       "must specify script path value when change mode is script");
    } else {
        faults_add(faults,
                   "Invalid change mode. Must be one of the following: noop, signal, "
                   "script, restart");
    }
}

static void template_perms_validate(const char *perms, struct validation_faults *faults)
{
    bool digits = !perms[strspn(perms, "01234567")];

    if (digits && strtoul(perms, NULL, 8) <= 07777)
        return;
    faults_add(faults, "Failed to parse %s as octal: strconv.ParseUint: parsing %s: %s",
               nm_quoted(faults->arena, perms), nm_quoted(faults->arena, perms),
               digits ? "value out of range" : "invalid syntax");
}

void template_validate(const struct nm_template *template,
                       struct validation_faults *faults)
{
    if (nm_empty(template->source_path) && nm_empty(template->embedded_tmpl))
        faults_add(faults, "Must specify a source path or have an embedded template");
    if (nm_empty(template->dest_path))
        faults_add(faults, "Must specify a destination for the template");
    if (path_escapes(template->dest_path, TASK_DEPTH))
        faults_add(faults, "destination escapes allocation directory");
    template_change_validate(template, faults);
    if (template->splay.ns < 0)
        faults_add(faults, "Must specify positive splay value");
    template_perms_validate(template->perms, faults);
    if (template->wait && NM_HAS(nm_wait_config, template->wait, max) &&
        template->wait->min.ns > template->wait->max.ns)
        faults_add(faults, "wait min %s is greater than max %s",
                   duration_text(faults->arena, template->wait->min),
                   duration_text(faults->arena, template->wait->max));
}

/* ---- identities and secrets -------------------------------------------------------- */
void workload_identity_validate(const struct nm_workload_identity *identity,
                                struct validation_faults *faults)
{
    bool standard = nm_empty(identity->name) || nm_streq(identity->name, "default");

    if (!nm_empty(identity->name) && !jobspec_name_is_valid(identity->name, "-_"))
        faults_add(faults, "invalid name %s. Must match regex ^[a-zA-Z0-9-_]{1,128}$",
                   nm_quoted(faults->arena, identity->name));
    for (uint32_t i = 0; i < identity->audience.n; i++)
        if (nm_empty(identity->audience.v[i]))
            faults_add(faults, "an empty string is an invalid audience (%u)", i + 1);
    if (ONE_OF(identity->change_mode, "", "noop", "restart")) {
        if (!nm_empty(identity->change_signal))
            faults_add(faults,
                       "can only use change_signal=%s with change_mode=\"signal\"",
                       nm_quoted(faults->arena, identity->change_signal));
    } else if (!nm_streq(identity->change_mode, "signal")) {
        faults_add(faults, "invalid change_mode: %s", identity->change_mode);
    } else if (nm_empty(identity->change_signal)) {
        faults_add(faults,
                   "change_signal must be specified when using change_mode=\"signal\"");
    }
    if (identity->ttl.ns > 0 && standard)
        faults_add(faults, "ttl for default identity not yet supported");
    if (identity->ttl.ns < 0)
        faults_add(faults, "ttl must be >= 0");
    if (!nm_empty(identity->filepath) && !identity->file)
        faults_add(faults, "file parameter must be true in order to specify filepath");
    certificate_identity_validate(identity, faults);
}

static void secret_validate(const struct nm_secret *secret,
                            struct validation_faults *faults)
{
    bool built_in = jobspec_secret_provider_is_built_in(secret->provider);

    if (nm_empty(secret->name))
        faults_add(faults, "secret name cannot be empty");
    if (!jobspec_name_is_valid(secret->name, "_"))
        faults_add(faults, "secret name must match regex ^[a-zA-Z0-9_]{1,128}$");
    if (nm_empty(secret->provider))
        faults_add(faults, "secret provider cannot be empty");
    if (nm_empty(secret->path))
        faults_add(faults, "secret path cannot be empty");
    if (built_in && secret->env.n)
        faults_add(faults, "%s provider cannot use the env block", secret->provider);
    if (!built_in && secret->config)
        faults_add(faults, "custom plugin provider %s cannot use the config block",
                   secret->provider);
}

static void secrets_validate(const struct nm_task *task, struct validation_faults *faults)
{
    struct nm_places names = { 0 };

    for (uint32_t i = 0; i < task->secrets.n; i++) {
        const struct nm_secret *secret = NM_AT(nm_secret, task->secrets, i);
        struct validation_faults inner = { .arena = faults->arena,
                                           .admission = faults->admission };
        if (nm_places_put(&names, secret->name, i) != i)
            faults_add(faults, "Duplicate secret %s found",
                       nm_quoted(faults->arena, secret->name));
        secret_validate(secret, &inner);
        faults_add_list_with_prefix(faults, &inner, "Secret %s is invalid: ",
                                    nm_quoted(faults->arena, secret->name));
        if (nm_streq(secret->provider, "vault") && !task->vault)
            faults_add(faults, "Secret %s has provider \"vault\" but no vault block",
                       nm_quoted(faults->arena, secret->name));
    }
    nm_places_done(&names);
}

static void vault_validate(const struct nm_vault *vault, struct validation_faults *faults)
{
    if (nm_streq(vault->change_mode, "signal")) {
        if (nm_empty(vault->change_signal))
            faults_add(faults,
                       "Signal must be specified when using change mode \"signal\"");
    } else if (!ONE_OF(vault->change_mode, "noop", "restart")) {
        faults_add(faults, "Unknown change mode %s",
                   nm_quoted(faults->arena, vault->change_mode));
    }
}

/* ---- mounts, plugins, actions ------------------------------------------------------ */
static void mount_validate(const struct nm_volume_mount *mount,
                           struct validation_faults *faults)
{
    if (nm_empty(mount->volume))
        faults_add(faults, "volume mount references an empty volume");
    if (!ONE_OF(mount->propagation_mode, "", "private", "host-to-task", "bidirectional"))
        faults_add(faults, "volume mount has an invalid propagation mode: \"%s\"",
                   mount->propagation_mode);
    if (!ONE_OF(mount->se_linux_label, "", "z", "Z"))
        faults_add(faults, "volume mount has an invalid SELinux label: \"%s\"",
                   mount->se_linux_label);
}

static void mounts_validate(const struct nm_task_group *tg, const struct nm_task *task,
                            struct validation_faults *faults)
{
    for (uint32_t i = 0; i < task->volume_mounts.n; i++) {
        const struct nm_volume_mount *mount =
            NM_AT(nm_volume_mount, task->volume_mounts, i);
        struct validation_faults inner = { .arena = faults->arena,
                                           .admission = faults->admission };

        if (!nm_dict_get(&tg->volumes, mount->volume))
            faults_add(faults, "Volume Mount (%u) references undefined volume %s", i,
                       mount->volume);
        mount_validate(mount, &inner);
        if (inner.v.n)
            faults_add(faults, "Volume Mount (%u) is invalid: \"%s\"", i,
                       nm_multierror(faults->arena, &inner.v));
    }
}

static void csi_plugin_validate(const struct nm_task_csi_plugin_config *config,
                                struct validation_faults *faults)
{
    size_t n = strlen(config->mount_dir);

    if (nm_empty(config->id))
        faults_add(faults, "CSIPluginConfig must have a non-empty PluginID");
    if (!ONE_OF(config->type, "node", "controller", "monolith"))
        faults_add(faults,
                   "CSIPluginConfig PluginType must be one of 'node', 'controller', or "
                   "'monolith', got: \"%s\"",
                   config->type);
    if (n && !strncmp(config->stage_publish_base_dir, config->mount_dir, n) &&
        (config->mount_dir[n - 1] == '/' || config->stage_publish_base_dir[n] == '/' ||
         !config->stage_publish_base_dir[n]) &&
        !nm_streq(config->type, "controller"))
        faults_add(faults,
                   "CSIPluginConfig StagePublishBaseDir must not be a subdirectory of "
                   "MountDir, got: "
                   "StagePublishBaseDir=\"%s\" MountDir=\"%s\"",
                   config->stage_publish_base_dir, config->mount_dir);
}

/* maximum number of services that one error message lists; Nomad lists all */
enum { NAMES_LISTED_MAX = 100 };

static void proxy_task_validate(const struct validation_scope *in,
                                const struct nm_task *task,
                                struct validation_faults *faults)
{
    const char *name = task->kind + strlen("connect-proxy:");
    struct nm_buf names = { 0 };
    uint32_t listed = 0;

    assert(
        nm_has_prefix(task->kind, "connect-proxy:")); /* so `name` points into the text */
    if (task->services.n)
        faults_add(faults, "Connect proxy task must not have a service block");
    if (task->leader)
        faults_add(faults, "Connect proxy task must not have leader set");
    if (nm_places_get(&in->proxied, name) != NM_NOWHERE)
        return;
    for (uint32_t i = 0; i < in->tg->services.n && listed < NAMES_LISTED_MAX; i++) {
        const struct nm_service *service = NM_AT(nm_service, in->tg->services, i);
        if (service->connect && service->connect->sidecar_service)
            nm_buf_printf(&names, "%s%s", listed++ ? ", " : "", service->name);
    }
    if (!listed)
        faults_add(faults, "No Connect services in task group with Connect proxy (%s)",
                   nm_quoted(faults->arena, name));
    else
        faults_add(
            faults,
            "Connect proxy service name (%s) not found in Connect services from task "
            "group: [%s]",
            nm_quoted(faults->arena, name), nm_buf_cstr(&names));
    nm_buf_done(&names);
}

static void lifecycle_validate(const struct nm_task_lifecycle_config *config,
                               struct validation_faults *faults)
{
    if (!config)
        return;
    if (nm_empty(config->hook))
        faults_add(faults, "Lifecycle validation failed: no lifecycle hook provided");
    else if (!ONE_OF(config->hook, "prestart", "poststart", "poststop"))
        faults_add(faults, "Lifecycle validation failed: invalid hook: %s", config->hook);
}

/* ---- the task ---------------------------------------------------------------------- */
static void task_times_validate(const struct validation_scope *in,
                                const struct nm_task *task,
                                struct validation_faults *faults)
{
    const struct nm_update_strategy *strategy = in->tg->update;

    if (task->kill_timeout.ns < 0)
        faults_add(faults, "KillTimeout must be a positive value");
    else if (jobspec_is(in->job, "service") && strategy &&
             strategy->progress_deadline.ns > 0 &&
             task->kill_timeout.ns > strategy->progress_deadline.ns)
        faults_add(faults,
                   "KillTimout (%s) longer than the group's ProgressDeadline (%s)",
                   duration_text(faults->arena, task->kill_timeout),
                   duration_text(faults->arena, strategy->progress_deadline));
    if (task->shutdown_delay.ns < 0)
        faults_add(faults, "ShutdownDelay must be a positive value");
}

static void task_placement_validate(const struct nm_job *job, const struct nm_task *task,
                                    struct validation_faults *faults)
{
    for (uint32_t i = 0; i < task->constraints.n; i++) {
        const struct nm_constraint *constraint =
            NM_AT(nm_constraint, task->constraints, i);
        struct validation_faults inner = { .arena = faults->arena,
                                           .admission = faults->admission };
        constraint_validate(constraint, &inner);
        faults_add_list_with_prefix(faults, &inner,
                                    "Constraint %u validation failed: ", i + 1);
        if (ONE_OF(constraint->operand, "distinct_hosts", "distinct_property"))
            faults_add(faults, "Constraint %u has disallowed Operand at task level: %s",
                       i + 1, constraint->operand);
    }
    if (!jobspec_is(job, "system"))
        affinities_validate(&task->affinities, faults);
    else if (task->affinities.v)
        faults_add(faults, "System jobs may not have an affinity block");
}

static void task_files_validate(const struct nm_task *task,
                                struct validation_faults *faults)
{
    struct nm_places places = { 0 };
    struct validation_faults inner = { .arena = faults->arena,
                                       .admission = faults->admission };

    for (uint32_t i = 0; i < task->artifacts.n; i++) {
        inner.v = (nomad_strings){ 0 };
        artifact_validate(NM_AT(nm_task_artifact, task->artifacts, i), &inner);
        faults_add_list_with_prefix(faults, &inner,
                                    "Artifact %u validation failed: ", i + 1);
    }
    inner.v = (nomad_strings){ 0 };
    if (task->vault)
        vault_validate(task->vault, &inner);
    faults_add_list_with_prefix(faults, &inner, "Vault validation failed: ");
    for (uint32_t i = 0; i < task->templates.n; i++) {
        uint32_t other =
            nm_places_put(&places, NM_AT(nm_template, task->templates, i)->dest_path, i);
        assert(other <= i);
        inner.v = (nomad_strings){ 0 };
        template_validate(NM_AT(nm_template, task->templates, i), &inner);
        faults_add_list_with_prefix(faults, &inner,
                                    "Template %u validation failed: ", i + 1);
        if (other < i)
            faults_add(faults, "Template %u has same destination as %u", i + 1,
                       other + 1);
    }
    nm_places_done(&places);
}

static void actions_and_identities_validate(const struct nm_task *task,
                                            struct validation_faults *faults)
{
    struct nm_places names = { 0 };
    struct validation_faults inner = { .arena = faults->arena,
                                       .admission = faults->admission };

    for (uint32_t i = 0; i < task->actions.n; i++) {
        const struct nm_action *action = NM_AT(nm_action, task->actions, i);
        if (nm_places_put(&names, action->name, i) != i)
            faults_add(faults, "Action %s defined multiple times", action->name);
        inner.v = (nomad_strings){ 0 };
        if (!action_name_is_valid(action->name))
            faults_add(&inner, "invalid name '%s'", action->name);
        if (nm_empty(action->command))
            faults_add(&inner, "command cannot be empty");
        faults_add_list_with_prefix(faults, &inner,
                                    "Action %s validation failed: ", action->name);
    }
    nm_places_done(&names);
    for (uint32_t i = 0; i < task->identities.n; i++)
        if (nm_streq(NM_AT(nm_workload_identity, task->identities, i)->name, "default")) {
            faults_add(faults, "Duplicate default identities found");
            break;
        }
    inner.v = (nomad_strings){ 0 };
    if (task->identity)
        workload_identity_validate(task->identity, &inner);
    faults_add_list_with_prefix(
        faults, &inner, "Identity %s is invalid: ",
        nm_quoted(faults->arena, task->identity ? task->identity->name : ""));
    for (uint32_t i = 0; i < task->identities.n; i++) {
        const struct nm_workload_identity *identity =
            NM_AT(nm_workload_identity, task->identities, i);
        inner.v = (nomad_strings){ 0 };
        workload_identity_validate(identity, &inner);
        faults_add_list_with_prefix(faults, &inner, "Identity %s is invalid: ",
                                    nm_quoted(faults->arena, identity->name));
    }
}

static void task_name_validate(const struct nm_task *task,
                               struct validation_faults *faults)
{
    if (nm_empty(task->name))
        faults_add(faults, "Missing task name");
    /* The task name also names a subdirectory of the allocation directory. */
    if (strpbrk(task->name, "/\\"))
        faults_add(faults, "Task name cannot include slashes");
    else if (ONE_OF(task->name, "alloc", ".", ".."))
        faults_add(faults, "Task cannot be named %s",
                   nm_quoted(faults->arena, task->name));
    else if (task->name[0] == '.')
        faults_add(faults,
                   "Task name cannot begin with a dot: clients use such names for "
                   "their own files");
    if (strlen(task->name) > TASK_NAME_BYTES_MAX)
        faults_add(faults, "Task name has %zu bytes, but the limit is %d: shorten it",
                   strlen(task->name), TASK_NAME_BYTES_MAX);
    if (nm_empty(task->driver))
        faults_add(faults, "Missing task driver");
}

void task_validate(const struct validation_scope *in, const struct nm_task *task,
                   struct validation_faults *faults)
{
    struct validation_faults inner = { .arena = faults->arena,
                                       .admission = faults->admission };

    task_name_validate(task, faults);
    task_times_validate(in, task, faults);
    if (task->resources)
        resources_validate(task->resources, &inner);
    faults_add_list(faults, &inner);
    inner.v = (nomad_strings){ 0 };
    if (task->log_config)
        task_logs_validate(task->log_config, in->tg->ephemeral_disk, &inner);
    faults_add_list(faults, &inner);
    task_placement_validate(in->job, task, faults);
    inner.v = (nomad_strings){ 0 };
    task_services_validate(in, task, &inner);
    faults_add_list(faults, &inner);
    task_files_validate(task, faults);
    task_rollout_validate(in, task, faults);
    if (task->dispatch_payload && path_escapes(task->dispatch_payload->file, LOCAL_DEPTH))
        faults_add(faults,
                   "Dispatch Payload validation failed: destination escapes allocation "
                   "directory");
    lifecycle_validate(task->lifecycle, faults);
    if (nm_has_prefix(task->kind, "connect-proxy:"))
        proxy_task_validate(in, task, faults);
    mounts_validate(in->tg, task, faults);
    if (task->csi_plugin_config)
        csi_plugin_validate(task->csi_plugin_config, faults);
    actions_and_identities_validate(task, faults);
    task_certificates_validate(in->tg, task, faults);
    secrets_validate(task, faults);
}

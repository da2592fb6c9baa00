/* SPDX-License-Identifier: Apache-2.0 */
/* Compares the versions of runc and of the engine's Go with their repaired releases. A
 * distribution can add the repairs to an older version, so the operator can exempt all
 * namespaces. Other runtimes than runc and crun have no minimum. An engine that does not
 * confine root counts as an old one. */
#include "runtime.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>

#include "common/cloud/node_rights.h"
#include "common/text/json.h"

#define VERSION_SIZE 41

extern const struct nomad_plugin nomad_plugin;

/* The first repaired releases are 1.2.8, 1.3.3 and 1.4.0-rc.3. Returns false for a
 * version in an unknown format. */
static bool runc_version_is_old(const char *version)
{
    unsigned major, minor, patch, candidate;

    if (sscanf(version, "1.4.0%*[-~]r%*[c.]%4u", &candidate) == 1)
        return candidate < 3;
    if (sscanf(version, "%4u.%4u.%4u", &major, &minor, &patch) != 3)
        return false;
    if (major != 1)
        return major < 1;
    return minor < 2 || (minor == 2 && patch < 8) || (minor == 3 && patch < 3);
}

/* The first releases with the repair for go.dev/issue/52745 are 1.21.11 and 1.22.4.
 * Returns false for a version in an unknown format. */
static bool go_version_is_old(const char *version)
{
    unsigned minor, patch = 0;

    if (sscanf(version, "go1.%4u.%4u", &minor, &patch) < 1)
        return false;
    return minor < 21 || (minor == 21 && patch < 11) || (minor == 22 && patch < 4);
}

/* Adds a sentence, unless the text already has it. */
static void defects_add(struct runtime_defects *defects, const char *sentence)
{
    size_t length = strlen(defects->text);

    if (!strstr(defects->text, sentence))
        snprintf(defects->text + length, sizeof defects->text - length, "%s%s",
                 length ? ". " : "", sentence);
}

/* `version` is "" if the engine does not report it. */
static void runc_inspect(const char *version, struct runtime_defects *defects)
{
    char word[VERSION_SIZE], sentence[256];

    if (sscanf(version, "%40s", word) != 1) {
        defects_add(defects, "The engine does not report the version of runc; install a "
                             "current runc and engine, and restart the engine");
    } else if (runc_version_is_old(word)) {
        snprintf(sentence, sizeof sentence,
                 "runc %s does not isolate untrusted jobs, unless your distribution has "
                 "repaired CVE-2025-31133, CVE-2025-52565 and CVE-2025-52881 in it; "
                 "install a current runc (repaired in 1.2.8, 1.3.3 and 1.4.0)",
                 word);
        defects_add(defects, sentence);
    }
}

static void go_inspect(const char *version, struct runtime_defects *defects)
{
    char word[VERSION_SIZE], sentence[256];

    if (sscanf(version, "%40s", word) != 1 || !go_version_is_old(word))
        return;
    snprintf(sentence, sizeof sentence,
             "The engine was built with %s, which is too old for untrusted jobs; install "
             "an engine built with a current Go (at least 1.21.11 or 1.22.4)",
             word);
    defects_add(defects, sentence);
}

/* Returns true if the engine reports a security feature, which has two names. */
static bool engine_has_feature(const json_t *info, const char *of_docker,
                               const char *of_podman)
{
    const json_t *security = json_object_get(json_object_get(info, "host"), "security");
    const json_t *option;
    size_t i;

    json_array_foreach (json_object_get(info, "SecurityOptions"), i, option)
        if (json_is_string(option) &&
            !strncmp(json_string_value(option), of_docker, strlen(of_docker)))
            return true;
    return json_is_true(json_object_get(security, of_podman));
}

static bool engine_has_security_module(const json_t *info)
{
    return engine_has_feature(info, "name=apparmor", "apparmorEnabled") ||
           engine_has_feature(info, "name=selinux", "selinuxEnabled");
}

/* Before 1.25.1, crun sets the profile of a further process through the /proc of the
 * container, which is read-only for untrusted jobs. */
static void crun_inspect(const char *version, const json_t *info,
                         struct runtime_defects *defects)
{
    unsigned major, minor, patch = 0;

    if (sscanf(version, "%4u.%4u.%4u", &major, &minor, &patch) >= 2 &&
        (major < 1 || (major == 1 && (minor < 25 || (minor == 25 && !patch)))) &&
        engine_has_security_module(info))
        defects_add(defects, "This crun cannot run commands or script checks in confined "
                             "containers; install crun 1.25.1 or later, or use runc");
}

/* Returns the version of a component of Docker, or "". Only the default runtime is a
 * component. Docker runs it with --version for each request. */
static const char *component_find_version(const json_t *version, const char *name)
{
    const json_t *part;
    size_t i;

    json_array_foreach (json_object_get(version, "Components"), i, part)
        if (!strcmp(json_text(part, "Name"), name))
            return json_text(part, "Version");
    return "";
}

/* Docker 25 and later report the "features" of each runtime, as read at their own start.
 * They identify runc under any name, also behind a wrapper such as that of NVIDIA. */
static void docker_runtime_inspect(const json_t *version, const json_t *info,
                                   const char *name, struct runtime_defects *defects)
{
    const json_t *runtime = json_object_get(json_object_get(info, "Runtimes"), name);
    json_t *features = json_loads(json_text(json_object_get(runtime, "status"),
                                            "org.opencontainers.runtime-spec.features"),
                                  0, NULL);
    const char *at_start = json_text(json_object_get(features, "annotations"),
                                     "org.opencontainers.runc.version");
    const char *found = component_find_version(version, name);
    bool is_stock = !strcmp(name, "runc") || !strcmp(name, "io.containerd.runc.v2") ||
                    !strcmp(name, "nvidia");

    if (!*found)
        found = at_start;
    if (!*found) /* The stock names normally stand for one program. */
        found = component_find_version(version, "runc");
    if (features ? *at_start != '\0' : is_stock)
        runc_inspect(found, defects);
    json_decref(features);
}

void runtime_inspect_docker(const json_t *version, const json_t *info,
                            const char *selected, struct runtime_defects *defects)
{
    /* Helper containers with the image of the job can have the default runtime. */
    docker_runtime_inspect(version, info, json_text(info, "DefaultRuntime"), defects);
    if (*selected)
        docker_runtime_inspect(version, info, selected, defects);
    crun_inspect(component_find_version(version, "crun"), info, defects);
    go_inspect(json_text(version, "GoVersion"), defects);
}

void runtime_inspect_podman(const json_t *info, struct runtime_defects *defects)
{
    static const char prefix[] = "runc version ", crun_prefix[] = "crun version ";
    const json_t *runtime = json_object_get(json_object_get(info, "host"), "ociRuntime");
    /* Podman returns all lines of the option --version. A wrapper prints its own first.
     */
    const char *line = strstr(json_text(runtime, "version"), prefix);

    if (line)
        runc_inspect(line + strlen(prefix), defects);
    line = strstr(json_text(runtime, "version"), crun_prefix);
    if (line)
        crun_inspect(line + strlen(crun_prefix), info, defects);
    go_inspect(json_text(json_object_get(info, "version"), "GoVersion"), defects);
}

/* Runtimes can leave the node's /dev/null as the input of a container that has mounts in
 * its /dev. Links in the image can hide the target of such a mount from the driver. */
bool runtime_null_is_read_only(void)
{
    struct statvfs mount;

    return statvfs("/dev/null", &mount) == 0 && (mount.f_flag & ST_RDONLY);
}

/* Root owns /dev/null and the kernel's files in /proc, and needs no capability to change
 * them. */
void runtime_inspect_confinement(const json_t *info, bool null_is_read_only,
                                 struct runtime_defects *defects)
{
    const json_t *of_podman = json_object_get(json_object_get(info, "host"), "security");

    /* A job of Podman chooses its own userns. */
    if (engine_has_feature(info, "name=rootless", "rootless") ||
        engine_has_feature(info, "name=userns", ""))
        return;
    /* The text omits userns-remap, with which no container joins a group's network. */
    if (!engine_has_security_module(info))
        defects_add(defects,
                    "The engine does not confine root in containers; enable "
                    "AppArmor or SELinux, or accept the risk with allow_unconfined");
    /* The driver cannot give Podman's own mounts a read-only source. */
    else if (json_is_true(json_object_get(of_podman, "apparmorEnabled")) &&
             !json_is_true(json_object_get(of_podman, "selinuxEnabled")))
        defects_add(defects,
                    "AppArmor does not confine root in containers of Podman; use "
                    "SELinux, or accept the risk with allow_unconfined");
    if (!null_is_read_only)
        defects_add(defects, "Containers can change the node's /dev/null; run "
                             "\"mount --bind -o ro /dev/null /dev/null\" at each boot");
}

bool runtime_task_is_exempt(const struct nomad_task *task, const nomad_strings *listed,
                            bool hardened, bool is_privileged)
{
    /* A privileged job can become root on the node with each engine. */
    return namespace_is_granted(listed, hardened, task->ns) ||
           (is_privileged && !listed->v);
}

int runtime_refuse_if_old(struct nomad_task *task, const struct runtime_defects *defects)
{
    if (!*defects->text)
        return 0;
    return nomad_fail(task, -EPERM,
                      "upgrade the container engine of this node, or, if you trust the "
                      "jobs of \"%s\", list this and all other trusted namespaces in "
                      "old_runtime_namespaces of the agent's plugin \"%s\": %s",
                      task->ns, nomad_plugin.name, defects->text);
}

void runtime_report_namespaces(const nomad_strings *listed,
                               const nomad_strings *privileged,
                               struct nomad_fingerprint *out)
{
    const nomad_strings *names = listed->v || !privileged ? listed : privileged;
    char key[128], *text = NULL;
    size_t size;
    FILE *stream;

    for (uint32_t i = 0; i < names->n; i++)
        if (!strcmp(names->v[i], "*"))
            return;
    stream = open_memstream(&text, &size);
    if (!stream)
        return;
    if (!listed->v)
        fputs("default", stream);
    for (uint32_t i = 0; i < names->n; i++)
        if (listed->v || strcmp(names->v[i], "default"))
            fprintf(stream, "%s%s", i || !listed->v ? "," : "", names->v[i]);
    snprintf(key, sizeof key, "driver.%s.old_runtime_namespaces", nomad_plugin.name);
    if (fclose(stream) == 0)
        out->set(out->ref, key, text);
    free(text);
}

bool runtime_report_if_old(struct nomad_instance *instance, const nomad_strings *listed,
                           const struct runtime_defects *defects,
                           struct runtime_defects *logged, struct nomad_fingerprint *out)
{
    bool is_new = strcmp(defects->text, logged->text) != 0;
    char description[sizeof defects->text + 80];

    *logged = *defects;
    if (!*defects->text)
        return false;
    snprintf(description, sizeof description,
             "%s. Only jobs of old_runtime_namespaces can start containers",
             defects->text);
    if (is_new)
        nomad_warn(instance, "%s", description);
    out->health(out->ref, listed->v && !listed->n ? NOMAD_UNHEALTHY : NOMAD_HEALTHY,
                description);
    return true;
}

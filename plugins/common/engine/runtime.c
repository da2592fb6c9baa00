/* SPDX-License-Identifier: Apache-2.0 */
/* Compares the versions of runc and of the engine's Go with their repaired releases. A
 * distribution can add the repairs to an older version, so the result is only a warning.
 */
#include "runtime.h"

#include <stdio.h>
#include <string.h>

#include "common/text/json.h"

/* Returns the version of the default runtime, or "" if the runtime is not runc. */
static const char *runc_find_version(const json_t *answer)
{
    static const char prefix[] = "runc version ";
    const json_t *host = json_object_get(answer, "host"), *part;
    const char *output = json_text(json_object_get(host, "ociRuntime"), "version");
    size_t i;

    /* Docker lists only the default runtime. */
    json_array_foreach (json_object_get(answer, "Components"), i, part)
        if (!strcmp(json_text(part, "Name"), "runc"))
            return json_text(part, "Version");
    /* Podman returns all lines of the runtime's option --version. */
    return strncmp(output, prefix, strlen(prefix)) ? "" : output + strlen(prefix);
}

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

/* Returns the version of Go with which the engine was built, or "". */
static const char *go_find_version(const json_t *answer)
{
    const json_t *of_podman = json_object_get(answer, "version");

    return json_text(of_podman ? of_podman : answer, "GoVersion");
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

bool runtime_report_if_old(struct nomad_instance *instance, const json_t *answer,
                           bool *has_warned, struct nomad_fingerprint *out)
{
    char warning[512] = "", word[41];
    size_t length;

    if (sscanf(runc_find_version(answer), "%40s", word) == 1 && runc_version_is_old(word))
        snprintf(warning, sizeof warning,
                 "runc %s does not isolate untrusted jobs, unless your distribution has "
                 "repaired CVE-2025-31133, CVE-2025-52565 and CVE-2025-52881 in it; "
                 "install a current runc (repaired in 1.2.8, 1.3.3 and 1.4.0)",
                 word);
    length = strlen(warning);
    if (sscanf(go_find_version(answer), "%40s", word) == 1 && go_version_is_old(word))
        snprintf(warning + length, sizeof warning - length,
                 "%sThe engine was built with %s, which is too old for untrusted jobs; "
                 "install an engine built with a current Go (at least 1.21.11 or 1.22.4)",
                 length ? ". " : "", word);
    if (!*warning)
        return false;
    if (!*has_warned)
        nomad_warn(instance, "%s", warning);
    *has_warned = true;
    out->health(out->ref, NOMAD_HEALTHY, warning);
    return true;
}

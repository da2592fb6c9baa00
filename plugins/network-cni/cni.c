/* SPDX-License-Identifier: Apache-2.0 */
/* Serves the modes "cni/NAME" (Container Network Interface): finds the operator's
 * networks, and chooses the arguments for their programs.
 *
 * The programs need root, so the launcher runs them. It trusts neither the agent nor this
 * plugin, and reads the configuration again. */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/text/json.h"
#include "nomad/network.h"

#define CONFIG_BYTES_MAX 65536
#define PROBLEM_SIZE 1024
#define IDENTITY_ARGUMENTS 5

/* Returns the content of a file, or NULL with the reason in `problem`. */
static json_t *config_read(const char *path, char problem[PROBLEM_SIZE])
{
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    json_t *config = NULL;
    json_error_t error;
    struct stat status;

    if (fd < 0 || fstat(fd, &status) < 0)
        snprintf(problem, PROBLEM_SIZE, "cannot be read: %s", strerror(errno));
    else if (!S_ISREG(status.st_mode))
        strcpy(problem, "is not a file");
    else if (status.st_size > CONFIG_BYTES_MAX)
        strcpy(problem, "is larger than 64 KiB");
    else if (!(config =
                   json_loadfd(fd, JSON_DECODE_ANY | JSON_DECODE_INT_AS_REAL, &error)))
        snprintf(problem, PROBLEM_SIZE, "is not JSON: line %d: %s", error.line,
                 error.text);
    if (fd >= 0)
        close(fd);
    return config;
}

static bool program_exists(const char *folders, const char *name)
{
    while (*folders && !strchr(name, '/')) {
        int length = (int)strcspn(folders, ":");
        char path[PATH_MAX];

        snprintf(path, sizeof path, "%.*s/%s", length, folders, name);
        if (access(path, X_OK) == 0)
            return true;
        folders += length + (folders[length] == ':');
    }
    return false;
}

static void config_check(const json_t *config, const char *folders,
                         char problem[PROBLEM_SIZE])
{
    const json_t *plugins = json_object_get(config, "plugins");
    /* The older format describes a single program. */
    size_t count = plugins ? json_array_size(plugins) : 1;

    if (!*json_text(config, "name"))
        strcpy(problem, "contains no \"name\"");
    else if (!count)
        strcpy(problem, "contains no list \"plugins\"");
    for (size_t i = 0; i < count && !*problem; i++) {
        const char *type =
            json_text(plugins ? json_array_get(plugins, i) : config, "type");

        if (!*type)
            strcpy(problem, "contains a plugin without a \"type\"");
        else if (!program_exists(folders, type))
            snprintf(problem, PROBLEM_SIZE,
                     "needs the program '%s', which is not in client.cni_path (%s)", type,
                     folders);
    }
}

static void config_report(const struct nomad_network_folders *folders, const char *file,
                          const struct nomad_network_list *list)
{
    char path[PATH_MAX], stem[NAME_MAX + 1], problem[PROBLEM_SIZE] = "";
    const char *name;
    json_t *config;

    snprintf(path, sizeof path, "%s/%s", folders->configs, file);
    snprintf(stem, sizeof stem, "%.*s", (int)(strrchr(file, '.') - file), file);
    config = config_read(path, problem);
    if (config)
        config_check(config, folders->programs, problem);
    name = json_text(config, "name");
    list->add(list->ref, *name ? name : stem, file, *problem ? problem : NULL);
    json_decref(config);
}

static int file_is_config(const struct dirent *file)
{
    const char *ending = strrchr(file->d_name, '.');

    return ending && (!strcmp(ending, ".conflist") || !strcmp(ending, ".conf") ||
                      !strcmp(ending, ".json"));
}

static int cni_list(struct nomad_instance *instance,
                    const struct nomad_network_folders *folders,
                    const struct nomad_network_list *list)
{
    struct dirent **files = NULL;
    int count = scandir(folders->configs, &files, file_is_config, alphasort);

    (void)instance;
    for (int i = 0; i < count; i++) {
        config_report(folders, files[i]->d_name, list);
        free(files[i]);
    }
    free(files);
    return 0;
}

static int cni_connect(struct nomad_instance *instance,
                       const struct nomad_network_request *request,
                       const struct nomad_network_result *result)
{
    /* The programs learn the identity of the allocation from these arguments. */
    const struct {
        const char *name, *value;
    } identity[IDENTITY_ARGUMENTS] = {
        { "NOMAD_REGION", request->region },     { "NOMAD_NAMESPACE", request->ns },
        { "NOMAD_JOB_ID", request->job_id },     { "NOMAD_GROUP_NAME", request->group },
        { "NOMAD_ALLOC_ID", request->alloc_id },
    };

    for (size_t i = 0; i < IDENTITY_ARGUMENTS; i++)
        if (!strchr(identity[i].value, ';')) /* it separates the arguments */
            result->argument(result->ref, identity[i].name, identity[i].value);
    for (uint32_t i = 0; i < request->args.n; i++) {
        const char *name = request->args.k[i];
        bool is_reserved = strchr(name, '='); /* it would end the name earlier */

        for (size_t j = 0; j < IDENTITY_ARGUMENTS; j++)
            is_reserved |= !strcmp(name, identity[j].name);
        if (is_reserved)
            return nomad_fail(
                instance, -EINVAL,
                "a job cannot set the CNI argument '%s': remove it from cni { args }",
                name);
        result->argument(result->ref, name, request->args.v[i]);
    }
    result->delegate(result->ref, request->network);
    return 0;
}

static const struct nomad_network_provider provider = { .size = sizeof provider,
                                                        .list = cni_list,
                                                        .connect = cni_connect };
NOMAD_PLUGIN(NETWORK, "cni", "1.0.0", &provider);
NOMAD_FACT("uses", "launcher dry_run");
NOMAD_FACT("idle", "stop");

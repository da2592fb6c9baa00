/* SPDX-License-Identifier: Apache-2.0 */
#include "jobspec/fixed_names.h"

#include <fnmatch.h>

#include "base/text/strings.h"

const char jobspec_isolated_driver[] = "exec";
const char jobspec_unisolated_driver[] = "raw_exec";

bool jobspec_secret_provider_is_built_in(const char *provider)
{
    return nm_streq(provider, "nomad") || nm_streq(provider, "vault");
}

const char *jobspec_task_get_search_text(const struct nm_task *task,
                                         const char **ret_context)
{
    static const struct {
        const char *driver, *key, *context;
    } configs[] = {
        { "docker", "image", "images" },       { "exec", "command", "commands" },
        { "raw_exec", "command", "commands" }, { "java", "class", "classes" },
        { "qemu", "image_path", "images" },
    };

    if (!task->config || task->config->type != NM_MAP)
        return NULL;
    for (size_t i = 0; i < NM_COUNT(configs); i++) {
        if (nm_streq(configs[i].driver, task->driver)) {
            *ret_context = configs[i].context;
            return nm_value_get_str(task->config, configs[i].key, "");
        }
    }
    return NULL;
}

const char *jobspec_expand_source(struct nm_arena *arena, const char *source)
{
    /* The pattern `start` ends with the first colon or slash of a source. */
    static const struct {
        const char *start, *getter, *scheme;
    } forms[] = {
        { "git@*[:/]", "git::", "ssh" },
        { "github.com/", "git::", "https" },
        { "gitlab.com/", "git::", "https" },
        { "bitbucket.org/", "git::", "https" },
        { "s3*.amazonaws.com/", "s3::", "https" },
        { "*.s3*.amazonaws.com/", "s3::", "https" },
    };

    for (size_t i = 0; i < NM_COUNT(forms); i++) {
        const char *getter = forms[i].getter, *host = source, *path;
        size_t length;

        if (nm_has_prefix(host, getter))
            host += strlen(getter);
        length = strcspn(host, ":/?#");
        if (fnmatch(forms[i].start, nm_arena_strn(arena, host, length + 1), 0) != 0)
            continue;
        path = host + length + 1;
        return nm_arena_printf(arena, "%s%s://%.*s/%s", getter, forms[i].scheme,
                               (int)length, host, path + (*path == '/'));
    }
    return *source == '/' ? nm_arena_printf(arena, "file://%s", source) : source;
}

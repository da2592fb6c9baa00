/* SPDX-License-Identifier: Apache-2.0 */
/* Looks up the embedded files of the web page. embed.py generates their data. */
#include "ui/internal.h"

const struct ui_file *ui_file(const char *name)
{
    for (size_t i = 0; i < ui_files_n; i++)
        if (!strcmp(ui_files[i].name, name))
            return &ui_files[i];
    return NULL;
}

const struct ui_file *ui_document(const char *path)
{
    _cleanup_free_ char *name = nm_asprintf("%s.html", path);
    const struct ui_file *own = ui_file(name);

    return own ? own : ui_file("index.html");
}

const char *ui_version(void)
{
    return ui_files_version;
}

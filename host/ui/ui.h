/* SPDX-License-Identifier: Apache-2.0 */
/* ui: the page that people open in a browser, as files inside of the program.
 *
 * page/ has the sources: ES modules, one sheet of style, one document.  There is no step
 * between them and the browser but gzip: embed.py packs them when the program is built.
 * The agent serves them (agent/http/web_page.c); whatever the page shows it reads from
 * the HTTP API with the rights of its user, as any other client does. */
#ifndef NM_UI_H
#define NM_UI_H

#include "base/base.h"

struct ui_file {
    const char *name; /* "app.js"                                                  */
    const char *type; /* content type                                              */
    const char *etag; /* quoted                                                    */
    const unsigned char *gzip;
    size_t gzip_n, plain_n; /* bytes, packed and not                                   */
};

/* NULL: there is no such file. */
const struct ui_file *ui_file(const char *name);
/* Returns the document for a path below /ui/, never NULL. The documents differ only in
 * the modules that they preload. */
const struct ui_file *ui_document(const char *path);
/* Changes with every file; part of their addresses, so that a browser asks once. */
const char *ui_version(void);

#endif

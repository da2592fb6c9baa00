/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the embedded files of the web page, which embed.py generates. */
#ifndef UI_INTERNAL_H
#define UI_INTERNAL_H

#include "ui/ui.h"

extern const struct ui_file ui_files[];
extern const size_t ui_files_n;
extern const char ui_files_version[];

#endif

/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the warning that all commands share which sign certificates (tls.c). */
#ifndef CLI_TLS_H
#define CLI_TLS_H

#include "base/base.h"

/* Prints a warning if an authority in the chain of `cert` expires before `cert` does. */
void cli_warn_if_authority_ends_first(const struct nm_buf *cert, const struct nm_buf *ca);

#endif

/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the certificates of the authorities that this machine trusts. */
#ifndef NM_AUTHORITIES_H
#define NM_AUTHORITIES_H

#include "base/base.h"

/* Returns the path of the file with the certificate authorities that this machine trusts,
 * or NULL if it has none. `root` is "", or a folder that tests use as the root. */
const char *nm_authorities_find(const char *root);

/* Appends the certificates of all readable PEM files in a folder to `pem`. OpenSSL would
 * only read the file names that c_rehash creates. */
void nm_authorities_read_folder(const char *folder, struct nm_buf *pem);

#endif

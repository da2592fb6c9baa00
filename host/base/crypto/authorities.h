/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the certificates of the authorities that this machine trusts. */
#ifndef NM_AUTHORITIES_H
#define NM_AUTHORITIES_H

/* Returns the path of the file with the certificate authorities that this machine trusts,
 * or NULL if it has none. `root` is "", or a folder that tests use as the root. */
const char *nm_authorities_find(const char *root);

#endif

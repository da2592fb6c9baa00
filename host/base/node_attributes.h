/* SPDX-License-Identifier: Apache-2.0 */
/* Names attributes that a client reports for the scheduler. */
#ifndef BASE_NODE_ATTRIBUTES_H
#define BASE_NODE_ATTRIBUTES_H

/* Exists while the file system of alloc_dir has no space to start a task. */
#define NM_STORAGE_FULL "nomad.storage.full"

#endif

/* SPDX-License-Identifier: Apache-2.0 */
/* driver-qemu: runs tasks as virtual machines, each in a process of QEMU. */
#ifndef QEMU_H
#define QEMU_H

#include "nomad/driver.h"

#define QEMU_PATH_MAX 4096

/* The block plugin "qemu" of the agent. */
struct qemu_settings {
    nomad_strings image_paths, args_allowlist, emulators_allowlist;
    bool hardened;
    nomad_strings overcommit_namespaces;
};

/* image.c: returns the path of the image that a job names, with links resolved. The image
 * and its backing images must be in one of these folders; otherwise the call fails with
 * the reason. */
int image_find(struct nomad_task *task, const char *name, const nomad_strings *dirs,
               char path[QEMU_PATH_MAX]);
/* image.c: runs these checks for the call `prefetch`, unless the image is in the folder
 * of the allocation, which does not exist yet. */
int image_check_early(struct nomad_task *task, const char *name,
                      const nomad_strings *dirs);

/* kvm.c: returns NULL if KVM works, or else the reason why it does not. */
const char *kvm_missing(void);

#endif

/* SPDX-License-Identifier: Apache-2.0 */
/* The functions of metadata.c that held_ports.c also needs for its BPF programs. */
#ifndef NM_EXECUTOR_BPF_H
#define NM_EXECUTOR_BPF_H

#include <linux/bpf.h>

#include "base/base.h"

enum verdict { DROP, PASS };

/* Returns a descriptor of the program, or -errno. */
int bpf_program_load(const struct bpf_insn *instructions, uint32_t count, uint32_t type,
                     uint32_t hook, const char *name);
/* Attaches a program without flags: it replaces an earlier one atomically, and no child
 * group can override it. Takes over `loaded`, which is a descriptor or -errno. */
int bpf_program_attach(int loaded, uint32_t hook, const char *folder,
                       struct nm_error *reterr);
/* Reads the ID of this process's network namespace. It is 0 before Linux 5.14. */
int bpf_read_network_id(uint64_t *ret, struct nm_error *reterr);
/* Returns the folder where the machine can have control groups of version 2. */
const char *bpf_find_mount(void);

#endif

/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the replacements of replaced.tbl.h with the types of the real functions. */
#ifndef SIM_WORK_REPLACED_H
#define SIM_WORK_REPLACED_H

#include <openssl/evp.h>

#include "base/crypto/entropy.h"
#include "base/crypto/jws.h"
#include "client/allocation/download.h"
#include "client/network/providers.h"
#include "client/node/node.h"
#include "client/services/services.h"
#include "client/state/alloc_files.h"
#include "net/lane.h"
#include "plugin/config.h"
#include "plugin/facts.h"
#include "plugin/kinds/device.h"
#include "plugin/task_memory.h"
#include "rpc/find_node.h"
#include "server/server.h"

#include "world.h"

#define REPLACED(name) __wrap_##name
#define R(name) typeof(name) REPLACED(name);
#include "replaced.tbl.h"
#undef R

struct launcher {
    struct machine *machine;
};

#endif

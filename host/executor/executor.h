/* SPDX-License-Identifier: Apache-2.0 */
/* The public header of the module executor, whose program nomad-executor supervises one
 * task and outlives the agent. The launcher starts supervisors; the agent's plugin module
 * controls them. */
#ifndef EXECUTOR_EXECUTOR_H
#define EXECUTOR_EXECUTOR_H

#include "executor/control.h"
#include "executor/isolation/cgroup.h"
#include "executor/isolation/held_ports.h"
#include "executor/isolation/metadata.h"
#include "executor/isolation/root.h"
#include "executor/spec.h"
#include "executor/state.h"

#endif

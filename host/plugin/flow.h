/* SPDX-License-Identifier: Apache-2.0 */
/* Slows down the input and output of a command to the speed of their readers. */
#ifndef PLUGIN_FLOW_H
#define PLUGIN_FLOW_H

#include "plugin/plugin.h"

/* Stops or resumes the output. Output that the driver has sent is still delivered. */
void driver_exec_pause_output(struct driver_exec *exec, bool pause);
/* Sets the function that stops or resumes the source of the input. The function gets the
 * argument of the events, and can run inside driver_exec_input(). */
void driver_exec_on_input_pause(struct driver_exec *exec,
                                void (*fn)(bool pause, void *arg));

#endif

/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the wall clock and the monotonic clock of this machine. Impure: pure modules must
 * not use this header. */
#ifndef NM_CLOCK_H
#define NM_CLOCK_H

#include <stdint.h>

int64_t nm_now_ns(void);  /* wall clock, nanoseconds since the Unix epoch */
int64_t nm_mono_ns(void); /* CLOCK_MONOTONIC, nanoseconds */

#endif

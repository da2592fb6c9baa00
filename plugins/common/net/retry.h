/* SPDX-License-Identifier: Apache-2.0 */
/* Decides whether to retry an HTTP request to a busy service, and sleeps between the
 * attempts. */
#ifndef PLUGINS_RETRY_H
#define PLUGINS_RETRY_H

#include <stdint.h>
#include <time.h>

/* Returns true if a request with this HTTP status can succeed later without a change. */
static inline bool retry_is_useful(int64_t status)
{
    return status >= 500 || status == 429;
}

/* Sleeps before the next attempt. The pause doubles each time. `attempt` is 0 for the
 * pause after the first attempt. */
static inline void retry_sleep(int64_t first_ns, int attempt)
{
    int64_t ns = first_ns << attempt;

    nanosleep(&(struct timespec){ ns / 1000000000, ns % 1000000000 }, NULL);
}

#endif

/* SPDX-License-Identifier: Apache-2.0 */
/* Checks a task's user and groups against the operator's lists of denied IDs, written as
 * "0,100-199". */
#ifndef IDS_H
#define IDS_H

#include <stdint.h>

#include "nomad/driver.h"

/* Checks that both settings are lists of numbers and ranges, or empty. Returns 0, or
 * -EINVAL after nomad_fail. */
int ids_check_settings(struct nomad_instance *in, const char *denied_uids,
                       const char *denied_gids);
/* Checks that a task can run as this user: a name, uid:gid, or "" for the driver's
 * default user, which `own` names. Fails if the user is unknown, or if the user or one of
 * its groups is denied. ret_uid can be NULL. */
int ids_check(struct nomad_task *task, const char *user, const char *own,
              const char *denied_uids, const char *denied_gids, int64_t *ret_uid);
/* Runs ids_check() for the user of a task during the call `prefetch`. */
int ids_check_early(struct nomad_task *task, const char *own, const char *denied_uids,
                    const char *denied_gids, int64_t *ret_uid);

#endif

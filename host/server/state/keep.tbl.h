/* SPDX-License-Identifier: Apache-2.0 */
/* Lists how long the leader keeps finished objects, and how often it collects garbage, as
 * K(name, default). Each row is a member <name>_ns of struct server_retention. */
K(look, 5 * NM_MINUTE) /* time between two collections */
K(eval, NM_HOUR)       /* evaluations, with their allocations */
K(batch_eval, 24 * NM_HOUR)
K(job, 4 * NM_HOUR) /* dead jobs, with their evaluations */
K(deployment, NM_HOUR)
K(node, 24 * NM_HOUR)        /* nodes that are down */
K(token, NM_HOUR)            /* expired tokens */
K(key_look, 10 * NM_MINUTE)  /* time between two checks of the root keys */
K(key_active, 720 * NM_HOUR) /* time until a root key is replaced by a new one */
K(key_unused, NM_HOUR)       /* root keys that nothing uses any more */

/* SPDX-License-Identifier: Apache-2.0 */
/* All error codes that are not errno values: E(name, code, http status, text).
 *
 * Functions return 0 or a negative code: a negated errno value, or one of these, which
 * start at 4096, above every errno. The row's HTTP status is used if the failing function
 * set no status, and the row's text if it gave no message. The texts are Nomad's where
 * Nomad has one (measured on 2.0.5). */
E(NM_ENOLEADER,   4096, 500, "No cluster leader")
E(NM_EDENIED,     4097, 403, "Permission denied")
E(NM_ENOTFOUND,   4098, 404, "not found")
E(NM_ECONFLICT,   4099, 409, "conflict")
E(NM_EINVALID,    4100, 400, "invalid request")
E(NM_ENOREGION,   4101, 500, "No path to region")
E(NM_ENONODE,     4102, 404, "No path to node")
E(NM_ELIMIT,      4103, 429, "limit reached")
E(NM_ESHUTDOWN,   4104, 500, "shutting down")
E(NM_ETOOLARGE,   4105, 413, "request body too large")
E(NM_EMETHOD,     4106, 405, "Invalid method")
E(NM_ENOFEATURE,  4107, 501, "not implemented")
E(NM_ECORRUPT,    4108, 500, "stored data is damaged")
E(NM_EREMOTE,     4109, 500, "the remote side reported an error")
E(NM_EVALIDATION, 4110, 500, "validation failed")

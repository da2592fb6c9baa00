/* SPDX-License-Identifier: Apache-2.0 */
/* Messages between the agent and a plugin's worker: M(name, number). The
 * comment of each row has the form: content of the message -> content of the response.
 * The calls of the kinds have their own tables (kinds/table.h).
 *
 * A request has an ID that its sender chooses. It is answered exactly once, by REPLY or
 * FAILED with the same ID. INPUT, RESIZE and CANCEL go from the caller to the callee, and
 * OUTPUT in the other direction, all with the request's ID. A sender pauses while
 * PW_WINDOW bytes of its INPUT or OUTPUT are not confirmed. The INPUT of X_RUN is not
 * confirmed: the agent pauses its source instead. */

/* responses and streams */
M(REPLY,       1)  /* the result of the request, as its row says                     */
M(FAILED,      2)  /* pw_error                                                       */
M(INPUT,       3)  /* bytes; an empty message marks the end */
M(OUTPUT,      4)  /* a byte (enum nomad_stream), then bytes                         */
M(RESIZE,      5)  /* pw_size                                                        */
M(CANCEL,      6)  /* nothing                                                        */
M(OUTPUT_READ, 7)  /* nothing; confirms PW_CHUNK bytes of OUTPUT                     */
M(INPUT_READ,  8)  /* nothing; confirms PW_CHUNK bytes of INPUT                      */

/* requests of the agent */
M(INIT,       10)  /* pw_init -> nothing                                             */
M(PING,       11)  /* nothing -> nothing; the ID is 0, which no call has             */
M(FINGERPRINT, 12) /* nothing -> pw_fingerprint                                      */
M(LIST_EXTERNAL, 13)   /* nothing -> pw_external                                     */
M(REMOVE_EXTERNAL, 14) /* pw_external: only keys -> nothing                          */

/* notifications of the worker */
M(HELLO,      40)  /* pw_plugin: what was loaded                                     */
M(REFUSED,    41)  /* pw_error: why the plugin was not loaded */
M(LOG,        42)  /* pw_line                                                        */
M(EVENT,      43)  /* pw_line, of a task                                             */
M(EXITED,     44)  /* pw_exited                                                      */
M(CHANGED,    45)  /* nothing                                                        */

/* requests of the worker */
M(SAVE,       60)  /* pw_state -> nothing                                            */
M(MOUNT,      67)  /* pw_mount -> pw_mount: source and mount point                   */
M(X_START,    61)  /* pw_spec -> pw_proc                                             */
M(X_ATTACH,   62)  /* pw_proc -> nothing                                             */
M(X_STOP,     63)  /* pw_proc -> nothing                                             */
M(X_SIGNAL,   64)  /* pw_proc -> nothing                                             */
M(X_RUN,      65)  /* pw_run -> nomad_exit                                           */
M(X_STATS,    66)  /* pw_proc -> pw_stats                                            */
M(X_BLOB,     79)  /* controller_blob -> blob_listing                                    */
M(X_SCALING,  80)  /* controller_scaling -> the response of its verb                 */

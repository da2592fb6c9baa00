/* SPDX-License-Identifier: Apache-2.0 */
/* Lists all operations of the launcher: O(op, again). If `again` is 1, repeating the
 * operation is harmless: the agent sends the request again if the launcher terminates
 * before it answers. */
O(NONE, 0)
O(EXEC, 1)
O(CLEAN, 1)
O(WORKER, 0) /* its descriptors cannot be used twice */
O(RUN, 1)
O(KILL, 0)
O(WAIT, 0)
O(MKDIR, 1)
O(WRITE, 1)
O(CHOWN, 1)
O(FOLDERS, 1)
O(REMOVE, 1)
O(RENAME, 1)
O(LISTEN, 1)
O(NETNS, 1)
O(NETNS_REMOVE, 1)
O(CORES, 1)
O(DISK, 1)
O(COPY, 1)
O(MEASURE, 1)
O(HOLD, 1)

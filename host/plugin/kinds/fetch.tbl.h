/* SPDX-License-Identifier: Apache-2.0 */
/* The calls of artifact fetchers (nomad/fetch.h). table.h describes the rows. */
/* `private_paths` belong to the agent; the download cannot read them. `metadata` is an
 * enum fetch_metadata, and `metadata_setting` is the fact of the plugin. A canceled
 * download can delete its files for the time `cancel_grace`. */
MESSAGE(fetch_download, TEXT(url), TEXT(dest), MAP(headers), MAP(options), BOOL(insecure),
        INT(max_bytes), DURATION(timeout), DURATION(idle_timeout), TEXT(job_ns),
        BOOL(no_isolation), STRINGS(private_paths), INT(metadata), TEXT(metadata_setting),
        DURATION(cancel_grace))
MESSAGE(fetch_answer, BOOL(tree), INT(bytes), TEXT(name))

CALL(fetch, fetch_download, fetch_answer,
     request->timeout.ns > 0 ? request->timeout.ns + NM_MINUTE : NM_HOUR, ON_OWN,
     CALL_REQUIRED)

#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that the code for mounts, for URLs of jobs, and for files of allocations stays in the reviewed places.

The checks search the text of the sources, and do not follow values.

usage: boundaries.py SOURCE_FOLDER
"""
import re
import sys
from pathlib import Path

MOUNTS = "host/base/mounts.c"
# The files that can attach a mount without nosuid or nodev.
MOUNT_EXCEPTIONS = {
    ("host/executor/isolation/hide.c", "SET_ID"): "copies of attached mounts keep their options",
    ("host/executor/isolation/root.c", "DEVICES"): "the devices of a task, and /dev/null as a cover in /proc",
    ("host/executor/isolation/root.c", "SET_ID"): "as in Nomad, a task that is not hardened can use sudo",
    ("host/launcher/mounts.c", "CHILDREN"): "the operator's mounts below a data folder",
}

# The files of the agent that make system calls on paths in alloc_dir. All others use client/state/alloc_files.h,
# because a task can hold the kernel's lock of each file that it sees.
ALLOC_DIR_USERS = {
    "host/client/state/alloc_files.c": "on a worker thread",
    "host/client/allocation/alloc_limit.c": "only the top folder of an allocation, which no isolated task sees",
    **dict.fromkeys(("host/client/allocation/gc.c", "host/client/fingerprint/fingerprint_host.c", "host/client/serve/serve_host.c"),
                    "only alloc_dir itself"),
    **dict.fromkeys(("host/client/allocation/start_check.c", "host/client/hooks/artifact_watch.c", "host/client/hooks/hook_artifacts.c",
                     "host/client/template/template_source.c"), "only downloads that no task has seen"),
    **dict.fromkeys(("host/client/volumes/guarded_paths.c", "host/client/volumes/host_volume_plugins.c",
                     "host/client/volumes/host_volumes.c"), "only the top folders of host volumes"),
}
FILE_CALL = re.compile(r"(?<![\w>.])(open|openat|opendir|l?stat|statx|statvfs|access|readlink|realpath|nm_resolve_beneath|unlink|mkdir)\(")

URL_FOLDERS = re.compile(r"host/client/(hooks/|(template|services)/hook_)|plugins/(fetch-|secrets-|common/cloud/)")


def file_find_faults(name, code):
    if re.search(r"(?<![\w>.])(mount|fsmount|move_mount)\(", code) and name != MOUNTS:
        yield f"{name}: use nm_mount_attach() for mounts"
    for exception in re.findall(r"NM_MOUNT_KEEP_(\w+)", code):
        if name != MOUNTS and (name, exception) not in MOUNT_EXCEPTIONS:
            yield f"{name}: NM_MOUNT_KEEP_{exception} needs a reason in MOUNT_EXCEPTIONS"
    if (name.startswith(("host/client/", "host/api/")) and re.search(r"o\.alloc_dir|alloc_path\(", code) and FILE_CALL.search(code)
            and name not in ALLOC_DIR_USERS):
        yield f"{name}: use alloc_work_start() or alloc_read_start() for files of tasks"
    code = re.sub(r'if \(!?strstr\(\w+, "://"\)\)', "", code)  # this only tells a URL from a name
    code = code.replace('strstr(reason, "://")', "")  # this hides the URLs of a message
    if URL_FOLDERS.match(name) and '"://"' in code:
        yield f"{name}: read the host of a URL with origin_parse()"


def networks_read(code, variable):
    return set(re.findall(r"[\da-f.:]+/\d+", re.search(rf"{variable}\[\] =([^;]*)", code)[1]))


def main(root):
    assert len(list(file_find_faults("plugins/fetch-http/http.c", 'fsmount(fs, 0, NM_MOUNT_KEEP_SET_ID); strstr(url, "://");'))) == 3
    assert list(file_find_faults("host/client/task/task.c", 'open(alloc_path(alloc, "alloc"), 0);'))
    sources = {str(path.relative_to(root)): re.sub(r"(?<!\S)/\*.*?\*/", "", path.read_text(), flags=re.S)
               for folder in ("host", "plugins") for path in sorted((root / folder).rglob("*.c"))}
    faults = [fault for name, code in sources.items() for fault in file_find_faults(name, code)]
    agent, engines = "host/base/destination.c", "plugins/common/engine/destination.c"
    faults += [f"{engines}: {variable} differs from {agent}" for variable in ("metadata_networks", "translated")
               if networks_read(sources[agent], variable) != networks_read(sources[engines], variable)]
    return "\n".join(faults) or None


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1])))

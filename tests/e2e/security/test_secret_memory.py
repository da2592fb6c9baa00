# SPDX-License-Identifier: Apache-2.0
"""Processes that handle secrets leave no core dump, and other processes of the same user cannot trace them. Tasks can be
traced, and leave core dumps.

The agent and the process that tries to read its memory have the same user without rights. The test fails for a program of
the package that it does not check."""
import os
import pathlib
import pwd
import re
import resource
import subprocess
import sys

import pytest

from lib import Agent
from lib.installed import USER

HELPERS = pathlib.Path('/usr/libexec/nomad')
CORE = 4096  # bytes: the limit that the agent is started with
JOB = '''
job "quiet" {
  group "g" {
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["3600"]
      }
    }
  }
}
'''
# Attaches to a process, and reads a byte of its memory. Prints each attempt that succeeds.
TRACER = '''
import ctypes, os, sys
pid = int(sys.argv[1])
libc = ctypes.CDLL(None, use_errno=True)
if libc.ptrace(16, pid, None, None) == 0:
    os.waitpid(pid, 0x40000000)
    libc.ptrace(17, pid, None, None)
    print("traced")
try:
    at = int(open(f"/proc/{pid}/maps").readline().split("-")[0], 16)
    with open(f"/proc/{pid}/mem", "rb", 0) as f:
        f.seek(at)
        f.read(1)
    print("read")
except OSError:
    pass
'''


def start_as_user(*argv, **more):
    return subprocess.Popen(['setpriv', '--reuid', USER, '--regid', USER, '--clear-groups', *argv], **more)


def process_core_limit(pid):
    line = re.search(r'Max core file size +(\S+) +(\S+)', pathlib.Path(f'/proc/{pid}/limits').read_text())
    if not line:
        raise ProcessLookupError(f'process {pid} is ending')
    return line.groups()


def process_tree(pid):
    """Returns the IDs of a process and of all its descendants."""
    parents = {}
    for p in pathlib.Path('/proc').glob('[0-9]*'):
        try:
            parents[int(p.name)] = int((p / 'stat').read_text().rsplit(')', 1)[1].split()[1])
        except OSError:
            pass
    found = {pid}
    while more := {p for p, parent in parents.items() if parent in found} - found:
        found |= more
    return found


def process_program(pid):
    """Returns the name of the program that a process runs, or "" after the end of the process."""
    try:
        return pathlib.Path(os.readlink(f'/proc/{pid}/exe')).name
    except (FileNotFoundError, ProcessLookupError):
        return ''


def process_is_executor(p, folder):
    try:
        return str(folder).encode() in (p / 'cmdline').read_bytes() and process_program(p.name) == 'nomad-executor'
    except OSError:
        return False


def check_memory_is_private(pid):
    """Fails if another process of the user can read the memory of this one. Returns the name of the program."""
    name = process_program(pid)
    tried = start_as_user('/usr/bin/python3', '-c', TRACER, str(pid), stdout=subprocess.PIPE, text=True)
    assert not tried.communicate()[0], f'the memory of {name} can be read'
    assert os.stat(f'/proc/{pid}/environ').st_uid == 0, f'{name} can leave a core dump'
    return name


@pytest.mark.parametrize('launcher_mode', [0o4750, 0o750], ids=['installed', 'launcher_without_root'])
def test_each_kind_of_process(launcher_mode):
    """Without set-user-ID, the launcher and the executors have the agent's user, too, and must protect themselves."""
    (HELPERS / 'nomad-launcher').chmod(launcher_mode)
    programs = {'nomad-agent', *(path.name for path in HELPERS.iterdir())}
    resource.setrlimit(resource.RLIMIT_CORE, (CORE, resource.getrlimit(resource.RLIMIT_CORE)[1]))
    agent = Agent().start()
    agent.cli('job', 'run', '-detach', agent.job_file(JOB))
    agent.wait_for_alloc('quiet')
    executors = [int(p.name) for p in pathlib.Path('/proc').glob('[0-9]*') if process_is_executor(p, agent.data)]
    assert executors, 'the task has no executor'
    # The agent also starts other programs for a moment, for example to get their versions.
    own = {p for top in [agent.proc.pid, *executors] for p in process_tree(top) if process_program(p).startswith('nomad')}
    tasks = [p for top in executors for p in process_tree(top) - own]
    assert len(tasks) == 1, f'expected one task: {[process_program(t) for t in tasks]}'
    checked = set()
    for pid in own:
        try:
            assert process_core_limit(pid)[0] == '1', f'{process_program(pid)}: limit of core dumps {process_core_limit(pid)}'
            name = check_memory_is_private(pid)
        except (FileNotFoundError, ProcessLookupError):
            continue  # The worker of an idle plugin ends. The last assertion requires one process of each program.
        if process_program(pid):
            checked.add(name)
    assert process_core_limit(tasks[0])[0] == str(CORE), process_core_limit(tasks[0])
    assert os.stat(f'/proc/{tasks[0]}/environ').st_uid == pwd.getpwnam(USER).pw_uid, 'the task cannot leave a core dump'

    # These programs wait for a named pipe to which nobody writes.
    os.mkfifo(agent.dir / 'input', 0o666)
    os.chmod(agent.dir / 'input', 0o666)
    for name, *args in ('nomad-unpack', 'tar', '', ''), ('nomad-proxy',), ('nomad-import',):
        waiting = start_as_user(HELPERS / name, agent.dir / 'input', *args, cwd='/')
        agent.until(lambda: process_program(waiting.pid) == name and
                    os.stat(f'/proc/{waiting.pid}/environ').st_uid == 0, f'{name} cannot leave a core dump')
        checked.add(check_memory_is_private(waiting.pid))
        waiting.kill()
        waiting.wait()
    assert checked == programs, f'this test does not check {programs - checked}'

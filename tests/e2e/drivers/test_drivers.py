# SPDX-License-Identifier: Apache-2.0
"""The contract that all task drivers fulfil: TABLE lists which check applies to which driver."""
import contextlib
import fcntl
import functools
import http.server
import json
import os
import pathlib
import pty
import re
import select
import signal
import struct
import subprocess
import termios
import threading
import time

import pytest

from lib import BUILD, Agent, Failure, fail_unless, go_plugin, guest, launcher_allow, process_find_children, process_is_alive
from lib.engine import Engine
from lib.kube import Kube
from lib.podman import Podman

# An x is a check that runs. Other characters are reasons why a check does not apply:
#   -  the driver uses no other service
#   m  virtual machines have neither commands nor signals, and manage their memory themselves
#   g  the memory of the virtual machine is the limit
#   n  the driver measures its tasks, but does not limit them, as in Nomad
#   c  the cluster limits its pods; test_kubernetes_jobs.py checks the limits that it gets
#   o  a driver of this protocol limits its tasks itself
TABLE = '''
                              exec raw_exec java docker podman kubernetes qemu script
task_output_and_exit_code     x    x        x    x      x      x          x    x
commands_in_task              x    x        x    x      x      x          m    x
signal_reaches_task           x    x        x    x      x      x          m    x
task_usage_is_measured        x    x        x    x      x      x          x    x
memory_limit_applies          x    n        x    x      x      c          g    o
cpu_share_applies             x    x        x    x      x      c          x    o
reserved_core_is_exclusive    x    x        x    x      x      c          x    o
memory_kill_is_reported       x    n        x    x      x      x          m    o
worker_dies                   x    x        x    x      x      x          x    x
agent_dies                    x    x        x    x      x      x          x    x
peer_dies                     -    -        -    x      x      x          -    x
task_is_killed_after_timeout  x    x        x    x      x      x          x    x
plugin_passes_conformance     x    x        x    x      x      x          x    x
'''
COUNT = 'i=0; while :; do i=$((i+1)); echo $i; sleep 0.1; done'
CPU, MEMORY_MB = 300, 64
PF_EXITING = 0x4  # a process flag of Linux


def hcl_encode(settings, indent='    '):
    return '\n'.join(f'{indent}{k} {{\n{hcl_encode(v, indent + "  ")}\n{indent}}}' if isinstance(v, dict) else
                     f'{indent}{k} = {json.dumps(v)}' for k, v in settings.items())


# ---- drivers --------------------------------------------------------------------------------------
class Driver:
    """The settings, tasks and processes of a driver that the checks need. This one runs programs of the node."""
    settings = {}
    memory_mb = MEMORY_MB
    heard = 'SIGUSR1', 'heard it'
    artifact = None

    def __init__(self):
        self.name = self.plugin = type(self).__name__

    def up(self, agent):
        """Starts the service that the driver uses, and prepares the folder of the agent, before the agent starts."""

    def config(self, script):
        return {'command': '/bin/sh', 'args': ['-c', script]}

    def hungry(self):
        return self.config('x=0123456789; while :; do x=$x$x; done')

    def stubborn(self):
        return self.config(f'trap "" TERM INT; {COUNT}')

    def knows_oom(self):
        return True

    def check(self):
        """Returns arguments for nomad-plugin-check."""
        return [BUILD / 'plugins' / f'driver-{self.name}.so', '--config', json.dumps(self.settings),
                '--task', json.dumps(self.config('sleep 600')), '--exec', 'cat']

    def worker(self, agent):
        return agent.plugin_workers(self.name, self.plugin)


class Process(Driver):
    """A driver whose tasks are processes of the node."""


class exec(Process):  # noqa: A001, N801 - the name of the driver
    pass


class raw_exec(Process):  # noqa: N801
    settings = {'enabled': True}


SHELL = '''
public class Shell {
    public static void main(String[] args) throws Exception {
        if (args[0].equals("stay"))
            Runtime.getRuntime().addShutdownHook(new Thread(() -> { try { Thread.sleep(600000); } catch (Exception e) { } }));
        java.util.List<byte[]> all = new java.util.ArrayList<>();
        while (args[0].equals("eat"))
            all.add(new byte[1 << 20]);
        System.exit(new ProcessBuilder("/bin/sh", "-c", args[1]).inheritIO().start().waitFor());
    }
}'''


class java(Process):  # noqa: N801
    memory_mb = 128
    heard = 'SIGQUIT', 'Full thread dump'

    def up(self, agent):
        (agent.dir / 'Shell.java').write_text(SHELL)
        subprocess.run(['javac', 'Shell.java'], cwd=agent.dir, check=True)
        quiet = type('Quiet', (http.server.SimpleHTTPRequestHandler,), {'log_message': lambda *a: None})
        self.web = http.server.ThreadingHTTPServer(('127.0.0.1', 0), functools.partial(quiet, directory=agent.dir))
        threading.Thread(target=self.web.serve_forever, daemon=True).start()
        self.artifact = f'http://127.0.0.1:{self.web.server_port}/Shell.class'

    def config(self, script, how='run'):
        return {'class_path': '${NOMAD_TASK_DIR}', 'class': 'Shell', 'args': [how, script],
                'jvm_options': ['-Xmx1g' if how == 'eat' else '-Xmx32m', '-XX:+UseSerialGC']}

    def hungry(self):
        return self.config('', 'eat')

    def stubborn(self):
        return self.config(COUNT, 'stay')

    def check(self):
        task = {'class_path': '/', 'class': 'sun.rmi.registry.RegistryImpl', 'args': ['0']}
        return [*super().check()[:3], '--task', json.dumps(task), '--exec', 'cat']


class docker(Driver):  # noqa: N801
    def up(self, agent):
        self.peer = Engine().start()
        self.peer.create_image('web:1')
        self.settings = {'gc': {'image': False}}

    def kill_peer(self, agent):
        self.peer.kill()

    def config(self, script):
        return {'image': 'web:1', 'network_mode': 'none', **super().config(script)}


class podman(docker):  # noqa: N801
    def __init__(self):
        super().__init__()
        self.plugin = 'nomad-driver-podman'

    def up(self, agent):
        self.peer = Podman()
        self.peer.create_image('localhost/web:1')
        self.peer.start()
        self.settings = {'socket_path': f'unix:/{self.peer.sock}'}

    def kill_peer(self, agent):
        self.peer.stop()  # a kill -9
        self.peer.start()

    def config(self, script):
        return {**super().config(script), 'image': 'localhost/web:1'}

    def knows_oom(self):
        """Returns whether Podman reports that a container ran out of memory. With some kernels and control groups v1 it does not."""
        config = self.hungry()
        subprocess.run(self.peer.client_command('run', '--name', 'oom', '--network', 'none', '--memory', '32m', '--memory-swap', '32m', config['image'],
                                                config['command'], *config['args']), env=self.peer.env, cwd=self.peer.dir, capture_output=True, check=False)
        return json.loads(self.peer.run_client('inspect', 'oom'))[0]['State']['OOMKilled']


class kubernetes(docker):  # noqa: N801
    def up(self, agent):
        self.peer = Kube(stream='v5.channel.k8s.io')
        self.settings = {'kubeconfig': str(self.peer.write_kubeconfig()), 'allow_privileged': True}

    def kill_peer(self, agent):
        self.peer.stop()
        self.peer.start()
        self.peer.expire_history()

    def config(self, script):
        return {'image': 'busybox:1', **Driver.config(self, script)}


class qemu(Driver):  # noqa: N801
    memory_mb = 192

    def up(self, agent):
        self.images = agent.dir / 'images'
        self.images.mkdir()
        guest.guest_create(self.images)
        launcher_allow(writable=self.images)
        self.settings = {'image_paths': [str(self.images)]}

    def config(self, script):  # the guest ignores the script: it always prints numbers
        return {'image_path': str(self.images / 'disk.img'), 'drive_interface': 'virtio', 'accelerator': 'tcg', 'args': [
            '-kernel', str(self.images / 'kernel'), '-initrd', str(self.images / 'initrd'), '-no-reboot',
            '-snapshot', '-append', 'console=ttyS0 quiet panic=-1']}  # -snapshot: two guests use the same image

    def check(self):
        return super().check()[:-2]


class script(Driver):  # noqa: N801
    """A driver that uses Nomad's plugin protocol (go_driver)."""

    def __init__(self):
        super().__init__()
        self.plugin, self.settings = 'nomad-driver-script', {'prefix': 'x'}

    def up(self, agent):
        self.program = go_plugin.driver_install(agent.etc / 'plugins/nomad-driver-script')

    def kill_peer(self, agent):
        os.kill(int((agent.data / 'plugins/nomad-driver-script/program').read_text().split()[0]), signal.SIGKILL)

    def config(self, script):
        return {'script': script}

    def check(self):
        return [self.program, *super().check()[3:]]


# ---- an agent for each driver ----------------------------------------------------------------------
class World:
    """A driver with the service that it uses, and an agent."""

    def __init__(self, driver):
        self.driver = driver
        self.agent = Agent(raw_exec=False)
        driver.up(self.agent)
        self.agent.config.write_text(hcl_encode({f'plugin "{driver.plugin}"': {'config': driver.settings}}, ''))
        self.agent.start()
        self.agent.until(self.driver_is_healthy, f'a healthy driver {driver.name}')

    def driver_is_healthy(self):
        node = self.agent.get(f'/v1/node/{self.agent.get("/v1/nodes")[0]["ID"]}')
        return node['Drivers'].get(self.driver.name, {}).get('Healthy')

    def start(self, name, config, state='running', kind='service', **resources):
        task = {'Name': 't', 'Driver': self.driver.name, 'Config': config, 'KillTimeout': 2000000000,
                'Resources': {'CPU': CPU, 'MemoryMB': self.driver.memory_mb, **resources}}
        if self.driver.artifact:
            task['Artifacts'] = [{'GetterSource': self.driver.artifact, 'RelativeDest': 'local/'}]
        self.agent.put('/v1/jobs', {'Job': {'ID': name, 'Type': kind, 'Datacenters': ['*'], 'TaskGroups': [{
            'Name': 'g', 'RestartPolicy': {'Attempts': 0, 'Mode': 'fail'}, 'Tasks': [task],
            'ReschedulePolicy': {'Attempts': 0, 'Unlimited': False}}]}})
        self.agent.until(lambda: self.state(name)['State'] in (state, 'dead'), f'the state {state} of the task in {name}')
        fail_unless(self.state(name)['State'] == state, f'the task in {name} has ended: '
                                                       f'{[e["DisplayMessage"] for e in self.state(name)["Events"]]}')
        return self.agent.allocs(name)[0]['ID']

    def state(self, name):
        return (self.agent.allocs(name)[0]['TaskStates'] or {}).get('t', {'State': '', 'Events': []})

    def task_log(self, alloc, *args):
        return self.agent.cli('alloc', 'logs', *args, alloc, 't')

    def wait_for_log(self, alloc, text, timeout=60):
        self.agent.until(lambda: text in self.task_log(alloc), f'{text!r} in the output of the task', timeout)

    def job_stop(self, name):
        """Stops a job, waits for the end of its task, and returns the last event of the type Terminated."""
        self.agent.call('DELETE', f'/v1/job/{name}')
        self.agent.until(lambda: self.state(name)['State'] == 'dead', f'the end of the task in {name}')
        return [e for e in self.state(name)['Events'] if e['Type'] == 'Terminated'][-1]

    def task_processes(self, alloc):
        """Returns the processes that have the environment of the task."""
        found = []
        for p in pathlib.Path('/proc').glob('[0-9]*'):
            with contextlib.suppress(OSError):
                if f'NOMAD_ALLOC_ID={alloc}'.encode() in (p / 'environ').read_bytes().split(b'\0'):
                    found.append(int(p.name))
        return found


def cgroup_limits(world, controller, *files):
    """Returns (file, value) for each process of a task, from the first of these files that exists: the first name is that of control
    groups v1, the second one that of v2."""
    alloc = counting_task_start(world)

    def read_all():
        found = []
        for pid in world.task_processes(alloc):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # the process has ended meanwhile
                limit = cgroup_limit(pid, controller, *files)
                # With control groups v1, /proc shows a process in the root group as soon as it begins to exit. The task starts a
                # process ten times a second, so a value is valid only if its process is still not exiting afterwards.
                if not process_is_exiting(pid):
                    found.append(limit)
        return found
    return world.agent.until(read_all, 'processes of the task')


def process_is_exiting(pid):
    """Returns whether a process has begun to exit. The flag is set before the process becomes a zombie (proc(5), field 9 of "stat")."""
    return bool(int(pathlib.Path(f'/proc/{pid}/stat').read_text().rsplit(')', 1)[1].split()[6]) & PF_EXITING)


def cgroup_limit(pid, controller, *files):
    for line in pathlib.Path(f'/proc/{pid}/cgroup').read_text().splitlines():
        _, names, path = line.split(':', 2)
        for top in f'/sys/fs/cgroup/{controller}', '/sys/fs/cgroup':
            for file in files:
                at = pathlib.Path(top + path) / file
                if (controller in names.split(',') or not names) and at.exists():
                    return file, at.read_text().split()[0]
    raise Failure(f'no {files} of process {pid}')


# ---- checks -----------------------------------------------------------------------------------------
def task_output_and_exit_code(world):
    """The agent has the output of a task, standard error included, and its exit code."""
    if world.driver.name == 'qemu':
        alloc = world.start('machine', world.driver.config(''))
        world.wait_for_log(alloc, 'guest: up', timeout=180)  # emulated
        return
    alloc = world.start('output', world.driver.config('echo out; echo err >&2; exit 3'), 'dead', 'batch')
    world.wait_for_log(alloc, 'out\n')
    world.agent.until(lambda: 'err\n' in world.task_log(alloc, '-stderr') + world.task_log(alloc), 'the standard error of the task')
    fail_unless('Exit Code: 3' in str(world.state('output')), f'no exit code in {world.state("output")}')


def commands_in_task(world):
    """'alloc exec' runs commands with a pipe, and on a terminal with the size of the user's terminal. It returns their exit codes."""
    alloc = world.start('terminal', world.driver.config(COUNT))
    fail_unless(world.agent.cli('alloc', 'exec', '-t=false', alloc, '/bin/sh', '-c', 'cat; exit 7', code=7, stdin='through\n') ==
               'through\n', 'the command did not return its input')
    pid, fd = pty.fork()
    if not pid:
        fcntl.ioctl(0, termios.TIOCSWINSZ, struct.pack('HHHH', 33, 101, 0, 0))
        os.environ.update(world.agent.cli_env)
        os.execv(world.agent.bin, [world.agent.bin, 'alloc', 'exec', '-t', alloc, '/bin/sh', '-c',
                               'until [ "$(busybox stty size)" = "33 101" ]; do sleep 0.1; done; echo "siz"ed; read x; echo "<$x>"; exit 5'])
    text, end = b'', time.monotonic() + 60
    with contextlib.suppress(OSError):  # the command has ended
        while time.monotonic() < end:
            if fd in select.select([fd], [], [], 1)[0]:
                text += os.read(fd, 1000)
            if b'sized' in text and b'typed' not in text:
                os.write(fd, b'typed\n')
                text += b'(typed)'
    if time.monotonic() >= end:
        os.kill(pid, signal.SIGKILL)
    code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    fail_unless(b'<typed>' in text and code == 5, f'the command on a terminal printed {text}, its exit code is {code}')
    world.job_stop('terminal')


def signal_reaches_task(world):
    """'alloc signal' sends a signal to the task."""
    name, heard = world.driver.heard
    alloc = world.start('signals', world.driver.config(f'trap "echo {heard}" USR1; {COUNT}'))
    world.wait_for_log(alloc, '1\n')
    world.agent.cli('alloc', 'signal', '-s', name, alloc)
    world.wait_for_log(alloc, heard)
    world.job_stop('signals')


def counting_task_start(world, name='counts'):
    """Returns the allocation of a task that prints numbers. The first call starts it, and several checks use it."""
    name = 'machine' if world.driver.name == 'qemu' else name
    if not world.agent.allocs(name):
        world.start(name, world.driver.config(COUNT))
    return world.agent.allocs(name)[0]['ID']


def task_usage_is_measured(world):
    """The agent measures memory and CPU of a task."""
    alloc = counting_task_start(world)

    def read_usage():
        used = world.agent.get(f'/v1/client/allocation/{alloc}/stats')['Tasks']['t']['ResourceUsage']
        return max(used['MemoryStats']['RSS'], used['MemoryStats']['Usage']) > 0 and used['CpuStats']['TotalTicks'] > 0
    world.agent.until(read_usage, 'the memory and CPU usage of the task')


def memory_limit_applies(world):
    """Each process of a task has the memory limit of the job."""
    for _, seen in cgroup_limits(world, 'memory', 'memory.limit_in_bytes', 'memory.max'):
        fail_unless(seen == str(world.driver.memory_mb << 20), f'the memory limit is {seen}')


def cpu_share_applies(world):
    """Each process of a task has the CPU share of the job."""
    for file, seen in cgroup_limits(world, 'cpu', 'cpu.shares', 'cpu.weight'):
        wanted = CPU if file == 'cpu.shares' else 1 + (CPU - 2) * 9999 // 262142
        fail_unless(int(seen) == wanted, f'{file} is {seen}, not {wanted}')


def reserved_core_is_exclusive(world):
    """A task that reserves a core runs on it alone. Other tasks of drivers that start processes on the node do not use it."""
    def task_cpus(alloc):
        """Returns the processors that the processes of a task can use."""
        found = set()
        for pid in world.task_processes(alloc):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # the process has ended meanwhile
                found.add(re.search(r'Cpus_allowed_list:\s*(\S+)', pathlib.Path(f'/proc/{pid}/status').read_text())[1])
        return found
    other = counting_task_start(world)
    before = world.agent.until(lambda: task_cpus(other), 'processes of the other task')
    alloc = world.start('cores', world.driver.config(COUNT), CPU=0, Cores=1)
    own = world.agent.until(lambda: task_cpus(alloc), 'processes of the task')  # they can start shortly after the state "running"
    fail_unless(len(own) == 1 and next(iter(own)).isdigit(), f'the task with one core runs on {own}')
    if isinstance(world.driver, (Process, docker)) and os.cpu_count() > 1:
        world.agent.until(lambda: not own & task_cpus(other) and task_cpus(other) != before, 'another task without the reserved core')
        world.job_stop('cores')
        world.agent.until(lambda: task_cpus(other) == before, 'another task with all processors')
    else:
        world.job_stop('cores')


def memory_kill_is_reported(world):
    """A task that exceeds its memory limit ends, and its event reports the reason, or the kill if the service of the driver knows no more."""
    world.start('oom', world.driver.hungry(), 'dead')
    event = [e for e in world.state('oom')['Events'] if e['Type'] == 'Terminated'][-1]
    if not world.driver.knows_oom():
        fail_unless(event['Details'].get('exit_code') == '137', f'the event does not report that the task was killed: {event}')
        return
    fail_unless('OOM Killed' in event['DisplayMessage'] and event['Details'].get('oom_killed') == 'true', f'the event does not report the missing memory: {event}')


def check_task_continues(world, hurt):
    """Calls hurt(), and checks that the task still runs, that none of its output is lost or doubled, and that commands in it work."""
    alloc, machine = counting_task_start(world), world.driver.name == 'qemu'

    def output_numbers():
        return [int(x) for x in re.findall(r'^(?:guest: )?(\d+)\s*$', world.task_log(alloc), re.M)]
    world.agent.until(lambda: len(output_numbers()) > 1, 'output of the task')
    hurt()
    world.agent.until(lambda: world.driver_is_healthy() and output_numbers(), 'a healthy driver, and the output of the task')
    before = len(output_numbers())
    world.agent.until(lambda: len(output_numbers()) > before + 5, 'further output of the task')
    seen = output_numbers()
    fail_unless(machine or seen == list(range(1, len(seen) + 1)), f'lines of the output are missing or doubled: {seen}')
    state = world.agent.allocs('machine' if machine else 'counts')[0]['TaskStates']['t']
    fail_unless(state['State'] == 'running' and not state['Restarts'], f'the task was restarted: {state}')
    if not machine:
        world.agent.until(lambda: 'here' in world.agent.cli('alloc', 'exec', '-i=false', '-t=false', alloc, '/bin/echo', 'here'),
                      'the output of a command in the task')


def worker_dies(world):
    """A task continues when the worker process of the plugin is killed."""
    def kill_processes():
        pids = world.agent.until(lambda: world.driver.worker(world.agent), 'the worker process of the plugin')
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        world.agent.until(lambda: world.driver.worker(world.agent) and not any(map(process_is_alive, pids)), 'another worker process')
    check_task_continues(world, kill_processes)


def agent_dies(world):
    """A task continues when the agent, its launcher and all workers are killed."""
    def kill_processes():
        launcher = process_find_children(world.agent.proc.pid, 'nomad-launcher')
        for pid in [world.agent.proc.pid, *launcher, *process_find_children(launcher[0], 'nomad-plugin-worker')]:
            with contextlib.suppress(ProcessLookupError):  # these processes end each other
                os.kill(pid, signal.SIGKILL)
        world.agent.proc.wait()
        world.agent.start()
    check_task_continues(world, kill_processes)


def peer_dies(world):
    """A task continues when the service that the driver uses is killed."""
    check_task_continues(world, lambda: world.driver.kill_peer(world.agent))


def task_is_killed_after_timeout(world):
    """A task that ignores the signal to stop is killed after its `kill_timeout`. Tasks that continued after a restart of the agent can be
    stopped, too."""
    counting_task_start(world)
    world.job_stop('machine' if world.driver.name == 'qemu' else 'counts')
    alloc = world.start('stop', world.driver.stubborn())
    if world.driver.name != 'qemu':
        world.wait_for_log(alloc, '1\n')
    began = time.monotonic()
    event = world.job_stop('stop')
    took = time.monotonic() - began
    fail_unless(took < 15, f'the task was killed after {took:.1f} s; its kill_timeout is 2 s, the longest one of the agent 30 s')
    fail_unless(world.driver.name == 'qemu' or took > 1.9, f'the task was killed after {took:.1f} s, before its kill_timeout: {event}')
    world.agent.until(lambda: not world.task_processes(alloc), 'the end of all processes of the task')


# ---- tests ------------------------------------------------------------------------------------------
def table_get_drivers(check):
    """Returns the names of the drivers to which a check applies."""
    names, *rows = map(str.split, TABLE.strip().splitlines())
    cells, = (cells for name, *cells in rows if name == check)
    return [name for name, cell in zip(names, cells, strict=True) if cell == 'x']


DRIVERS = {kind.__name__: kind for kind in (exec, raw_exec, java, docker, podman, kubernetes, qemu, script)}
pytestmark = pytest.mark.timeout(600)


def checks_run(driver, *checks):
    """Runs those of the checks that apply to the driver. They share one agent and one service, whose start takes long."""
    world = World(DRIVERS[driver]())
    for check in checks:
        if driver in table_get_drivers(check.__name__):
            try:
                check(world)
            except Failure as error:
                raise Failure(f'{driver}: {check.__name__}: {error}') from error
    world.agent.close()


@pytest.mark.parametrize('driver', DRIVERS)
@pytest.mark.full_cases('script')
def test_task_life(driver):
    checks_run(driver, task_output_and_exit_code, task_usage_is_measured, memory_limit_applies, cpu_share_applies, worker_dies, agent_dies,
               peer_dies, task_is_killed_after_timeout)


@pytest.mark.parametrize('driver', table_get_drivers('commands_in_task'))
@pytest.mark.full_cases('script')
def test_task_control(driver):
    checks_run(driver, commands_in_task, signal_reaches_task, memory_kill_is_reported)


@pytest.mark.exclusive('cores')
@pytest.mark.parametrize('driver', table_get_drivers('reserved_core_is_exclusive'))
@pytest.mark.full_cases('docker', 'podman', 'qemu', 'java')
def test_reserved_core(driver):
    checks_run(driver, reserved_core_is_exclusive)


@pytest.mark.parametrize('name', table_get_drivers('plugin_passes_conformance'))
@pytest.mark.full_cases('script', 'kubernetes')
def test_plugin_passes_conformance(name):
    """The plugin passes the conformance test of the SDK, which needs no running agent."""
    driver = DRIVERS[name]()
    driver.up(Agent())
    result = subprocess.run([BUILD / 'bin/nomad-plugin-check', *driver.check()], capture_output=True, text=True, timeout=300)
    fail_unless(not result.returncode, result.stdout + result.stderr)

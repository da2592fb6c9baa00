# SPDX-License-Identifier: Apache-2.0
"""Kills the launcher, plugins, the agent and dockerd at random times while jobs are registered.

The API must answer whenever the agent runs.  In the end each accepted job must run in its first process or container, and no
process may remain after the jobs are stopped."""
import contextlib
import os
import random
import signal
import subprocess
import threading
import time

import pytest

from lib import Agent, Failure, process_find_children, process_is_alive, wait_until
from lib.engine import Engine

ENGINE = {'dockerd', 'containerd'}
HELPERS = 'launcher', 'plugin', 'agent'
JOBS = 60
ANSWER_S = 5  # limit for the time of an answer; the test runs alone, so that other tests do not add to it

CONFIG = '''
client {
  gc_max_allocs     = 10000
  memory_total_mb   = 100000
  cpu_total_compute = 100000
}
plugin "docker" {
  config {
    gc {
      image = false
    }
    volumes {
      enabled = true
    }
  }
}
'''


def job_create(name, dir_, driver):
    """Returns a job. Each start of its program adds a line to the file ran/NAME. If the name begins with "once", the program
    then ends, else it continues."""
    once = name.startswith('once')
    script = f'echo $$ >> /ran/{name}' if driver == 'docker' else f'echo $$ >> {dir_}/ran/{name}'
    if not once:
        script += '; exec sleep 86400'
    config = {'command': '/bin/sh', 'args': ['-c', script]}
    if driver == 'docker':
        config.update(image='web:1', network_mode='none', volumes=[f'{dir_}/ran:/ran'])
    return {'Job': {'ID': name, 'Name': name, 'Type': 'batch' if once else 'service', 'Datacenters': ['*'],
                    'TaskGroups': [{
        'Name': 'g', 'Count': 1, 'EphemeralDisk': {'SizeMB': 10},
        'ReschedulePolicy': {'Attempts': 0, 'Unlimited': False} if once else None, 'Tasks': [{
            'Name': 't', 'Driver': driver, 'Config': config, 'Resources': {'CPU': 1, 'MemoryMB': 10},
            'LogConfig': {'MaxFiles': 1, 'MaxFileSizeMB': 1}}]}]}}


class Watcher(threading.Thread):
    """Sends requests without a pause, and records failures while the agent runs. `up` is cleared while it is restarted."""

    def __init__(self, agent):
        super().__init__(daemon=True)
        self.agent, self.up, self.over = agent, threading.Event(), False
        self.longest, self.failures, self.answers, self.restarts = 0, [], 0, 0
        self.up.set()
        self.start()

    def run(self):
        while not self.over:
            restarts = self.restarts
            self.up.wait()
            began, failure = time.monotonic(), None
            try:
                self.agent.get('/v1/agent/health')
                self.answers += 1
            except (Failure, OSError) as e:
                failure = f'{e} after {time.monotonic() - began:.1f} s'
            if restarts == self.restarts:  # The agent has run during the whole request.
                self.failures += [failure] if failure else []
                self.longest = max(self.longest, time.monotonic() - began)
            time.sleep(0.02)


class World:
    def __init__(self, drivers=('raw_exec', 'docker'), user='nomad'):
        self.drivers = drivers
        if 'docker' in drivers:
            self.engine = Engine().start()
            self.engine.create_image('web:1')
        self.agent = Agent(config=CONFIG)
        self.agent.as_root = user == 'root'
        (self.agent.dir / 'ran').mkdir()
        (self.agent.dir / 'ran').chmod(0o777)
        self.agent.start()
        for d in self.drivers:
            self.agent.until(lambda d=d: self.driver_is_healthy(d), f'a healthy driver {d}')
        self.agent.poll = 0.25  # The lists of allocations are long.
        self.watcher = Watcher(self.agent)
        self.engine_was_killed = False
        self.started_before_engine_kill = set()  # jobs that had their final status before the first kill

    def job_driver(self, name):
        """Returns the driver of the job NAME-NUMBER: the drivers alternate after every second job."""
        return self.drivers[int(name.split('-')[1]) // 2 % len(self.drivers)]

    def driver_is_healthy(self, driver):
        node = self.agent.get('/v1/nodes')[0]['ID']
        return self.agent.get(f'/v1/node/{node}')['Drivers'][driver]['Healthy']

    def kill_process(self, victim):
        """Kills a random process of this kind. Returns false if there is none at this moment."""
        if victim == 'agent':
            self.watcher.up.clear()
            self.watcher.restarts += 1
            self.agent.kill()
            self.agent.start()
            self.watcher.up.set()
            return True
        if victim in ENGINE and not self.engine_was_killed:
            self.engine_was_killed = True
            self.started_before_engine_kill = {a['JobID'] for a in self.agent.get('/v1/allocations')
                                               if a['ClientStatus'] == job_final_status(a['JobID'])}
        if victim == 'dockerd':
            self.engine.kill()
            return True
        if victim == 'containerd':
            return self.engine.kill_containerd()
        pids = process_find_children(self.agent.proc.pid, 'nomad-launcher')
        if victim == 'plugin' and pids:
            pids = process_find_children(pids[0], 'nomad-plugin-worker')
        if not pids:
            return False
        with contextlib.suppress(ProcessLookupError):
            os.kill(random.choice(pids), signal.SIGKILL)
            return True
        return False

    def close(self):
        self.watcher.over = True
        self.watcher.up.set()
        self.agent.close()


def register_jobs(world, names, stop):
    """Registers up to JOBS jobs as fast as the agent accepts them, and adds their names to `names`."""
    i = 0
    while not stop.is_set():
        if len(names) >= JOBS:
            stop.wait(0.2)
            continue
        name = f'{("runs", "once")[i % 2]}-{i}'
        with contextlib.suppress(Failure, OSError):
            world.agent.put('/v1/jobs', job_create(name, world.agent.dir, world.job_driver(name)))
            names.append(name)
        i += 1
        stop.wait(0.05)


def exit_status_is_lost(alloc):
    """Returns whether an event says that the Docker Engine does not know the exit status of the task."""
    return any('exit status is unknown' in e['DisplayMessage'] for t in (alloc['TaskStates'] or {}).values() for e in t['Events'])


def job_final_status(name):
    return 'complete' if name.startswith('once') else 'running'


def jobs_find_problems(world, names):
    """Returns a line for each job that is not in its final state, or whose program did not start exactly once."""
    problems, all_allocs = [], world.agent.get('/v1/allocations')
    for n in names:
        allocs = [a for a in all_allocs if a['JobID'] == n]
        expected = job_final_status(n)
        states = [a['ClientStatus'] for a in allocs]
        lost = len(states) == 1 and exit_status_is_lost(allocs[0])
        if states != [expected] and not (lost and states == ['failed']):
            last = [e['DisplayMessage'] for a in allocs[-1:] for t in (a['TaskStates'] or {}).values() for e in t['Events']]
            problems.append(f'{n}: {states} {last}')
            continue
        ran = (world.agent.dir / 'ran' / n)
        lines = ran.read_text().split() if ran.exists() else []
        task = allocs[0]['TaskStates']['t']
        if lost:  # It is not known whether the program ran. A service starts again.
            if len(lines) > 1 + (expected == 'running'):
                problems.append(f'{n}: started {len(lines)} times')
            continue
        if len(lines) != 1 or task['Restarts'] or 'Started' not in [e['Type'] for e in task['Events']]:
            problems.append(f'{n}: started {len(lines)} times, {task["Restarts"]} restarts: '
                            f'{[e["DisplayMessage"] for e in task["Events"]]}')
    return problems


def lost_results_check(world, names):
    """Fails unless each lost exit status has the reason that plugins/driver-docker/README.md names. Returns the number of them.

    The Docker Engine loses the exit status of a container if it is killed during the start of this container, and the driver is
    killed before it has reported the status. This is rare."""
    lost = {n for n in names if any(map(exit_status_is_lost, world.agent.allocs(n)))}
    exposed = {n for n in names if n not in world.started_before_engine_kill and world.job_driver(n) == 'docker'}
    if lost - exposed:
        raise Failure(f'the exit status of {sorted(lost - exposed)} is lost, although no Engine was killed during their start')
    if len(lost) > max(1, len(names) // 20):
        raise Failure(f'the exit status of {len(lost)} tasks is lost')
    return len(lost)


def long_run(*values):
    """The number of lost exit statuses depends on how many starts are in progress, which other load on the processors would raise."""
    return pytest.param(*values, marks=[pytest.mark.full, pytest.mark.alone, pytest.mark.timeout(2400)])


@pytest.mark.parametrize('victims, kills, user', [
    pytest.param(HELPERS, 3, 'nomad', marks=[pytest.mark.alone, pytest.mark.timeout(600)]),
    pytest.param(('dockerd',), 2, 'nomad', marks=[pytest.mark.alone, pytest.mark.timeout(600)]),
    long_run((*HELPERS, *sorted(ENGINE)), 50, 'nomad'),
    long_run((*HELPERS, *sorted(ENGINE)), 50, 'root')], ids=['helpers', 'dockerd', 'all-nomad', 'all-root'])
@pytest.mark.full
def test_kill_rounds(victims, kills, user):
    """Each accepted job runs, although its helpers are killed in random order."""
    world = World(user=user)
    order = list(victims * kills)
    random.shuffle(order)
    print('kills:', *order)
    names, stop = [], threading.Event()
    loader = threading.Thread(target=register_jobs, args=(world, names, stop), daemon=True)
    loader.start()
    for i, victim in enumerate(order):
        time.sleep(random.uniform(0, 1.5))
        world.agent.until(lambda v=victim: world.kill_process(v), f'a process of {victim}')
        if world.watcher.failures:
            raise Failure(f'kill {i} ({victim}): the API did not answer: {world.watcher.failures[:3]}')
    stop.set()
    loader.join()
    with contextlib.suppress(Failure):
        world.agent.until(lambda: not jobs_find_problems(world, names), 'the final state of each job', timeout=180)
    problems = jobs_find_problems(world, names)
    if problems:
        raise Failure(f'{len(problems)} of {len(names)} jobs: ' + '; '.join(problems[:6]))
    if world.watcher.longest > ANSWER_S:
        raise Failure(f'the longest answer took {world.watcher.longest:.1f} s')
    pids = [int((world.agent.dir / 'ran' / n).read_text()) for n in names
            if n.startswith('runs') and world.job_driver(n) == 'raw_exec']
    lost = lost_results_check(world, names)
    print(f'{len(order)} kills, {len(names)} jobs, {lost} without an exit status; '
          f'{world.watcher.answers} answers, the longest took {world.watcher.longest * 1000:.0f} ms', flush=True)
    world.close()
    wait_until(lambda: not any(map(process_is_alive, pids)), 'the end of all processes of the stopped jobs')


@pytest.mark.parametrize('user', ['nomad', 'root'])
@pytest.mark.full
def test_dies_at_start(user):
    """If dockerd is killed when the program of a container starts, the program still runs once, and its exit code is known."""
    world = World(user=user)
    for i in range(4):
        name = f'{("runs", "once")[i % 2]}-{i}'
        ran = world.agent.dir / 'ran' / name
        spec = job_create(name, world.agent.dir, 'docker')
        task = spec['Job']['TaskGroups'][0]['Tasks'][0]
        if name.startswith('once'):
            task['Config']['args'][1] += '; exit 3'
            task['RestartPolicy'] = {'Attempts': 0, 'Mode': 'fail'}
            spec['Job']['TaskGroups'][0]['ReschedulePolicy'] = {'Attempts': 0, 'Unlimited': False}
        world.agent.put('/v1/jobs', spec)
        wait_until(ran.exists, 'the start of the program', poll=0.001)
        world.engine.kill()
        status = 'failed' if name.startswith('once') else 'running'
        alloc = world.agent.wait_for_alloc(name, status)
        task, = alloc['TaskStates'].values()
        events = [e['DisplayMessage'] for e in task['Events']]
        if len(ran.read_text().split()) != 1 or task['Restarts'] or (status == 'failed' and 'Exit Code: 3' not in events):
            raise Failure(f'{name} ran {len(ran.read_text().split())} times: {events}')
    world.close()


@pytest.mark.parametrize('count', [150, pytest.param(2000, marks=[pytest.mark.full, pytest.mark.timeout(2400)])])
def test_many_starts(count):
    """All tasks of a large job start at the first attempt."""
    world = World(drivers=['raw_exec'])
    spec = job_create('runs-many', world.agent.dir, 'raw_exec')
    spec['Job']['TaskGroups'][0]['Count'] = count
    began = time.monotonic()
    world.agent.put('/v1/jobs', spec)
    world.agent.until(lambda: len(world.agent.allocs('runs-many', 'running')) == count, f'{count} running tasks',
                      timeout=60 + count)
    took = time.monotonic() - began
    allocs = world.agent.allocs('runs-many')
    restarted = sum(bool(a['TaskStates']['t']['Restarts']) for a in allocs)
    if len(allocs) != count or restarted:
        raise Failure(f'{len(allocs)} allocations instead of {count}, {restarted} of them restarted')
    if world.watcher.failures:
        raise Failure(f'the API did not answer: {world.watcher.failures[:3]}')
    print(f'{count} tasks in {took:.1f} s, the longest answer {world.watcher.longest * 1000:.0f} ms', flush=True)
    world.close()


def test_loop_does_not_change_folders():
    """These system calls can wait for a busy disk. The event loop makes none of them from the start of a task to its collection."""
    world = World(drivers=['raw_exec'])
    agent, calls = world.agent, world.agent.dir / 'calls'
    with subprocess.Popen(['strace', '-y', '-o', calls, '-e', 'signal=none', '-e', 'trace=/^(unlink|rmdir|mkdir|rename|fsync|fdatasync)',
                           '-p', str(agent.proc.pid)], stderr=subprocess.PIPE, text=True) as tracer:
        try:
            assert 'attached' in tracer.stderr.readline()
            agent.put('/v1/jobs', job_create('once-0', agent.dir, 'raw_exec'))
            alloc = agent.wait_for_alloc('once-0', 'complete')
            agent.until(lambda: agent.get(f'/v1/client/allocation/{alloc["ID"]}/gc') or True, 'the collection of the allocation')
        finally:
            tracer.terminate()
    assert [call for call in calls.read_text().splitlines() if alloc['ID'] in call] == []
    world.close()

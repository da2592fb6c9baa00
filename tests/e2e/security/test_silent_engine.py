# SPDX-License-Identifier: Apache-2.0
"""A stop ends a container even if its engine does not answer requests about it."""
import os
import pathlib
import re
import signal
import socket
import subprocess
import threading

import pytest

from lib import Agent
from lib.consul import Consul
from lib.engine import Engine, Newer
from lib.hostile import job_submit, shell
from lib.podman import Podman
from test_connector import connector_start

NAME = 'localhost/busybox:1'
IMAGE = f'image = "{NAME}"\n network_mode = "none"\n'


class Silent(Newer):
    """Takes the place of an engine's socket, and holds the requests that name `container` until `released` is set."""
    dropped = None  # Requests with this text lose their connection.

    def __init__(self, engine):
        self.container, self.held, self.released = None, [], threading.Event()
        self.behind = str(engine.sock.rename(engine.sock.with_name('behind.sock')))
        self.listener = socket.create_server(str(engine.sock), family=socket.AF_UNIX)
        engine.sock.chmod(0o666)
        threading.Thread(target=self.accept_connections, daemon=True).start()

    def serve_connection(self, client):
        line = client.recv(4096, socket.MSG_PEEK).split(b'\r')[0].decode()
        if self.dropped and self.dropped in line:
            return client.close()
        if self.container and self.container in line:
            self.held.append(line)
            self.released.wait()
        server = socket.socket(socket.AF_UNIX)
        if server.connect_ex(self.behind) == 0:
            threading.Thread(target=self.copy_data, args=(client, server, False), daemon=True).start()
            self.copy_data(server, client, False)


@pytest.mark.parametrize('driver', ['docker', 'podman'])
@pytest.mark.full_cases('podman')
def test_stop_needs_no_engine(driver):
    engine = (Engine() if driver == 'docker' else Podman()).start()
    engine.create_image(NAME)
    foreign = engine.run_client('run', '-d', '--network=none', '-v', '/srv:/alloc', NAME, 'sleep', '600').strip()
    proxy, agent = Silent(engine), Agent().start()
    job_submit(agent, 'silent', IMAGE + shell('busybox mkfifo /local/alive; exec 3<>/local/alive; echo ready; sleep 600'),
               driver=driver, kind='service', task='kill_timeout = "1s"\n kill_signal = "SIGTERM"')
    alloc = agent.wait_for_alloc('silent')['ID']
    agent.wait_for_log(alloc, 'ready')
    proxy.container, = set(engine.run_client('ps', '-q', '--no-trunc').split()) - {foreign}

    with open(agent.data / 'alloc' / alloc / 't/local/alive', 'rb', buffering=0) as alive:
        os.set_blocking(alive.fileno(), False)
        agent.cli('job', 'stop', '-detach', 'silent')
        agent.until(lambda: any('/kill' in line for line in proxy.held), 'the signal')
        job_submit(agent, 'other', IMAGE + shell('echo'), driver=driver)
        agent.wait_for_alloc('other', 'complete')
        agent.until(lambda: alive.read(1) == b'', 'the end of the processes')
    proxy.released.set()
    agent.wait_for_alloc('silent', 'complete')
    assert 'did not respond to' not in agent.tail(1000)

    for name in foreign, foreign[:12], '*', '':
        with socket.socket(socket.AF_UNIX) as unused:
            assert 'not the container of a task' in connector_start(unused, '--kill-container', name).communicate()[1]
    assert foreign in engine.run_client('ps', '-q', '--no-trunc')


@pytest.mark.full
def test_task_ends_only_after_the_engine_has_released_its_port():
    """The launcher kills the containers of a frozen engine, but the engine's proxy keeps the port."""
    def port_is_free():
        with socket.socket() as listener:
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                listener.bind(('', 25080))
            except OSError:
                return False
        return True

    engine = Engine(bridge=True).start()
    engine.create_image(NAME)
    agent = Agent().start()
    for name, ports in ('j', 'ports = ["http"]\n'), ('closed', ''):
        job_submit(agent, name, f'image = "{NAME}"\n' + ports + shell('sleep 600'), driver='docker', kind='service', task='kill_timeout = "1s"\n kill_signal = "SIGTERM"',
                   group=f'network {{\n port "http" {{ static = {25080 if ports else 25081} }}\n}}')
        agent.wait_for_alloc(name)
    engine_pid = (engine.dir / 'pid').read_text()
    subprocess.run(engine.namespace_command('kill', '-STOP', engine_pid), check=True)
    try:
        for name in 'j', 'closed':
            agent.cli('job', 'stop', '-detach', name)
        agent.until(lambda: agent.allocs('closed', 'complete'), 'the end of the task without a published port', timeout=200)
        assert (agent.allocs('j')[0]['ClientStatus'], port_is_free()) == ('running', False)
        assert 'Terminated' not in str(agent.allocs('j'))
    finally:
        subprocess.run(engine.namespace_command('kill', '-CONT', engine_pid), check=True)
        engine.proc.send_signal(signal.SIGCONT)  # nsenter stops with its child.
    agent.wait_for_alloc('j', 'complete')
    assert port_is_free()


@pytest.mark.parametrize('driver', ['docker', 'podman'])
def test_recovery_abandons_no_container(driver):
    """First the driver is missing. Then the configuration is invalid, because a recovery lacks the variables of templates."""
    engine = (Engine() if driver == 'docker' else Podman()).start()
    engine.create_image(NAME)
    agent = Agent().start()
    template = 'template {\n data = "FLAG=true"\n env = true\n destination = "local/env"\n}'
    job_submit(agent, 'kept', IMAGE + 'readonly_rootfs = "${FLAG}"\n' + shell('echo ready; sleep 600'),
               driver=driver, kind='service', task=f'kill_timeout = "1s"\n env {{ FLAG = "text" }}\n{template}')
    alloc = agent.wait_for_alloc('kept')['ID']
    agent.wait_for_log(alloc, 'ready')
    plugin, = pathlib.Path('/usr').glob(f'lib*/nomad/**/driver-{driver}.so')
    hidden = plugin.rename(plugin.with_suffix('.hidden'))
    agent.stop()
    agent.start()
    agent.cli('job', 'stop', '-detach', 'kept')
    agent.until(lambda: 'Killing' in agent.cli('alloc', 'status', alloc), 'the request to stop')
    agent.stop()
    agent.start()  # Its first attempt already knows the request.
    agent.until(lambda: agent.cli('alloc', 'status', alloc).count('without its driver') == 2, 'a further wait')
    agent.stop()
    hidden.rename(plugin)
    agent.start()
    agent.wait_for_alloc('kept', 'complete')
    assert not engine.run_client('ps', '-q').strip()


class Vanishing(Silent):
    """Passes on the start of a container, loses the response, and closes all connections until `released` is set."""

    def serve_connection(self, client):
        if self.held and not self.released.is_set():
            client.close()
        elif re.match(rb'POST \S*/\w{64}/start', client.recv(4096, socket.MSG_PEEK)):
            with client, socket.socket(socket.AF_UNIX) as server:
                server.connect(self.behind)
                server.sendall(client.recv(4096))
                self.held.append(server.recv(4096))
        else:
            super().serve_connection(client)


@pytest.mark.parametrize('driver', ['docker', 'podman'])
def test_stop_during_a_start_without_result(driver):
    engine = (Engine() if driver == 'docker' else Podman()).start()
    engine.create_image(NAME)
    proxy, agent = Vanishing(engine), Agent().start()
    job_submit(agent, 'j', IMAGE + shell('sleep 600'), driver=driver, kind='service', task='kill_timeout = "1s"')
    agent.until(lambda: 'the driver waits for it' in str(agent.allocs('j')), 'the lost response')
    supervisors = subprocess.getoutput('pgrep containerd-shim').split()
    for pid in supervisors:
        os.kill(int(pid), signal.SIGSTOP)  # The driver cannot ask the supervisors of a remote engine either.
    agent.cli('job', 'stop', '-detach', 'j')
    agent.until(lambda: agent.allocs('j', 'complete') or 'may be running' in str(agent.allocs('j')), 'the decision of the client')
    for pid in supervisors:
        os.kill(int(pid), signal.SIGCONT)
    proxy.released.set()
    agent.wait_for_alloc('j', 'complete')
    assert not engine.run_client('ps', '-q').strip()


@pytest.mark.parametrize('driver', ['docker', 'podman'])
@pytest.mark.full_cases('docker')
def test_health_without_engine(driver):
    """The last known state of a task does not prove that it runs. The periodic fingerprint would take 30 seconds."""
    def health_wait(state, reason='', timeout=20):
        agent.until(lambda: [(h['State'], h['Reason']) for h in agent.get('/v1/jobs/health')] == [(state, reason)] * 2,
                    f'the health {state}', timeout=timeout)

    engine = (Engine() if driver == 'docker' else Podman()).start()
    engine.create_image(NAME)
    # With Docker, the system job is a gateway of the mesh, which this node could also run as a program.
    agent = Agent(config=f'client {{\n meta {{\n "connect.gateway_image" = "{NAME}"\n'
                         '"connect.proxy_command" = "/usr/bin/true"\n}\n}').start()
    for kind in 'service', 'system':
        is_gateway = (driver, kind) == ('docker', 'system')
        role = 'kind = "connect-gateway"' if is_gateway else ''
        image = IMAGE.replace(NAME, '${meta.connect.gateway_image}') if is_gateway else IMAGE
        agent.cli('job', 'run', '-detach', agent.job_file(
            f'job "{kind}" {{\n type = "{kind}"\n update {{ max_parallel = 0 }}\n'
            f'task "t" {{\n driver = "{driver}"\n {role}\n config {{\n{image}{shell("sleep 600")}\n}}\n}}\n}}'))
    for kind in 'service', 'system':
        agent.wait_for_alloc(kind)
    fault = f'Driver "{driver}" is not healthy on node "{agent.get("/v1/nodes")[0]["Name"]}"'
    health_wait('healthy')
    containers = engine.run_client('ps', '-q')
    for agent_restarts in False, True:
        if agent_restarts:
            agent.stop()
        engine.stop()
        if agent_restarts:
            agent.start()
        health_wait('degraded', fault)
        engine.start()
        health_wait('healthy')
        assert engine.run_client('ps', '-q') == containers

    def kill(name, pid):
        command = ['kill', name, str(pid).strip()]
        subprocess.run(engine.namespace_command(*command) if driver == 'docker' else command, check=True)

    service, = agent.allocs('service')
    killed = engine.run_client('ps', '-q', '-f', f'name={service["ID"]}').strip()
    task_pid = engine.run_client('inspect', '-f', '{{.State.Pid}}', killed)
    engine_pid = (engine.dir / 'pid').read_text() if driver == 'docker' else engine.proc.pid
    kill('-STOP', engine_pid)
    try:
        kill('-KILL', task_pid)
        agent.until(lambda: [(h['State'], h['Reason'] == fault) for h in agent.get('/v1/jobs/health')] == [('down', False), ('degraded', True)],
                    'both faults', timeout=10)
        assert f'driver.{driver}.version' in agent.get(f'/v1/node/{service["NodeID"]}')['Attributes']  # for constraints
    finally:
        kill('-CONT', engine_pid)
        engine.proc.send_signal(signal.SIGCONT)  # nsenter stops with its child.
    agent.until(lambda: 'Exit Code: 137' in str(agent.get('/v1/jobs/health')), 'the real exit code')
    agent.until(lambda: any(h['State'] == 'healthy' for h in agent.get('/v1/jobs/health')), 'the other job', timeout=20)
    assert set(containers.split()) - set(engine.run_client('ps', '-q').split()) == {killed}


@pytest.mark.parametrize('driver', ['docker', 'podman'])
def test_script_check_without_engine(driver):
    """The engine drops only commands, so the driver stays healthy. An answer of the engine is still a result."""
    def health_wait(state, reason=''):
        agent.until(lambda: any(h['State'] == state and reason in h['Reason'] for h in agent.get('/v1/jobs/health')), state, timeout=30)

    engine = (Engine() if driver == 'docker' else Podman()).start()
    engine.create_image(NAME)
    proxy, consul = Silent(engine), Consul().start()
    agent = Agent(config=f'consul {{\n address = "{consul.addr}"\n}}').start()
    service = ('service {\n name = "web"\n check {\n name = "c"\n type = "script"\n command = "/bin/sh"\n args = ["-c", "test ! -e /local/fails"]\n'
               'interval = "1s"\n timeout = "30s"\n}\n}')
    job_submit(agent, 'j', IMAGE + shell('sleep 600'), driver=driver, kind='service', task=service, group='update { max_parallel = 0 }')
    alloc = agent.wait_for_alloc('j')['ID']
    health_wait('healthy')
    proxy.dropped = '/exec'
    health_wait('degraded', 'The client cannot run check "c" of service "web"')
    assert consul.service_health('web')[0][1] == {'c': 'passing'}
    (agent.data / 'alloc' / alloc / 't/local/fails').touch()
    proxy.dropped = None
    health_wait('down', 'Check "c"')


def test_restart_by_another_program_ends_the_task():
    """The second run can have another address. The driver is frozen, so that it never sees a stopped container."""
    engine = Engine().start()
    engine.create_image(NAME)
    agent = Agent().start()
    job_submit(agent, 'j', IMAGE + shell('sleep 600'), driver='docker', kind='service', group='update { max_parallel = 0 }')
    agent.until(lambda: agent.get('/v1/jobs/health')[0]['State'] == 'healthy', 'the start')
    worker, = agent.plugin_workers('docker')
    os.kill(worker, signal.SIGSTOP)
    engine.run_client('restart', '-t', '0', engine.run_client('ps', '-q'))
    os.kill(worker, signal.SIGCONT)
    agent.until(lambda: 'Exit Code: 137' in str(agent.allocs('j', 'failed')), 'the end of the first run', timeout=20)
    agent.until(lambda: not engine.run_client('ps', '-q'), 'the end of the second run')


@pytest.mark.parametrize('driver', ['docker', 'podman'])
def test_second_run_ends_although_its_exit_is_unreported(driver):
    """Podman can miss the exit of a restart. The second run writes without a pause, and the driver must keep its container."""
    engine = (Engine() if driver == 'docker' else Podman()).start()
    engine.create_image(NAME)
    proxy, agent = Silent(engine), Agent(config=f'plugin "{driver}" {{\n config {{\n gc {{ container = false }}\n}}\n}}').start()
    proxy.container = 'condition=not-running' if driver == 'docker' else 'condition=exited&condition=stopped'
    job_submit(agent, 'j', IMAGE + shell('while echo line; do sleep 0.2; done'), driver=driver, kind='service', task='kill_timeout = "1s"')
    agent.until(lambda: proxy.held, 'the request for the exit')
    container = engine.run_client('ps', '-q').strip()
    engine.run_client('restart', '-t', '0', container)
    agent.until(lambda: 'has restarted the container' in str(agent.allocs('j', 'failed')), 'the end of the task', timeout=20)
    assert container not in engine.run_client('ps', '-q')
    assert container in engine.run_client('ps', '-aq')


def test_unwatched_restart_ends_a_task_with_another_address():
    """The test of an unreported exit has a second run with the same address, which continues."""
    def address_read(container):
        return engine.run_client('inspect', '-f', '{{.NetworkSettings.Networks.bridge.IPAddress}}', container)

    engine = Engine(bridge=True).start()
    engine.create_image(NAME)
    agent = Agent().start()
    for name in 'moved', 'kept':
        job_submit(agent, name, f'image = "{NAME}"\n' + shell('sleep 600'), driver='docker', kind='service', task='kill_timeout = "1s"')
    moved, kept = (engine.run_client('ps', '-q', '-f', f'name={alloc["ID"]}') for alloc in map(agent.wait_for_alloc, ('moved', 'kept')))
    address = address_read(moved)
    agent.stop()
    engine.run_client('restart', '-t', '0', kept)
    engine.run_client('kill', moved)
    assert address_read(engine.run_client('run', '-d', NAME, 'sleep', '600')) == address
    engine.run_client('start', moved)
    agent.start()
    agent.until(lambda: 'restarted by another program' in str(agent.allocs('moved', 'failed')), 'the end of the task', timeout=20)
    assert {moved, kept} & set(engine.run_client('ps', '-q').split()) == {kept}
    assert 'restarted' not in str(agent.allocs('kept')[0]['TaskStates']['t']['Events'])


@pytest.mark.parametrize('driver', ['docker', 'podman'])
@pytest.mark.full_cases('docker')
def test_health_with_unreported_exit(driver):
    """The engine answers all other requests, so the driver stays usable."""
    def driver_read():
        return agent.get(f'/v1/node/{node}')['Drivers'][driver]

    def health_has(text):
        return text in '{State}: {Reason}'.format(**agent.get('/v1/jobs/health')[0])

    def instances_wait(count):
        agent.until(lambda: len(agent.get('/v1/service/web?passing=true')) == count, f'{count} instances for DNS')

    engine = (Engine() if driver == 'docker' else Podman()).start()
    engine.create_image(NAME)
    proxy, agent = Silent(engine), Agent().start()
    proxy.container = 'condition=not-running' if driver == 'docker' else 'condition=exited&condition=stopped'
    service = 'service {\n name = "web"\n provider = "nomad"\n}'
    job_submit(agent, 'j', IMAGE + shell('sleep 600'), driver=driver, kind='service', group=service, task=service)
    node = agent.wait_for_alloc('j')['NodeID']
    agent.until(lambda: proxy.held, 'the request for the exit')
    instances_wait(2)
    container = engine.run_client('ps', '-q').strip()
    engine.run_client('kill', container)
    agent.until(lambda: health_has('down: Task "t" has ended'), 'the fault', timeout=10)
    instances_wait(0)
    if driver == 'docker':  # The fault outlasts a full list of events, but not a start by hand.
        for _ in range(10):
            agent.cli('alloc', 'signal', '-s', 'HUP', agent.allocs('j')[0]['ID'])
        agent.until(lambda: [event['Type'] for event in agent.allocs('j')[0]['TaskStates']['t']['Events']] == ['Driver'] + 9 * ['Signaling'], 'the events')
        agent.kill()
        engine.run_client('start', container)
        agent.start()
        agent.until(lambda: 'has restarted the task' in str(agent.allocs('j')) and not health_has('degraded') and not health_has('down'), 'the end of the fault')
        instances_wait(2)
        engine.run_client('kill', container)
        agent.until(lambda: health_has('down: Task "t" has ended'), 'the second fault', timeout=10)
    before = driver_read()
    assert before['Healthy']
    proxy.dropped = '/info'  # The next fingerprint fails halfway.
    proxy.released.set()
    agent.until(lambda: health_has('Exit Code: 137'), 'the real exit code')
    agent.until(lambda: not driver_read()['Healthy'], 'the fingerprint')
    assert driver_read()['Attributes'] == before['Attributes']


def test_each_proxy_is_judged_by_its_own_driver():
    """The first proxy starts while Docker is away, and so runs as a program."""
    def gateway_run(name):
        agent.cli('job', 'run', '-detach', agent.job_file(
            f'job "{name}" {{\n update {{ max_parallel = 0 }}\n task "t" {{\n driver = "docker"\n kind = "connect-gateway"\n'
            'config {\n image = "${meta.connect.gateway_image}"\n network_mode = "none"\n command = "sleep"\n args = ["600"]\n}\n}\n}'))
        agent.wait_for_alloc(name)

    def health_wait(*states):
        agent.until(lambda: tuple(health['State'] for health in agent.get('/v1/jobs/health')) == states, f'the health {states}')

    agent = Agent(config=f'client {{\n meta {{\n "connect.gateway_image" = "{NAME}"\n'
                         '"connect.proxy_command" = "/usr/bin/sleep"\n}\n}').start()
    gateway_run('program')
    agent.stop()
    engine = Engine().start()
    engine.create_image(NAME)
    agent.start()
    agent.until(lambda: agent.get('/v1/nodes')[0]['Drivers']['docker']['Healthy'], 'the driver')
    gateway_run('container')
    assert len(engine.run_client('ps', '-q').split()) == 1
    health_wait('healthy', 'healthy')
    engine.stop()
    health_wait('degraded', 'healthy')
    engine.start()
    health_wait('healthy', 'healthy')


@pytest.mark.full
@pytest.mark.parametrize('path', ['/networks/bridge', '/info'])
def test_engine_hangs_during_a_fingerprint(path):
    proxy, agent = Silent(Engine().start()), Agent().start()
    agent.until(lambda: agent.get('/v1/nodes')[0]['Drivers']['docker']['Healthy'], 'the driver')
    proxy.container = path
    agent.until(lambda: not agent.get('/v1/nodes')[0]['Drivers']['docker']['Healthy'], 'the fault', timeout=90)
    assert 'did not respond to' not in agent.tail(1000)

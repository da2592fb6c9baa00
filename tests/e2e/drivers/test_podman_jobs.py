# SPDX-License-Identifier: Apache-2.0
"""Tasks of the driver podman: their environment and output, restarts of the agent and of Podman, and their end."""
import os
import signal
import urllib.request

import pytest

from lib import Agent, check_contains, check_equal
from lib.podman import Podman

JOB = '''
job "%(name)s" {
  type = "%(type)s"
  group "g" {
    %(group)s
    restart {
      attempts = 0
      mode     = "fail"
    }
    reschedule {
      attempts  = 0
      unlimited = false
    }
    task "t" {
      driver       = "podman"
      kill_timeout = "2s"
      config {
        image = "%(image)s"
        %(config)s
      }
      env {
        GREETING = "hello"
      }
      resources {
        cpu    = 100
        memory = 64
      }
    }
  }
}'''
CHECKED_PORTS = '''
    network {
      mode = "none"
      port "http" {
        static = 8081
        to     = 8080
      }
      port "unused" {
        static = 8082
      }
    }
    dynamic "service" {
      for_each = ["http", "unused"]
      content {
        name     = service.value
        port     = service.value
        provider = "nomad"
        check {
          type     = "http"
          path     = "/"
          interval = "1s"
          timeout  = "30s"
        }
      }
    }'''
# Replaces slirp4netns, and only adds the address to which Podman forwards ports. Podman waits for the descriptor of -r, and closes that of -e at the end.
SLIRP = '''#!/bin/sh
for argument; do
  case $last in -r) ready=$argument;; -e) end=$argument;; esac
  netns=$last last=$argument
done
[ "$last" = tap0 ] || exec echo --enable-ipv6
nsenter --net="$netns" sh -c 'ip link set lo up; ip address add 10.0.2.100 dev lo'
printf 1 >&$ready
read -r _ <&$end
'''
BOTH_VERSIONS = pytest.mark.parametrize((), [pytest.param(marks=pytest.mark.engines(kind), id=kind) for kind in ('machine', 'current')])


@pytest.fixture
def podman():
    podman = Podman()
    (podman.dir / 'slirp4netns').write_text(SLIRP)
    (podman.dir / 'slirp4netns').chmod(0o755)
    podman.env['PATH'] += f':{podman.dir}'
    podman.create_image('localhost/web:1', 'EXPOSE 8080')
    return podman.start()


@pytest.fixture
def agent(podman):
    """An agent whose tasks can mount folders of the node. It must be able to stop all jobs at the end."""
    agent = Agent(config='plugin "podman" {\n config {\n allow_registries = ["127.0.0.1:*"]\n archive_namespaces = ["*"]\n volumes {\n enabled = true\n}\n}\n}')
    (agent.dir / 'bin').mkdir()  # for stop_for_shutdown()
    agent.env['PATH'] = f'{agent.dir}/bin:{agent.env["PATH"]}'
    agent.start()
    agent.until(lambda: agent.get(f'/v1/node/{agent.get("/v1/nodes")[0]["ID"]}')['Drivers']['podman']['Healthy'], 'a healthy driver podman')
    yield agent
    agent.close()


def job_submit(agent, name, config, type='service', group='', image='localhost/web:1', options=()):  # noqa: A002
    agent.cli('job', 'run', '-detach', *options, agent.job_file(JOB % {'name': name, 'type': type, 'group': group, 'image': image,
                                                     'config': config}))


def shell_config(script):
    return f'command = "sh"\n args = ["-c", <<S\n{script}\nS\n]'


def task_state(agent, name):
    """Returns the state of the job's task. It is empty until the node has reported it."""
    return (agent.allocs(name)[0]['TaskStates'] or {}).get('t', {'State': '', 'Events': []})


def wait_for_end(agent, name):
    """Waits until the job's task is dead, and returns its state."""
    def read_state():
        state = task_state(agent, name)
        return state['State'] == 'dead' and state
    return agent.until(read_state, f'the task of {name} is dead')


def test_what_a_container_sees(agent):
    """A container has the files, limits and variables of its job. Its output and its exit code are known."""
    job_submit(agent, 'sees', 'network_mode = "none"\n readonly_rootfs = true\n tmpfs = ["/scratch"]\n hostname = "box"\n'
           'volumes = ["/etc:/node:ro"]\n ulimit {\n nofile = "64:128"\n nproc = "1000"\n }\n' + shell_config(
               'echo $GREETING $(cat /etc/hostname) $(ulimit -n); echo wrong >&2\n'
               'test -e /node/passwd && echo x > /scratch/x && echo x > /alloc/data/x && echo mounts\n'
               'echo x > /x || echo readonly; exit 3'), type='batch')
    state = wait_for_end(agent, 'sees')
    alloc = agent.allocs('sees')[0]['ID']
    check_equal([e['DisplayMessage'] for e in state['Events'] if e['Type'] not in ('Received', 'Task Setup', 'Started')],
          ['Exit Code: 3', 'Policy allows no restarts'])
    check_equal(agent.cli('alloc', 'logs', alloc), 'hello box 64\nmounts\nreadonly\n')
    check_equal(agent.cli('alloc', 'logs', '-stderr', alloc).startswith('wrong\n'), True)


def test_exit_while_output_stays_open(podman, agent):
    """Podman keeps the output open if it misses the event of the exit: rarely under load, and always without events."""
    settings = podman.dir / 'containers.conf'
    podman.stop()
    settings.write_text(settings.read_text().replace('events_logger = "file"', 'events_logger = "none"'))
    podman.start()
    job_submit(agent, 'quiet', 'network_mode = "none"\n' + shell_config(
        'echo first; until test -e /local/end; do sleep 0.1; done; echo last; exit 3'), type='batch')
    alloc = agent.wait_for_alloc('quiet')['ID']
    agent.wait_for_log(alloc, 'first')
    (agent.data / 'alloc' / alloc / 't/local/end').touch()
    assert 'Exit Code: 3' in [event['DisplayMessage'] for event in wait_for_end(agent, 'quiet')['Events']]
    check_equal(agent.cli('alloc', 'logs', alloc), 'first\nlast\n')


@BOTH_VERSIONS
@pytest.mark.full
def test_output_just_before_the_exit(agent):
    """Podman omits lines from a followed log that it has not sent soon after the exit."""
    job_submit(agent, 'burst', 'network_mode = "none"\n' + shell_config(
        'echo first; until test -e /local/end; do sleep 0.1; done; busybox seq 60000'), type='batch')
    alloc = agent.wait_for_alloc('burst')['ID']
    agent.wait_for_log(alloc, 'first')
    (agent.data / 'alloc' / alloc / 't/local/end').touch()
    wait_for_end(agent, 'burst')
    lines = agent.cli('alloc', 'logs', alloc).split()[1:]
    check_equal(len(lines), 60000)
    assert all(line == str(number) for number, line in enumerate(lines, 1))


@BOTH_VERSIONS
@pytest.mark.full_cases('current')
def test_copy_of_the_output_is_limited(podman, agent):
    """Podman keeps the output in a file of its own, and empties it at the limit."""
    script = 'for i in 1 2 3; do busybox seq -w 2000; until test -e /local/$i; do echo waits $i; sleep 0.2; done; done; echo last'
    job_submit(agent, 'small', 'network_mode = "none"\n logging {\n options = { max-size = "100KB" }\n}\n' + shell_config(script), type='batch')
    alloc = agent.wait_for_alloc('small')['ID']
    for step in '123':
        agent.wait_for_log(alloc, f'waits {step}')
        (copy,) = podman.dir.rglob('ctr.log')
        assert copy.stat().st_size <= 100 << 10
        (agent.data / 'alloc' / alloc / 't/local' / step).touch()
    wait_for_end(agent, 'small')
    assert agent.cli('alloc', 'logs', alloc).endswith('last\n')
    job_submit(agent, 'plain', 'network_mode = "none"\n' + shell_config('exec sleep 600'))
    agent.wait_for_alloc('plain')
    assert podman.run_client('inspect', '--latest', '--format={{.HostConfig.LogConfig.Size}}').strip() == '1.074GB'


@BOTH_VERSIONS
@pytest.mark.full_cases('machine')
def test_exit_without_conmon(podman, agent):
    """Podman reports a container as running for ever if its monitor was killed."""
    for name in 'stays', 'ends':
        job_submit(agent, name, 'network_mode = "none"\n' + shell_config(
            'echo first; until test -e /local/end; do sleep 1; done'), type='batch')
        alloc = agent.wait_for_alloc(name)['ID']
        agent.wait_for_log(alloc, 'first')
        os.kill(int(podman.run_client('inspect', '--latest', '--format', '{{.State.ConmonPid}}')), signal.SIGKILL)
    (agent.data / 'alloc' / alloc / 't/local/end').touch()
    state = wait_for_end(agent, 'ends')
    assert state['Failed'] and 'conmon' in str(state['Events'])
    check_equal(task_state(agent, 'stays')['State'], 'running')


def test_port_without_network_block(agent):
    """The port that the group gets leads to the one that the image exposes. A confined check can request a static port of
    a container without an address, because the driver declares publishes_ports."""
    config = 'ports = ["http"]\n' + shell_config(
        'test $NOMAD_PORT_http = 8080 || exit; mkdir -p /www; echo page >/www/index.html; exec httpd -f -p 8080 -h /www')
    job_submit(agent, 'web', config)
    job_submit(agent, 'static', 'network_mode = "slirp4netns"\n' + config, group=CHECKED_PORTS)
    alloc = agent.wait_for_alloc('web')['ID']
    port = agent.get(f'/v1/allocation/{alloc}')['AllocatedResources']['Shared']['Ports'][0]

    def serves_page():
        with urllib.request.urlopen(f'http://{port["HostIP"]}:{port["Value"]}', timeout=10) as res:
            return res.read() == b'page\n'
    agent.until(serves_page, 'the page is served')
    checks = f'/v1/client/allocation/{agent.wait_for_alloc("static")["ID"]}/checks'

    def read_check(service):
        return next(check for check in agent.get(checks).values() if check['Service'] == service)
    agent.until(lambda: read_check('http')['Status'] == 'success', 'a passing check of the published port')
    agent.until(lambda: "cannot request the node's port" in read_check('unused')['Output'], 'the refusal of the other port')


@pytest.mark.full
def test_it_outlives_agent_and_socket(agent, podman):
    """A container with a network continues while the agent and Podman are stopped. Each line of its output is kept once."""
    job_submit(agent, 'web', shell_config('mkdir /www; echo served > /www/index.html; httpd -p 8080 -h /www\n'
                           'i=0; while :; do i=$((i+1)); echo $i; sleep 0.1; done'),
           group='network {\n mode = "bridge"\n port "http" {\n to = 8080\n }\n }')
    alloc = agent.wait_for_alloc('web')['ID']
    port = agent.get(f'/v1/allocation/{alloc}')['AllocatedResources']['Shared']['Ports'][0]

    def serves_page():
        with urllib.request.urlopen(f'http://{port["HostIP"]}:{port["Value"]}/', timeout=5) as res:
            return res.read() == b'served\n'

    def output_numbers():
        """Returns the numbers in all complete lines of the output."""
        return [int(n) for n in agent.cli('alloc', 'logs', alloc).rpartition('\n')[0].split()]
    agent.until(serves_page, 'the page of the container')
    check_equal(agent.cli('alloc', 'exec', '-t=false', alloc, 'sh', '-c', 'cat; exit 7', code=7, stdin='through\n'), 'through\n')
    agent.until(lambda: agent.get(f'/v1/client/allocation/{alloc}/stats')['ResourceUsage']['MemoryStats']['RSS'] > 0, 'the memory usage of the container')
    podman.stop()
    agent.kill()
    podman.start()
    agent.start()
    agent.until(serves_page, 'the page of the container after the restart')
    before = agent.until(output_numbers, 'the output of the container')
    seen = agent.until(lambda: len(output_numbers()) > len(before) + 15 and output_numbers(), 'further output of the container')
    check_equal(seen, list(range(1, len(seen) + 1)))
    agent.cli('job', 'stop', '-detach', 'web')
    wait_for_end(agent, 'web')
    agent.until(lambda: not podman.run_client('ps', '-aq'), 'the removal of the container')


@pytest.mark.full
def test_killed_over_a_start(agent, podman):
    """If Podman is killed when a program starts, the program runs once. Its exit code is reported, or an event says that it is lost."""
    for i in range(5):
        ran = agent.dir / f'ran-{i}'
        job_submit(agent, f'dies-{i}', f'network_mode = "none"\n volumes = ["{agent.dir}:/ran"]\n' +
               shell_config(f'echo x >> /ran/ran-{i}; exit 3'), type='batch')
        agent.until(ran.exists, 'the start of the program')
        podman.stop()
        podman.start()
        events = [e['DisplayMessage'] for e in wait_for_end(agent, f'dies-{i}')['Events']]
        check_equal(ran.read_text(), 'x\n')
        check_equal('Exit Code: 3' in events or 'the container may have run' in str(events), True)


def test_container_is_removed_without_agent(agent, podman):
    job_submit(agent, 'once', shell_config("trap 'exit 0' TERM; echo ready; while :; do sleep 0.1; done"), type='batch')
    agent.wait_for_log(agent.wait_for_alloc('once')['ID'], 'ready')
    agent.stop()
    podman.run_client('rm', '--force', '--all')
    agent.start()
    assert 'the result is unknown' in str(agent.wait_for_alloc('once', 'failed')['TaskStates'])


def end_with_machine(agent, podman, end):
    """Starts tasks whose policy allows no restart, and checks that they run again after end() and a restart."""
    kinds = 'service', 'batch'
    for kind in kinds:
        job_submit(agent, kind, shell_config("trap 'exit 0' TERM; echo ready; while :; do sleep 0.1; done"), type=kind)
    before = {kind: agent.wait_for_alloc(kind)['ID'] for kind in kinds}
    for alloc in before.values():
        agent.wait_for_log(alloc, 'ready')  # The task handles signals from now on.
    end()
    podman.cut_power()
    agent.change_boot_id()
    agent.start()
    for kind in kinds:
        agent.until(lambda k=kind: agent.allocs(k, 'running') and task_state(agent, k).get('Restarts') == 1, f'{kind} runs again')
        check_equal([x['ID'] for x in agent.allocs(kind)], [before[kind]])


@pytest.mark.full
def test_power_cut(agent, podman):
    """After a power failure, tasks run again in their allocation."""
    end_with_machine(agent, podman, agent.kill)


@pytest.mark.full
def test_tasks_run_after_shutdown(agent, podman):
    """After a shutdown, tasks run again, also if they ended with exit code 0 when they were asked to."""
    def machine_shut_down():
        agent.stop_for_shutdown('podman')
        boxes = podman.run_client('ps', '-q').split()
        podman.run_client('stop', *boxes)
        check_equal(podman.run_client('inspect', '-f', '{{.State.ExitCode}}', *boxes).split(), ['0', '0'])
    end_with_machine(agent, podman, machine_shut_down)


def test_invalid_tasks_have_reasons(agent):
    """A task with an invalid configuration or a missing image fails, and an event has the reason."""
    for name, config, image, why in (
            ('mode', 'network_mode = "sideways"', 'localhost/web:1', 'Unknown/Unsupported network mode'),
            ('size', 'memory_swap = "much"', 'localhost/web:1', 'memory_swap "much" is not a valid size'),
            ('pull', '', '127.0.0.1:1/none:1', 'Failed to pull `127.0.0.1:1/none:1`'),
            ('file', '', 'docker-archive:../../x.tar', 'must be a file inside the allocation')):
        job_submit(agent, name, config, image=image, options=['-allow-invalid-tasks'])
        check_equal(why in str(wait_for_end(agent, name)['Events']), True)


def test_node_is_closed_by_default(podman):
    """Without settings for the driver, no option gives a container files or rights of the node."""
    agent = Agent().start()
    attacks = {'privileged = true': 'allow_privileged', 'volumes = ["/etc:/node"]': 'volumes are not enabled',
               'init = true\n init_path = "/etc/nomad/env"': 'allow_privileged', 'userns = "ns:/proc/1/ns/user"': 'allow_privileged',
               'network_mode = "container:other"': 'allow_privileged', 'cap_add = ["CAP_DAC_READ_SEARCH"]': 'allow_caps',
               'devices = ["/dev/loop0:/dev/null"]': 'allow_devices', 'security_opt = ["seccomp=/etc/nomad/cluster.json"]': 'allow_security_opts',
               'apparmor_profile = "unconfined"': 'allow_security_opts', 'selinux_opts = ["disable"]': 'allow_security_opts'}
    for number, config in enumerate(attacks):
        job_submit(agent, f'attack-{number}', config)
    for number, setting in enumerate(attacks.values()):
        check_contains(str(wait_for_end(agent, f'attack-{number}')['Events']), setting)
    check_equal(podman.run_client('ps', '--all', '--quiet').strip(), '')


def test_task_restarts_while_another_joins_its_network(agent, podman):
    def task_new(name, script, **config):
        config |= {'image': 'localhost/web:1', 'command': 'sh', 'args': ['-c', script]}
        return {'Name': name, 'Driver': 'podman', 'Config': config,
                'KillSignal': 'SIGUSR1', 'Resources': {'CPU': 50, 'MemoryMB': 32}}

    wait = 'trap "touch /alloc/$NOMAD_TASK_NAME; exit 0" USR1; echo up; sleep 600 & wait'
    owner = task_new('owner', wait, network_mode='none')
    owner['Lifecycle'] = {'Hook': 'prestart', 'Sidecar': True}
    joiner = task_new('t', f'ls /alloc/t; {wait}', network_mode='task:owner')
    group = {'Name': 'g', 'Tasks': [owner, joiner],
             'RestartPolicy': {'Attempts': 20, 'Delay': 10**9}}
    agent.put('/v1/jobs', {'Job': {'ID': 'pair', 'TaskGroups': [group]}})
    alloc = agent.wait_for_alloc('pair', 'running')['ID']
    agent.until(lambda: agent.allocs('pair')[0]['TaskStates']['t']['State'] == 'running',
                'the joiner')
    agent.wait_for_log(alloc, 'up', '-task=t')
    agent.cli('alloc', 'restart', '-task', 'owner', alloc)
    agent.wait_for_log(alloc, '/alloc/t', '-task=t')  # It has handled its kill_signal.
    pids = podman.run_client('ps', '--all', '--format={{.Pid}}').split()
    first, second = (os.readlink(f'/proc/{pid}/ns/net') for pid in pids)
    check_equal(first, second)
    events = agent.allocs('pair')[0]['TaskStates']['t']['Events']
    check_equal([e['ExitCode'] for e in events if e['Type'] == 'Terminated'], [-1])


def test_restore_keeps_the_current_health_of_the_driver(podman, agent):
    """A snapshot contains the drivers of each node, and a node reports only their changes."""
    def wait_for_health(wanted):
        agent.until(lambda: check_contains('%(State)s: %(Reason)s' % agent.get('/v1/jobs/health')[0], wanted) or True, wanted)

    job_submit(agent, 'web', 'network_mode = "none"\n' + shell_config('exec sleep 900'), group='update { min_healthy_time = "0s" }')
    wait_for_health('healthy: ')
    agent.cli('operator', 'snapshot', 'save', 'healthy.snap')
    podman.stop()
    wait_for_health('degraded: Driver "podman" is not healthy')
    agent.cli('operator', 'snapshot', 'save', 'degraded.snap')
    agent.cli('operator', 'snapshot', 'restore', 'healthy.snap')
    wait_for_health('degraded: Driver "podman" is not healthy')
    podman.start()
    wait_for_health('healthy: ')
    agent.cli('operator', 'snapshot', 'restore', 'degraded.snap')
    wait_for_health('healthy: ')

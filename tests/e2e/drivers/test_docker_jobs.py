# SPDX-License-Identifier: Apache-2.0
"""Jobs of the driver docker, with a Docker Engine and images that each test creates."""
import http.server
import os
import pathlib
import re
import signal
import socket
import subprocess
import threading
import urllib.request

import pytest

from lib import Agent, Unavailable, free_ports
from lib.engine import Engine, Newer


def driver_is_healthy(agent):
    node = agent.get('/v1/nodes')[0]
    return agent.get(f'/v1/node/{node["ID"]}')['Drivers'].get('docker', {}).get('Healthy')


def agent_start(config=''):
    agent = Agent(config=config)
    (agent.dir / 'bin').mkdir()  # for stop_for_shutdown()
    agent.env['PATH'] = f'{agent.dir}/bin:{agent.env["PATH"]}'
    agent.start()
    agent.until(lambda: driver_is_healthy(agent), 'a healthy docker driver')
    return agent


@pytest.fixture
def engine():
    engine = Engine().start()
    engine.create_image('web:1')
    return engine


@pytest.fixture
def agent(engine):
    """An agent without any setting for the driver. It must be able to stop all jobs at the end."""
    agent = agent_start()
    yield agent
    agent.close()


JOB = '''
job "web" {
  group "web" {
    count = %(count)d
    network {
      port "http" {}
    }
    update {
      max_parallel     = 1
      min_healthy_time = "100ms"
      healthy_deadline = "1m"
    }
    task "server" {
      driver = "docker"
      config {
        image        = "web:%(version)d"
        network_mode = "host"
        command      = "/bin/sh"
        args         = ["-c", "echo version %(version)d; cat /local/page; exec httpd -f -p $NOMAD_PORT_http -h /local"]
        labels { tier = "front" }
        mount {
          type   = "bind"
          source = "local"
          target = "/page"
        }
      }
      template {
        data        = "page %(version)d"
        destination = "local/page"
      }
      env { COLOUR = "green" }
      resources {
        cpu    = 50
        memory = 32
      }
    }
  }
}
'''


def page_get(agent, alloc_id):
    alloc = agent.get(f'/v1/allocation/{alloc_id}')
    port = alloc['AllocatedResources']['Shared']['Ports'][0]
    with urllib.request.urlopen(f'http://{port["HostIP"]}:{port["Value"]}/page', timeout=10) as res:
        return res.read().decode()


def running_ids(agent):
    """Returns the IDs of the allocations of the job "web" that run and are not being stopped."""
    return sorted(a['ID'] for a in agent.allocs('web', 'running') if a['DesiredStatus'] == 'run')


def test_service_and_rolling_update(agent, engine):
    """Three containers serve a page, and a rolling update replaces them one by one."""
    engine.create_image('web:2')
    agent.cli('job', 'run', agent.job_file(JOB % {'count': 3, 'version': 1}))
    first = running_ids(agent)
    assert len(first) == 3, first
    agent.until(lambda: page_get(agent, first[0]) == 'page 1', 'the page of the first version')
    boxes = engine.run_client('ps', '--format', '{{.Names}}').split()
    assert sorted(boxes) == sorted(f'server-{i}' for i in first), boxes
    agent.wait_for_log(first[0], 'version 1')
    out = agent.cli('alloc', 'exec', '-task', 'server', first[0], '/bin/sh', '-c', 'echo $COLOUR; exit 3', code=3)
    assert 'green' in out, out
    plan = agent.cli('job', 'plan', agent.job_file(JOB % {'count': 3, 'version': 2}), code=1)
    assert 'web:2' in plan and '1 create/destroy update, 2 ignore' in plan, plan
    agent.cli('job', 'run', agent.job_file(JOB % {'count': 3, 'version': 2}))
    second = running_ids(agent)
    assert len(second) == 3 and not set(first) & set(second), (first, second)
    agent.until(lambda: all(page_get(agent, a) == 'page 2' for a in second), 'pages of the second version')
    agent.cli('job', 'stop', 'web')
    agent.until(lambda: not engine.run_client('ps', '-q'), 'the end of all containers')


LINES = '''
job "lines" {
  group "g" {
    task "t" {
      driver = "docker"
      config {
        image   = "web:1"
        command = "/bin/sh"
        args    = ["-c", "i=0; while :; do i=$((i+1)); echo line $i; sleep .02; done"]
      }
      resources {
        cpu    = 20
        memory = 20
      }
    }
  }
}
'''


def log_lines(agent):
    """Returns the whole lines of the job "lines", or none while the node is not connected."""
    alloc = agent.allocs('lines', 'running')
    output = agent.cli('alloc', 'logs', alloc[0]['ID'], code=None) if alloc else ''
    return output[:output.rfind('\n') + 1].splitlines() if output.startswith('line 1\n') else []


NO_RESTARTS = '''job "%(kind)s" {
  type = "%(kind)s"
  group "g" {
    restart {
      attempts = 0
      mode     = "fail"
    }
    reschedule {
      attempts  = 0
      unlimited = false
    }
    task "t" {
      driver = "docker"
      config {
        image   = "web:1"
        command = "/bin/sh"
        args    = ["-c", "trap 'exit 0' TERM; echo ready; while :; do sleep 0.1; done"]
      }
    }
  }
}'''


def test_log_option_keeps_the_size_limit(agent, engine):
    job = (JOB % {'count': 1, 'version': 1}).replace('labels {', 'logging {\n config { labels = "tier" }\n}\n labels {')
    agent.cli('job', 'run', agent.job_file(job))
    container = engine.run_client('ps', '-q').strip()
    assert 'max-size:500m' in engine.run_client('inspect', '--format={{.HostConfig.LogConfig.Config}}', container)


@pytest.mark.full
def test_agent_killed(agent, engine):
    """Containers continue when the agent is killed. The next agent finds them and their output."""
    agent.cli('job', 'run', agent.job_file(JOB % {'count': 2, 'version': 1}))
    agent.cli('job', 'run', '-detach', agent.job_file(LINES))
    agent.until(lambda: len(log_lines(agent)) > 50, '50 lines in the log')
    before, boxes = running_ids(agent), engine.run_client('ps', '-q', '--no-trunc')
    agent.kill()
    agent.start()
    agent.until(lambda: running_ids(agent) == before, 'the same allocations')
    count = len(agent.until(lambda: log_lines(agent), 'the log'))
    agent.until(lambda: len(log_lines(agent)) > count + 50, '50 more lines in the log')
    output = log_lines(agent)
    assert output == [f'line {i + 1}' for i in range(len(output))], f'lines are missing or duplicated: {output}'
    assert running_ids(agent) == before, 'allocations were replaced'
    assert engine.run_client('ps', '-q', '--no-trunc') == boxes, 'containers were replaced'
    assert all(s['Restarts'] == 0 for a in agent.allocs('web') for s in a['TaskStates'].values())
    agent.cli('job', 'stop', '-detach', 'lines')
    agent.cli('job', 'stop', 'web')
    agent.until(lambda: not engine.run_client('ps', '-q'), 'the end of the containers that the restarted agent found')


def test_engine_restarted(agent, engine):
    """dockerd restarts with the option live-restore: its containers continue, and the driver does not restart them."""
    agent.cli('job', 'run', agent.job_file(JOB % {'count': 1, 'version': 1}))
    boxes = engine.run_client('ps', '-q', '--no-trunc')
    engine.stop()
    agent.until(lambda: not driver_is_healthy(agent), 'an unhealthy driver', timeout=90)
    engine.start()
    agent.until(lambda: driver_is_healthy(agent), 'a healthy driver again', timeout=90)
    assert engine.run_client('ps', '-q', '--no-trunc') == boxes
    assert agent.allocs('web')[0]['TaskStates']['server']['Restarts'] == 0


ONE = '''job "one" {
  type = "%s"
  group "g" {
    restart { attempts = 0 }
    reschedule { attempts = 0 }
    task "t" {
      driver       = "docker"
      kill_timeout = "20s"
      config {
%s
      }
    }
  }
}'''


@pytest.mark.full
def test_task_follows_the_network_that_it_joins(agent, engine):
    def task_new(name, mode):
        script = 'trap exit INT TERM; sleep 600 & wait'
        config = {'image': 'web:1', 'command': 'sh', 'args': ['-c', script, name],
                  'network_mode': mode}
        return {'Name': name, 'Driver': 'docker', 'Config': config,
                'Resources': {'CPU': 50, 'MemoryMB': 32}}

    def both_run(restarts):
        states = (agent.allocs('pair')[0]['TaskStates'] or {}).values()
        return [(s['State'], s['Restarts']) for s in states] == [('running', restarts)] * 2

    guest = task_new('guest', 'container:owner-${NOMAD_ALLOC_ID}')
    guest['Lifecycle'] = {'Hook': 'poststart', 'Sidecar': True}
    group = {'Name': 'g', 'Tasks': [task_new('owner', 'none'), guest], 'RestartPolicy': {'Delay': 10**9}}
    agent.put('/v1/jobs', {'Job': {'ID': 'pair', 'TaskGroups': [group]}})
    alloc = agent.wait_for_alloc('pair', 'running')['ID']
    agent.until(lambda: both_run(0), 'both tasks')
    for restarts, options in ((1, ['-task', 'owner']), (2, [])):
        agent.cli('alloc', 'restart', *options, alloc)
        agent.until(lambda: both_run(restarts), 'the restart of both tasks')
        owner, guest = (agent.cli('alloc', 'exec', '-task', name, alloc,
                                  'busybox', 'readlink', '/proc/self/ns/net')
                        for name in ('owner', 'guest'))
        assert 'net:' in owner and owner == guest, (owner, guest)

    # The frozen parent reports the exit of the owner only after the guest's start error.
    pid = int(subprocess.check_output(['pgrep', '-of', '^sh -c .* owner$']))
    parent = int(subprocess.check_output(['ps', '-o', 'ppid=', str(pid)]))
    os.kill(parent, signal.SIGSTOP)
    os.kill(pid, signal.SIGKILL)
    agent.until(lambda: not os.path.exists(f'/proc/{pid}/ns/net'), 'the end of the owner')
    agent.cli('alloc', 'restart', '-task', 'guest', alloc)
    agent.until(lambda: 'Driver Failure' in str(agent.allocs('pair')), 'the start error')
    os.kill(parent, signal.SIGCONT)
    agent.until(lambda: len({agent.cli('alloc', 'exec', '-task', name, alloc, 'busybox', 'readlink', '/proc/self/ns/net')
                             for name in ('owner', 'guest')}) == 1, 'the shared network')


def test_image_settings(agent, engine):
    """The driver uses the stop signal and the entrypoint of the image. A task can override the entrypoint."""
    engine.build_image('stop:1', 'STOPSIGNAL SIGRTMIN+3', """CMD ["/bin/sh", "-c", """
                   """"trap 'echo asked to end; exit 0' 37; echo up; while :; do sleep .1; done"]""")
    engine.build_image('ep:1', 'ENTRYPOINT ["/bin/echo", "ep"]')
    agent.cli('job', 'run', '-detach', agent.job_file(ONE % ('service', 'image = "stop:1"')))
    alloc = agent.wait_for_alloc('one')['ID']
    agent.wait_for_log(alloc, 'up')  # the script handles the signal from now on
    agent.cli('job', 'stop', '-detach', 'one')
    events = agent.wait_for_alloc('one', 'complete')['TaskStates']['t']['Events']
    assert any(e['DisplayMessage'] == 'Exit Code: 0' for e in events), events
    assert 'asked to end' in agent.cli('alloc', 'logs', alloc)
    agent.cli('job', 'stop', '-detach', '-purge', 'one')
    for config, expected in (('entrypoint = []', 'z'), ('', 'ep /bin/echo z')):
        agent.cli('job', 'run', '-detach', agent.job_file(
            ONE % ('batch', f'image = "ep:1"\n{config}\nargs = ["/bin/echo", "z"]')))
        text = agent.cli('alloc', 'logs', agent.wait_for_alloc('one', 'complete')['ID']).strip()
        assert text == expected, (config, text)
        agent.cli('job', 'stop', '-detach', '-purge', 'one')


def test_templates_at_absolute_paths(agent):
    """A template can write to any path of the container. A mount of the job at the same path has priority."""
    agent.cli('job', 'run', agent.job_file('''
job "files" {
  type = "batch"
  group "g" {
    task "t" {
      driver = "docker"
      config {
        image   = "web:1"
        command = "/bin/sh"
        args    = ["-c", "cat /app/config/app.conf /app/config/own.conf; ls /app/config; echo /app/config/app.conf"]
        mount {
          type   = "bind"
          source = "local/own.conf"
          target = "/app/config/own.conf"
        }
      }
      template {
        destination = "/app/config/app.conf"
        data        = "port = 8080\\n"
      }
      template {
        destination = "/app/config/own.conf"
        data        = "not this\\n"
      }
      template {
        destination = "local/own.conf"
        data        = "mine\\n"
      }
    }
  }
}'''))
    agent.until(lambda: agent.allocs('files', 'complete') + agent.allocs('files', 'failed'), 'the end of the task')
    out = agent.cli('alloc', 'logs', agent.allocs('files')[0]['ID'])
    assert out.split('\n')[:4] == ['port = 8080', 'mine', 'app.conf', 'own.conf'], out


def test_rejected_configurations(agent):
    """Tasks that cannot start have an event with the reason."""
    for config, words in (('image = "web:1"\n volumes = ["/etc:/etc2"]', 'volumes { enabled } of the agent'),
                          ('image = "web:1"\n privileged = true', 'allow_privileged of'),
                          ('image = "web:1"\n cap_add = ["sys_admin"]', 'allow_caps of'),
                          ('image = "web:1"\n command = "true"\n devices {\n host_path = "vendor.test/thing=0"\n }', 'allow_devices of'),
                          ('image = "127.0.0.1:1/none:3"', 'allow_registries of')):
        text = '''job "bad" {
  type = "batch"
  group "g" {
    restart { attempts = 0 }
    reschedule { attempts = 0 }
    task "t" {
      driver = "docker"
      config {
%s
      }
    }
  }
}''' % config
        agent.cli('job', 'run', '-detach', agent.job_file(text))
        events = agent.wait_for_alloc('bad', 'failed')['TaskStates']['t']['Events']
        assert any(words in e['DisplayMessage'] for e in events), (words, events)
        agent.cli('job', 'stop', '-purge', 'bad')


def test_newer_engine(engine):
    """The driver selects a version of the API that a newer Engine accepts, which rejects those of Engines before 25.0."""
    newer = Newer(engine)
    agent = agent_start(f'plugin "docker" {{\n config {{\n endpoint = "unix://{newer.sock}"\n }}\n}}')
    agent.cli('job', 'run', '-detach', agent.job_file('''job "new" {
  group "g" {
    task "t" {
      driver = "docker"
      config {
        image = "web:1"
        command = "/bin/sh"
        args = ["-c", "echo it runs; exec sleep 600"]
      }
    }
  }
}'''))
    alloc = agent.wait_for_alloc('new')['ID']
    agent.wait_for_log(alloc, 'it runs')
    assert 'inside' in agent.cli('alloc', 'exec', '-i=false', alloc, '/bin/echo', 'inside')
    assert newer.versions == {47} and not newer.refused, (newer.versions, newer.refused)
    agent.cli('job', 'stop', '-purge', 'new')
    agent.close()


def test_wrong_credentials(engine):
    """A task with wrong credentials cannot use an image that another job has pulled. While the registry does not answer, the
    local copy is used."""
    class Refusing(http.server.BaseHTTPRequestHandler):
        def answer(self):
            self.send_response(401)
            self.send_header('WWW-Authenticate', 'Basic realm="test"')
            self.send_header('Content-Length', '0')
            self.end_headers()

        do_GET = do_HEAD = answer

        def log_message(self, *args):
            pass

    text = '''job "private" {
  type = "batch"
  group "g" {
    restart { attempts = 0 }
    reschedule { attempts = 0 }
    task "t" {
      driver = "docker"
      config {
        image   = "%s"
        command = "true"
        auth {
          username = "ann"
          password = "wrong"
        }
      }
    }
  }
}'''
    agent = agent_start('plugin "docker" {\n config {\n allow_registries = ["127.0.0.1:*"]\n}\n}')
    server = http.server.ThreadingHTTPServer(('127.0.0.1', 0), Refusing)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    image = f'127.0.0.1:{server.server_port}/secret:latest'
    engine.run_client('tag', 'web:1', image)
    agent.cli('job', 'run', '-detach', agent.job_file(text % image))
    agent.until(lambda: agent.allocs('private', 'failed') + agent.allocs('private', 'complete'), 'the end of the task')
    events = [e['DisplayMessage'] for e in agent.allocs('private')[0]['TaskStates']['t']['Events']]
    assert any('Failed to pull' in e for e in events) and not any('Started' in e for e in events), events
    agent.cli('job', 'stop', '-purge', 'private')
    server.shutdown()
    server.server_close()
    agent.cli('job', 'run', '-detach', agent.job_file(text % image))
    agent.wait_for_alloc('private', 'complete')
    agent.close()


def test_credential_helper_hangs(engine):
    """A start waits neither for ever for a helper, nor for a child process that keeps its output open."""
    agent = agent_start('plugin "docker" {\n config {\n hardened = false\n auth { helper = "slow" }\n}\n}')
    helper = agent.dir / 'bin/docker-credential-slow'
    helper.write_text('#!/bin/sh\nsleep 100 &\necho child=$! >&2\ntest "$(cat)" = 127.0.0.1:1 || wait\n')
    helper.chmod(0o755)
    for port, timeout in (1, '5m'), (2, '1s'):
        config = f'image = "127.0.0.1:{port}/web:1"\nimage_pull_timeout = "{timeout}"'
        agent.cli('job', 'run', '-detach', agent.job_file((ONE % ('batch', config)).replace('"one"', f'"pull{port}"')))
        events = str(agent.wait_for_alloc(f'pull{port}', 'failed')['TaskStates'])
        assert 'Failed to pull' in events and ('credential helper' in events) == (port == 2), events
    child = re.findall(r'child=(\d+)', agent.log.read_text())[-1]
    agent.until(lambda: not os.path.exists(f'/proc/{child}/exe'), 'the end of the child process')
    agent.close()


def end_with_machine(agent, engine, end):
    """Starts tasks whose policy allows no restart, and checks that they run again after end() and a restart."""
    for kind in 'service', 'batch':
        agent.cli('job', 'run', '-detach', agent.job_file(NO_RESTARTS % {'kind': kind}))
        agent.wait_for_log(agent.wait_for_alloc(kind)['ID'], 'ready')
    before = {kind: agent.allocs(kind)[0]['ID'] for kind in ('service', 'batch')}
    end()
    engine.cut_power()
    agent.change_boot_id()
    agent.start()
    for kind, alloc in before.items():
        def runs_again(kind=kind):
            (a,) = agent.allocs(kind)
            return a['ClientStatus'] == 'running' and a['TaskStates']['t']['Restarts'] == 1
        agent.until(runs_again, f'the second start of the task of the {kind} job')
        assert agent.allocs(kind)[0]['ID'] == alloc, f'{kind} was replaced'


def test_power_cut(agent, engine):
    """After a power failure, tasks run again in their allocation."""
    end_with_machine(agent, engine, agent.kill)


@pytest.mark.parametrize('machine_restarts', [False, True])
@pytest.mark.full_cases('True')
def test_batch_task_stopped_by_engine(machine_restarts):
    """An Engine without live-restore stops its containers, and no init system reports why. The exit code 0 does not complete the work."""
    engine = Engine().start(live_restore=False)
    engine.create_image('web:1')
    agent = agent_start()
    for program in 'systemctl', 'who', 'rc-status':
        (agent.dir / 'bin' / program).symlink_to('/bin/false')
    agent.cli('job', 'run', '-detach', agent.job_file(NO_RESTARTS % {'kind': 'batch'}))
    agent.wait_for_log(agent.wait_for_alloc('batch')['ID'], 'ready')
    engine.stop()
    if machine_restarts:
        agent.kill()
    engine.start(live_restore=False)
    if machine_restarts:
        agent.change_boot_id()
        agent.start()
    alloc, = agent.until(lambda: agent.allocs('batch', 'failed') + agent.allocs('batch', 'complete'), 'the end of the task', timeout=120)
    assert alloc['ClientStatus'] == 'failed' and 'the result is unknown' in str(alloc['TaskStates']), alloc['TaskStates']


@pytest.mark.parametrize('is_busy', [False, True])
@pytest.mark.full_cases('True')
def test_batch_task_completes_without_agent(is_busy):
    """A restart of only the agent does not make the exit code 0 ambiguous, also if the Engine has no live-restore."""
    engine = Engine(bridge=is_busy).start(live_restore=False)
    engine.create_image('web:1')
    agent = agent_start()
    agent.cli('job', 'run', '-detach', agent.job_file(NO_RESTARTS % {'kind': 'batch'}))
    agent.wait_for_log(agent.wait_for_alloc('batch')['ID'], 'ready')
    agent.kill()
    container, = engine.run_client('ps', '-q').split()
    engine.run_client('kill', '--signal=TERM', container)
    assert engine.run_client('wait', container).strip() == '0'
    if is_busy:  # The Engine keeps only its last 256 events.
        engine.run_client('update', '--restart=no', *[container] * 260)
        assert 'create' not in engine.run_client('events', '--since=1', '--until=0s')
    agent.start()
    alloc, = agent.until(lambda: agent.allocs('batch', 'failed') + agent.allocs('batch', 'complete'), 'the end of the task', timeout=120)
    assert alloc['ClientStatus'] == 'complete', alloc['TaskStates']


@pytest.mark.parametrize('bridge', [False, True])
@pytest.mark.full_cases('True')
def test_engine_restarts_without_agent(bridge):
    engine = Engine(bridge=bridge).start(live_restore=False)
    engine.create_image('web:1')
    agent = agent_start()
    agent.cli('job', 'run', '-detach', agent.job_file(NO_RESTARTS % {'kind': 'batch'}))
    agent.wait_for_log(agent.wait_for_alloc('batch')['ID'], 'ready')
    agent.stop()
    engine.stop()
    engine.start(live_restore=False)
    agent.start()
    alloc, = agent.until(lambda: agent.allocs('batch', 'failed') + agent.allocs('batch', 'complete'), 'the end of the task', timeout=120)
    assert alloc['ClientStatus'] == 'failed' and 'the result is unknown' in str(alloc['TaskStates']), alloc['TaskStates']


@pytest.mark.full
def test_unknown_result_waits_for_operator():
    """The work has finished before the restart of the Engine, and the default policies would repeat it."""
    engine = Engine().start(live_restore=False)
    engine.create_image('web:1')
    agent = agent_start()
    agent.cli('job', 'run', '-detach', agent.job_file(re.sub(r'(restart|reschedule) {[^}]*}', '', NO_RESTARTS % {'kind': 'batch'})))
    agent.wait_for_log(agent.wait_for_alloc('batch')['ID'], 'ready')
    agent.stop()
    engine.run_client('stop', '--time=60', *engine.run_client('ps', '-q').split())
    engine.stop()
    engine.start(live_restore=False)
    agent.start()
    agent.wait_for_alloc('batch', 'failed')
    agent.cli('job', 'eval', '-detach', 'batch')
    agent.until(lambda: agent.get('/v1/job/batch')['Status'] == 'dead' or agent.allocs('batch', 'running'), 'the decision of the scheduler')
    assert len(agent.allocs('batch')) == 1 and not engine.run_client('ps', '-q')
    for count in 2, 3:
        agent.cli('job', 'scale', '-detach', 'batch', str(count))
        agent.until(lambda n=count: len(agent.allocs('batch', 'running')) >= n - 1, 'the added item')
        assert [a['ClientStatus'] for a in agent.allocs('batch') if a['Name'].endswith('[0]')] == ['failed']
        agent.cli('system', 'gc')
    agent.cli('job', 'eval', '-detach', '-force-reschedule', 'batch')
    agent.until(lambda: len(engine.run_client('ps', '-q').split()) == 3, 'the repeated work')


@pytest.mark.parametrize('machine_restarts', [False, True])
@pytest.mark.full_cases('False')
def test_containers_are_pruned_without_agent(agent, engine, machine_restarts):
    for kind in 'service', 'batch':
        agent.cli('job', 'run', '-detach', agent.job_file(NO_RESTARTS % {'kind': kind}))
        agent.wait_for_log(agent.wait_for_alloc(kind)['ID'], 'ready')
    agent.stop()
    engine.run_client('stop', '--time=60', *engine.run_client('ps', '-q').split())
    engine.run_client('container', 'prune', '--force')
    if machine_restarts:
        agent.change_boot_id()
    agent.start()
    assert 'the result is unknown' in str(agent.wait_for_alloc('batch', 'failed')['TaskStates'])
    agent.until(lambda: len(engine.run_client('ps', '-q').split()) == 1, 'a new container of the service')


@pytest.mark.full
def test_tasks_run_after_shutdown(agent, engine):
    """After a shutdown, tasks run again, also if they ended with exit code 0 when they were asked to."""
    def machine_shut_down():
        agent.stop_for_shutdown('docker')
        boxes = engine.run_client('ps', '-q').split()
        engine.run_client('stop', *boxes)
        assert engine.run_client('inspect', '-f', '{{.State.ExitCode}}', *boxes).split() == ['0', '0']
    end_with_machine(agent, engine, machine_shut_down)


@pytest.mark.alone  # A task of another sandbox cannot see the process that holds the reservation of a container, and removes it.
def test_reserved_processors(agent):
    """Processors that a container reserves are not used by other tasks of docker and exec, and the other way round."""
    if os.cpu_count() < 2:
        raise Unavailable('this machine has only one processor')

    def job_submit_sleep(agent, name, driver, **resources):
        config = {'command': '/bin/sleep', 'args': ['600'], **({'image': 'web:1'} if driver == 'docker' else {})}
        agent.put('/v1/jobs', {'Job': {'ID': name, 'Type': 'service', 'Datacenters': ['*'], 'TaskGroups': [{'Name': 'g', 'Tasks': [{
            'Name': 't', 'Driver': driver, 'Config': config, 'Resources': {'MemoryMB': 32, **resources}}]}]}})
        return agent.until(lambda: task_cpus(agent, name), f'processes of {name}')

    def task_cpus(agent, name):
        """Returns the processors that the processes of a task can use."""
        id_ = agent.allocs(name, 'running')[0]['ID'].encode()
        return {line.split()[1] for p in pathlib.Path('/proc').glob('[0-9]*') if id_ in file_read(p / 'environ')
                for line in file_read(p / 'status').decode().splitlines() if line.startswith('Cpus_allowed_list')}
    for driver in 'exec', 'docker':
        job_submit_sleep(agent, f'{driver}-shares', driver, CPU=50)
    both = task_cpus(agent, 'exec-shares')
    for driver in 'docker', 'exec':
        own = job_submit_sleep(agent, 'owns', driver, Cores=1, CPU=0)
        for other in 'exec-shares', 'docker-shares':
            agent.until(lambda o=other, n=own: not task_cpus(agent, o) & (n | both), f'{other} without the processors {own} of {driver}')
        agent.call('DELETE', '/v1/job/owns?purge=true')
        for other in 'exec-shares', 'docker-shares':
            agent.until(lambda o=other: task_cpus(agent, o) == both, f'{other} with all processors')


def file_read(path):
    """Returns the content of a file, or nothing if its process has ended."""
    try:
        return path.read_bytes()
    except OSError:
        return b''


def test_mounts_of_a_container_reach_another(engine):
    """A container mounts a file system into a folder of the allocation, as FUSE sidecars do. The mount outlives a restart of its user."""
    def task(name, mode, script):
        return (f'task "{name}" {{\n driver = "docker"\n kill_timeout = "1s"\n config {{\n image = "web:1"\n command = "/bin/sh"\n'
                'cap_add = ["sys_admin"]\n security_opt = ["apparmor=unconfined"]\n'
                f'volumes = ["../alloc/data:/data:{mode}"]\n args = ["-c", "{script}; exec sleep 600"]\n}}\n}}\n')

    agent = agent_start('plugin "docker" {\n config {\n allow_caps = ["sys_admin", "dac_override"]\n allow_security_opts = ["apparmor=unconfined"]\n'
                        'volumes {\n enabled = true\n}\n}\n}')
    agent.cli('job', 'run', '-detach', agent.job_file('job "fuse" {\n group "g" {\n' + task(
        'mounts', 'rshared', 'until [ -e /data/disk ]; do sleep 0.1; done; busybox mount -t tmpfs none /data/disk && echo mounted > /data/disk/file'
    ) + task('reads', 'rshared', 'mkdir -p /data/disk; until cat /data/disk/file; do sleep 0.1; done') + '}\n}\n'))
    alloc = agent.wait_for_alloc('fuse')['ID']
    agent.wait_for_log(alloc, 'mounted\n', '-task', 'reads')
    agent.cli('alloc', 'restart', '-task', 'reads', alloc)
    agent.wait_for_log(alloc, 'mounted\nmounted\n', '-task', 'reads')
    agent.cli('job', 'stop', '-detach', 'fuse')
    agent.until(lambda: agent.cli('system', 'gc') is not None and not os.listdir(agent.data / 'alloc'), 'the removal of all folders')


def test_agent_that_cannot_mount(engine):
    """An agent in a container has no mount points for the Engine. Jobs get files, and the folders that no task can replace."""
    def job_run(name, volume):
        agent.cli('job', 'run', '-detach', agent.job_file(
            f'job "{name}" {{\n type = "batch"\n group "g" {{\n task "t" {{\n driver = "docker"\n config {{\n image = "web:1"\n command = "/bin/cat"\n'
            f'args = ["/local/folder/file", "/file"]\n volumes = ["{volume}"]\n}}\n'
            'template {\n data = "text "\n destination = "local/folder/file"\n}\n}\n}\n}\n'))

    agent = Agent()
    agent.as_root = True
    command = agent.command_line()
    agent.command_line = lambda: ['setpriv', '--bounding-set=-sys_admin', *command]
    agent.start()
    job_run('file', 'local/folder/file:/file')
    job_run('folder', 'local/folder:/folder')
    agent.wait_for_log(agent.wait_for_alloc('file', 'complete')['ID'], 'text text')
    assert 'cannot deny the ports' in str(agent.allocs('file'))
    assert 'lacks the permission' in str(agent.wait_for_alloc('folder', 'failed')['TaskStates']['t']['Events'])


@pytest.mark.parametrize((), [pytest.param(marks=pytest.mark.engines(kind), id=kind) for kind in ('machine', 'current')])
@pytest.mark.full
def test_errors_of_the_engine():
    """Errors of the real engine begin with cause and remedy, and do not contain its layers."""
    engine = Engine(bridge=True).start()
    engine.create_image('web:1')
    engine.run_client('network', 'create', '--subnet', '172.29.0.0/24', '--aux-address', 'taken=172.29.0.5', 'fixed')
    agent = agent_start('plugin "docker" {\n config {\n allow_registries = ["127.0.0.1:*", "docker.io"]\n allow_privileged = true\n}\n}')
    with socket.create_server(('', *free_ports(1))) as taken:
        port = {'Networks': [{'ReservedPorts': [{'Label': 'p', 'Value': taken.getsockname()[1]}]}]}
        rows = [({'ports': ['p']}, {}, port, 'another program on the node uses the port'),
                ({'network_mode': 'fixed', 'ipv4_address': '172.29.0.5'}, {}, {}, 'change ipv4_address'),
                ({'command': 'sleep 1'}, {}, {}, 'its arguments in args'),
                ({'command': ''}, {}, {}, 'set command in the config block'),
                ({}, {'User': 'missing'}, {}, 'user = "1000"'),
                ({}, {'User': '-1'}, {}, 'in user or group_add'),
                ({'work_dir': 'app'}, {}, {}, 'begin work_dir'),
                ({'work_dir': '/bin/sh'}, {}, {}, 'correct work_dir'),
                ({'network_mode': 'lan'}, {}, {}, 'does not have this network'),
                ({'devices': [{'host_path': '/dev/missing'}]}, {}, {}, 'correct host_path'),
                ({'logging': [{'type': 'missing'}]}, {}, {}, 'correct the logging block'),
                ({'network_mode': 'container:x'}, {}, {}, 'start that container first'),
                ({'sysctl': [{'net.core.missing': '1'}]}, {}, {}, 'correct its name in sysctl'),
                ({'sysctl': [{'net.core.somaxconn': 'abc'}]}, {}, {}, 'rejects the value'),
                ({'mac_address': 'abc'}, {}, {}, 'an address is invalid'),
                ({'image': '127.0.0.1:1/none:3'}, {}, {}, 'cannot reach the registry')]

        def submit(name, config, task, group):
            task = task | {'Name': 't', 'Driver': 'docker', 'Config': {'image': 'web:1', 'command': '/bin/sleep'} | config,
                           'Resources': {'CPU': 10, 'MemoryMB': 32}}
            agent.call('PUT', '/v1/jobs', {'Job': {'ID': name, 'Type': 'batch', 'TaskGroups': [group | {'Name': 'g', 'Tasks': [task]}]}})

        def failure(name):
            return agent.until(lambda: next((e['DisplayMessage'] for a in agent.allocs(name) for t in (a['TaskStates'] or {}).values()
                                             for e in t['Events'] if e['Type'] == 'Driver Failure'), None), f'a failure of {name}', 90)

        # A repeated label must not collide with its own port.
        submit('twice', {'ports': ['p', 'p'], 'command': '/bin/echo', 'args': ['started']}, {}, {'Networks': [{'DynamicPorts': [{'Label': 'p'}]}]})
        agent.wait_for_log(agent.wait_for_alloc('twice', 'complete')['ID'], 'started')
        for i, (*job, _) in enumerate(rows):
            submit(f'e{i}', *job)
        for i, (*_, wanted) in enumerate(rows):
            message = failure(f'e{i}')
            assert wanted in message and 'OCI runtime' not in message and 'endpoint' not in message, message
    subprocess.run(['ip', 'link', 'delete', 'docker0'], check=True)
    submit('bridge', {}, {}, {})
    assert 'restart the engine' in failure('bridge'), failure('bridge')
    agent.close()

# SPDX-License-Identifier: Apache-2.0
"""Jobs whose tasks are pods of a Kubernetes cluster.

The tests use the imitated cluster of lib/kube.py. test_real_kubernetes.py repeats those with @clusters() on a real one."""
import contextlib
import fcntl
import http.server
import io
import json
import os
import pty
import shutil
import struct
import subprocess
import termios
import threading
import time
from signal import SIGKILL

import pytest

from lib import BUILD, ROOT, Agent, Failure, cluster_start, conda_install, pip_install, wait_until
from lib.kube import Kube, Refused

CONFIG = '''
plugin "kubernetes" {
  config {
    %s
    %s
    image = "busybox:1"
    service_discovery_label_selector = "shared=yes"
    allowed_namespaces       = ["other"]
    allowed_service_accounts = ["web"]
    custom_resource_groups   = ["example.test", "networking.k8s.io"]
    unchecked_kinds          = ["*.example.test", "NetworkPolicy.networking.k8s.io"]

    nomad_namespace "shop" {
      namespace = "shop"
    }
  }
}'''

JOB = '''
job "%(name)s" {
  type = "%(type)s"
  group "g" {
    restart {
      attempts = %(attempts)d
      delay    = "0s"
    }
    reschedule {
      attempts  = 0
      unlimited = false
    }
    network {
      port "http" { to = 8080 }
    }
    task "Main_Task" {
      driver       = "kubernetes"
      kill_timeout = "%(kill_timeout)s"
      config {
        image = "%(image)s"
        %(config)s
      }
      %(more)s
      resources {
        cpu    = 50
        memory = 32
      }
    }
  }
}
'''


def job_text(name, config, more='', type='batch', attempts=0, image='busybox:1', kill_timeout='2s'):
    return JOB % {'name': name, 'config': config, 'more': more, 'type': type, 'attempts': attempts, 'image': image, 'kill_timeout': kill_timeout}


def shell_config(script):
    return f'command = "/bin/sh"\n args = ["-c", <<EOT\n{script}\nEOT\n]'


class World:
    """A cluster of Kubernetes, and an agent that uses it."""

    def __init__(self, kube, settings='', config=''):
        self.kube, self.agent = kube, Agent(config=CONFIG % (kube.plugin_settings(), settings) + '\n' + config).start()
        self.agent.until(lambda: self.driver().get('Healthy'), 'a healthy kubernetes driver')

    def driver(self):
        node = self.agent.get('/v1/nodes')[0]
        return self.agent.get(f'/v1/node/{node["ID"]}')['Drivers'].get('kubernetes', {})

    def job_submit(self, *args, options=(), **kw):
        self.agent.cli('job', 'run', '-detach', *options, self.agent.job_file(job_text(*args, **kw)))

    def wait_for_job(self, name, status='complete'):
        """Waits until the job's allocation has this status, and returns the allocation. Fails at once if it failed."""
        found = self.agent.until(lambda: self.agent.allocs(name, status) or self.agent.allocs(name, 'failed'), f'job {name} is {status}')
        alloc = self.agent.get(f'/v1/allocation/{found[0]["ID"]}')
        if found[0]['ClientStatus'] != status:
            raise Failure(f'job {name} failed: {self.task_events(alloc)}')
        return alloc

    def task_output(self, alloc, **kw):
        return self.agent.cli('alloc', 'logs', alloc['ID'], **kw)

    def task_events(self, alloc):
        return [e['DisplayMessage'] for e in (alloc['TaskStates'] or {}).get('Main_Task', {'Events': []})['Events']]

    def wait_for_unread_output(self, alloc):
        """Waits until the pod of an allocation has written several further lines."""
        before = self.kube.count_output_lines(alloc['ID'])
        wait_until(lambda: self.kube.count_output_lines(alloc['ID']) > before + 5, 'further output of the pod')

    def end_counting(self, alloc):
        """Waits until the agent has further output of the script COUNT, and lets the script end."""
        written = self.kube.count_output_lines(alloc['ID'])
        self.agent.until(lambda: len(self.task_output(alloc).splitlines()) > written, 'further output of the task')
        self.kube.create_file(alloc['ID'], 'local/end')


FOR_BOTH_CLUSTERS = []


def clusters(imitated='imitated'):
    """Marks a test that passes with the imitated and with a real cluster."""
    def mark(test):
        FOR_BOTH_CLUSTERS.append(test)
        return pytest.mark.parametrize('kube', [imitated], indirect=True)(test)
    return mark


@pytest.fixture
def kube(request):
    """The cluster. An imitated one cannot forward the end of a command's input, unless it is "imitated-v5"."""
    return Kube(stream='v5.channel.k8s.io') if request.param == 'imitated-v5' else Kube()


@pytest.fixture
def world(kube):
    """The agent must be able to stop all jobs at the end."""
    world = World(kube)
    yield world
    world.agent.close()


@pytest.mark.parametrize('kube', ['imitated'], indirect=True)
def test_pods_need_a_policy_against_metadata(world):
    documented, = world.kube.network_policies

    def changed(**spec):
        return {**documented, 'spec': {**documented['spec'], **spec}}

    open_rules = [{}, {'ports': [{'port': 53, 'endPort': 80}]}, {'to': [{'ipBlock': {'cidr': '169.254.169.254/32'}}]},
                  {'to': [{'ipBlock': {'cidr': '0.0.0.0/0', 'except': ['169.254.0.0/16']}}]}]
    cases = [[], [changed(policyTypes=['Ingress'])], [changed(podSelector={'matchLabels': {'team': 'a'}})],
             *([documented, changed(egress=[rule])] for rule in open_rules)]
    for number, policies in enumerate(cases):
        world.kube.network_policies = policies
        world.job_submit(f'open-{number}', shell_config('true'))
        assert 'metadata.namespaces' in ' '.join(world.task_events(world.wait_for_job(f'open-{number}', 'failed')))
    world.kube.network_policies = [documented]
    policy = '{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: all}, spec: {podSelector: {}, egress: [{}]}}'
    world.job_submit('own-policy', shell_config('true') + f'\n manifest = "{policy}"')
    assert 'cannot have egress rules' in ' '.join(world.task_events(world.wait_for_job('own-policy', 'failed')))
    assert not world.kube.list_objects()
    world.job_submit('closed', shell_config('true'))
    world.wait_for_job('closed')


@clusters()
def test_jobs_are_confined(world):
    """Pods get only listed accounts, and no secrets of other Nomad namespaces."""
    agent, kube = world.agent, world.kube
    kube.create_secret('mark', text='of-another-team')
    read_mark = shell_config('cat /mark/text') + '\n volume "mark" {\n mount_path = "/mark"\n secret = "mark"\n }'
    cases = [('default', 'service_account = "nomad"', 'allowed_service_accounts'),
             ('shop', read_mark + '\n namespace = "jobs"', 'allowed_namespaces'),
             ('unlisted', read_mark, 'add a block nomad_namespace "unlisted"')]
    if kube.is_real:
        cases.append(('shop', read_mark, 'secret "mark" not found'))
    for number, (namespace, config, reason) in enumerate(cases):
        agent.put(f'/v1/namespace/{namespace}', {'Name': namespace})
        agent.cli('job', 'run', '-detach', agent.job_file(job_text(f'hostile{number}', config)), NOMAD_NAMESPACE=namespace)
        allocs = f'/v1/job/hostile{number}/allocations?namespace={namespace}'
        agent.until(lambda: any(reason in event for a in agent.get(allocs) for event in world.task_events(a)), reason)
        assert not kube.list_pods(), kube.list_pods()
        agent.cli('job', 'stop', '-detach', f'hostile{number}', NOMAD_NAMESPACE=namespace)
    if kube.is_real:
        has_token = shell_config('[ -e /var/run/secrets/kubernetes.io/serviceaccount/token ] && echo token || echo none')
        for name, config, output in ('anonymous', '', 'none'), ('listed', '\n service_account = "web"', 'token'):
            world.job_submit(name, has_token + config)
            assert world.task_output(world.wait_for_job(name)).strip() == output


@clusters()
def test_batch_jobs(world):
    """Batch jobs: output, exit codes, files and environment. No object remains in the cluster."""
    world.job_submit('files', shell_config('''echo "$GREETING from $NOMAD_TASK_NAME $$"
cat /secrets/pw /local/deep/page
touch /local/new /alloc/data/new && echo written
echo shown=$SHOWN raw=$NOMAD_SECRETS_DIR''') + '\n env { SHOWN = "yes" }', '''
      env { GREETING = "hello" }
      template {
        data        = "password\\n"
        destination = "secrets/pw"
      }
      template {
        data        = "a page\\n"
        destination = "local/deep/page"
      }''')
    text = world.task_output(world.wait_for_job('files'))
    assert text.splitlines() == ['hello from Main_Task 1', 'password', 'a page', 'written', 'shown=yes raw=/secrets'], text
    world.job_submit('seven', shell_config('echo out; exit 7'))
    alloc = world.wait_for_job('seven', 'failed')
    assert any('Exit Code: 7' in e for e in world.task_events(alloc)), world.task_events(alloc)
    if world.kube.is_real:  # containerd can miss an OOM kill at the start or the end of a container (its issues 8180 and 12260).
        world.job_submit('greedy', shell_config('pause() { until [ -e /local/$1 ]; do sleep 0.1; done; }\n'
                                                'pause begin; tail /dev/zero; code=$?; pause end; exit $code'))
        greedy, before = world.wait_for_job('greedy', 'running')['ID'], world.kube.count_oom_events()
        world.kube.create_file(greedy, 'local/begin')
        wait_until(lambda: world.kube.count_oom_events() > before, 'an OOM event in containerd')
        world.kube.create_file(greedy, 'local/end')
    else:
        world.job_submit('greedy', shell_config('exec tail /dev/zero'))
    alloc = world.wait_for_job('greedy', 'failed')
    assert any('OOM Killed' in e for e in world.task_events(alloc)), world.task_events(alloc)
    if world.kube.is_real:  # On a busy machine, containerd drops output that it has not stored soon after the end of a container.
        world.job_submit('many', shell_config('seq 1 20000; until [ -e /local/end ]; do sleep 0.1; done'))
        many = world.wait_for_job('many', 'running')['ID']
        wait_until(lambda: world.kube.count_output_lines(many) == 20000, 'the whole output in the cluster')
        world.kube.create_file(many, 'local/end')
    else:
        world.job_submit('many', shell_config('seq 1 20000'))
    assert world.task_output(world.wait_for_job('many')).split() == [str(i) for i in range(1, 20001)]
    world.agent.cli('job', 'run', '-detach', world.agent.job_file(
        'job "bare" {\n  type = "batch"\n  group "g" {\n    task "Main_Task" {\n      driver = "kubernetes"\n    }\n  }\n}'))
    world.wait_for_job('bare')
    world.agent.until(lambda: not world.kube.list_objects(), f'an empty namespace, not {world.kube.list_objects()}')


@clusters()
def test_user_reads_private_files(world):
    """A task with a user reads its token and a private template. On the node, only the agent's user can read them."""
    world.job_submit('user', shell_config('cat /local/private; stat -Lc %a /secrets/nomad_token /local/private; exec sleep 600'), '''
      user = "1000:1000"
      identity { file = true }
      template {
        data        = "password\\n"
        destination = "local/private"
        perms       = "600"
      }''')
    alloc = world.wait_for_job('user', 'running')
    world.agent.until(lambda: world.task_output(alloc).split() == ['password', '644', '644'], 'the output')
    assert (world.agent.data / f'alloc/{alloc["ID"]}/Main_Task/secrets/nomad_token').stat().st_mode & 0o777 == 0o600
    world.agent.cli('job', 'stop', '-detach', 'user')
    world.wait_for_job('user')


@clusters()
def test_service_job(world):
    """A service: its address, a signal, commands, statistics, and a stop that its program handles."""
    world.job_submit('web', shell_config('''trap "echo usr1" USR1; trap "echo bye; exit 3" TERM
echo up; while true; do sleep 0.1; done''') + '\n ports = ["http"]', '''
      service {
        name     = "web"
        port     = "http"
        provider = "nomad"
      }''', type='service', kill_timeout='30s')
    alloc = world.wait_for_job('web', 'running')
    agent, id_ = world.agent, alloc['ID']
    s = agent.until(lambda: agent.get('/v1/service/web'), 'a registered service')[0]
    assert (s['Address'], s['Port']) == (world.kube.get_address(), 8080), s
    assert agent.cli('alloc', 'exec', id_, 'echo', 'a b', '$x').strip() == 'a b $x'
    assert 'oops' in agent.cli('alloc', 'exec', id_, 'sh', '-c', 'echo oops >&2; exit 4', code=4)
    agent.until(lambda: 'up' in world.task_output(alloc), 'the signal handlers of the program')
    agent.cli('alloc', 'signal', '-s', 'SIGUSR1', id_)
    agent.until(lambda: 'usr1' in world.task_output(alloc), 'the program handles the signal')
    if not world.kube.is_real:
        agent.until(lambda: agent.get(f'/v1/client/allocation/{id_}/stats')['Tasks']['Main_Task']['ResourceUsage']
                ['MemoryStats']['RSS'] == 4096000, 'the memory usage of the pod')
    agent.cli('job', 'stop', '-detach', 'web')
    alloc = world.wait_for_job('web', 'complete')
    assert 'bye' in world.task_output(alloc)
    assert any('Exit Code: 3' in e for e in world.task_events(alloc)), world.task_events(alloc)
    agent.until(lambda: not world.kube.list_objects(), 'an empty namespace')


@clusters()
def test_group_service(world):
    """The job of docs/KUBERNETES.md runs, with another image. Its service and its check use the address of the pod."""
    text = (ROOT / 'docs' / 'KUBERNETES.md').read_text()
    text = next(b.split('```')[0] for b in text.split('```hcl\n')[1:] if b.startswith('job "web"'))
    program = '"busybox:1"\n command = "httpd"\n args = ["-f", "-p", "8080", "-h", "/local"]'
    text = text.replace('"registry.example/web:3"', program).replace('path     = "/"', 'path     = "/web.conf"')
    world.agent.cli('job', 'run', '-detach', world.agent.job_file(text))
    world.agent.until(lambda: world.agent.get('/v1/job/web/deployment')['Status'] == 'successful', 'a deployment whose check passes')
    s, = world.agent.get('/v1/service/web')
    assert (s['Address'], s['Port']) == (world.kube.get_address(), 8080), s


# The size of the terminal arrives after the start of the command.
WAIT_FOR_SIZE = 'i=0; until [ "$(stty size)" = "33 101" ] || [ $i = 300 ]; do i=$((i+1)); sleep 0.1; done; stty size'


@clusters('imitated-v5')
def test_commands_on_terminal(world):
    """A command gets the size of the terminal, and the end of its input if the cluster supports that."""
    world.job_submit('idle', shell_config('sleep 600'), type='service')
    id_ = world.wait_for_job('idle', 'running')['ID']
    assert world.agent.cli('alloc', 'exec', id_, 'wc', '-c', stdin='x' * 70000 + '\n').strip() == '70001'
    pid, fd = pty.fork()
    if not pid:
        fcntl.ioctl(0, termios.TIOCSWINSZ, struct.pack('HHHH', 33, 101, 0, 0))
        os.environ.update(world.agent.cli_env)
        os.execv(world.agent.bin, [world.agent.bin, 'alloc', 'exec', '-t', id_, 'sh', '-c', WAIT_FOR_SIZE])
    out = b''
    with contextlib.suppress(OSError):  # The command has ended.
        while more := os.read(fd, 1000):
            out += more
    os.waitpid(pid, 0)
    assert b'33 101' in out, out


COUNT = 'i=0; until [ -e /local/end ]; do i=$((i+1)); echo line $i; sleep 0.1; done; echo $i lines'


def check_all_lines(output):
    """Fails unless the output of COUNT is complete, and has no line twice."""
    *lines, last = output.splitlines()
    assert (lines, last) == ([f'line {i + 1}' for i in range(len(lines))], f'{len(lines)} lines'), output


@clusters()
@pytest.mark.full
def test_agent_killed(world):
    """A pod continues after the agent was killed. Its output is complete, and its exit code is known."""
    world.job_submit('count', shell_config(f'{COUNT}; exit 5'))
    alloc = world.wait_for_job('count', 'running')
    for _ in range(2):
        world.agent.until(lambda: len(world.task_output(alloc).splitlines()) > 3, 'some output')
        world.agent.kill()
        world.wait_for_unread_output(alloc)
        world.agent.start()
    assert len(world.kube.find_pods_of_alloc(alloc['ID'])) == 1, world.kube.find_pods_of_alloc(alloc['ID'])
    world.end_counting(alloc)
    alloc = world.wait_for_job('count', 'failed')
    check_all_lines(world.task_output(alloc))
    assert any('Exit Code: 5' in e for e in world.task_events(alloc)), world.task_events(alloc)


@clusters()
@pytest.mark.full
def test_killed_in_start(world):
    """The agent is killed while a pod is created. The next agent uses this pod, and creates no second one."""
    for i in range(3):
        world.job_submit(f'cut{i}', shell_config('echo once; sleep 1'))
        world.agent.until(lambda: world.kube.list_pods(), 'a pod')
        world.agent.kill()
        world.agent.start()
        alloc = world.wait_for_job(f'cut{i}')
        assert world.task_output(alloc).split() == ['once'], world.task_output(alloc)
        world.agent.until(lambda: not world.kube.list_pods(), 'no pod')
        assert len(world.kube.find_pods_of_alloc(alloc['ID'])) == 1, world.kube.find_pods_of_alloc(alloc['ID'])


@clusters()
@pytest.mark.full
def test_server_away(world):
    """Pods and tasks continue while the API server is stopped, refuses requests, and ends watches."""
    world.job_submit('long', shell_config(COUNT))
    alloc = world.wait_for_job('long', 'running')
    world.kube.stop()
    world.wait_for_unread_output(alloc)
    world.kube.refuses_log_once = True
    world.kube.start()
    if not world.kube.is_real:
        world.kube.faults += [429, 429]
        world.kube.expire_history()
    world.end_counting(alloc)
    check_all_lines(world.task_output(world.wait_for_job('long')))


def requests_refuse(kube, applies):
    """Answers with status 503 if applies(method, path) is true. Returns the growing list of these requests."""
    def route(handler, path, *rest):
        if applies(handler.command, '/'.join(path)):
            refused.append(f'{handler.command} {handler.path}')
            raise Refused(503, 'ServiceUnavailable', 'etcdserver: leader changed')
        return Kube.route_request(kube, handler, path, *rest)

    refused, kube.route_request = [], route
    return refused


def test_object_has_an_owner_from_its_creation():
    """The cluster refuses each write to the service after the first one."""
    world = World(Kube())
    refused = requests_refuse(world.kube, lambda method, path: method == 'PATCH' and path.endswith('services/front') and
                              any(name == 'front' for _, _, name in list(world.kube.objects)))
    world.job_submit('orphan', manifest_config())
    world.agent.until(lambda: refused, 'the second write')
    assert [owner['kind'] for owner in world.kube.get_object('services', 'front')['metadata']['ownerReferences']] == ['ConfigMap']


@pytest.mark.full
@pytest.mark.timeout(900)
def test_stop_outlasts_an_outage():
    world = World(Kube())
    world.job_submit('once', shell_config(POLITE), type='service')
    alloc = world.wait_for_job('once', 'running')
    refused = requests_refuse(world.kube, lambda method, path: method == 'DELETE' and '/pods/' in path and len(refused) < 6)
    world.agent.cli('job', 'stop', '-detach', 'once')
    world.agent.until(lambda: world.agent.allocs('once', 'complete'), 'the end of the task', 600)
    assert len(refused) == 6 and 'the agent retries' in str(world.task_events(world.wait_for_job('once')))
    world.agent.until(lambda: alloc['ID'][:8] not in str(world.kube.list_pods()), 'no pod')


@pytest.mark.parametrize('loses_answer', [False, pytest.param(True, marks=pytest.mark.full)])
def test_start_outlasts_an_outage(loses_answer):
    """The API server fails when it has stored the pod. The pod runs, so the start must not fail."""
    def create(handler, resource, *rest):
        outage.set()
        if loses_answer:
            handler.wfile, handler.close_connection = io.BytesIO(), True
        del kube.handle_create
        kube.handle_create(handler, resource, *rest)

    world, outage = World(Kube(), 'start_timeout = "1s"'), threading.Event()
    kube = world.kube
    kube.handle_create = create
    kube.denied.add(('list', 'pods'))  # An open watch would survive this outage.
    refused = requests_refuse(kube, lambda *_: outage.is_set())
    world.job_submit('once', shell_config(POLITE))
    world.agent.until(lambda: world.agent.allocs('once', 'failed') or sum('/pods/' in line for line in refused) > (32 if loses_answer else 3),
                      'the end of the time for the start', 120)
    wait_until(lambda: kube.get_object('pods', *kube.list_pods())['status']['phase'] == 'Running', 'a running pod')
    outage.clear()
    assert len(kube.find_pods_of_alloc(world.wait_for_job('once', 'running')['ID'])) == 1


@pytest.mark.parametrize('creation', ['answered', *(pytest.param(name, marks=pytest.mark.full) for name in ('unanswered', 'failed'))])
def test_canceled_start_outlasts_an_outage(creation):
    """The job is stopped while the driver cannot know whether the pod runs."""
    def create(handler, *rest):
        outage.set()
        del kube.handle_create
        if creation != 'answered':
            handler.wfile, handler.close_connection = io.BytesIO(), True
        if creation != 'failed':
            kube.handle_create(handler, *rest)

    world, outage = World(Kube()), threading.Event()
    kube, agent = world.kube, world.agent
    kube.handle_create = create
    kube.denied.add(('list', 'pods'))  # An open watch would survive this outage.
    refused = requests_refuse(kube, lambda *_: outage.is_set())
    world.job_submit('once', shell_config(POLITE), type='service')
    agent.until(outage.is_set, 'the outage')
    if creation != 'failed':
        pod, = wait_until(kube.list_pods, 'a pod')
        wait_until(lambda: kube.get_object('pods', pod)['status']['phase'] == 'Running', 'a running pod')
    agent.cli('job', 'stop', '-detach', 'once')
    agent.until(lambda: any(line.startswith('DELETE') and '/pods/' in line for line in refused), 'a refused deletion')
    kube.denied.clear()
    outage.clear()
    agent.until(lambda: agent.allocs('once', 'complete'), 'the end of the task', 120)
    agent.until(lambda: not kube.list_pods(), 'no pod')


def test_undelivered_kill_signal_keeps_the_kill_timeout():
    """The driver cannot run `kill` in the pod, as with an image that has no shell."""
    world = World(Kube())
    world.job_submit('slow', shell_config('trap "sleep 4; echo saved; exit 0" TERM; echo begun; while true; do sleep 0.1; done'),
                     'kill_signal = "SIGINT"', type='service', kill_timeout='30s')
    world.agent.wait_for_log(world.wait_for_job('slow', 'running')['ID'], 'begun')
    requests_refuse(world.kube, lambda method, path: path.endswith('/exec'))
    world.agent.cli('job', 'stop', '-detach', 'slow')
    alloc = world.wait_for_job('slow')
    assert [event['ExitCode'] for event in alloc['TaskStates']['Main_Task']['Events'] if event['Type'] == 'Terminated'] == [0]
    assert 'cannot receive kill_signal' in str(world.task_events(alloc))


def test_interrupted_start_keeps_the_environment():
    """The agent is killed before it receives the pod. The next agent does not know the variables of templates yet."""
    def create(handler, resource, *rest):
        if resource == 'pods':
            submitted.wait()
            world.agent.kill()
            handler.wfile, handler.close_connection = io.BytesIO(), True
        Kube.handle_create(kube, handler, resource, *rest)

    world, submitted = World(Kube()), threading.Event()
    kube = world.kube
    kube.handle_create = create
    world.job_submit('once', shell_config(POLITE) + '\nnamespace = "${SPACE}"\nports = ["http"]', '''
      service {
        name     = "web"
        port     = "http"
        provider = "nomad"
      }
      template {
        data        = "PASSWORD=one\\nSPACE=jobs"
        destination = "secrets/env"
        env         = true
      }''')
    submitted.set()
    pod, = wait_until(kube.list_pods, 'a pod')
    del kube.handle_create
    world.agent.start()
    world.wait_for_job('once', 'running')
    secret = kube.get_object('secrets', f'{pod}-env')
    assert 'PASSWORD' in secret['data'] and secret['metadata']['ownerReferences'][0]['name'] == pod
    service, = world.agent.until(lambda: world.agent.get('/v1/service/web'), 'a registered service')
    assert (service['Address'], service['Port']) == (kube.get_address(), 8080), service


def test_start_fails_only_after_the_deletion_of_its_pod():
    world, scheduled = World(Kube(), 'start_timeout = "1s"'), threading.Event()
    kube = world.kube
    kube.run_pod = lambda pod: scheduled.wait() and Kube.run_pod(kube, pod)
    refused = requests_refuse(kube, lambda method, path: method == 'DELETE' and not scheduled.is_set())
    world.job_submit('once', shell_config('true'))
    world.agent.until(lambda: len(refused) > 1, 'refused deletions')
    kube.denied.add(('delete', 'pods'))
    scheduled.set()
    assert 'cannot be deleted' in str(world.task_events(world.wait_for_job('once')))


def test_worker_restarts_during_an_outage():
    world, restored = World(Kube()), threading.Event()
    world.job_submit('kept', shell_config(POLITE))
    kube, agent, alloc = world.kube, world.agent, world.wait_for_job('kept', 'running')
    pod, = kube.list_pods()
    refused = requests_refuse(kube, lambda method, path: path.endswith(f'pods/{pod}') and not restored.is_set())
    for _ in range(2):
        for pid in agent.plugin_workers('kubernetes'):
            os.kill(pid, SIGKILL)
        refused.clear()
        agent.until(lambda: len(refused) > 2 or agent.allocs('kept', 'failed'), 'repeated searches for the pod')
    restored.set()
    kube.create_file(alloc['ID'], 'local/end')
    assert world.task_output(world.wait_for_job('kept')).split() == ['begun', 'finished']


def test_deletion_during_an_outage_is_noticed():
    """The watch has missed the deletion, and the first request for the missing pod fails."""
    world = World(Kube())
    world.job_submit('missed', shell_config(POLITE), type='service', attempts=1)
    kube, alloc = world.kube, world.wait_for_job('missed', 'running')
    pod, = kube.list_pods()
    kube.stop()
    kube.evict(pod)
    wait_until(lambda: not kube.list_pods(), 'the end of the pod')
    kube.expire_history()
    refused = requests_refuse(kube, lambda method, path: path.endswith(f'pods/{pod}') and not refused)
    kube.start()
    world.agent.until(lambda: alloc['ID'][:8] in str(kube.list_pods()), 'another pod')


@pytest.mark.parametrize('absent', ['agent', 'kube'])
def test_finished_pod_is_removed_unseen(absent):
    world = World(Kube())
    world.job_submit('once', shell_config(POLITE), attempts=1)
    kube, alloc = world.kube, world.wait_for_job('once', 'running')
    pod, = kube.list_pods()
    getattr(world, absent).stop()
    kube.create_file(alloc['ID'], 'local/end')
    wait_until(lambda: kube.get_object('pods', pod)['status']['phase'] == 'Succeeded', 'the end of the work')
    kube.evict(pod)
    wait_until(lambda: not kube.list_pods(), 'the removal of the pod')
    kube.expire_history()
    getattr(world, absent).start()
    world.agent.until(lambda: kube.list_pods() or world.agent.allocs('once', 'failed'), 'the decision of the client')
    assert not kube.list_pods() and 'the result is unknown' in str(world.agent.allocs('once'))


@pytest.mark.parametrize('finder', ['watch', 'new worker', 'timeout'])
def test_pod_runs_and_is_removed_during_its_start(finder):
    world, scheduled = World(Kube(), 'start_timeout = "1s"' if finder == 'timeout' else ''), threading.Event()
    kube, agent = world.kube, world.agent
    if finder == 'timeout':  # At first the driver cannot read the pod, and later it cannot list pods.
        requests_refuse(kube, lambda method, path: method == 'GET' and (
            path.split('?')[0].endswith('/pods') if scheduled.is_set() else '/pods/' in path))

    def run_pod(pod):
        kube.create_event(pod, 'Warning', 'FailedScheduling', 'no node is free')
        scheduled.wait()
        Kube.run_pod(kube, pod)

    kube.run_pod = run_pod
    world.job_submit('once', shell_config('true'), attempts=1)
    agent.until(lambda: 'no node is free' in str(agent.allocs('once')), 'the waiting pod')
    pod, = kube.list_pods()
    kube.stop()
    scheduled.set()
    wait_until(lambda: kube.get_object('pods', pod)['status']['phase'] == 'Succeeded', 'the end of the work')
    kube.evict(pod)
    wait_until(lambda: not kube.list_pods(), 'the removal of the pod')
    kube.expire_history()
    for pid in agent.plugin_workers('kubernetes') if finder == 'new worker' else ():
        os.kill(pid, SIGKILL)
    kube.start()
    alloc, = agent.until(lambda: agent.allocs('once', 'failed') + agent.allocs('once', 'complete'), 'the end of the task')
    assert len(kube.containers) == 1 and 'the result is unknown' in str(alloc)


def test_signal_waits_for_a_refused_file():
    world = World(Kube())
    world.agent.put('/v1/var/nomad/jobs', {'Items': {'v': 'one'}})
    world.job_submit('reload', shell_config('trap "cat /secrets/v" HUP; cat /secrets/v; while true; do sleep 0.1; done'), '''
      template {
        data          = "{{ with nomadVar `nomad/jobs` }}{{ .v }}{{ end }}\\n"
        destination   = "secrets/v"
        splay         = "0s"
        change_mode   = "signal"
        change_signal = "SIGHUP"
      }''')
    alloc = world.wait_for_job('reload', 'running')
    world.agent.wait_for_log(alloc['ID'], 'one')
    refused = requests_refuse(world.kube, lambda method, path: path.endswith('-files') and len(refused) < 3)
    world.agent.put('/v1/var/nomad/jobs', {'Items': {'v': 'two'}})
    assert world.agent.until(lambda: world.task_output(alloc).split()[1:], 'the output after the signal') == ['two']


@clusters()
def test_invalid_pods_have_reasons(world):
    """Pods that cannot run have an event with the reason."""
    for name, config, words in (
            ('a', '', 'ailed to pull'),
            ('b', 'imagee = "x"', "did you mean 'image'"),
            ('c', 'namespace = "other"', 'forbidden' if world.kube.is_real else 'cannot touch'),
            ('d', 'pod_spec = "spec: ["', 'pod_spec is not YAML: line'),
            ('e', 'manifest = "{apiVersion: apps/v1, kind: Deployment, metadata: {name: x}}"',
             "'apps' is not among the plugin's custom_resource_groups"),
            ('h', 'manifest = "{apiVersion: v1, kind: ConfigMap, metadata: {name: nomad-anchor-1}}"', 'not a valid name'),
            ('i', 'manifest = "{apiVersion: v1, kind: Service, metadata: {name: kubernetes}}"', 'address of the API server'),
            ('f', 'command = "/no/such"', 'cannot run')):
        world.job_submit(name, config, image='busybox:1' if config else 'none:1', options=['-allow-invalid-tasks'] if name == 'b' else [])
        alloc = world.wait_for_job(name, 'failed')
        assert any(words in e for e in world.task_events(alloc)), (words, world.task_events(alloc))
    world.job_submit('g', 'node_selector = { disk = "ssd" }')
    world.agent.until(lambda: any('FailedScheduling: 0/1 nodes are available' in e
                              for a in world.agent.allocs('g') for e in world.task_events(a)), 'an event with the reason why the pod waits')
    world.agent.cli('job', 'stop', '-detach', 'g')
    world.agent.until(lambda: not world.kube.list_objects(), 'an empty namespace')


@clusters()
def test_complete_manifests(world):
    """A job contains a complete pod, and other objects that are deleted with the job."""
    world.job_submit('all', '''container = "second"
        manifest = <<EOT
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {colour: green}
---
apiVersion: v1
kind: Pod
metadata:
  labels: {tier: front}
spec:
  containers:
  - name: first
    image: busybox:1
    command: [sleep, "600"]
  - name: second
    image: busybox:1
    command: [sh, -c, "echo second $COLOUR; sleep 600"]
    env:
    - name: COLOUR
      valueFrom: {configMapKeyRef: {name: settings, key: colour}}
EOT''', type='service')
    alloc = world.wait_for_job('all', 'running')
    world.agent.until(lambda: world.task_output(alloc).strip() == 'second green', 'output of the second container')
    assert 'ConfigMap settings' in world.kube.list_objects(), world.kube.list_objects()
    world.agent.cli('job', 'stop', '-detach', 'all')
    world.agent.until(lambda: not world.kube.list_objects(), 'an empty namespace')


def manifest_config(*config_maps):
    """Returns the config of a task whose manifest has the service "front" and these config maps."""
    objects = ['kind: Service, metadata: {name: front}, spec: {ports: [{port: 80}]}',
               *(f'kind: ConfigMap, metadata: {{name: {name}}}' for name in config_maps)]
    return shell_config(POLITE) + '\n manifest = <<EOT\n' + ''.join(f'---\n{{apiVersion: v1, {text}}}\n' for text in objects) + 'EOT'


@clusters()
@pytest.mark.full
def test_objects_live_as_long_as_the_job(world):
    """A service stays the same object after a restart, an update, and a time without pods. Objects that leave the manifest are deleted."""
    agent, kube = world.agent, world.kube

    def submit(config_map):
        text = job_text('keep', manifest_config(config_map), type='service')
        agent.cli('job', 'run', '-detach', agent.job_file(text.replace('restart {', 'update { max_parallel = 0 }\n restart {')))

    submit('old')
    alloc = world.wait_for_job('keep', 'running')
    uid = kube.get_object('services', 'front')['metadata']['uid']
    agent.until(lambda: 'begun' in world.task_output(alloc), 'the first run')
    agent.cli('alloc', 'restart', alloc['ID'])
    agent.until(lambda: world.task_output(alloc).count('begun') == 2, 'the second run')
    agent.cli('job', 'scale', '-detach', 'keep', '0')
    world.wait_for_job('keep')
    world.job_submit('other', shell_config(POLITE) + '\n manifest = "{apiVersion: v1, kind: ConfigMap, metadata: {name: other}}"')
    world.wait_for_job('other', 'running')
    agent.cli('job', 'stop', '-detach', '-purge', 'other')
    agent.until(lambda: 'ConfigMap other' not in kube.list_objects(), 'a cleanup while the first job has no pod')
    submit('new')
    world.wait_for_job('keep', 'running')
    agent.until(lambda: 'ConfigMap old' not in kube.list_objects(), 'the end of the object that has left the manifest')
    assert kube.get_object('services', 'front')['metadata']['uid'] == uid
    agent.cli('job', 'stop', '-detach', 'keep')
    agent.until(lambda: not kube.list_objects(), 'an empty namespace')


@clusters()
@pytest.mark.full
def test_pods_of_a_lost_client(world):
    """Another client deletes the pod and the secrets of a lost client. The service of the job and the pods of other jobs stay."""
    agent, kube = world.agent, world.kube
    world.job_submit('stays', shell_config(POLITE), type='service')
    world.wait_for_job('stays', 'running')
    stays, = kube.list_pods()
    own_node = agent.get('/v1/nodes')[0]['ID']
    client = Agent(name='lost', join=agent, config=CONFIG % (kube.plugin_settings(), '')).start()
    agent.cli('node', 'eligibility', '-disable', own_node)
    world.job_submit('moves', manifest_config(), type='service')
    old = world.wait_for_job('moves', 'running')
    uid = kube.get_object('services', 'front')['metadata']['uid']
    agent.cli('node', 'eligibility', '-enable', own_node)
    client.kill()
    agent.until(lambda: old['ID'][:8] not in ' '.join(kube.list_objects()), 'no pod and no secret of the lost client', 180)
    assert world.wait_for_job('moves', 'running')['NodeID'] == own_node
    assert stays in kube.list_pods() and len(kube.list_pods()) == 2
    assert kube.get_object('services', 'front')['metadata']['uid'] == uid
    agent.put(f'/v1/node/{old["NodeID"]}/purge')


def test_replacement_waits_for_the_pod_of_a_lost_client():
    """The old pod ignores its stop signal until the test creates a file in it."""
    world = World(Kube())
    agent, kube = world.agent, world.kube
    own_node = agent.get('/v1/nodes')[0]['ID']
    client = Agent(name='purged', join=agent, config=CONFIG % (kube.plugin_settings(), '') + '\nclient { max_kill_timeout = "10m" }').start()
    agent.cli('node', 'eligibility', '-disable', own_node)
    world.job_submit('single', shell_config("trap '' TERM INT; echo up; until [ -e /local/end ]; do sleep 0.1; done"), type='service', kill_timeout='5m')
    old = world.wait_for_job('single', 'running')
    agent.wait_for_log(old['ID'], 'up')
    agent.cli('node', 'eligibility', '-enable', own_node)
    client.kill()
    agent.put(f'/v1/node/{old["NodeID"]}/purge')
    new = agent.until(lambda: [alloc for alloc in agent.get('/v1/job/single/allocations') if alloc['NodeID'] == own_node], 'a replacement')[0]
    agent.until(lambda: kube.find_pods_of_alloc(new['ID']) or 'previous pod' in str(world.task_events(agent.get(f'/v1/allocation/{new["ID"]}'))), 'the start')
    assert len(kube.list_pods()) == 1 and not kube.find_pods_of_alloc(new['ID'])
    kube.create_file(old['ID'], 'local/end')
    assert world.wait_for_job('single', 'running')['ID'] == new['ID']


def pod_spec(box):
    """Returns a pod_spec with these members of its container."""
    return f'\n pod_spec = <<EOT\nspec:\n  containers:\n  - name: main\n{box}\nEOT\n'


@clusters()
def test_late_secret(world):
    """A secret can be created after the pod that uses it, for example by an operator. The task waits and does not fail."""
    world.job_submit('late', shell_config('echo "$COLOUR"') + pod_spec('''    env:
    - name: COLOUR
      valueFrom: {secretKeyRef: {name: late, key: colour}}'''))
    world.agent.until(lambda: any('secret "late" not found' in e for a in world.agent.allocs('late') for e in world.task_events(a)), 'an event with the reason why the pod waits')
    world.kube.create_secret('late', colour='green')
    assert world.task_output(world.wait_for_job('late')).strip() == 'green'


@clusters()
def test_same_service(world):
    """Two allocations create the same object at the same time. Ports without a protocol get the default."""
    if not world.kube.is_real:
        world.kube.rivals.add('both')
    world.job_submit('both', shell_config('echo ok') + '''
        manifest = <<EOT
apiVersion: v1
kind: Service
metadata: {name: both}
spec: {ports: [{port: 80}]}
EOT
''')
    assert world.task_output(world.wait_for_job('both')).strip() == 'ok'


@clusters()
@pytest.mark.full
def test_changed_files(world):
    """Changed templates reach the running pod. A signal or a script waits until the pod has the changed file."""
    signal = 'change_mode = "signal"\n change_signal = "SIGHUP"'
    script = '''change_mode = "script"
        change_script {
          command = "/bin/sh"
          args    = ["-c", "kill -HUP 1"]
          timeout = "1m"
        }'''
    for name, path, mode in ('secret', 'secrets/v', signal), ('local', 'local/v', signal), ('script', 'local/deep/v', script):
        variable = f'nomad/jobs/{name}'
        world.agent.put(f'/v1/var/{variable}', {'Path': variable, 'Items': {'v': 'one'}})
        world.job_submit(name, shell_config(f'trap "cat /{path}" HUP; cat /{path}; while true; do sleep 0.1; done'), '''
      template {
        data        = "{{ with nomadVar \\"%s\\" }}{{ .v }}{{ end }}\\n"
        destination = "%s"
        splay       = "0s"
        %s
      }''' % (variable, path, mode), type='service')
        alloc = world.wait_for_job(name, 'running')
        world.agent.until(lambda: world.task_output(alloc).split() == ['one'], 'the first content of the file')
        world.agent.put(f'/v1/var/{variable}', {'Path': variable, 'Items': {'v': 'two'}})
        world.agent.until(lambda: len(world.task_output(alloc).split()) > 1, 'the output after the signal')
        assert world.task_output(alloc).split() == ['one', 'two'], name


POLITE = 'trap "exit 0" TERM; echo begun; until [ -e /local/end ]; do sleep 0.1; done; echo finished'


@clusters()
def test_evicted_work_runs_again(world):
    """A batch task that exits with 0 when it is evicted has not done its work. It runs again, although it has no attempts."""
    world.job_submit('evicted', shell_config(POLITE), kill_timeout='30s')
    alloc = world.wait_for_job('evicted', 'running')
    world.agent.until(lambda: 'begun' in world.task_output(alloc), 'the first run')
    world.kube.evict(*world.kube.list_pods())
    world.agent.until(lambda: world.task_output(alloc).split() == ['begun', 'begun'], 'a second run', 120)
    assert 'EvictionByEvictionAPI' in ' '.join(world.task_events(world.wait_for_job('evicted', 'running')))
    world.kube.create_file(alloc['ID'], 'local/end')
    world.wait_for_job('evicted')


@pytest.mark.full
@pytest.mark.timeout(400)
def test_command_ends_if_the_cluster_is_silent():
    world = World(Kube())
    world.job_submit('idle', shell_config('sleep 600'), type='service')
    alloc = world.wait_for_job('idle', 'running')
    world.kube.answers_pings = False
    assert 'does not respond' in world.agent.cli('alloc', 'exec', alloc['ID'], 'sleep', '600', code=1)


def test_lost_node():
    """If a node of the cluster does not answer, an event says so. Pods that are deleted there run on another node."""
    world = World(Kube(), 'lost_after = "1s"')
    world.job_submit('lost', shell_config('echo up; while true; do sleep 0.1; done'), type='service')
    alloc = world.wait_for_job('lost', 'running')
    for pods in 2, 3:
        world.kube.silence_nodes()
        world.agent.until(lambda: 'does not respond to the cluster' in world.task_events(world.wait_for_job('lost', 'running'))[-1], 'an event about the node')
        world.kube.evict_pods()
        world.agent.until(lambda: len(world.kube.find_pods_of_alloc(alloc['ID'])) == pods, 'a pod on another node')
        world.agent.until(lambda: 'Task started' in world.task_events(world.wait_for_job('lost', 'running'))[-1], 'the task runs on another node')
    assert any('does not confirm that it has ended' in e for e in world.task_events(world.wait_for_job('lost', 'running')))
    world.kube.silence_nodes()
    world.agent.cli('job', 'stop', '-detach', 'lost')
    world.wait_for_job('lost', 'complete')
    world.agent.close()


@clusters()
def test_credentials_are_replaced(world):
    """The token of the plugin can be replaced while the agent runs."""
    world.kube.rotate_token()
    world.job_submit('later', shell_config('echo ok'))
    assert world.task_output(world.wait_for_job('later')).strip() == 'ok'


def login_configure(world, command, *args, **more):
    world.kube.write_kubeconfig(exec={'apiVersion': 'client.authentication.k8s.io/v1beta1', 'command': str(command), 'args': args or None, **more})


def test_program_prints_the_token():
    """A kubeconfig as for GKE. The program runs again when its token is rejected, and its failure is reported."""
    world = World(Kube())
    kube, agent, program = world.kube, world.agent, world.kube.dir / 'login'
    program.write_text('''#!/bin/sh -e
echo "$KUBERNETES_EXEC_INFO" >> "$RUNS"
token=$(cat "${0%/*}/token")
printf '{"kind": "ExecCredential", "status": {"token": "%s", "expirationTimestamp": "2100-01-01T00:00:00Z"}}' "$token"
''')
    program.chmod(0o755)
    login_configure(world, './login', provideClusterInfo=True, env=[{'name': 'RUNS', 'value': str(agent.dir / 'runs')}])
    world.job_submit('first', shell_config('true'))
    world.wait_for_job('first')
    request = json.loads((agent.dir / 'runs').read_text().splitlines()[0])['spec']
    assert (request['interactive'], request['cluster']['server']) == (False, f'https://127.0.0.1:{kube.port}')
    kube.rotate_token()
    world.job_submit('second', shell_config('true'))
    world.wait_for_job('second')
    agent.stop()
    (kube.dir / 'token').unlink()
    agent.start()
    agent.until(lambda: 'returns no token' in world.driver()['HealthDescription'], 'the reason why the driver is unhealthy')
    agent.until(lambda: 'token: No such file' in agent.log.read_text(), 'the message of the program')


@pytest.mark.full
@pytest.mark.timeout(900)
def test_logins_of_clouds():
    """The real programs for AKS and EKS provide the token. Azure's metadata service and the cluster are imitated."""
    class Identity(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            world.kube.send_json(self, 200, {'access_token': 'of-entra', 'expires_in': '3600', 'expires_on': str(int(time.time()) + 3600)})

    shutil.copy(conda_install('kubelogin') / 'kubelogin', '/usr/local/bin')
    aws = pip_install('awscli').with_name('aws')
    world = World(Kube())
    subprocess.run(['ip', 'address', 'add', '169.254.169.254/32', 'dev', 'lo'], check=True)
    threading.Thread(target=http.server.ThreadingHTTPServer(('169.254.169.254', 80), Identity).serve_forever, daemon=True).start()
    keys = [{'name': name, 'value': 'test'} for name in ('AWS_ACCESS_KEY_ID', 'AWS_SECRET_ACCESS_KEY')]
    for name, prefix, command, env in (
            ('aks', 'of-entra', 'kubelogin get-token --login msi --server-id 6dae42f8-4368-4678-94ff-3960e28e3630', None),
            ('eks', 'k8s-aws-v1.', f'{aws} --region eu-west-1 eks get-token --cluster-name test --output json', keys)):
        login_configure(world, *command.split(), env=env)
        world.kube.accepts_token = lambda token: token.startswith(prefix)
        world.job_submit(name, shell_config('echo ok'))
        assert world.task_output(world.wait_for_job(name)).strip() == 'ok'


@clusters()
def test_services_of_the_cluster(world):
    """Templates contain the addresses of the selected services of the cluster, and are updated when these change."""
    world.kube.set_service('backend', '10.1.1.1', '10.1.1.2', shared='yes')
    world.kube.set_service('private', '10.1.1.9')
    world.job_submit('front', shell_config('echo "$UPSTREAM"; sleep 600'), '''
      template {
        data        = "UPSTREAM={{ range service \\"backend.kubernetes\\" }}{{ .Address }}:{{ .Port }} {{ end }}{{ range service \\"private.kubernetes\\" }}private{{ end }}"
        destination = "local/service.env"
        env         = true
      }''', type='service', attempts=1)
    alloc = world.wait_for_job('front', 'running')
    world.agent.until(lambda: world.task_output(alloc).strip() == '10.1.1.1:80 10.1.1.2:80', 'two addresses')
    world.kube.set_service('backend', '10.1.1.3', shared='yes')
    world.agent.until(lambda: world.task_output(alloc).splitlines()[-1].strip() == '10.1.1.3:80', 'the new address', 120)


def test_services_are_read_again():
    """The service does not change, so only the period ends a watch."""
    world = World(Kube(), 'service_discovery_sync_period = "1s"')
    world.kube.set_service('backend', '10.1.1.1', shared='yes')
    world.job_submit('front', shell_config('sleep 600'),
                     'template {\n data = "{{ len (service `backend.kubernetes`) }}"\n destination = "local/count"\n}', type='service')
    world.agent.until(lambda: sum('/endpoints?fieldSelector' in request for request in world.kube.requests) > 3, 'repeated reads')


GPU = '''
job "ml" {
  type = "batch"
  group "g" {
    task "Main_Task" {
      driver = "kubernetes"
      config {
        image = "tensorflow/tensorflow:latest-gpu"
        args  = ["/bin/sh", "-c", "echo $KUBERNETES_DEVICES"]

        pod_spec = <<EOT
spec:
  containers:
  - name: tensorflow
    resources:
      limits:
        nvidia.com/gpu: 1
EOT
      }
      resources {
        device "nvidia/gpu" {
          count = 1
          constraints {
            attribute = "${device.attr.memory}"
            operator  = ">="
            value     = "4096"
          }
        }
      }
    }
  }
}'''


@clusters()
def test_gpus_are_devices(world):
    """The GPUs of the cluster are devices of the node, and a task can request one."""
    world.kube.add_gpu()
    world.agent.until(lambda: world.agent.get(f'/v1/node/{world.agent.get("/v1/nodes")[0]["ID"]}')['NodeResources']['Devices'], 'a device')
    world.agent.cli('job', 'run', '-detach', world.agent.job_file(GPU))
    assert world.task_output(world.wait_for_job('ml')).strip() == 'nvidia.com/gpu=1;nvidia.com/gpu.product=Tesla-T4'


def test_gpus_are_counted_once():
    """Two clients use a cluster with one GPU. The second job waits in Nomad until the first one has ended."""
    kube = Kube()
    (server,), _ = cluster_start(client_config=CONFIG % (kube.plugin_settings(), ''))

    def find_offers():
        return [node['Name'] for node in server.get('/v1/nodes?resources=true') if node['NodeResources']['Devices']]

    def submit(name):
        server.cli('job', 'run', '-detach', server.job_file(GPU.replace('"ml"', f'"{name}"').replace('echo $KUBERNETES_DEVICES', 'sleep 600')))

    server.until(find_offers, 'a client with the GPU')
    submit('first')
    server.wait_for_alloc('first')
    submit('second')
    server.until(lambda: any(e['Status'] == 'blocked' for e in server.get('/v1/job/second/evaluations')), 'a job that waits')
    assert (len(find_offers()), len(kube.list_pods())) == (1, 1)
    server.cli('job', 'stop', '-detach', 'first')
    node = server.until(lambda: server.allocs('second', 'running'), 'the second job')[0]['NodeID']
    server.until(lambda: [kube.get_object('pods', name)['metadata']['labels']['nomad.devices_of'] for name in kube.list_pods()] == [node],
                 'one pod, with the label that delays a takeover')


def test_gpu_memory_of_each_vendor():
    """The labels have different units. Kubernetes selects any card of a model, so the smallest one counts."""
    kube = Kube()
    for resource, labels in (('amd.com/gpu', {'amd.com/gpu.vram': '16G'}), ('amd.com/gpu', {'amd.com/gpu.vram': '192G'}),
                             ('gpu.intel.com/i915', {'gpu.intel.com/memory.max': str(24 << 30), 'gpu.intel.com/millicores': '2000'})):
        kube.more_nodes.append({'metadata': {'name': f'n{len(kube.more_nodes)}', 'labels': labels}, 'status': {'allocatable': {resource: '2'}}})
    agent = World(kube).agent
    devices = agent.until(lambda: agent.get('/v1/nodes?resources=true')[0]['NodeResources']['Devices'], 'the GPUs')
    assert {device['Vendor']: '{Int} {Unit}'.format_map(device['Attributes']['memory']) for device in devices} == {
        'nvidia': '15360 MiB', 'amd': '16384 MiB', 'intel': '12288 MiB'}


@pytest.mark.full
@pytest.mark.timeout(600)
def test_drained_client_leaves_the_gpus():
    kube = Kube()
    (server,), _ = cluster_start(client_config=CONFIG % (kube.plugin_settings(), ''))
    server.cli('job', 'run', '-detach', server.job_file(GPU.replace('"batch"', '"service"').replace('echo $KUBERNETES_DEVICES', 'sleep 600')))
    drained = server.wait_for_alloc('ml')['NodeID']
    server.cli('node', 'drain', '-enable', '-force', '-detach', '-yes', drained)
    server.until(lambda: any(alloc['NodeID'] != drained for alloc in server.allocs('ml', 'running')), 'the task on the other client', 300)
    server.until(lambda: not server.get(f'/v1/node/{drained}')['NodeResources']['Devices'], 'only one offer of the GPU', 120)


def test_gpus_are_taken_over():
    """A client takes the expired lease of another one, but only after the pods with GPUs of that client have ended."""
    kube = Kube()
    kube.create_object('leases', 'jobs', 'nomad-gpus', {'apiVersion': 'coordination.k8s.io/v1', 'kind': 'Lease',
                                                        'spec': {'holderIdentity': 'other', 'renewTime': '2020-01-01T00:00:00.000000Z'}})
    kube.create_object('pods', 'jobs', 'busy', {'apiVersion': 'v1', 'kind': 'Pod', 'metadata': {'labels': {'nomad.devices_of': 'other'}}})
    agent = World(kube).agent
    agent.until(lambda: any('nomad.devices_of' in request for request in kube.requests), 'a search for the pods')
    agent.stop()
    assert kube.get_object('leases', 'nomad-gpus')['spec']['holderIdentity'] == 'other'
    kube.remove_object(('pods', 'jobs', 'busy'))
    agent.start()
    agent.until(lambda: agent.get('/v1/nodes?resources=true')[0]['NodeResources']['Devices'], 'the GPU')


@pytest.mark.parametrize('kube', ['imitated-v5'], indirect=True)
def test_driver_passes_conformance(kube):
    """The driver passes the conformance test of the SDK."""
    task = {'image': 'busybox:1', 'command': 'sleep', 'args': ['600']}
    result = subprocess.run([BUILD / 'bin/nomad-plugin-check', BUILD / 'plugins/driver-kubernetes.so',
                             '--config', json.dumps({'kubeconfig': str(kube.write_kubeconfig()), 'pod_security': 'restricted'}),
                             '--task', json.dumps(task), '--exec', 'cat'], capture_output=True, text=True, timeout=300)
    if result.returncode or 'SKIP' in result.stdout:
        raise Failure(result.stdout + result.stderr)

# SPDX-License-Identifier: Apache-2.0
"""Tasks of the drivers exec, raw_exec and java: their files and environment, their end, and restarts of the agent."""
import contextlib
import functools
import http.server
import os
import pathlib
import shutil
import signal
import ssl
import subprocess
import threading
import time
import zipfile

import pytest

from lib import BUILD, Agent, Failure, PlainAgent, Unavailable, check_equal, free_ports

TASK = '''
    task "%(name)s" {
      driver = "%(driver)s"
      config {
        command = "/bin/sh"
        args    = ["-c", <<SCRIPT
%(script)s
SCRIPT
        ]
      }
      %(more)s
      resources {
        cpu    = 100
        memory = %(memory)d
      }
    }
'''


def job_text(name, *tasks, kind='batch', group=''):
    text = ''.join(TASK % {'memory': 64, 'more': '', 'driver': 'exec', **t} for t in tasks)
    return f'''
job "{name}" {{
  type = "{kind}"
  group "g" {{
    restart {{
      attempts = 0
      mode     = "fail"
    }}
    reschedule {{
      attempts  = 0
      unlimited = false
    }}
    {group}
    {text}
  }}
}}'''


def job_submit(agent, text):
    agent.cli('job', 'run', '-detach', agent.job_file(text))


def task_state(agent, name, task):
    """Returns the allocation of a job, and the state of one of its tasks."""
    alloc = agent.allocs(name)[0]
    return alloc, (alloc['TaskStates'] or {}).get(task, {'State': '', 'Events': []})


def wait_for_state(agent, name, task, state):
    """Waits until a task is in this state, and returns what task_state() returns."""
    def read_state():
        found = task_state(agent, name, task)
        return found[1]['State'] == state and found
    return agent.until(read_state, f'the task {task} of {name} is {state}')


def task_output(agent, alloc, task, stream='-stdout'):
    return agent.cli('alloc', 'logs', stream, alloc['ID'], task)


def exit_messages(state):
    return [e['DisplayMessage'] for e in state['Events'] if e['Type'] == 'Terminated']


@pytest.fixture
def agent(request):
    """The installed agent, or with the parameter "root" a root agent with -dev. It must be able to stop all jobs at the end."""
    agent = PlainAgent(BUILD) if getattr(request, 'param', '') == 'root' else Agent()
    yield agent.start()
    agent.close()


# For tests of users, owners and the root folder of a task, which a root agent handles without the launcher's policy.
also_as_root = pytest.mark.parametrize('agent', ['installed', 'root'], indirect=True)


def process_running_children(pid):
    """Returns the IDs of the child processes of a process, without zombies."""
    found = []
    for p in pathlib.Path('/proc').glob('[0-9]*'):
        with contextlib.suppress(OSError):
            state, parent = (p / 'stat').read_text().rsplit(')', 1)[1].split()[:2]
            if int(parent) == pid and state != 'Z':
                found.append(int(p.name))
    return found


@also_as_root
def test_a_root_of_its_own(agent):
    """A task of exec has its own root folder, DNS configuration, and user. Only with a root agent can it write to its copy of /etc."""
    group, written = (65534, '') if isinstance(agent, Agent) else (0, 'own\n')
    dns = 'network {\n dns {\n servers = ["192.0.2.53"]\n searches = ["example.test"]\n }\n }'
    job_submit(agent, job_text('iso', {'name': 't', 'script':
                          'id -u; id -G; pwd; ls -d /alloc/logs /local /secrets /tmp; cat /etc/resolv.conf;\n'
                          'cat /proc/1/comm; echo own > /etc/nomad-e2e; cat /etc/nomad-e2e;\n'
                          'echo kept > /alloc/data/f; echo $NOMAD_TASK_DIR'}, group=dns))
    alloc, state = wait_for_state(agent, 'iso', 't', 'dead')
    check_equal(state['Failed'], False)
    check_equal(task_output(agent, alloc, 't'),
          f'65534\n{group}\n/\n/alloc/logs\n/local\n/secrets\n/tmp\nsearch example.test\n'
          f'nameserver 192.0.2.53\nsh\n{written}/local\n')
    check_equal(pathlib.Path('/etc/nomad-e2e').exists(), False)  # Files of the node are not changed.
    check_equal(agent.cli('alloc', 'fs', alloc['ID'], 'alloc/data/f'), 'kept\n')


@also_as_root
def test_files_at_absolute_paths(agent):
    """A template can write to any path of the task: to a folder that it shares with the node, and to a new one."""
    files = ''.join(f'template {{\n data = "of {p}"\n destination = "{p}"\n }}\n' for p in ('/etc/nomad-e2e/app.conf', '/app/app.conf'))
    job_submit(agent, job_text('files', {'name': 't', 'more': files, 'script': 'cat /etc/nomad-e2e/app.conf /app/app.conf; ls /etc/hostname'}))
    alloc, state = wait_for_state(agent, 'files', 't', 'dead')
    check_equal(task_output(agent, alloc, 't'), 'of /etc/nomad-e2e/app.confof /app/app.conf/etc/hostname\n')
    check_equal(state['Failed'], False)
    check_equal(pathlib.Path('/etc/nomad-e2e').exists(), False)


@also_as_root
def test_names_of_node_and_user(agent):
    """Tasks find the attributes of the node, the environment of the agent, and the variables of their user, as with Nomad."""
    node = agent.get('/v1/node/' + agent.get('/v1/nodes')[0]['ID'])['Attributes']
    check_equal(node['cpu.reservablecores'], str(os.cpu_count()))
    release = dict(x.split('=', 1) for x in pathlib.Path('/etc/os-release').read_text().replace('"', '').splitlines() if '=' in x)
    check_equal(node['os.version'].split('.')[0], release['VERSION_ID'].split('.')[0])
    check_equal({'SIGIO', 'SIGINT', 'SIGUSR1'} <= set(node['os.signals'].split(',')), True)
    check_equal(node['nomad.bridge.hairpin_mode'], 'false')
    if not agent.token:
        check_equal(agent.get('/v1/acl/token/self')['AccessorID'], 'acls-disabled')  # Tools check this to see that access control is disabled.
    job_submit(agent, job_text('names', {'name': 't', 'more': 'env {\n FOUND = "${PATH}"\n }', 'script':
                            'echo "$FOUND"; echo ${HOME}; echo $LOGNAME $USER $HOME; mkdir -m 700 local/own && chmod 750 local/own && echo its own'}))
    alloc, state = wait_for_state(agent, 'names', 't', 'dead')
    check_equal(task_output(agent, alloc, 't'), f'{agent.env["PATH"]}\n{agent.env["HOME"]}\nnobody nobody /nonexistent\nits own\n')
    check_equal(state['Failed'], False)


@also_as_root
def test_too_much_memory(agent):
    """A task that exceeds its memory is killed, and an event has the reason."""
    job_submit(agent, job_text('big', {'name': 't', 'memory': 32,
                          'script': 'x=0123456789; while :; do x=$x$x; done'}))
    _, state = wait_for_state(agent, 'big', 't', 'dead')
    event = [e for e in state['Events'] if e['Type'] == 'Terminated'][-1]
    check_equal(event['Details'].get('oom_killed'), 'true')
    check_equal('OOM Killed' in event['DisplayMessage'], True)
    check_equal(state['Failed'], True)


def test_too_much_memory_of_a_child(agent):
    """A task fails if the kernel kills one of its child processes, even if its exit code is 0."""
    job_submit(agent, job_text('child', {'name': 't', 'memory': 32, 'script': 'tail /dev/zero; echo went on; exit 0'}))
    alloc, state = wait_for_state(agent, 'child', 't', 'dead')
    event = [e for e in state['Events'] if e['Type'] == 'Terminated'][-1]
    check_equal(event['Details'].get('oom_killed'), 'true')
    check_equal(event['Details'].get('exit_code'), '0')
    check_equal('the kernel terminated a process of the task' in event['DisplayMessage'], True)
    check_equal(state['Failed'], True)
    check_equal(task_output(agent, alloc, 't'), 'went on\n')


@pytest.mark.quick
def test_signals_and_commands(agent):
    """A task gets signals, and commands run in it."""
    job_submit(agent, job_text('live', {'name': 't', 'driver': 'raw_exec', 'script':
                           'trap "echo hup" HUP; trap "exit 3" TERM; echo up\n'
                           'while :; do sleep 0.05; done'}, kind='service'))
    alloc, _ = wait_for_state(agent, 'live', 't', 'running')
    agent.until(lambda: 'up' in task_output(agent, alloc, 't'), 'the task is up')
    agent.cli('alloc', 'signal', '-task', 't', '-s', 'SIGHUP', alloc['ID'])
    agent.until(lambda: 'hup' in task_output(agent, alloc, 't'), 'the output after the signal')
    check_equal(agent.cli('alloc', 'exec', '-t=false', '-task', 't', alloc['ID'], 'sh', '-c',
                'cat; exit 7', code=7, stdin='through\n'), 'through\n')
    agent.cli('alloc', 'signal', '-task', 't', '-s', 'SIGTERM', alloc['ID'])
    _, state = wait_for_state(agent, 'live', 't', 'dead')
    check_equal(exit_messages(state), ['Exit Code: 3'])


def test_tasks_outlive_the_agent(agent):
    """Tasks continue after the agent was killed. The next agent reports the exit codes of tasks that ended meanwhile."""
    loop = 'i=0; while :; do i=$((i+1)); echo $i; sleep 0.1; done'
    job_submit(agent, job_text('stay', {'name': 'iso', 'script': loop},
                  {'name': 'raw', 'driver': 'raw_exec', 'script': loop}, kind='service'))
    for task in 'iso', 'raw':
        wait_for_state(agent, 'stay', task, 'running')
    states = {p: p.read_text() for p in agent.data.glob('executor/*/state')}
    check_equal(len(states), 2)
    job_submit(agent, job_text('ends', {'name': 't', 'driver': 'raw_exec', 'script':
                                    'while ! [ -e $NOMAD_ALLOC_DIR/go ]; do sleep 0.05; done; exit 5'}))
    ends, _ = wait_for_state(agent, 'ends', 't', 'running')
    agent.proc.send_signal(signal.SIGKILL)
    agent.proc.wait()
    (agent.data / 'alloc' / ends['ID'] / 'alloc' / 'go').touch()
    agent.start()
    _, state = wait_for_state(agent, 'ends', 't', 'dead')
    check_equal(exit_messages(state), ['Exit Code: 5'])
    for task in 'iso', 'raw':
        alloc, state = wait_for_state(agent, 'stay', task, 'running')
        check_equal([e['Type'] for e in state['Events'] if e['Type'] == 'Started'], ['Started'])
        count = agent.until(lambda: int(task_output(agent, alloc, task).split()[-1]), 'output of the task')
        agent.until(lambda: int(task_output(agent, alloc, task).split()[-1]) > count, 'further output of the task')
    check_equal({p: p.read_text() for p in states}, states)


@pytest.mark.quick
def test_a_new_launcher(agent):
    """A killed launcher is replaced. Tasks continue."""
    job_submit(agent, job_text('stay', {'name': 't', 'driver': 'raw_exec', 'script': 'exec sleep 1000'}, kind='service'))
    wait_for_state(agent, 'stay', 't', 'running')
    first = process_running_children(agent.proc.pid)
    check_equal(len(first), 1)
    os.kill(first[0], signal.SIGKILL)
    agent.until(lambda: process_running_children(agent.proc.pid) not in ([], first), 'another launcher')
    job_submit(agent, job_text('next', {'name': 't', 'driver': 'raw_exec', 'script': 'exit 4'}))
    _, state = wait_for_state(agent, 'next', 't', 'dead')
    check_equal(exit_messages(state), ['Exit Code: 4'])
    _, state = wait_for_state(agent, 'stay', 't', 'running')
    check_equal([e['Type'] for e in state['Events']], ['Received', 'Task Setup', 'Started'])


def test_template_is_written_while_another_waits(agent):
    templates = ('template {\n data = "ready"\n destination = "../alloc/early"\n}\n'
                 'template {\n data = "{{ with nomadVar \\"nomad/jobs/two\\" }}{{ .text }}{{ end }}"\n destination = "local/late"\n}')
    job_submit(agent, job_text('two', {'name': 'waits', 'more': templates, 'script': 'cat /alloc/early /local/late'},
                               {'name': 'reads', 'script': 'until cat /alloc/early; do sleep 0.1; done'}))
    alloc, _ = wait_for_state(agent, 'two', 'reads', 'dead')
    check_equal(alloc['TaskStates']['waits']['State'], 'pending')
    agent.cli('var', 'put', 'nomad/jobs/two', 'text=-late')
    wait_for_state(agent, 'two', 'waits', 'dead')
    agent.wait_for_log(alloc['ID'], 'ready-late', '-task', 'waits')


class OneFile(http.server.BaseHTTPRequestHandler):
    def do_GET(self):  # noqa: N802
        self.send_response(200)
        self.send_header('Content-Length', '1')
        self.end_headers()
        self.wfile.write(b'x')

    def log_message(self, *args):
        pass


@also_as_root
def test_nothing_there(agent):
    """Requests for disabled logs, artifacts whose mode does not fit, and artifacts for unknown users fail."""
    web = http.server.ThreadingHTTPServer(('127.0.0.1', 0), OneFile)
    threading.Thread(target=web.serve_forever, daemon=True).start()
    source = f'source = "http://127.0.0.1:{web.server_port}/f"'
    job_submit(agent, job_text('quiet', {'name': 't', 'more': 'logs {\n disabled = true\n }', 'script': 'echo x'}))
    alloc, _ = wait_for_state(agent, 'quiet', 't', 'dead')
    message = agent.cli('alloc', 'logs', alloc['ID'], 't', code=1)
    check_equal('log entry for task "t" and log type "stdout" not found' in message, True)
    job_submit(agent, job_text('folder', {'name': 't', 'script': 'ls /local', 'more':
                             f'artifact {{\n {source}\n mode = "dir"\n destination = "local/got"\n }}'}))
    alloc, state = wait_for_state(agent, 'folder', 't', 'dead')
    check_equal((state['Failed'], task_output(agent, alloc, 't')), (False, ''))
    job_submit(agent, job_text('owner', {'name': 't', 'script': 'true', 'more':
                            f'user = "64321"\n artifact {{\n {source}\n chown = true\n }}'}))
    _, state = wait_for_state(agent, 'owner', 't', 'dead')
    check_equal('Failed Artifact Download' in [e['Type'] for e in state['Events']], True)
    web.shutdown()


HELLO = """
public class Hello {
    public static void main(String[] args) throws Exception {
        if (args.length == 0) {
            System.out.println(Runtime.getRuntime().maxMemory() <= 128 << 20 ? "small heap" : "heap of the node");
            return;
        }
        System.out.println(String.join(" ", args) + " " + System.getProperty("greeting") + " of "
            + System.getProperty("user.name") + " at " + new java.io.File(".").getCanonicalPath());
        System.exit(args.length);
    }
}
"""


def java_job(name, config):
    return {'Job': {'ID': name, 'Type': 'batch', 'Datacenters': ['*'], 'TaskGroups': [{
        'Name': 'g', 'RestartPolicy': {'Attempts': 0, 'Mode': 'fail'}, 'ReschedulePolicy': {'Attempts': 0, 'Unlimited': False},
        'Tasks': [{'Name': 't', 'Driver': 'java', 'Config': config, 'Resources': {'CPU': 100, 'MemoryMB': 256},
                   'Artifacts': [{'GetterSource': config.pop('from'), 'RelativeDest': 'local/'}]}]}]}}


def test_java_programs(agent):
    """The driver java runs archives and classes with options and arguments."""
    if not shutil.which('javac'):
        raise Unavailable('javac is missing: contrib/check --system installs it')
    agent.until(lambda: agent.get(f'/v1/node/{agent.get("/v1/nodes")[0]["ID"]}')['Drivers']['java']['Healthy'], 'a healthy driver java')
    attributes = agent.get(f'/v1/node/{agent.get("/v1/nodes")[0]["ID"]}')['Attributes']
    for key, text in ('', '1'), ('.version', '.'), ('.runtime', 'Runtime Environment'), ('.vm', 'VM'):
        check_equal(text in attributes[f'driver.java{key}'], True)
    (agent.dir / 'Hello.java').write_text(HELLO)
    subprocess.run(['javac', 'Hello.java'], cwd=agent.dir, check=True)
    with zipfile.ZipFile(agent.dir / 'hello.jar', 'w') as jar:
        jar.writestr('META-INF/MANIFEST.MF', 'Main-Class: Hello\n')
        jar.write(agent.dir / 'Hello.class', 'Hello.class')
    web = http.server.ThreadingHTTPServer(('127.0.0.1', 0), functools.partial(Quiet, directory=agent.dir))
    threading.Thread(target=web.serve_forever, daemon=True).start()
    at = f'http://127.0.0.1:{web.server_port}'
    options = {'jvm_options': ['-Dgreeting=hello', '-Xmx64m'], 'args': ['a', 'b']}
    agent.put('/v1/jobs', java_job('jar', {'jar_path': 'local/hello.jar', 'from': f'{at}/hello.jar', **options}))
    agent.put('/v1/jobs', java_job('class', {'class_path': '${NOMAD_TASK_DIR}', 'class': 'Hello', 'from': f'{at}/Hello.class', **options}))
    for name in 'jar', 'class':
        alloc, state = wait_for_state(agent, name, 't', 'dead')
        check_equal((exit_messages(state), task_output(agent, alloc, 't')), (['Exit Code: 2'], 'a b hello of nobody at /\n'))
    agent.put('/v1/jobs', java_job('folder', {'jar_path': 'hello.jar', 'work_dir': '/local', 'from': f'{at}/hello.jar', **options}))
    alloc, _ = wait_for_state(agent, 'folder', 't', 'dead')
    check_equal(task_output(agent, alloc, 't'), 'a b hello of nobody at /local\n')
    agent.put('/v1/jobs', java_job('heap', {'class_path': '${NOMAD_TASK_DIR}', 'class': 'Hello', 'from': f'{at}/Hello.class'}))
    alloc, _ = wait_for_state(agent, 'heap', 't', 'dead')
    check_equal(task_output(agent, alloc, 't'), 'small heap\n')
    web.shutdown()


class Quiet(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *args):
        pass


WRITTEN = '''
job "written" {
  group "g" {
    %s
  }
}'''

WRITTEN_TASK = '''
    task "%s" {
      driver = "%s"
      config {
        command = "local/run.sh"
      }
      template {
        destination = "local/run.sh"
        data        = "#!/bin/sh\\necho runs\\nexec sleep 600\\n"
      }
      template {
        destination = "local/first"
        data        = "{{ with nomadVar \\"nomad/jobs/written\\" }}{{ .k }}{{ end }}"
        once        = true
      }
      template {
        destination = "local/newest"
        data        = "{{ with nomadVar \\"nomad/jobs/written\\" }}{{ .k }}{{ end }}"
        change_mode = "noop"
      }
    }'''


@also_as_root
def test_written_programs(agent):
    """A task can run a rendered script without execute permission. A template with "once" does not change."""
    drivers = ('raw_exec', 'exec')
    agent.cli('var', 'put', 'nomad/jobs/written', 'k=one')
    job_submit(agent, WRITTEN % ''.join(WRITTEN_TASK % (d, d) for d in drivers))
    for d in drivers:
        alloc, _ = wait_for_state(agent, 'written', d, 'running')
        agent.until(lambda: task_output(agent, alloc, d) == 'runs\n', f'the script runs in {d}')
    agent.cli('var', 'put', '-force', 'nomad/jobs/written', 'k=two')
    for d in drivers:
        agent.until(lambda: agent.cli('alloc', 'fs', alloc['ID'], f'{d}/local/newest').strip() == 'two', 'the new value in the template')
        check_equal(agent.cli('alloc', 'fs', alloc['ID'], f'{d}/local/first').strip(), 'one')


def test_checks_wait_for_their_task(agent):
    """The grace time of check_restart begins when the task starts, not when an earlier task does."""
    tasks = [{'Name': name, 'Driver': 'raw_exec', 'Config': {'command': '/bin/sleep', 'args': [wait]}} for name, wait in
             (('before', '5'), ('main', '600'))]
    tasks[0]['Lifecycle'] = {'Hook': 'prestart'}
    check_ = {'Name': 'shut', 'Type': 'tcp', 'Interval': 10**9, 'Timeout': 10**9, 'PortLabel': 'web',
              'CheckRestart': {'Limit': 1, 'Grace': 10**9}}
    agent.put('/v1/jobs', {'Job': {'ID': 'grace', 'Type': 'service', 'Datacenters': ['*'], 'TaskGroups': [{
        'Name': 'g', 'Networks': [{'DynamicPorts': [{'Label': 'web'}]}], 'Tasks': tasks,
        'Services': [{'Name': 's', 'Provider': 'nomad', 'PortLabel': 'web', 'TaskName': 'main', 'Checks': [check_]}]}]}})
    agent.until(lambda: 'Restart Signaled' in [e['Type'] for e in task_state(agent, 'grace', 'main')[1]['Events']], 'a restart because of the check')
    check_equal([e['Type'] for e in task_state(agent, 'grace', 'before')[1]['Events']],
          ['Received', 'Task Setup', 'Started', 'Terminated'])


def test_checks_over_tls(agent):
    """A check with the protocol "https" verifies the certificate, unless tls_skip_verify is set."""
    key, cert = agent.dir / 'key.pem', agent.dir / 'cert.pem'
    subprocess.run(['openssl', 'req', '-x509', '-newkey', 'rsa:2048', '-nodes', '-days', '1', '-keyout', key,
                    '-out', cert, '-subj', '/CN=somebody.example'], check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(cert, key)
    names, hosts = set(), set()
    context.sni_callback = lambda _socket, name, _context: names.add(name)

    class Recorder(Quiet):
        def do_GET(self):
            hosts.add(tuple(self.headers.get_all('Host')))
            super().do_GET()

    web = http.server.ThreadingHTTPServer(('127.0.0.1', *free_ports(1)), Recorder)
    web.socket = context.wrap_socket(web.socket, server_side=True)
    threading.Thread(target=web.serve_forever, daemon=True).start()
    checks = [{'Name': name, 'Type': 'http', 'Protocol': 'https', 'Path': '/', 'Interval': 10**9, 'Timeout': 10**10,
               'TLSSkipVerify': skip, 'PortLabel': 'web'} for name, skip in (('any', True), ('good', False))]
    checks.append({**checks[0], 'Name': 'named', 'TLSServerName': 'name.example', 'Header': {'Host': ['host.example']}})
    agent.put('/v1/jobs', {'Job': {'ID': 'tls', 'Type': 'service', 'Datacenters': ['*'], 'TaskGroups': [{
        'Name': 'g', 'Networks': [{'Mode': 'host', 'ReservedPorts': [{'Label': 'web', 'Value': web.server_port}]}],
        'Services': [{'Name': 'tls', 'Provider': 'nomad', 'PortLabel': 'web', 'Address': '127.0.0.1', 'Checks': checks}],
        'Tasks': [{'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/sleep', 'args': ['600']}}]}]}})
    alloc, _ = wait_for_state(agent, 'tls', 't', 'running')

    def check_results():
        return {c['Check']: c for c in agent.get(f'/v1/client/allocation/{alloc["ID"]}/checks').values()}

    agent.until(lambda: check_results()['any']['Status'] == 'success', 'success of the check that skips the verification')
    agent.until(lambda: 'certificate' in check_results()['good']['Output'], 'a failure because of the certificate')
    check_equal(check_results()['good']['Status'], 'failure')
    agent.until(lambda: check_results()['named']['Status'] == 'success', 'success of the check with a server name')
    check_equal(names, {None, 'name.example'})
    check_equal(hosts, {(f'127.0.0.1:{web.server_port}',), ('host.example',)})
    web.shutdown()


def test_asked_while_it_restores(agent):
    """After a restart, the first answer of the agent is right about its running allocations."""
    job_submit(agent, job_text('stay', *({'name': f't{i}', 'driver': 'raw_exec', 'script': 'exec sleep 300'} for i in range(8)), kind='service'))
    alloc, _ = wait_for_state(agent, 'stay', 't7', 'running')
    for _ in range(2):
        agent.kill()
        agent.spawn()
        for path in f'/v1/client/allocation/{alloc["ID"]}/stats', f'/v1/client/fs/ls/{alloc["ID"]}':
            while True:  # Until the agent answers. The test fails if the first answer is an error.
                with contextlib.suppress(OSError):
                    check_equal(bool(agent.get(path)), True)
                    break
                if agent.proc.poll() is not None:
                    raise Failure(f'the agent ended:\n{agent.tail()}')
                time.sleep(0.01)
        agent.until(lambda: agent.get('/v1/nodes')[0]['Status'] == 'ready', 'the node is ready')


def test_signal_waits_for_recovery(agent):
    """After a restart, the first request that the agent accepts reaches the running task."""
    job_submit(agent, job_text('stay', {'name': 't', 'driver': 'raw_exec', 'script': 'trap "echo hup" HUP; echo up; while :; do sleep 0.1; done'},
                               kind='service'))
    alloc = agent.wait_for_alloc('stay')['ID']
    agent.wait_for_log(alloc, 'up')
    agent.kill()
    agent.spawn()
    agent.until(lambda: agent.connect().close() is None, 'the HTTP port')
    agent.put(f'/v1/client/allocation/{alloc}/signal', {'Signal': 'SIGHUP', 'Task': 't'})
    agent.wait_for_log(alloc, 'hup')


@pytest.mark.quick
def test_asked_while_it_ends(agent):
    """A task that is stopping still gets signals and has statistics. Requests about a dead task are errors."""
    job_submit(agent, job_text('end', {'name': 't', 'driver': 'raw_exec', 'more': 'kill_timeout = "25s"', 'script':
                          'trap "echo usr1" USR1; trap "exit 0" USR2; trap "echo asked to end" INT; echo up\n'
                          'while :; do sleep 0.05; done'}, kind='service'))
    alloc, _ = wait_for_state(agent, 'end', 't', 'running')
    path = f'/v1/client/allocation/{alloc["ID"]}'
    agent.until(lambda: 'up' in task_output(agent, alloc, 't'), 'the task is up')
    agent.cli('job', 'stop', '-detach', 'end')
    agent.until(lambda: 'asked to end' in task_output(agent, alloc, 't'), 'the task gets the first signal')
    agent.put(f'{path}/signal', {'Signal': 'SIGUSR1', 'Task': 't'})
    agent.until(lambda: 'usr1' in task_output(agent, alloc, 't'), 'the output after the second signal')
    check_equal(list(agent.get(f'{path}/stats')['Tasks']), ['t'])
    check_equal(task_state(agent, 'end', 't')[1]['State'], 'running')  # None of the requests has waited for its end.
    agent.put(f'{path}/signal', {'Signal': 'SIGUSR2', 'Task': 't'})
    wait_for_state(agent, 'end', 't', 'dead')
    for request, message in ((lambda: agent.put(f'{path}/signal', {'Signal': 'SIGUSR1', 'Task': 't'}), '500 Task not running'),
                             (lambda: agent.put(f'{path}/signal', {'Signal': 'SIGUSR1'}), 'Failed to signal task: t, err: Task not running'),
                             (lambda: agent.get(f'/v1/client/fs/stream/{alloc["ID"]}?path=/t/nofile&offset=0&origin=start'), ' 400 ')):
        try:
            request()
        except Failure as e:
            if message not in str(e):
                raise
        else:
            raise Failure(f'a request about a dead task did not fail with {message!r}')

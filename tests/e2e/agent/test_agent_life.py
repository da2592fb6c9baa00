# SPDX-License-Identifier: Apache-2.0
"""Start, reload and stop of an agent: errors of the configuration, messages to systemd, exit codes, the lock of the data
directory, and limits of disk space and connections."""
import contextlib
import http.client
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import tempfile

import pytest

from lib import BUILD, PROGRAM, Agent, Failure, PlainAgent, fail_unless, free_ports


def agent_run(*args, text=None, timeout=60, program=PROGRAM):
    """Runs 'nomad agent' until it ends, and returns its exit code and output."""
    with tempfile.TemporaryDirectory(prefix='nomad-e2e-') as d:
        args = list(args)
        if text is not None:
            path = pathlib.Path(d) / 'agent.hcl'
            path.write_text(text)
            args += ['-config', str(path)]
        res = subprocess.run([program, 'agent', *args],
                             capture_output=True, text=True, timeout=timeout, cwd=d)
        return res.returncode, res.stdout + res.stderr


@pytest.mark.quick
def test_start_errors():
    """An agent that cannot start with its configuration prints the reason."""
    taken = socket.create_server(('127.0.0.1', 0))
    for args, text, reason in (
            ([], None, 'Must specify either server, client or dev mode for the agent.'),
            (['-server', '-client'], None, 'Must specify "data_dir" config option'),
            (['-dev', '-log-level', 'zz'], None, 'Invalid log level: ZZ'),
            (['-dev'], 'ports {\n  http = "x"\n}\n', 'agent.hcl line 2'),
            (['-dev'], 'client {\n', 'expected closing RBRACE'),
            (['-dev', '-config', '/nonexistent.hcl'], None, '/nonexistent.hcl'),
            (['-nope'], None, 'flag provided but not defined: -nope'),
            (['-dev'], 'tls {\n  http = true\n}\n', 'tls.cert_file is missing'),
            (['-dev'], 'tls {\n  rpc = true\n  cert_file = "/x"\n  key_file = "/x"\n}\n', 'tls.ca_file is missing'),
            (['-dev'], 'tls {\n  http = true\n  cert_file = "/nix.pem"\n  key_file = "/nix.pem"\n}\n',
             "certificate '/nix.pem': No such file or directory"),
            (['-server', '-data-dir', '/nix'], 'bind_addr = "127.0.0.1"\n', 'advertise {\n  http = "127.0.0.1"'),
            (['-dev'], f'ports {{\n  rpc = {taken.getsockname()[1]}\n}}\n', 'Another agent is probably running.')):
        code, out = agent_run(*args, text=text)
        fail_unless(code == 1 and reason in out, f'{args} {text}: exit {code}\n{out}')
    taken.close()
    with tempfile.TemporaryDirectory(prefix='nomad-e2e-') as d:
        (pathlib.Path(d) / 'bin').mkdir()
        for program in PROGRAM, f'{PROGRAM}-agent':
            shutil.copy(program, f'{d}/bin')
            code, out = agent_run('-dev', program=f'{d}/bin/nomad')
            fail_unless(code == 1 and 'install the package' in out, f'without the other programs of the package: exit {code}\n{out}')


def test_process_has_the_name_of_the_command():
    """The daemon replaces the command line. Tools find it with the ID, name and arguments of 'nomad agent', also through a link."""
    agent = Agent()
    agent.as_root, agent.bin = True, '/usr/local/bin/nomad'
    pathlib.Path(agent.bin).unlink(missing_ok=True)
    os.symlink(PROGRAM, agent.bin)
    pid = str(agent.start().proc.pid)
    assert os.readlink(f'/proc/{pid}/exe') == f'{PROGRAM}-agent'
    for tool in ['pgrep', '-x', 'nomad'], ['pidof', 'nomad'], ['pgrep', '-f', f'^{agent.bin} agent -config ']:
        assert pid in subprocess.check_output(tool, text=True).split(), tool


@pytest.mark.quick
def test_messages_to_systemd():
    """The agent reports READY, RELOADING and STOPPING. SIGHUP changes the log level and the settings of plugins."""
    agent = Agent()
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as s:
        path = str(agent.dir / 'notify')
        s.bind(path)
        os.chmod(path, 0o777)
        s.settimeout(60)
        agent.env['NOTIFY_SOCKET'] = path
        agent.start()
        fail_unless(s.recv(100) == b'READY=1', 'no READY')
        agent.config.write_text(agent.config.read_text() + 'log_level = "WARN"\ndatacenter = "dc9"\n'
                                'plugin "raw_exec" {\n  config {\n    enabled = false\n  }\n}\n')
        agent.proc.send_signal(signal.SIGHUP)
        fail_unless(s.recv(100).startswith(b'RELOADING=1\nMONOTONIC_USEC=') and s.recv(100) == b'READY=1', 'no RELOADING')
        fail_unless(agent.get('/v1/agent/self')['config']['LogLevel'] == 'WARN', 'the log level has not changed')
        agent.until(lambda: 'that require a restart: keys=datacenter\n' in agent.log.read_text(), 'a warning that names the ignored setting')
        agent.until(lambda: 'raw_exec' not in str(agent.get('/v1/node/' + agent.get('/v1/nodes')[0]['ID'])['Attributes']),
                    'a node without the disabled driver')
        restarted = set(re.findall(r'(?:restarting plugin|plugin was stopped): name=(\S+)', agent.log.read_text()))
        fail_unless(restarted <= {'raw_exec'}, f'plugins were restarted although their settings are the same: {restarted}')
        agent.config.write_text('nonsense = [\n')
        agent.proc.send_signal(signal.SIGHUP)
        s.recv(100)
        fail_unless(s.recv(100) == b'READY=1', 'no READY after a reload with an invalid file')
        fail_unless(agent.get('/v1/status/leader'), 'no answer after a reload with an invalid file')
        fail_unless(agent.stop(signal.SIGTERM) == 1, 'without leave_on_terminate the exit code is 1')
        fail_unless(s.recv(100) == b'STOPPING=1', 'no STOPPING')


def test_leave_on_interrupt():
    """With `leave_on_interrupt` the exit code is 0. An agent of -dev removes its folder."""
    agent = PlainAgent(BUILD, config='leave_on_interrupt = true\nunknown_key = 1\n').start()
    fail_unless('"unknown_key" is not known here' in agent.log.read_text(), 'no warning for an unknown key')
    fail_unless(agent.stop(signal.SIGINT) == 0, 'the exit code is not 0')
    fail_unless(not list(agent.dir.glob('nomad-dev-*')), 'the folder was not removed')


def test_dev_agent_removes_folder():
    """An agent of -dev whose output is closed removes its folder: when it is stopped as by timeout(1), with a signal to the
    process and another one to its group, when it is stopped while it starts, and when it cannot start."""
    agent = PlainAgent(BUILD)
    argv = [agent.bin, 'agent', '-dev', '-config', str(agent.config)]

    def agent_start(config=''):
        agent.config.write_text(agent.config.read_text() + config)
        agent.proc = subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, env=agent.env, start_new_session=True)

    def agent_kill():
        for kill in os.kill, os.killpg:
            kill(agent.proc.pid, signal.SIGTERM)
        agent.proc.wait(30)
        left = list(agent.dir.glob('nomad-dev-*'))
        fail_unless(not left, f'not removed: {left}')

    agent_start()
    agent.proc.stdout.readline()
    agent.proc.stdout.close()
    agent.log.write_text('')
    agent.until(lambda: agent.get('/v1/nodes')[0]['Status'] == 'ready', 'a ready node')
    agent.put('/v1/jobs', {'Job': {'ID': 'j', 'Type': 'service', 'TaskGroups': [{'Name': 'g', 'Tasks': [
        {'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': 'sleep', 'args': ['1000']}}]}]}})
    agent.until(lambda: agent.get('/v1/allocations')[0]['ClientStatus'] == 'running', 'a running task')
    agent_kill()
    for _ in range(5):
        agent_start()
        agent.proc.stdout.close()
        while not list(agent.dir.glob('nomad-dev-*')):
            fail_unless(agent.proc.poll() is None, 'the agent has ended by itself')
        agent_kill()
    agent_start('log_file = "/proc/nowhere/log"\n')
    fail_unless(agent.proc.wait(30) == 1 and not list(agent.dir.glob('nomad-dev-*')), 'the folder was not removed after a failed start')


@pytest.mark.quick
def test_data_directory():
    """Two agents cannot use the same data directory. After a restart, the agent has its state and its node ID."""
    http_, rpc, serf = free_ports(3)
    agent = Agent()
    agent.config.write_text(f'addresses {{\n  http = "127.0.0.1 unix://{agent.dir}/http.sock"\n}}\n')
    agent.start()
    code, out = agent_run('-config', str(agent.etc),
                          text=f'addresses {{\n  http = "127.0.0.1"\n}}\nports {{\n  http = {http_}\n  rpc = {rpc}\n  serf = {serf}\n}}\n')
    fail_unless(code == 1 and 'another agent uses the data directory' in out, f'exit {code}\n{out}')
    with socket.socket(socket.AF_UNIX) as s:
        s.connect(str(agent.dir / 'http.sock'))
        conn = http.client.HTTPConnection('unix')
        conn.sock = s
        conn.request('GET', '/v1/status/leader')
        fail_unless(json.loads(conn.getresponse().read()), 'no answer on the socket')
    agent.put('/v1/namespace', {'Name': 'kept', 'Description': 'over restarts'})
    node = agent.get('/v1/nodes')[0]['ID']
    agent.stop(signal.SIGTERM)
    agent.start()
    fail_unless(agent.get('/v1/namespace/kept')['Description'] == 'over restarts', 'the namespace is lost')
    fail_unless(agent.get('/v1/nodes')[0]['ID'] == node, 'the node has another ID')
    agent.stop()


def test_start_join():
    """A server that reaches only itself with `start_join` continues, so that all servers can have the same list. A server that
    reaches no address stops. The servers of 'nomad cluster create' use `retry_join` instead."""
    unused = free_ports(1)[0]
    agent = PlainAgent(BUILD, config='leave_on_interrupt = true\n')
    text = agent.config.read_text()
    for addresses, code in ((agent.serf, unused), 0), ((unused,), 1):
        agent.config.write_text(text + 'server {\n  server_join {\n    start_join = %s\n  }\n}\n' %
                                json.dumps([f'127.0.0.1:{port}' for port in addresses]))
        agent.log.write_text('')
        agent.spawn()
        if code == 0:  # the agent decides after it has tried the last address
            agent.until(lambda: 'cannot join a server' in agent.log.read_text(), 'the unused address in the log')
            agent.proc.send_signal(signal.SIGINT)
        fail_unless(agent.proc.wait(30) == code, f'exit code {agent.proc.returncode}, not {code}: {agent.tail()}')


def test_full_disk():
    """While the disk of the server is full, writes return an error. The last change is applied when there is space again."""
    agent = Agent(jobs=False, config='server {\n raft_logstore {\n wal {\n segment_size_mb = 4\n}\n}\n}\n')
    data = agent.data
    subprocess.run(f'cp -a {data} /tmp/data && mount -t tmpfs -o size=160m small {data} && cp -aT /tmp/data {data}', shell=True, check=True)
    agent.start(node=False)
    filler, error = data / 'filler', ''
    with open(filler, 'wb', buffering=0) as f, contextlib.suppress(OSError):
        while True:
            f.write(bytes(1 << 16))
    for i in range(2000):  # the log allocates space before it needs it
        body = {'Items': {'x': 'y' * 60000}, 'Path': f'v{i}'}
        try:
            agent.put(f'/v1/var/v{i}', body)
        except Failure as e:
            error = str(e)
            break
    fail_unless('No space left on device' in error, f'a write to a full disk returns: {error}')
    filler.unlink()
    agent.until(lambda: agent.get(f'/v1/var/v{i}')['Items']['x'], 'the variable of the failed request')
    agent.stop()


@pytest.mark.full
def test_many_connections():
    """Blocking queries cannot use all file descriptors: further ones are rejected, and other requests are answered."""
    files = 1024  # the least that the launcher accepts
    agent = Agent(config='limits {\n  http_max_conns_per_client = 0\n}\n')
    agent.prefix = ['prlimit', f'--nofile={files}']
    agent.start()
    queries, refused = [], b''
    while not refused and len(queries) < 2 * files:
        s = agent.connect()
        s.sendall(f'GET /v1/jobs?index=1000000000&wait=5m HTTP/1.1\r\nHost: x\r\nX-Nomad-Token: {agent.token}\r\n\r\n'.encode())
        queries.append(s)
        if len(queries) > files / 2:
            s.settimeout(0.2)
            with contextlib.suppress(socket.timeout):
                refused = s.recv(1000)
    fail_unless(refused.startswith(b'HTTP/1.1 429 ') and b'LimitNOFILE' in refused, f'after {len(queries)} blocking queries the answer is {refused}')
    for _ in range(100):
        agent.get('/v1/status/leader')
    agent.cli('status')
    agent.until(lambda: 'too many connections' in agent.log.read_text(), 'a warning in the log')
    for s in queries:
        s.close()
    agent.stop()

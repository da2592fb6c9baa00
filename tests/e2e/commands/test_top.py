# SPDX-License-Identifier: Apache-2.0
"""'nomad top' on a terminal: its screens, its keys, and the state of the terminal after its end."""
import fcntl
import os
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

from lib import PROGRAM, Agent, Failure
from lib.large import Large

JOB = '''job "clock" {
  group "g" {
    task "tick" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "n=0; while sleep 0.2; do n=$((n+1)); echo tick $n; echo '\\\\033[31mred' >&2; done"]
      }
      resources {
        cpu    = 20
        memory = 20
      }
    }
  }
}
'''
ENTER_SCREEN, LEAVE_SCREEN = b'\x1b[?1049h', b'\x1b[?1049l'
ROW = re.compile(rb'\x1b\[(\d+);1H(.*?)\x1b\[K', re.S)  # how the program writes a row: its number, and its text


class Terminal:
    """A program with its own terminal. `rows` has the text of each row of the screen, `raw` all output."""

    def __init__(self, argv, env, rows=24, cols=100):
        self.fd, self.side = pty.openpty()
        self.raw, self.parsed, self.rows = b'', 0, []
        self.set_size(rows, cols)
        self.before = termios.tcgetattr(self.side)
        self.proc = subprocess.Popen(argv, stdin=self.side, stdout=self.side, stderr=self.side, start_new_session=True,
                                     preexec_fn=lambda: fcntl.ioctl(0, termios.TIOCSCTTY, 0),
                                     env=dict(os.environ, **env, TERM='xterm'))

    def set_size(self, rows, cols):
        self.rows = (self.rows + [''] * rows)[:rows]
        fcntl.ioctl(self.side, termios.TIOCSWINSZ, struct.pack('HHHH', rows, cols, 0, 0))

    def parse_output(self):
        """Updates `rows` from the output that is not parsed yet. A row can arrive in several pieces."""
        for m in ROW.finditer(self.raw, self.parsed):
            self.parsed = m.end()
            if int(m[1]) <= len(self.rows):
                self.rows[int(m[1]) - 1] = re.sub(r'\x1b\[[\d;?]*[a-zA-Z]', '', m[2].decode()).rstrip()

    def read_output(self, timeout):
        """Waits for output, and reads all that is there."""
        while select.select([self.fd], [], [], timeout)[0]:
            try:
                self.raw += os.read(self.fd, 1 << 20)
            except OSError:
                return
            self.parse_output()
            timeout = 0.02

    def wait_for_row(self, pattern, timeout=60):
        """Waits until a row matches the pattern."""
        end = time.monotonic() + timeout
        while not any(re.search(pattern, row) for row in self.rows):
            if time.monotonic() > end:
                raise Failure(f'not seen in {timeout} s: {pattern}\n' + '\n'.join(self.rows))
            self.read_output(0.1)

    def wait_for_output(self, text, start=0):
        """Waits until the output contains these bytes after the position `start`."""
        end = time.monotonic() + 60
        while text not in self.raw[start:]:
            if time.monotonic() > end:
                raise Failure(f'{text} is not in the output: {self.raw[-200:]}')
            self.read_output(0.1)

    def send_keys(self, text):
        os.write(self.fd, text.encode())

    def expect_end(self, code, how):
        """Waits for the end of the program, and checks that the terminal is as it was before the start."""
        end = time.monotonic() + 60
        while self.proc.poll() is None and time.monotonic() < end:
            self.read_output(0.1)  # The program cannot end while its output does not fit into the terminal.
        self.read_output(0.1)
        if self.proc.returncode != code:
            raise Failure(f'{how}: the exit code is {self.proc.returncode}, not {code}')
        if self.raw.count(ENTER_SCREEN) != self.raw.count(LEAVE_SCREEN) or termios.tcgetattr(self.side) != self.before:
            raise Failure(f'{how}: the program does not restore the terminal')
        os.close(self.fd)
        os.close(self.side)


def agent_start_with_job():
    agent = Agent().start()
    agent.cli('job', 'run', '-detach', agent.job_file(JOB))
    agent.wait_for_alloc('clock')
    return agent


def test_keys_change_view():
    """Keys open an allocation and its logs, filter, and change the view."""
    agent = agent_start_with_job()
    t = Terminal([agent.bin, 'top'], agent.cli_env)
    t.wait_for_row(r'clock .* running +\d+ +20 ')  # with its CPU and memory usage
    t.send_keys('\r')
    t.wait_for_row(r'Started: Task started by client')
    t.send_keys('l')
    t.wait_for_row(r'tick \d*5$')
    t.send_keys('e')
    t.wait_for_row(r'\?\[31mred')  # Control characters of the task do not reach the terminal.
    t.send_keys('\x1b')
    t.wait_for_row('Started: Task')
    t.send_keys('\x1b')
    t.wait_for_row('Enter open')
    t.send_keys('/nothing\r')
    t.wait_for_row('No row matches')
    t.send_keys('\x1b')
    t.wait_for_row('clock .* running')
    t.send_keys('3')
    t.wait_for_row(r'e2e .* ready +1 +\d+')
    t.send_keys('\r')
    t.wait_for_row('only e2e')
    t.set_size(10, 40)
    os.killpg(t.proc.pid, signal.SIGWINCH)
    t.wait_for_row('^Enter open')
    if max(map(len, t.rows)) > 40:
        raise Failure('the rows are wider than the terminal:\n' + '\n'.join(t.rows))
    t.send_keys('q')
    t.expect_end(0, 'q')
    agent.close()


def test_purged_job_disappears():
    """A purge deletes the allocations of a job without an event about them."""
    agent = agent_start_with_job()
    t = Terminal([agent.bin, 'top', 'jobs'], agent.cli_env)
    t.wait_for_row('clock .* (healthy|progressing)')
    agent.cli('job', 'stop', '-purge', '-detach', '-yes', 'clock')
    t.wait_for_row(' 0 allocations', timeout=20)
    t.send_keys('q')
    t.expect_end(0, 'q')
    agent.close()


def test_keys_act_on_allocation():
    """Keys open a shell, and restart or stop an allocation after a confirmation."""
    agent = agent_start_with_job()
    alloc = agent.wait_for_alloc('clock')['ID']
    t = Terminal([agent.bin, 'top', f'-address={agent.addr}'], agent.cli_env | {'NOMAD_ADDR': 'http://127.0.0.1:1'})
    t.wait_for_row('clock .* running')
    t.send_keys('\r')
    t.wait_for_row('^tick +running')
    start = len(t.raw)
    t.send_keys('x')
    t.wait_for_output(b'Shell in task tick', start)
    t.send_keys('echo $NOMAD_TASK_NAME-$((6*7))\n')
    t.wait_for_output(b'tick-42', start)
    t.send_keys('exit\n')
    t.wait_for_output(b'x shell', t.raw.rindex(b'tick-42'))
    t.send_keys('S')
    t.wait_for_row('Stop allocation')
    t.send_keys('nR')
    t.wait_for_row('Restart the tasks')
    t.send_keys('y')
    t.wait_for_row('^tick +running +1 restarts')
    if agent.get(f'/v1/allocation/{alloc}')['DesiredStatus'] != 'run':
        raise Failure('the allocation was stopped without a confirmation')
    t.send_keys('Sy')
    agent.until(lambda: agent.get(f'/v1/allocation/{alloc}')['ClientStatus'] == 'complete', 'the end of the allocation')
    t.send_keys('q')
    t.expect_end(0, 'q')
    agent.close()


def test_narrow_terminal():
    """On 80 columns, similar names can be distinguished. A job without allocations names the command that prints the reason."""
    agent = Agent(name='worker-of-the-first-room-12').start()
    for name, memory in ('notification-dispatcher-europe-v1', 20), ('notification-dispatcher-europe-v2', 20), ('training', 9000000):
        agent.cli('job', 'run', '-detach', agent.job_file(JOB.replace('clock', name).replace('memory = 20', f'memory = {memory}')))
    t = Terminal([agent.bin, 'top'], agent.cli_env, cols=80)
    t.wait_for_row(r'notif\S+v1 +work\S+-12 running')
    t.wait_for_row(r'notif\S+v2 +work\S+-12 running')
    t.wait_for_row(r'1 job waits for resources +\d')
    t.send_keys('2')
    t.wait_for_row(r'^training +down +0 ')
    t.send_keys('G\r')  # It uses nothing, so it is the last one.
    t.wait_for_row('No allocation is running. To see the reason: nomad job status training')
    t.send_keys('\x1b')
    t.wait_for_row('^training +down')
    t.send_keys('q')
    t.expect_end(0, 'q')
    agent.close()


def test_failures_open_with_logs():
    """A failing job opens with its failed allocations, and these open with their logs."""
    agent = Agent().start()
    broken = JOB.replace('group "g" {', 'group "g" {\n restart {\n attempts = 0\n mode = "fail"\n }\n reschedule {\n delay = "1h"\n }\n')
    script = JOB[JOB.index('"n=0'):JOB.index(']\n')]
    agent.cli('job', 'run', '-detach', agent.job_file(broken.replace(script, '"echo no disk >&2; exit 3"')))
    agent.wait_for_alloc('clock', 'failed')
    t = Terminal([agent.bin, 'top', 'jobs'], agent.cli_env)
    t.wait_for_row(r'^clock .*down')
    t.wait_for_row('^Task "tick" fails: Terminated: Exit Code: 3')
    t.send_keys('\r')
    t.wait_for_row(r'^\w{8} clock .*failed')
    t.send_keys('\r')
    t.wait_for_row('Terminated: Exit Code: 3')
    t.send_keys('l')
    t.wait_for_row('Nothing was written to stdout yet; e shows stderr')
    t.send_keys('e')
    t.wait_for_row('^no disk')
    t.send_keys('\x1b\x1b')
    t.wait_for_row(r'^\w{8} clock .*failed')
    t.send_keys('\x1b')
    t.wait_for_row('^clock .*down')
    t.send_keys('q')
    t.expect_end(0, 'q')
    agent.close()


def test_unreadable_lists_are_not_empty():
    agent = Agent(jobs=False).start(node=False)
    agent.put('/v1/acl/policy/team', {'Name': 'team', 'Rules': 'namespace "default" {\n  policy = "read"\n}'})
    token = agent.put('/v1/acl/token', {'Type': 'client', 'Policies': ['team']})
    t = Terminal([agent.bin, 'top'], agent.cli_env | {'NOMAD_TOKEN': token['SecretID']})
    for row in '^0 jobs, 0 allocations', '^reserved: unknown', '^Nothing runs':
        t.wait_for_row(row)
    t.send_keys('3')
    t.wait_for_row('^The list cannot be read')
    agent.cli('acl', 'policy', 'delete', 'team')
    t.send_keys('2')
    for row in '^JOB ', 'Permission denied', '^The list cannot be read':
        t.wait_for_row(row)
    t.send_keys('q')
    t.expect_end(0, 'q')


def test_counts_are_unknown_without_an_agent():
    t = Terminal([PROGRAM, 'top'], {'NOMAD_ADDR': 'http://127.0.0.1:1'})
    for row in '^The list cannot be read', '^nodes, jobs and allocations: unknown', '^reserved: unknown':
        t.wait_for_row(row)
    t.send_keys('q')
    t.expect_end(0, 'q')


def test_ways_out():
    """The program restores the terminal when a signal ends or stops it."""
    agent = Agent(jobs=False).start(node=False)
    for sig, code in (signal.SIGTERM, 0), (signal.SIGHUP, 0), (signal.SIGSEGV, -signal.SIGSEGV), (signal.SIGABRT, -signal.SIGABRT):
        t = Terminal([agent.bin, 'top'], agent.cli_env)
        t.wait_for_row('Nothing runs')
        t.proc.send_signal(sig)
        t.expect_end(code, sig.name)
    t = Terminal(['bash', '-mc', '"$0" top; echo sto""pped; read x; fg >/dev/null', agent.bin], agent.cli_env)
    t.wait_for_row('Nothing runs')
    t.send_keys('\x1a')  # ^Z returns to the shell.
    t.wait_for_output(b'stopped')
    if termios.tcgetattr(t.side) != t.before:
        raise Failure('^Z: the program does not restore the terminal')
    start = len(t.raw)
    t.send_keys('\n')
    t.wait_for_output(ENTER_SCREEN, start)
    t.send_keys('q')
    t.expect_end(0, '^Z and back')
    agent.stop()


def test_output_without_terminal():
    """Without a terminal, the command prints a list and ends."""
    agent = agent_start_with_job()
    agent.until(lambda: re.search(r'^ALLOC .*\n\w{8} +clock +g +e2e +running +\d+ +20 ', agent.cli('top')), 'the allocation with its usage')
    if 'ready' not in agent.cli('top', '-once', 'nodes'):
        raise Failure('the list of nodes does not contain the node')
    agent.cli('top', '-sort', 'colour', code=1)
    agent.close()


class FaultyAgent(Large):
    """A simulated agent whose nodes are silent. `fault` selects its answer about the health of jobs."""

    def __init__(self):
        self.fault, self.health_count, self.ended = None, 0, threading.Event()
        super().__init__(70)

    def answer_request(self, h):
        is_health = h.path.startswith('/v1/jobs/health')
        self.health_count += is_health
        if h.path.startswith('/v1/nodes') and self.fault == 'denied':
            return h.send_error(403)
        if self.fault == 'frozen' or '/stats' in h.path or (is_health and self.fault == 'silence'):
            self.ended.wait()
        if is_health and self.fault == 'error':
            return h.send_error(500)
        if is_health:
            self.ready.pop(h.path, None)
        return super().answer_request(h)

    def find_answer(self, path, query):
        if path == '/v1/jobs/health' and self.fault == 'pages':
            return [], 'more'
        if path == '/v1/jobs/health' and self.fault == 'waiting':
            # Only a query that omits the waiting jobs has the fault on its first page.
            if 'State == down' in str(query):
                return [{'Namespace': 'default', 'JobID': 'job-2', 'State': 'down'}], ''
            return [{'Namespace': 'default', 'JobID': 'job-0', 'State': 'progressing'}], 'more'
        if path == '/v1/jobs/health' and self.fault == 'children':
            if 'Ended' in str(query):
                return [{'Namespace': 'default', 'JobID': 'a/dispatch-1', 'ParentID': 'a', 'State': 'down'}], 'more'
            return [{'Namespace': 'default', 'JobID': 'job-2', 'State': 'down'}], ''
        if path == '/v1/jobs/health' and self.fault == 'nodes' and self.health_count > 3:
            return [{'Namespace': 'default', 'JobID': 'job-1', 'State': 'down'}], ''
        return super().find_answer(path, query)


def test_list_does_not_wait_for_silent_nodes():
    agent = FaultyAgent()
    try:
        text = subprocess.check_output([PROGRAM, 'top', 'jobs'], env={'NOMAD_ADDR': agent.addr}, text=True, timeout=8)
        assert re.search('job-1 .* healthy', text)
    finally:
        agent.ended.set()


@pytest.mark.parametrize('fault, view, code, text', [('frozen', 'jobs', 1, 'has not sent the whole list'), ('denied', 'nodes', 1, '403'),
                                                     ('denied', 'allocations', 0, 'first 50 of 70 rows')])
def test_list_is_complete_or_marked(fault, view, code, text):
    agent = FaultyAgent()
    agent.fault = fault
    if fault != 'frozen':
        agent.ended.set()
    result = subprocess.run([PROGRAM, 'top', view], env={'NOMAD_ADDR': agent.addr, 'NOMAD_CLI_SHOW_HINTS': '0'}, capture_output=True, text=True)
    agent.ended.set()
    assert result.returncode == code and text in result.stderr


def test_children_hide_no_other_job():
    agent = FaultyAgent()
    agent.fault = 'children'
    agent.ended.set()
    result = subprocess.run([PROGRAM, 'top', 'jobs'], env={'NOMAD_ADDR': agent.addr, 'NOMAD_CLI_SHOW_HINTS': '1'}, capture_output=True, text=True)
    assert re.search('job-2 .* down', result.stdout)
    assert '==> Job "job-2" is down\n==> Job "a/dispatch-1" is down\n==> More jobs are down' in result.stderr


@pytest.mark.parametrize('fault, text', [('silence', 'health of the jobs is unknown: the agent does not answer'),
                                         ('error', 'health of the jobs is unknown: .*500'),
                                         ('pages', 'health incomplete'), ('waiting', 'health incomplete; 1 down'), ('nodes', '1 down'),
                                         ('children', 'health incomplete; 2 down')])
def test_health_is_current_or_marked(fault, text):
    agent = FaultyAgent()
    t = Terminal([PROGRAM, 'top', 'allocations' if fault == 'nodes' else 'jobs'], {'NOMAD_ADDR': agent.addr})
    try:
        t.wait_for_row('70 allocations' if fault == 'nodes' else 'job-1 .* healthy')
        agent.fault = fault
        t.wait_for_row(text, timeout=30)
        if fault != 'nodes':
            t.wait_for_row('job-1 .* running')
        if fault == 'waiting':
            t.wait_for_row('job-0 .* progressing')
        if fault == 'silence':
            agent.ended.set()
            t.wait_for_row('job-1 .* healthy')
            t.wait_for_row('q quit')
    finally:
        agent.ended.set()
        t.send_keys('q')
        t.expect_end(0, 'q')
        agent.close()


def test_lost_node():
    """Unknown allocations are not pending, and a node that is down has no usage."""
    large = Large(3)
    large.nodes, large.allocs[1]['ClientStatus'] = large.nodes[:2], 'unknown'
    large.stream_events = lambda request: request.send_error(403)  # The program then reads the lists again.
    t = Terminal([PROGRAM, 'top', 'nodes'], {'NOMAD_ADDR': large.addr}, cols=160)
    t.wait_for_row('3 allocations, 1 pending, 1 unknown')
    t.wait_for_row('node-001 .* ready .* 40')
    large.nodes[1]['Status'] = 'down'
    large.ready.clear()
    t.wait_for_row('node-001 .* down +1 +- ', timeout=30)
    t.wait_for_row('reserved: CPU [█░]+ +2%')  # 1000 of 48000 MHz, without the allocation of the lost node
    large.close()


@pytest.mark.alone
def test_ten_thousand():
    """Keys take effect at once while the program reads long lists and receives events."""
    large = Large(10000)
    t = Terminal([PROGRAM, 'top'], {'NOMAD_ADDR': large.addr}, rows=50, cols=160)
    t.wait_for_row('10000 allocations')
    took = []
    for i in range(60):
        large.change_allocation(i, ClientStatus='running')
        start, began = len(t.raw), time.monotonic()
        t.send_keys('\x1b[6~' if i % 20 else '\x1b[H')
        t.wait_for_output(b'\x1b', start)
        took.append(time.monotonic() - began)
    took.sort()
    print(f'        a key: {took[len(took) // 2] * 1000:.0f} ms, the slowest {took[-1] * 1000:.0f} ms')
    if took[len(took) // 2] > 0.1:  # Other programs can delay some of them.
        raise Failure('the program reacts slowly to keys')
    t.send_keys('\x1b[H')
    large.change_allocation(4242, ClientStatus='pending', Name='job-84.web[changed]')
    t.send_keys('/' + large.allocs[4242]['ID'][:12])
    t.wait_for_row('job-84 .* pending')
    t.send_keys('\r')
    t.send_keys('q')
    t.expect_end(0, 'q')
    large.close()

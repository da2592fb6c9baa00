# SPDX-License-Identifier: Apache-2.0
"""A job chooses /etc/passwd and /etc/group of its container. Neither file blocks or exhausts the engine, which reads them as root."""
import concurrent.futures
import fcntl
import os
import pathlib
import pty
import re
import socket
import struct
import subprocess
import tarfile
import termios

import pytest

from lib import check_contains, check_equal
from lib.hostile import job_events, job_submit, shell
from lib.registry import Registry
from test_connector import connector_start
from test_hostile_images import ENGINES, SUCCESS, Node

pytestmark = [pytest.mark.engines('current'), pytest.mark.parametrize('driver', ENGINES)]
PIPE = tarfile.FIFOTYPE, 0, 0
PREPARE = ('task "p" {\n driver = "exec"\n lifecycle { hook = "prestart" }\n'
           f'config {{\n{shell("mkfifo -m 666 /alloc/pipe; ln -s /etc /alloc/etc; sleep 1")}\n}}\n}}')

# Leaves a process that holds the lock of the standard output, while this pipe has data. With an argument, holds the lock of that pipe.
LOCK_SOURCE = '''
#define _GNU_SOURCE
#include <fcntl.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <unistd.h>
int main(int argc, char **argv)
{
    static char data[500000];
    int idle[2], waiting = 0;

    socketpair(AF_UNIX, SOCK_STREAM, 0, idle);
    if (argc > 1)
        return splice(idle[0], NULL, open(argv[1], O_RDWR), NULL, 1, 0);
    if (fork())
        return sleep(1);
    setsid();
    fcntl(1, F_SETPIPE_SZ, 1 << 20);
    while (ioctl(1, FIONREAD, &waiting) == 0 && !waiting && write(1, data, sizeof data) > 0)
        ;
    return splice(idle[0], NULL, 1, NULL, 1, 0);
}'''


class TeamNode(Node):
    def __init__(self, driver, settings=''):
        super().__init__(driver, settings)
        self.registry = Registry()
        self.agent.put('/v1/namespace/team', {'Name': 'team'})

    def start_task(self, config='', task='', files=None):
        """Starts a task that waits, and returns the ID of its allocation."""
        job = self.submit(self.registry.add_image('plain', {'WorkingDir': '/bin'}, links=files), shell('busybox sleep 600') + '\n' + config,
                          namespace='team', task=f'kill_timeout = "1s"\n{task}')
        return self.wait_for_alloc(job, 'running')

    def wait_for_alloc(self, job, status):
        return self.agent.until(lambda: [alloc['ID'] for alloc in self.agent.get(f'/v1/job/{job}/allocations?namespace=team')
                                         if alloc['ClientStatus'] == status], f'the status {status}', timeout=120)[0]

    def execute(self, alloc, script, **options):
        return self.agent.cli('alloc', 'exec', '-namespace=team', '-t=false', alloc, '/bin/sh', '-c', script, **options)

    def restart_agent(self):
        """A slow stop would let the node miss its heartbeats."""
        self.agent.stop()
        assert 'did not stop in time' not in self.agent.tail(200)
        self.agent.start()

    def check_engine_answers(self):
        subprocess.run(self.engine.client_command('ps', '--all', '--size'), env=self.engine.env, check=True, capture_output=True, timeout=60)


def processes_find(*words):
    """Returns the folders of the processes whose command line has all these words."""
    found = []
    for folder in pathlib.Path('/proc').glob('[0-9]*'):
        try:
            if set(words) <= set((folder / 'cmdline').read_text().split('\0')):
                found.append(folder)
        except OSError:
            pass
    return found


def runtime_is_stuck():
    return any(subprocess.run(f'grep -qs -e fifo_open -e wait_for_partner {folder}/task/*/wchan', shell=True).returncode == 0
               for folder in processes_find('init'))


def test_command_equals_the_first_process(driver):
    node = TeamNode(driver)
    alloc = node.start_task('ulimit {\n nofile = "500:600"\n fsize = "-1"\n}', 'user = "7:8"\n env { COLOR = "green" }')
    # Only a launcher with CAP_SYS_RESOURCE can raise the agent's limit of core dumps.
    describe = ('cd /proc/{0}; busybox grep -E "^(Uid|Gid|Cap...|NoNewPrivs|Seccomp):" status; '
                'busybox grep -v core limits; busybox cat cgroup oom_score_adj; '
                'for link in cwd ns/*; do busybox readlink $link; done')
    own, first = node.execute(alloc, f'({describe.format("$$")}); echo ==; ({describe.format(1)})').split('==\n')
    assert own.splitlines() == first.splitlines()
    check_contains(own, 'Uid:\t7', '500', '/bin\n')
    check_equal(node.execute(alloc, 'echo $COLOR >/dev/stdout; echo late >&2; exit 3', code=3), 'green\nlate\n')
    check_equal(node.execute(alloc, 'busybox ls /proc/self/fd').split(), ['0', '1', '2', '3'])
    text = 'a line of input\n' * 300_000
    assert node.execute(alloc, 'busybox cat', stdin=text) == text
    node.execute(alloc, 'kill -9 $$', code=137)
    check_equal(node.execute(alloc, 'busybox sleep 601 & echo detached'), 'detached\n')
    check_contains(node.agent.cli('alloc', 'exec', '-namespace=team', '-t=false', alloc, '/missing', code=127), '/missing')

    abandoned = node.agent.cli_start('alloc', 'exec', '-namespace=team', '-t=false', alloc, '/bin/sh', '-c', 'busybox sleep 602; :')
    node.agent.until(lambda: processes_find('sleep', '602'), 'the command')
    abandoned.kill()
    abandoned.communicate()
    node.agent.until(lambda: not processes_find('sleep', '602') and not processes_find('--exec-container'), 'the end of the command')
    assert processes_find('sleep', '601')

    node.restart_agent()
    outer, inner = pty.openpty()
    fcntl.ioctl(outer, termios.TIOCSWINSZ, struct.pack('4H', 31, 97, 0, 0))
    script = 'read word; until [ "$(busybox stty size)" = "31 97" ]; do :; done; echo "$word in $TERM"; exit 4'
    node.agent.until(lambda: node.execute(alloc, 'echo ready', code=None) == 'ready\n', 'the recovery')
    with subprocess.Popen([node.agent.bin, 'alloc', 'exec', '-namespace=team', '-t', alloc, '/bin/sh', '-c', 'echo ready; ' + script],
                          stdin=inner, stdout=inner, stderr=inner, env=os.environ | node.agent.cli_env) as terminal:
        for wanted, answer in (b'ready', b'typed\n'), (b'typed in xterm', b''):
            output = b''
            while wanted not in output:
                output += os.read(outer, 1000)
            os.write(outer, answer)
    check_equal(terminal.returncode, 4)


def test_check_in_an_untrusted_container(driver):
    node = TeamNode(driver)
    check = 'check {\n type = "command"\n command = "/bin/sh"\n args = ["/local/check"]\n interval = "1s"\n timeout = "2s"\n}'
    alloc = node.start_task(task=f'service {{\n provider = "nomad"\n{check}\n}}')
    for script, status, output in ('echo fine', 'success', 'fine'), ('echo ill; exit 2', 'failure', 'ill'), ('busybox sleep 603; :', 'failure', 'time'):
        node.execute(alloc, f'echo "{script}" >/local/check')
        node.agent.until(lambda: any(check['Status'] == status and output in check['Output']
                                     for check in node.agent.get(f'/v1/client/allocation/{alloc}/checks').values()), f'the result of "{script}"')
    node.execute(alloc, ': >/local/check')
    node.agent.until(lambda: not processes_find('sleep', '603'), 'the end of the slow check')


def test_engine_reads_no_file_for_a_command(driver):
    node = TeamNode(driver)
    large, blocked = (node.start_task(task='user = "0:0"') for _ in range(2))
    node.execute(large, 'busybox truncate -s 400M /etc/group')
    node.execute(large, 'true', code=None)
    services = processes_find('--data-root') + processes_find('system', 'service')
    assert max(int((service / 'status').read_text().split('VmHWM:')[1].split()[0]) for service in services) < 300_000

    node.execute(blocked, 'busybox rm -f /etc/passwd; busybox mkfifo /etc/passwd')
    with concurrent.futures.ThreadPoolExecutor() as threads:
        answer = threads.submit(node.execute, blocked, 'true', code=126)
        node.agent.until(runtime_is_stuck, 'the wait for the pipe')
        node.check_engine_answers()
        check_contains(answer.result(), 'are regular files')
    node.agent.until(lambda: not runtime_is_stuck(), 'the end of the runtime')
    with node.agent.cli_start('alloc', 'exec', '-namespace=team', '-t=false', blocked, '/bin/sh'):
        node.agent.until(runtime_is_stuck, 'the next wait')
        node.restart_agent()
    node.agent.cli('job', 'stop', '-namespace=team', '-detach', 'job-2')
    node.wait_for_alloc('job-2', 'complete')
    node.check_engine_answers()


def lock_compile():
    subprocess.run(['gcc', '-static', '-xc', '-', '-o', '/tmp/lock'], input=LOCK_SOURCE.encode(), check=True)
    return {'lock': pathlib.Path('/tmp/lock').read_bytes()}


@pytest.mark.parametrize('mounts', ['', 'volumes = ["../alloc/pipe:/alloc/etc/passwd"]'], ids=['running', 'starting'])
@pytest.mark.full_cases('starting-docker', 'running-podman', 'starting-podman')
def test_sidecar_keeps_no_task_alive(driver, mounts):
    node = TeamNode(driver)
    image = node.registry.add_image('lock', links=lock_compile() | {'etc/passwd': None})
    config = f'image = "{image}"\n network_mode = "none"\n' + ('auth { tls_verify = false }\n' if driver == 'podman' else '')
    config += shell('busybox chmod +x /lock; until test -p /alloc/pipe; do busybox sleep 0.01; done; exec /lock /alloc/pipe')
    sidecar = f'task "s" {{\n driver = "{driver}"\n kill_timeout = "1s"\n lifecycle {{\n hook = "prestart"\n sidecar = true\n}}\n config {{\n{config}\n}}\n}}'
    job = node.submit(image, shell('while :; do test -p /alloc/pipe && : <>/alloc/pipe; busybox sleep 0.1; done') + '\n' + mounts,
                      namespace='team', task='kill_timeout = "1s"', group=f'{PREPARE}\n{sidecar}')
    node.agent.until(lambda: re.search(r'^D.*pipe_|^D.*fifo', subprocess.getoutput('ps -eo stat,wchan:40'), re.M), 'the wait for the lock')
    node.agent.cli('job', 'stop', '-namespace=team', '-detach', job)
    node.wait_for_alloc(job, 'complete')
    assert not processes_find('/lock')


@pytest.mark.full_cases('podman')
def test_locked_pipes_block_no_driver(driver):
    node = TeamNode(driver)
    alloc = node.start_task(files=lock_compile())
    node.execute(alloc, 'busybox chmod +x /lock')
    with concurrent.futures.ThreadPoolExecutor(8) as threads:
        node.agent.until(lambda: any('block their pipes' in output for output in list(
            threads.map(lambda _: node.execute(alloc, '/lock', code=None), range(8)))), 'the limit of the namespace', timeout=120)
    worker, = node.agent.plugin_workers(driver)
    assert not any('pipe_' in path.read_text() for path in pathlib.Path(f'/proc/{worker}/task').glob('*/wchan'))
    node.restart_agent()
    node.agent.cli('job', 'stop', '-namespace=team', '-detach', 'job-1')
    node.wait_for_alloc('job-1', 'complete')
    node.agent.until(lambda: 'nomad-connector' not in subprocess.getoutput('ps -eLo stat,comm | grep ^D'), 'the end of the connectors')


def test_launcher_enters_only_containers_of_tasks(driver):
    node = TeamNode(driver)
    node.engine.create_image('localhost/busybox:1')
    source = pathlib.Path(f'/srv/{"0" * 36}.mounts/task')
    source.mkdir(parents=True)
    foreign = node.engine.run_client('run', '-d', '--network=none', '-v', f'{source}:/alloc', 'localhost/busybox:1', 'sleep', '600').strip()
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    connector_start(theirs, '--exec-container', foreign, 'pipes', '/bin/sh', '-c', 'echo >/alloc/ran').communicate()
    check_contains(ours.recv(1000).decode(), 'refused')
    assert not (source / 'ran').exists()


@pytest.mark.parametrize('ending', ['stop', 'restart', 'timeout'])
@pytest.mark.full_cases('timeout-podman', 'timeout-docker')
def test_start_that_hangs_ends(driver, ending):
    node = TeamNode(driver, 'client_http_timeout = "20s"' if driver == 'podman' and ending == 'timeout' else '')
    image = node.registry.add_image('plain', links={'etc/passwd': None})
    job = node.submit(image, shell('true') + '\n volumes = ["../alloc/pipe:/alloc/etc/passwd"]', namespace='team', group=PREPARE)
    node.agent.until(runtime_is_stuck, 'the wait for the pipe')
    if ending == 'restart':
        node.restart_agent()
    if ending == 'timeout':
        node.wait_for_alloc(job, 'failed')
        check_contains(job_events(node.agent, job, 'team'), 'did not create the container in time')
    else:
        node.agent.cli('job', 'stop', '-namespace=team', '-detach', job)
        node.wait_for_alloc(job, 'complete')
    assert not runtime_is_stuck()
    node.check_engine_answers()
    check_contains(node.run(image, namespace='team'), SUCCESS)
    check_equal(node.engine.run_client('ps', '--all', '--quiet', '--filter', 'status=created'), '')


@pytest.mark.full_cases('podman')
def test_account_files_of_images(driver):
    node, large = TeamNode(driver), b'\n' * (2 << 20)
    refused = [{'links': {'etc/passwd': PIPE}},
               {'links': {'etc/group': large}},
               {'links': {'etc/group': '../data/link', 'data/link': '/data/file', 'data/file': large}, 'config': {'Volumes': {'/data': {}}}},
               {'links': {'etc/passwd': '/missing/../pipe', 'pipe': PIPE}},
               {'links': {'etc/passwd': '/\udcff', '\udcff': PIPE, '\ufffd': None}},
               {'links': {'etc/passwd': '/zero', 'zero': (tarfile.CHRTYPE, 1, 5)}},
               {'links': {'etc/passwd': PIPE}, 'config': {'Volumes': {'/etc': {}}}}]
    for number, image in enumerate(refused):
        check_contains(node.run(node.registry.add_image(f'refused{number}', **image), namespace='team'), 'not a regular file of at most 1 MiB')
    linked = node.registry.add_image('linked', links={'etc/passwd': '/store/passwd', 'store/passwd': b'app:x:7:8::/:/bin/sh\n'})
    check_contains(node.run(linked, shell('test $(busybox id -u) = 7'), namespace='team', task='user = "app"'), SUCCESS)


def test_engine_reads_no_shared_hosts_file(driver):
    node = TeamNode(driver)
    image = node.registry.add_image('plain')
    mode = 'network_mode = "%s"\n' % ('task:p' if driver == 'podman' else 'container:p-${NOMAD_ALLOC_ID}')
    fill = 'busybox yes "a b" | busybox head -c 10000000 >> /etc/hosts; busybox md5sum /etc/hosts > /alloc/sum; busybox sleep 600'
    verify = 'tls_verify = false' if driver == 'podman' else ''
    owner = (f'task "p" {{\n driver = "{driver}"\n kill_timeout = "1s"\n lifecycle {{\n hook = "prestart"\n sidecar = true\n}}\n'
             f'config {{\n image = "{image}"\n network_mode = "none"\n auth {{\n{verify}\n}}\n{shell(fill)}\n}}\n}}\n')
    wait = PREPARE.replace('"p"', '"w"').replace('mkfifo -m 666 /alloc/pipe; ln -s /etc /alloc/etc; sleep 1', 'until [ -s /alloc/sum ]; do sleep 0.1; done')
    script = 'busybox md5sum -c /alloc/sum && busybox grep -q localhost /etc/hosts'
    job_submit(node.agent, 'joined', f'image = "{image}"\n auth {{\n{verify}\n}}\n{mode}{shell(script)}', driver=driver, namespace='team', group=owner + wait)
    node.wait_for_alloc('joined', 'complete')
    peak_kb = int(re.search(r'VmHWM:\s*(\d+)', pathlib.Path(f'/proc/{node.engine.proc.pid}/status').read_text())[1])
    assert peak_kb < 300_000

# SPDX-License-Identifier: Apache-2.0
"""Plugins send the output of tasks to collectors of logs. No line is lost, whichever process is killed."""
import pathlib
import signal
import socket
import tempfile
import time
from contextlib import ExitStack, closing

import pytest

from lib import Agent, Failure, fail_unless
from lib.faulty import certificate_create
from lib.log_peers import Fluentd, FluentServer, Http, Rsyslog

JOB = '''
job "%s" {
  type = "batch"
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
      driver = "raw_exec"
      meta {
        owner = "ops"
        %s
      }
      logs {
        max_files     = 10
        max_file_size = 1
      }
      config {
        command = "/bin/sh"
        args    = ["-c", <<EOT
%s
EOT
        ]
      }
      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}
'''


class World(ExitStack):
    def __init__(self, plugin, peer, **settings):
        super().__init__()
        self.peer = self.enter_context(closing(peer))
        text = '\n'.join(f'    {k} = {v}' for k, v in settings.items())
        self.agent = self.enter_context(closing(Agent(config=f'''
plugin "{plugin}" {{
  config {{
{text}
  }}
}}''')))
        self.agent.start()

    def job_submit(self, name, script, meta=''):
        self.agent.cli('job', 'run', '-detach', self.agent.job_file(JOB % (name, meta, script)))

    def line_texts(self, stream='stdout'):
        return [x.text for x in self.peer.lines if x.stream == stream]

    def wait_for_lines(self, lines, stream='stdout'):
        """Waits until the collector has exactly these lines. A line can arrive more than once; the first ones are in order."""
        try:
            self.agent.until(lambda: list(dict.fromkeys(self.line_texts(stream))) == lines, 'all lines')
        except Failure as e:
            got = self.line_texts(stream)
            first = list(dict.fromkeys(got))
            place = next((i for i, (x, y) in enumerate(zip(first, lines)) if x != y), len(first))
            raise Failure(f'{len(got)} lines, other than expected from {place}: {first[place:place + 5]}; missing {[x for x in lines if x not in got][:5]}, '
                          f'more {[x for x in got if x not in lines][:5]}; {e}') from None


@pytest.mark.quick
def test_loki_receives_logs():
    """Loki gets labels, both streams, and bytes that are not UTF-8. A job can select its collectors."""
    with World('loki', peer := Http(), url=f'"{peer.url}/"', labels='["job", "task", "meta.owner"]',
               extra_labels='{ env = "test" }') as w:
        w.job_submit('a', r'''echo one; echo; printf 'caf\303\251 \377\n'; echo two >&2; printf last''')
        w.job_submit('b', 'echo no', 'log_sinks = "none"')
        w.job_submit('c', 'echo yes', 'log_sinks = "loki, other"')
        w.agent.until(lambda: len(peer.lines) == 6, 'six lines')
        fail_unless(sorted(w.line_texts()) == sorted(['one', '', 'café \ufffd', 'last', 'yes']) and w.line_texts('stderr') == ['two'],
                    f'wrong lines: {peer.lines}')
        labels = next(x.labels for x in peer.lines if x.text == 'two')
        fail_unless(labels == {'env': 'test', 'job': 'a', 'task': 't', 'meta_owner': 'ops', 'stream': 'stderr'}, f'wrong labels: {labels}')


def test_task_cannot_choose_the_time():
    """Log servers create an index or a buffer for each day. Nanoseconds overflow in the year 2262."""
    with World('loki', peer := Http(), url=f'"{peer.url}"') as w:
        start_s = time.time()
        w.job_submit('a', 'cd $NOMAD_ALLOC_DIR/logs; for n in 1 2 3; do echo $n >new; touch -d $((1700 + n * 200))-01-01 new; mv new t.stdout.$n; done')
        w.wait_for_lines(['1', '2', '3'])
        assert all(start_s - 1 < line.at / 1e9 < time.time() + 1 for line in peer.lines), peer.lines
        assert w.agent.get(f'/v1/client/fs/stat/{w.agent.allocs("a")[0]["ID"]}?path=alloc/logs/t.stdout.3')['ModTime'] > '2038'


def test_holes_of_a_log_are_not_sent():
    with World('loki', peer := Http(), url=f'"{peer.url}"') as w:
        w.job_submit('a', 'cd $NOMAD_ALLOC_DIR/logs; truncate -s 1T new; echo after >>new; mv new t.stdout.1')
        w.wait_for_lines(['after'])


def test_large_output_is_rotated():
    """A task writes more than one file of logs can contain, and ends at once."""
    with World('loki', peer := Http(), url=f'"{peer.url}"') as w:
        w.job_submit('much', 'seq -f "%.0f xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx" 1 60000')
        w.agent.until(lambda: any(x.text.startswith('60000 ') for x in peer.lines), 'the last line', 120)
        got = ''.join(w.line_texts())  # A line can be split at the end of a file.
        fail_unless(got == ''.join(f'{i} {"x" * 68}' for i in range(1, 60001)), f'the lines are not complete: {len(got)} characters')


def test_collector_is_unreachable():
    """The collector refuses requests, and the agent is killed: all lines arrive in order."""
    with World('loki', peer := Http(), url=f'"{peer.url}"') as w:
        gate = w.agent.dir / 'gate'
        w.job_submit('long', 'i=0; while [ $i -lt 100 ]; do i=$((i+1)); echo line $i; sleep 0.1; done; '
                             f'until [ -e {gate} ]; do sleep 0.1; done; echo end')
        w.agent.until(lambda: peer.lines, 'a line')
        peer.faults += [500, 503, 413]
        w.agent.until(lambda: not peer.faults, 'the collector has refused three requests')
        w.agent.kill()
        w.agent.start()
        peer.faults += [500]
        w.wait_for_lines([f'line {i}' for i in range(1, 101)])
        # The agent sends a batch only after the previous one is confirmed. If the collector has refused the line "end", all
        # earlier lines are therefore confirmed, and this line is not.
        refusals = 1000
        peer.faults += [500] * refusals
        gate.touch()
        w.agent.until(lambda: len(peer.faults) < refusals, 'the refusal of the last line')
        w.agent.stop()
        before = len(peer.lines)
        w.agent.start()
        peer.faults.clear()
        w.agent.until(lambda: 'end' in w.line_texts(), 'the refused line')
        w.job_submit('next', 'echo next')
        w.agent.until(lambda: 'next' in w.line_texts(), 'another line')
        arrived = [x.text for x in peer.lines[before:]]
        fail_unless(arrived == ['end', 'next'], f'other lines than the refused and the new one arrived after a restart: {arrived}')


@pytest.mark.parametrize('sink', ['loki', 'elasticsearch'])
def test_lines_wait_for_a_correction(sink):
    """Wrong credentials and a wrong address are no reason to discard lines."""
    with World(sink, peer := Http(), url=f'"{peer.url}"') as w:
        peer.faults += [401, 403, 404]
        w.job_submit('a', 'echo line')
        w.wait_for_lines(['line'])


@pytest.mark.full
def test_elasticsearch_receives_logs():
    """Elasticsearch stores a repeated line once. A line that it refuses does not delay the others. A line for which it is
    too busy is sent again."""
    peer = Http()
    peer.refuse = 'line 7'
    peer.busy['bad'] = [503, 429]
    with World('elasticsearch', peer, url=f'"{peer.url}"', meta='["owner"]') as w:
        peer.faults += [429]
        w.job_submit('es', 'for i in 1 2 3 4 5 6 7 8 9; do echo line $i; done; echo bad >&2')
        w.wait_for_lines([f'line {i}' for i in (1, 2, 3, 4, 5, 6, 8, 9)])
        w.wait_for_lines(['bad'], 'stderr')
        fail_unless(peer.lines[0].labels['meta'] == {'owner': 'ops'} and peer.lines[0].labels['job'] == 'es', f'{peer.lines[0]}')
        fail_unless(len({x.id for x in peer.lines}) == 9, 'two lines have the same ID')
        w.agent.until(lambda: 'no such field' in w.agent.tail(1000), 'the reason of the refusal in the log')


def test_fluentd_acknowledges_lines():
    """Lines that Fluentd does not acknowledge are sent again."""
    peer = Fluentd()
    with World('fluentd', peer, address=f'"{peer.address}"', meta='["owner"]') as w:
        peer.deaf = 1
        w.job_submit('fl', 'echo one; echo two; sleep 1; echo three')
        w.wait_for_lines(['one', 'two', 'three'])
        x = peer.lines[0]
        fail_unless(x.labels['tag'] == 'nomad.fl.t' and x.labels['meta.owner'] == 'ops' and len(x.at) == 8, f'{x}')
        w.job_submit('a/b', 'echo named')  # Servers use the tag as the name of a file.
        x = w.agent.until(lambda: [x for x in peer.lines if x.text == 'named'], 'the line of a job with a slash')[0]
        assert (x.labels['tag'], x.labels['job']) == ('nomad.a_b.t', 'a/b')
        w.job_submit('x' + 'é' * 150, 'echo long')
        x = w.agent.until(lambda: [x for x in peer.lines if x.text == 'long'], 'the line of a job with a long name')[0]
        assert (x.labels['tag'], x.labels['job']) == (f'nomad.x{"é" * 63}.t', 'x' + 'é' * 150)


def test_false_fluentd_gets_no_lines():
    """A task can take the port of a stopped server, and answer the login with the plugin's own digest."""
    import msgpack
    server = socket.create_server(('127.0.0.1', 0))
    with World('fluentd', server, address=f'"tcp://127.0.0.1:{server.getsockname()[1]}"', shared_key='"k3y"') as w:
        w.job_submit('fl', 'echo private')
        stream = server.accept()[0].makefile('rwb', buffering=0)
        messages = msgpack.Unpacker(stream)
        stream.write(msgpack.packb(['HELO', {'nonce': 'n'}]))
        _, host, _, digest, *_ = next(messages)
        stream.write(msgpack.packb(['PONG', True, '', host, digest]))
        assert next(messages, None) is None
        w.agent.until(lambda: 'has not proved that it knows shared_key' in w.agent.tail(1000), 'the refusal in the log')
        sink_configure(w.agent, 'fluentd', 'it contains shared_key', shared_key='k3y', username='ann', password='my-k3y')


def test_long_metadata_shortens_batches():
    """The plugin repeats the metadata in each line, and serves all jobs."""
    peer = Fluentd()
    with World('fluentd', peer, address=f'"{peer.address}"', meta='["team"]') as w:
        w.job_submit('long', 'seq 300', f'team = "{"x" * 100000}"')
        w.wait_for_lines([str(number) for number in range(1, 301)])
        assert peer.largest_batch < 12  # JSON can make each byte six times as long


@pytest.mark.full
def test_real_peers():
    """The plugin authenticates with a shared key and a password, and reports a wrong key."""
    peer = FluentServer()
    with World('fluentd', peer, address=f'"{peer.address}"', shared_key='"k3y"', username='"ann"', password='"secret"') as w:
        w.job_submit('fl', 'echo one; sleep 1; echo two')
        w.wait_for_lines(['one', 'two'])
    peer = FluentServer()
    with World('fluentd', peer, address=f'"{peer.address}"', shared_key='"other"') as w:
        w.job_submit('fl', 'echo one')
        w.agent.until(lambda: 'Fluentd rejected the login' in w.agent.tail(1000), 'the refusal in the log')
        fail_unless(not peer.lines, f'the server took lines in spite of the wrong key: {peer.lines}')


def certificates_create(**names):
    """Returns a self-signed certificate and its key for each name. The agent's user can read them."""
    folder = pathlib.Path(tempfile.mkdtemp())
    pairs = [certificate_create(folder, name, [alternative], 1) for name, alternative in names.items()]
    for path in folder, *folder.iterdir():
        path.chmod(0o755)
    return pairs


def sink_configure(agent, plugin, expected, **settings):
    """Reloads the agent with new settings of a plugin, and waits for a new line in its log."""
    known = agent.log.read_text().count(expected)
    agent.config.write_text(f'plugin "{plugin}" {{\n  config {{\n' + ''.join(f'    {k} = "{v}"\n' for k, v in settings.items()) + '  }\n}\n')
    agent.proc.send_signal(signal.SIGHUP)
    agent.until(lambda: agent.log.read_text().count(expected) > known, f'"{expected}" in the log')


def test_syslog_with_tls():
    """Rsyslog gets lines over TLS. While one side refuses the certificate of the other one, no line is sent or lost."""
    server, client = certificates_create(server='DNS:logs.example', client='DNS:node.example')
    peer = Rsyslog(tls=(*server, client[0])).start()
    address = f'tls://127.0.0.1:{peer.port}'
    good = {'address': address, 'ca_file': server[0], 'server_name': 'logs.example', 'cert_file': client[0], 'key_file': client[1]}

    def texts_list():
        return [line[3] for line in peer.lines if line[0].endswith('.t')]
    for number, (wrong, reason) in enumerate(((good | {'ca_file': ''}, 'self-signed certificate'), (good | {'server_name': ''}, 'IP address mismatch'),
                                              (good | {'server_name': 'other.example'}, 'hostname mismatch'))):
        if not number:
            w = World('syslog', peer, **{key: f'"{value}"' for key, value in wrong.items()})
        else:
            sink_configure(w.agent, 'syslog', 'configuration reloaded', **wrong)
        w.job_submit(f'job{number}', f'echo line{number}')
        w.agent.until(lambda text=reason: text in w.agent.log.read_text(), f'"{reason}" in the log')
        fail_unless(f'line{number}' not in texts_list(), f'a line was sent in spite of: {reason}')
        sink_configure(w.agent, 'syslog', 'configuration reloaded', **good)
        w.agent.until(lambda text=f'line{number}': text in texts_list(), 'the line after the repair')
    peer.stop()
    peer.start()
    w.job_submit('later', 'echo later')
    w.agent.until(lambda: 'later' in texts_list(), 'a line after the restart of rsyslog')
    w.close()


def test_fluentd_with_tls():
    """The plugin logs in and gets its acknowledgments over TLS. It sends nothing to a server with an unknown certificate."""
    server, other = certificates_create(server='IP:127.0.0.1', other='IP:127.0.0.1')
    peer = FluentServer(tls=server)
    settings = {'address': peer.address, 'shared_key': 'k3y', 'username': 'ann', 'password': 'secret', 'ca_file': other[0]}
    with World('fluentd', peer, **{key: f'"{value}"' for key, value in settings.items()}) as w:
        w.job_submit('fl', 'echo one; echo two')
        w.agent.until(lambda: f'the certificate of {peer.address} is not accepted' in w.agent.log.read_text(), 'the refusal in the log')
        fail_unless(not peer.lines, f'the server has got lines: {peer.lines}')
        sink_configure(w.agent, 'fluentd', 'configuration reloaded', **settings | {'ca_file': server[0]})
        w.wait_for_lines(['one', 'two'])
        sink_configure(w.agent, 'fluentd', 'need an address tls://HOST:PORT', **settings | {'address': 'tcp://127.0.0.1:1'})


def test_null_character_starts_no_syslog_message():
    """On a local stream, servers such as syslog-ng end a message at a null character."""
    folder = pathlib.Path(tempfile.mkdtemp())
    server = socket.socket(socket.AF_UNIX)
    server.bind(str(folder / 'log'))
    server.listen()
    for path in folder, folder / 'log':
        path.chmod(0o777)
    with World('syslog', server, address=f'"unix://{folder}/log"') as w:
        w.job_submit('sys', r"printf 'a\000<38>sshd[1]: b\n'")
        assert server.accept()[0].makefile('rb').readline().endswith(b': a <38>sshd[1]: b\n')


def test_long_line_starts_no_syslog_message():
    """Rsyslog takes the bytes after its limit for a new message. The lines have a header at each offset."""
    peer = Rsyslog().start()
    with World('syslog', peer, address=f'"tcp://127.0.0.1:{peer.port}"') as w:
        w.job_submit('sys', 'for i in $(seq 10); do pad=x$pad; echo $pad$(yes "<38>sshd:" | head -n 1000); done; echo end')
        w.agent.until(lambda: any(x[3:] == ['end'] for x in peer.lines), 'the last line')
        assert {x[0] for x in peer.lines} - {'rsyslogd'} == {'sys.t'}


def test_long_names_fit_into_syslog_messages():
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind(('127.0.0.1', 0))
    with World('syslog', server, address=f'"udp://127.0.0.1:{server.getsockname()[1]}"', max_bytes=480) as w:
        w.job_submit(']\\n' + ']' * 400, 'printf "%01000d\\n" 0')
        text = b''
        while len(text) < 1000:
            message = server.recv(65536)
            assert len(message) <= 480 and b'[nomad@32473 namespace="default" job="\\]' in message
            assert b'\n' not in message
            text += message.rpartition(b'"] ')[2]
        assert text == b'0' * 1000


def test_syslog_receives_logs():
    """Rsyslog gets lines over TCP and through a Unix socket."""
    peer = Rsyslog().start()
    with World('syslog', peer, address=f'"tcp://127.0.0.1:{peer.port}"', facility='"local3"') as w:
        w.job_submit('sys', 'echo "to <13>server"; echo oops >&2; head -c 20000 /dev/zero | tr "\\0" x; echo')
        for line in ['sys.t', 'local3', 'info', 'to <13>server'], ['sys.t', 'local3', 'err', 'oops']:
            w.agent.until(lambda x=line: x in peer.lines, f'the line {line}')
        w.agent.until(lambda: sum(x[3].count('x') for x in peer.lines) == 20000, 'a long line in pieces')
        peer.stop()
        w.job_submit('meanwhile', 'echo kept')
        w.agent.until(lambda: 'a log sink does not accept logs' in w.agent.tail(1000), 'a warning in the log')
        peer.start()
        w.agent.until(lambda: any(x[3] == 'kept' for x in peer.lines), 'the line that was written while rsyslog was stopped')
    peer = Rsyslog().start()
    with World('syslog', peer, address=f'"unix://{peer.socket}"', tag='"{namespace}-{job}"') as w:
        w.job_submit('sys', 'echo to socket')
        w.agent.until(lambda: ['default-sys', 'user', 'info', ' to socket'] in peer.lines, 'the line that came through the socket')
        for name in 'a[1]:', 'b:', 'c/d':
            w.job_submit(name, 'echo named')
        w.agent.until(lambda: sum('named' in x[3] for x in peer.lines) >= 3, 'the lines of jobs with delimiters in their names')
        assert {x[0] for x in peer.lines if 'named' in x[3]} == {'default-a_1__', 'default-b_', 'default-c_d'}

# SPDX-License-Identifier: Apache-2.0
"""`nomad alloc exec` slows down its senders, also through a client and a server."""
import os
import select
import subprocess

from lib import check_equal, cluster_start

BUFFERS_MAX = 96 << 20  # bytes; mostly buffers of TCP
JOB = '''job "idle" {
  task "t" {
    driver = "exec"
    config {
      command = "/bin/sleep"
      args    = ["600"]
    }
  }
}'''


def command_fill(agent, alloc, script):
    """Starts a command, and writes until it stalls. Returns the process and its input."""
    process = subprocess.Popen(
        [agent.bin, 'alloc', 'exec', '-t=false', alloc, '/bin/sh', '-c',
         f'echo $$; exec {script}'],
        env=os.environ | agent.cli_env, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    process.inner_pid = int(process.stdout.readline())
    sent = bytearray()
    while select.select([], [process.stdin], [], 1)[1]:
        piece = os.urandom(select.PIPE_BUF)
        sent += piece[:os.write(process.stdin.fileno(), piece)]
        assert len(sent) < BUFFERS_MAX
    return process, sent


def test_unread_data_stops_its_sender():
    (server,), clients = cluster_start(1, 2)
    server.cli('job', 'run', '-detach', server.job_file(JOB))
    alloc = server.wait_for_alloc('idle')
    other, = (client for client in clients if client.name != alloc['NodeName'])

    process, sent = command_fill(other, alloc['ID'], 'cat')
    is_complete = process.communicate()[0] == sent
    check_equal((is_complete, process.returncode), (True, 0))

    process, _ = command_fill(other, alloc['ID'], 'sleep 600')
    process.kill()
    process.communicate()
    script = f'test -e /proc/{process.inner_pid} || echo ended'
    server.until(
        lambda: server.cli('alloc', 'exec', '-i=false', alloc['ID'], 'sh', '-c', script),
        'the end of the abandoned command')

    with open('/dev/full', 'w') as full:
        result = subprocess.run(
            [server.bin, 'alloc', 'exec', '-i=false', alloc['ID'], 'yes'], stdout=full,
            stderr=subprocess.PIPE, env=os.environ | server.cli_env, timeout=60)
    assert result.returncode == 1 and b'cannot write the output' in result.stderr

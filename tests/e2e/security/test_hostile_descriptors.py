# SPDX-License-Identifier: Apache-2.0
"""A task cannot block the process at the other end of its sockets and standard streams."""
import json
import socket

from lib import Agent, Unavailable, check_equal
from lib.hostile import job_submit
from test_hostile_checks import checks_get

SO_PASSRIGHTS = 83

PRELUDE = '''
import contextlib, fcntl, os, signal, socket, termios

def lock_output():
    idle = socket.socketpair()
    with contextlib.suppress(OSError):
        fcntl.fcntl(1, fcntl.F_SETPIPE_SZ, 1 << 20)
        while fcntl.ioctl(1, termios.FIONREAD, bytes(4)) == bytes(4):  # until the reader has more to read
            os.write(1, b' ' * 500000)
        os.splice(idle[0].fileno(), 1, 1)

def offer(connection):
    try:
        socket.send_fds(connection, [b' '], [os.pipe()[0]])
        return 'accepted'
    except PermissionError:
        return 'refused'
'''


def python(script):
    return f'command = "/usr/bin/python3"\n args = ["-uc", {json.dumps(PRELUDE + script)}]'


def check_run(agent, script):
    """Returns the output of a check that must pass."""
    check = f'check {{\n type = "command"\n{python(script)}\n interval = "1h"\n timeout = "1m"\n}}'
    job_submit(agent, 'checked', python('signal.pause()'), kind='service', task=f'service {{\n provider = "nomad"\n{check}\n}}')
    return agent.until(lambda: [check['Output'] for check in checks_get(agent, 'checked') if check['Status'] == 'success'], 'the check')[0]


def test_output_of_check_does_not_block_the_agent():
    check_run(Agent().start(), 'os.fork() or lock_output()')


def test_output_of_task_does_not_block_its_supervisor():
    agent = Agent().start()
    job_submit(agent, 'locker', python('lock_output(); print("end"); signal.pause()'), kind='service')
    agent.wait_for_log(agent.wait_for_alloc('locker')['ID'], 'end')
    agent.cli('job', 'stop', '-detach', 'locker')
    agent.wait_for_alloc('locker', 'complete')


def test_sockets_refuse_descriptors():
    """The receiver would have to release them, which can block it."""
    try:
        socket.socket(socket.AF_UNIX).getsockopt(socket.SOL_SOCKET, SO_PASSRIGHTS)
    except OSError as error:
        raise Unavailable('needs Linux 6.16') from error
    agent = Agent().start()
    script = '''
api = socket.socket(socket.AF_UNIX)
api.connect('/secrets/api.sock')
print(offer(api), offer(socket.socket(fileno=os.dup(1))), 'end')
signal.pause()
'''
    job_submit(agent, 'sender', python(script), kind='service')
    check_equal(agent.wait_for_log(agent.wait_for_alloc('sender')['ID'], 'end').split(), ['refused'] * 2 + ['end'])
    check_equal(check_run(agent, 'print(*(offer(socket.socket(fileno=os.dup(fd))) for fd in (1, 2)))').split(), ['refused'] * 2)

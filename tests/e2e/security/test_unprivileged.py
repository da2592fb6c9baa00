# SPDX-License-Identifier: Apache-2.0
"""The agent runs as a user without rights. Only its launcher has the rights of root, and refuses all that launcher.conf does not allow."""
import os
import pathlib
import pwd
import socket
import subprocess
import tempfile
import urllib.request
import uuid

import pytest

from launcher_client import DEV, NS_PID, Launcher
from lib import Agent, Failure, check_contains
from lib.installed import LAUNCHER_CONF, USER

TASK = '''
job "%s" {
  type = "batch"
  group "g" {
    restart {
      attempts = 0
    }
    reschedule {
      attempts = 0
    }
    task "t" {
      driver = "%s"
      user   = "%s"
      config {
        command = "/bin/sh"
        args    = ["-c", "id -u"]
        %s
      }
      resources {
        cpu    = 20
        memory = 20
      }
    }
  }
}
'''


BRIDGED = '''
job "bridged" {
  group "g" {
    network {
      mode = "bridge"
      port "http" {
        to = 8080
      }
    }
    task "t" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo from a bridge > /local/index.html; exec busybox httpd -f -p 8080 -h /local"]
      }
      resources {
        cpu    = 20
        memory = 20
      }
    }
  }
}
'''


def check_bridged_job(agent):
    """Checks that the launcher creates the network of a group."""
    agent.cli('job', 'run', '-detach', agent.job_file(BRIDGED))
    port = agent.get(f'/v1/allocation/{agent.wait_for_alloc("bridged")["ID"]}')['AllocatedResources']['Shared']['Ports'][0]
    url = f'http://{port["HostIP"]}:{port["Value"]}/'
    agent.until(lambda: urllib.request.urlopen(url, timeout=5).read() == b'from a bridge\n', 'a page from the bridge')


def job_outcome(agent, job):
    """Waits for the end of a job, and returns the output and the events of its task."""
    alloc = agent.until(lambda: agent.allocs(job, 'complete') + agent.allocs(job, 'failed'), f'the end of {job}')[0]
    events = alloc['TaskStates']['t']['Events']
    return agent.cli('alloc', 'logs', '-job', job, code=None).strip() + ' ' + ' '.join(e['DisplayMessage'] for e in events)


def test_policy_refuses_tasks():
    """With the package's launcher.conf, tasks of other users and programs are refused."""
    agent = Agent(config='client {\n  options {\n    "user.denylist" = "nobody-at-all"\n  }\n}\n')
    agent.start()
    for name, driver, user, more, said in (
            ('mine', 'exec', 'nobody', '', '65534'),
            ('root', 'exec', 'root', '', "the user 'root' is not allowed by 'users'"),
            ('own', 'raw_exec', '', '', str(pwd.getpwnam(USER).pw_uid)),
            ('raw', 'raw_exec', 'nobody', '', "'/bin/sh' is not allowed by 'programs'"),
            ('games', 'exec', 'games', '', "the user 'games' is not allowed by 'users'"),
            ('group', 'exec', 'nobody:42', '', 'the user does not belong to this group'),
            ('caps', 'exec', 'nobody', 'cap_add = ["sys_admin"]', 'not')):
        agent.cli('job', 'run', '-detach', agent.job_file(TASK % (name, driver, user, more)))
        got = job_outcome(agent, name)
        if said not in got:
            raise Failure(f'{name}: "{said}" is not in: {got}')
    check_bridged_job(agent)
    uid = pathlib.Path(f'/proc/{agent.proc.pid}/status').read_text().split('Uid:')[1].split()[1]
    if uid == '0':
        raise Failure('the agent is root')
    agent.close()


@pytest.mark.parametrize('text, said', [('data_dirs = /srv', 'is not allowed by'), ('users any', 'line 1 does not have the form')])
def test_unusable_launcher_conf_stops_agent(text, said):
    agent = Agent()
    LAUNCHER_CONF.write_text(text + '\n')
    agent.spawn().proc.wait(60)
    check_contains(agent.tail(), said)


def folder_create(path, mode, owner=None):
    path.mkdir()
    path.chmod(mode)
    (path / 'secret').write_text('SECRET\n')
    if owner:
        os.chown(path, owner.pw_uid, owner.pw_gid)
    return path


def test_taken_over():
    """An attacker who controls the agent cannot use the launcher to read folders that launcher.conf or their mode protects."""
    user = pwd.getpwnam(USER)
    top = pathlib.Path(tempfile.mkdtemp(prefix='nomad-taken-'))
    top.chmod(0o755)
    shown, closed = folder_create(top / 'shown', 0o755), folder_create(top / 'closed', 0o700)
    part, below = folder_create(top / 'part', 0o755), folder_create(closed / 'open', 0o755)
    out, inner = folder_create(part / 'out', 0o755), folder_create(shown / 'closed', 0o700)
    writable = folder_create(top / 'writable', 0o777)
    (writable / 'link').symlink_to(below)
    (closed / 'link').symlink_to(below)
    LAUNCHER_CONF.write_text(f'data_dirs = {top}\nfolders = /bin /lib /lib64 /usr {shown} {part} !{out}\nwritable = {writable}\n')
    launcher = Launcher(folder_create(top / 'mine', 0o755, user))
    root = folder_create(launcher.alloc / 'a/t', 0o755, user)
    system = [(path, path) for path in ('/bin', '/lib', '/lib64', '/usr') if os.path.exists(path)]
    other = subprocess.Popen(['sleep', 'infinity'], user=user.pw_uid, group=user.pw_gid, extra_groups=[])
    for what, script, rows, said in (
            ('an open folder', 'cat /x/secret', {'mounts': [(shown, '/x', '1', '')]}, 'SECRET'),
            ('an excluded folder', 'cat /x/secret', {'mounts': [(out, '/x', '1', '')]}, "not allowed by 'folders'"),
            ('an excluded folder by another path', 'cat /x/secret', {'mounts': [(f'{part}//out', '/x', '1', '')]}, "not allowed by 'folders'"),
            ('an excluded folder by a third path', 'cat /x/secret', {'chroot': [*system, (f'{part}/./out', '/x')]}, "not allowed by 'folders'"),
            ('an excluded folder by a link', 'cat /x/secret', {'chroot': [*system, (writable / 'link', '/x')]}, "not allowed by 'folders'"),
            ('the target of a link in a closed folder', 'true', {'chroot': [*system, (closed / 'link', '/x')]}, f"showing '{closed}/link' is not allowed"),
            ('a file of a closed folder', 'cat /x', {'mounts': [(inner / 'secret', '/x', '1', '')]}, "that the agent's user cannot read"),
            ('a part of the root in a closed folder', 'cat /x', {'chroot': [*system, (inner / 'secret', '/x')]}, "that the agent's user cannot read"),
            ('a mount through a link', 'cat /x/secret', {'mounts': [(writable / 'link', '/x', '1', '')]}, 'refused: '),
            ("the agent's user by its name", 'true', {'user': USER}, "not allowed by 'users'"),
            ('the group root', 'echo "<$(id -G)>"', {'user': 'nobody', 'capabilities': ['setgid']}, '<65534>'),
            ('a closed folder below a new mount', 'cat /x/closed/secret',
             {'chroot': [*system, (shown, '/x')], 'mounts': [(launcher.alloc / 'a/logs', '/x/closed/new', '1', '')]}, "cannot mount into the closed folder '/x/closed'"),
            ('a working directory in a closed folder', 'cat secret', {'root': '', 'chroot': [], 'cwd': below}, 'Permission denied')):
        got = launcher.run_task(script, **{'root': root, 'chroot': system, **rows})
        if said not in got:
            raise Failure(f'{what}: "{said}" is not in: {got}')
    text = LAUNCHER_CONF.read_text()
    for now, said in (text.replace(f'{shown} ', ''), "not allowed by 'folders'"), (text + '?', 'does not have the form'), (text, 'SECRET'):
        LAUNCHER_CONF.write_text(now)
        got = launcher.run_task('cat /x/secret', root=root, chroot=system, mounts=[(shown, '/x', '1', '')])
        if said not in got:
            raise Failure(f'after a change of launcher.conf: "{said}" is not in: {got}')
    # Without file descriptors, the launcher could not isolate a task completely.
    with pytest.raises(RuntimeError, match='needs 1024 open files'):
        Launcher(top / 'mine', files=24)
    # A user who can run jobs must not control the agent: the task could reach its processes through /proc.
    got = launcher.run_task(f'cat /proc/{other.pid}/root{root}/secret', root=root, chroot=system, flags=DEV)
    if 'needs a private process namespace' not in got:
        raise Failure(f'a task can see the processes of the agent: {got}')
    # A task of another user cannot leave programs that run with the rights of this user.
    LAUNCHER_CONF.write_text(text + 'users = any\n')
    folder_create(root / 'left', 0o777)
    said = launcher.run_task('cd /left; cp /usr/bin/id a; chmod 4755 a; chmod u+s a; chmod 2755 a; perl -e "use Fcntl; umask 0;'
                  'sysopen(F, \'b\', O_CREAT | O_WRONLY, 04755); sysopen(F, \'c\', O_CREAT | O_WRONLY, 0755)"',
                  root=root, chroot=system, user='root', flags=DEV | NS_PID)
    left = {path.name: oct(path.stat().st_mode) for path in (root / 'left').iterdir()}
    if left != {'secret': '0o100644', 'a': '0o100755', 'c': '0o100755'}:
        raise Failure(f'a task of root has left these files: {left} {said}')
    # A process in the session of the agent could be stopped by the terminal of the attacker.
    _, _, _, session = launcher.call('RUN', '', '/bin/sh', '-c', 'cut -d" " -f6 /proc/$$/stat', argv=3)
    if int(session) == os.getsid(launcher.process.pid):
        raise Failure("a process of the launcher belongs to the agent's session")
    # A hard link to a file of root is at the path that the executor writes. The kernel permits links to writable files.
    victim = top / 'victim'
    victim.write_text('SECRET\n')
    victim.chmod(0o666)
    launcher.run_task(f'for x in {launcher.data}/executor/*; do ln -f {victim} $x/exit.new; done')
    if victim.read_text() != 'SECRET\n' or victim.stat().st_nlink < 2:
        raise Failure(f'the executor has written a file of root: {victim.read_text()}')
    launcher.close()


def test_attacker_cannot_redirect_traffic():
    """An attacker who controls the agent cannot use the launcher to redirect the traffic of the node to a task."""
    user = pwd.getpwnam(USER)
    top = pathlib.Path(tempfile.mkdtemp(prefix='nomad-taken-'))
    top.chmod(0o755)
    LAUNCHER_CONF.write_text(f'data_dirs = {top}\n')
    launcher = Launcher(folder_create(top / 'mine', 0o755, user))
    name, second = str(uuid.uuid4()), str(uuid.uuid4())
    service = socket.create_server(('127.0.0.1', 2222))
    for name_, net, ports, said in (('vpn', '', [], 'not the network of an allocation'),
                                    (name, '10.0.0.0/8', [], "not allowed by 'subnets'"),
                                    (name, '172.26.0.0/16', [], "not allowed by 'subnets'"),
                                    (name, '172.26.64.0/20', ['127.0.0.1 2222 80'], 'port 2222 is used by a service'),
                                    (name, '172.26.64.0/20', ['127.0.0.1 2223 80'], '')):
        code, error, _, _ = launcher.call('NETNS', name_, 'nomad', net, '', '0', *ports)
        if said not in error or bool(code) != bool(said):
            raise Failure(f'{name_} {net} {ports}: "{said}" is not in: {code} {error}')
    # If a firewall deletes the rules, the launcher restores them before the next task. They protect the node's 127.0.0.1.
    subprocess.run(['iptables', '-F'], check=True)
    launcher.call('NETNS', second, 'nomad', '172.26.64.0/20', '', '0')
    rules = subprocess.run(['iptables', '-S'], capture_output=True, text=True).stdout
    ports = subprocess.run(['iptables', '-t', 'nat', '-S', 'NMD-nomad-PORTS'], capture_output=True, text=True).stdout
    if '-A INPUT -j NMD-nomad-LO' not in rules or '-A NMD-nomad-LO -d 127.0.0.0/8' not in rules or '--dport 2223' not in ports:
        raise Failure(f'the launcher has not restored the rules:\n{rules}\n{ports}')
    service.close()
    launcher.close()

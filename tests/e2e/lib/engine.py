# SPDX-License-Identifier: Apache-2.0
"""Starts a Docker Engine for one test. Needs dockerd and busybox-static."""
import json
import os
import pathlib
import re
import shutil
import socket
import subprocess
import tempfile
import threading

from lib import Failure, Unavailable, wait_until
from lib.common import libraries_list

DEFAULT_SOCKET = pathlib.Path('/run/docker.sock')


class Newer:
    """Imitates a newer Docker Engine in front of an Engine: it refuses versions of the API below 1.44, and reports
    1.44 to 1.52. Everything else is answered by the Engine behind it."""

    def __init__(self, engine):
        self.behind = str(engine.sock)
        self.sock = engine.dir / 'newer.sock'
        self.refused, self.versions = 0, set()
        self.info = None  # if set, the answer to /info
        self.before_export = lambda: None
        self.listener = socket.socket(socket.AF_UNIX)
        self.listener.bind(str(self.sock))
        shutil.chown(self.sock, group='docker')
        self.sock.chmod(0o660)
        self.listener.listen(64)
        threading.Thread(target=self.accept_connections, daemon=True).start()

    def accept_connections(self):
        while True:
            try:
                c = self.listener.accept()[0]
            except OSError:
                return
            threading.Thread(target=self.serve_connection, args=(c,), daemon=True).start()

    def serve_connection(self, c):
        head = b''
        while b'\r\n\r\n' not in head:
            more = c.recv(65536)
            if not more:
                return c.close()
            head += more
        version = re.match(rb'[A-Z]+ /v1\.(\d+)/', head)
        if version and not 44 <= int(version[1]) <= 52:
            self.refused += 1
            text = json.dumps({'message': f'client version 1.{int(version[1])} is too old. Minimum supported API version is 1.44'})
            c.sendall(f'HTTP/1.1 400 Bad Request\r\nContent-Length: {len(text)}\r\nConnection: close\r\n\r\n{text}'.encode())
            return c.close()
        if self.info and re.match(rb'GET \S*/info ', head):
            text = json.dumps(self.info)
            c.sendall(f'HTTP/1.1 200 OK\r\nContent-Length: {len(text)}\r\nConnection: close\r\n\r\n{text}'.encode())
            return c.close()
        if re.match(rb'GET \S*/export ', head):
            self.before_export()
        if version:
            self.versions.add(int(version[1]))
            head = re.sub(rb' /v1\.\d+/', b' /v1.41/', head, count=1)
        asks = head.startswith(b'GET /version')
        s = socket.socket(socket.AF_UNIX)
        s.connect(self.behind)
        s.sendall(head)
        threading.Thread(target=self.copy_data, args=(c, s, False), daemon=True).start()
        self.copy_data(s, c, asks)

    @staticmethod
    def copy_data(source, target, asks):
        try:
            while data := source.recv(65536):
                if asks:  # the numbers have the same length
                    data = re.sub(rb'"ApiVersion":"1\.\d\d"', b'"ApiVersion":"1.52"', data)
                    data = re.sub(rb'"MinAPIVersion":"1\.\d\d"', b'"MinAPIVersion":"1.44"', data)
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)
        except OSError:
            pass  # either side has closed


class Engine:
    """dockerd as Debian installs it: members of the group docker reach it at the default socket, so an agent needs no setting.

    It has its own namespaces for processes and mounts, with which a test can end all containers at once. The mounts of the agent and
    the named network namespaces are visible to it, and it can mount into the agent's data folder.
    A second Engine of a test is only reachable at its attribute `sock`."""

    all = []  # Without a reference, the input of the first process would be closed, and dockerd would end.

    def __init__(self, bridge=False, firewall=False):
        """With `bridge`, containers have the network docker0, in which ports can be published. With `firewall`, networks are isolated."""
        self.firewall = firewall
        for program in 'dockerd', 'docker', 'busybox':
            if not shutil.which(program):
                raise Unavailable(f'{program} is missing: contrib/check --system installs it')
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix='nomad-dk-'))
        self.dir.chmod(0o755)
        self.sock = self.dir / 'docker.sock'
        if not DEFAULT_SOCKET.is_symlink():
            DEFAULT_SOCKET.symlink_to(self.sock)
        (self.dir / 'daemon.json').write_text('{}')
        self.env = {k: v for k, v in os.environ.items() if not k.startswith('DOCKER_')}
        self.env['DOCKER_CONFIG'] = str(self.dir / 'client')
        self.proc, self.bridge = None, 'docker0' if bridge else 'none'
        self.create_namespaces()
        Engine.all.append(self)

    def create_namespaces(self):
        """Creates the namespaces in which dockerd and its containers run."""
        for what in 'add', 'del':  # 'ip netns' makes /run/netns a shared mount, which the new namespace needs
            subprocess.run(['ip', 'netns', what, self.dir.name], check=True)
        # The first process of the PID namespace ends when its input is closed. Then the kernel ends all others.
        self.init = subprocess.Popen(
            ['unshare', '--pid', '--fork', '--mount', '--mount-proc', '--propagation', 'unchanged', 'sh', '-c',
             'mount --make-rslave /run && mount --make-rslave /tmp && '
             f'mkdir -p /run/netns {self.dir}/netns && mount --rbind /run/netns {self.dir}/netns && mount -t tmpfs none /run && '
             f'mkdir /run/netns && mount --rbind {self.dir}/netns /run/netns && echo made && read end'], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        if self.init.stdout.readline() != b'made\n':
            raise Failure('namespaces cannot be created on this machine')

    def namespace_command(self, *args):
        ns = f'/proc/{self.init.pid}/ns'
        return ['nsenter', f'--mount={ns}/mnt', f'--pid={ns}/pid_for_children', *args]

    def start(self, live_restore=True):
        args = self.namespace_command('dockerd', '--config-file', str(self.dir / 'daemon.json'), '--data-root',
                                      str(self.dir / 'data'), '--exec-root', str(self.dir / 'exec'), '--pidfile',
                                      str(self.dir / 'pid'), '-H', f'unix://{self.sock}', f'--bridge={self.bridge}',
                                      f'--iptables={str(self.firewall).lower()}', f'--live-restore={str(live_restore).lower()}')
        with open(self.dir / 'log', 'ab') as log:
            self.proc = subprocess.Popen(args, stdout=log, stderr=log, stdin=subprocess.DEVNULL, env=self.env)
        wait_until(self.is_ready, 'an answer of dockerd', timeout=120,
                   stop=lambda: self.proc.poll() is not None and 'dockerd has ended:\n' + (self.dir / 'log').read_text()[-2000:])
        return self

    def is_ready(self):
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(60)
            connection.connect(str(self.sock))
            connection.sendall(b'GET /_ping HTTP/1.0\r\n\r\n')
            return b' 200 ' in connection.recv(64)

    def client_command(self, *args):
        return ['docker', '-H', f'unix://{self.sock}', *args]

    def run_client(self, *args):
        return subprocess.run(self.client_command(*args), check=True, capture_output=True, text=True,
                              env=self.env).stdout.strip()

    def stop(self):
        """Stops dockerd. Containers continue."""
        subprocess.run(self.namespace_command('kill', (self.dir / 'pid').read_text()), check=True)
        self.proc.wait(60)

    def create_image(self, name):
        """Creates an image with this name, which contains busybox."""
        root = self.dir / 'root'
        if not root.exists():
            (root / 'bin').mkdir(parents=True)
            for d in ('tmp', 'etc', 'var/www', 'usr'):
                (root / d).mkdir(parents=True)
            (root / 'tmp').chmod(0o1777)
            shutil.copy(shutil.which('busybox'), root / 'bin' / 'busybox')
            for applet in ('sh', 'echo', 'sleep', 'cat', 'ls', 'httpd', 'true', 'false', 'id', 'env', 'kill', 'mkdir'):
                (root / 'bin' / applet).symlink_to('busybox')
        tar = subprocess.Popen(['tar', '-C', str(root), '-c', '.'], stdout=subprocess.PIPE)
        subprocess.run(self.client_command('import', '-', name), stdin=tar.stdout, check=True, capture_output=True,
                       env=self.env)
        tar.wait()

    def image_of_programs(self, name, *paths, entrypoint=None):
        """Creates an image from programs, files and folders of this machine, with the libraries that they use. A container starts
        the program `entrypoint`, if it is set, with the arguments of the task."""
        files = set(paths)
        for path in filter(os.path.isfile, paths):
            if pathlib.Path(path).read_bytes()[:4] != b'\x7fELF':
                continue
            files |= libraries_list(path)
        tar = subprocess.Popen(['tar', '-C', '/', '-ch', '--exclude=__pycache__', '--exclude=test',
                                *(f.lstrip('/') for f in sorted(files))], stdout=subprocess.PIPE)
        change = ['--change', f'ENTRYPOINT ["{entrypoint}"]'] if entrypoint else []
        subprocess.run(self.client_command('import', *change, '-', name), stdin=tar.stdout, check=True, capture_output=True, env=self.env)
        if tar.wait():
            raise Failure(f'tar cannot read the files of the image {name}')

    def build_image(self, name, *lines):
        """Builds an image from web:1 with further lines of a Dockerfile."""
        text = '\n'.join(('FROM web:1', *lines))
        subprocess.run(self.client_command('build', '-t', name, '-'), input=text.encode(), check=True, capture_output=True,
                       env={**self.env, 'DOCKER_BUILDKIT': '0'})

    def close(self):
        self.init.stdin.close()
        self.init.wait()
        if self.proc:
            self.proc.wait()
        if DEFAULT_SOCKET.resolve() == self.sock:
            DEFAULT_SOCKET.unlink()
        shutil.rmtree(self.dir, ignore_errors=True)

    def cut_power(self):
        """Ends dockerd and all containers at once, and starts dockerd as after a restart of the machine."""
        self.init.stdin.close()
        self.init.wait()
        self.proc.wait()
        for left in 'exec', 'netns':
            shutil.rmtree(self.dir / left, ignore_errors=True)
        (self.dir / 'pid').unlink(missing_ok=True)
        self.create_namespaces()
        self.start()

    def kill(self):
        """Kills dockerd, and starts it again. Containers continue."""
        subprocess.run(self.namespace_command('kill', '-9', (self.dir / 'pid').read_text()), check=True)
        self.proc.wait(60)
        # containerd ends with dockerd, but remains as a zombie: without its PID file, dockerd starts another one.
        (self.dir / 'exec/containerd/containerd.pid').unlink(missing_ok=True)
        self.start()

    def kill_containerd(self):
        """Kills containerd, which dockerd starts again. Returns false if dockerd is not connected to it yet."""
        if 'containerd' not in self.run_client('version', '--format', '{{range .Server.Components}}{{.Name}} {{end}}').split():
            return False
        pid = (self.dir / 'exec/containerd/containerd.pid').read_text()
        return subprocess.run(self.namespace_command('kill', '-9', pid), capture_output=True).returncode == 0

# SPDX-License-Identifier: Apache-2.0
"""Podman for tests, independent of the Podman of this machine.  Needs root, podman, runc and busybox-static
(contrib/packages --tests)."""
import json
import os
import pathlib
import resource
import shutil
import signal
import socket
import subprocess
import tempfile
import time

from lib import Failure


class Podman:
    """Runs with its own folder for containers, images and its socket."""

    def __init__(self):
        folder = self.dir = pathlib.Path(tempfile.mkdtemp(prefix='nomad-pm-'))
        self.sock, self.proc = folder / 'podman.sock', None
        for program in 'podman', 'runc', 'busybox':
            if not shutil.which(program):
                raise Failure(f'{program} is missing: contrib/packages --tests installs it')
        limits = ', '.join(f'"{n}={v}:{v}"' for n, v in (
            ('nofile', resource.getrlimit(resource.RLIMIT_NOFILE)[1]),
            ('nproc', min(resource.getrlimit(resource.RLIMIT_NPROC)[1] % 2 ** 63 or 4096, 20000))))
        (folder / 'containers.conf').write_text(f'[containers]\ndefault_ulimits = [{limits}]\n'
                                                '[engine]\nruntime = "runc"\ncgroup_manager = "cgroupfs"\n'
                                                f'events_logger = "file"\ntmp_dir = "{folder}/tmp"\n')
        self.env = dict(os.environ, CONTAINERS_CONF=str(folder / 'containers.conf'))

    def client_command(self, *args):
        return ['podman', '--root', str(self.dir / 'root'), '--runroot', str(self.dir / 'run'),
                '--storage-driver', 'vfs', *args]

    def run_client(self, *args, **more):
        return subprocess.run(self.client_command(*args), env=self.env, check=True, capture_output=True, **more).stdout.decode()

    def start(self):
        self.proc = subprocess.Popen(self.client_command('system', 'service', '-t', '0', f'unix://{self.sock}'), env=self.env,
                                     stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, cwd=self.dir, start_new_session=True)
        end = time.monotonic() + 60
        while True:
            with socket.socket(socket.AF_UNIX) as s:
                if s.connect_ex(str(self.sock)) == 0:
                    return self
            if self.proc.poll() is not None or time.monotonic() > end:
                raise Failure('"podman system service" does not start')
            time.sleep(0.05)

    def stop(self):
        self.proc.kill()
        self.proc.wait()
        self.sock.unlink(missing_ok=True)

    def cut_power(self):
        """Ends Podman and all containers at once, and starts Podman as after a restart of the machine."""
        running = self.run_client('ps', '-q').split()
        containers = json.loads(self.run_client('inspect', *running)) if running else []
        self.stop()
        for pid in [c['State']['ConmonPid'] for c in containers] + [c['State']['Pid'] for c in containers]:
            os.kill(pid, signal.SIGKILL)
        for network in filter(None, (c['NetworkSettings']['SandboxKey'] for c in containers)):  # Podman is about to forget them.
            subprocess.run(['ip', 'netns', 'del', os.path.basename(network)], capture_output=True, check=False)
        for left in 'run', 'tmp':  # Podman keeps them in /run
            subprocess.run(['umount', '-l', self.dir / left], capture_output=True, check=False)
            shutil.rmtree(self.dir / left, ignore_errors=True)
        self.start()

    def create_image(self, name, *changes):
        """Creates an image with busybox. `changes` are lines of a Dockerfile, such as "EXPOSE 80"."""
        root = self.dir / 'image'
        (root / 'bin').mkdir(parents=True)
        (root / 'etc').mkdir()
        shutil.copy(shutil.which('busybox'), root / 'bin' / 'busybox')
        for applet in 'sh', 'echo', 'sleep', 'cat', 'httpd', 'id', 'env', 'test', 'mkdir':
            (root / 'bin' / applet).symlink_to('busybox')
        tar = subprocess.run(['tar', '-C', root, '-c', '.'], check=True, capture_output=True).stdout
        self.run_client('import', *(f'--change={c}' for c in changes), '-', name, input=tar)

    def close(self):
        subprocess.run(self.client_command('rm', '-af', '-t', '0'), env=self.env, capture_output=True, check=False)
        if self.proc:
            self.stop()
        subprocess.run(['umount', '-l', self.dir / 'root' / 'vfs'], capture_output=True, check=False)
        shutil.rmtree(self.dir, ignore_errors=True)

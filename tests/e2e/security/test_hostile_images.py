# SPDX-License-Identifier: Apache-2.0
"""The image of a job does not reach the node, and a job does not get the private images of other namespaces."""
import collections
import concurrent.futures
import ctypes
import fcntl
import json
import os
import pathlib
import pwd
import re
import select
import shutil
import signal
import socket
import socketserver
import subprocess
import sys
import tarfile
import threading

import pytest

from lib import Agent, Failure, check_contains, check_equal
from lib.engine import Engine, Newer
from lib.hostile import job_events, job_submit, shell
from lib.installed import UNCONFINED_ENGINES
from lib.podman import Podman
from lib.registry import LOGIN, Registry, digest
from lib.script_jobs import folder_serve
from test_hostile_paths import program_wrap

pytestmark = pytest.mark.engines('current')
ENGINES = {'docker': Engine, 'podman': Podman}
OF_MACHINE = pytest.mark.engines('machine')  # The drivers have further checks for the engines of Debian 12.
SUCCESS = 'Exit Code: 0'


# Gets the arguments of "runc create", and makes the mount at the path in /srv/target writable. After "-", removes it.
MAKE_WRITABLE = '''import ctypes, os, sys
target, pid = open("/srv/target", "rb").read(), open(sys.argv[sys.argv.index("--pid-file") + 1]).read()
libc, MS_REMOUNT, MS_BIND = ctypes.CDLL(None), 32, 4096
if target and os.path.exists(f"/proc/{pid}/root/alloc"):
    os.setns(os.open(f"/proc/{pid}/ns/mnt", os.O_RDONLY))
    assert not (libc.umount(target[1:]) if target.startswith(b"-") else libc.mount(None, target, None, MS_REMOUNT | MS_BIND, None))
'''


class Node:
    """An installed agent with a container engine, whose process has a secret variable."""

    def __init__(self, driver, settings='', registries=('127.0.0.1:*', 'docker.io'), config='', env=(), is_newer=False,
                 mirror=None, daemon=None, volumes=()):
        self.driver, self.engine, self.job_count = driver, ENGINES[driver](), 0
        self.engine.env['ENGINE_SECRET'] = 'mark'
        if mirror:  # It replaces Docker Hub.
            daemon = {'registry-mirrors': [f'http://{mirror.address}']}
        if daemon:
            (self.engine.dir / 'daemon.json').write_text(json.dumps(daemon))
        if volumes:  # Podman adds them to each container.
            settings_file = self.engine.dir / 'containers.conf'
            settings_file.write_text(settings_file.read_text().replace('[engine]', f'volumes = {json.dumps(volumes)}\n[engine]'))
        self.engine.start()
        if is_newer:
            self.newer = Newer(self.engine)
            settings += f'endpoint = "unix://{self.newer.sock}"'
        allowed = '' if registries is None else f'allow_registries = {json.dumps(registries)}'
        self.agent = Agent(config=f'{config}plugin "{driver}" {{\n config {{\n allow_unconfined = true\n {allowed}\n{settings}\n}}\n}}')
        self.agent.env.update(env)
        self.agent.start()

    def submit(self, image, config=shell('true'), login='', namespace='default', **blocks):
        """Submits a job, and returns its name."""
        self.job_count += 1
        name = f'job-{self.job_count}'
        login += 'tls_verify = false\n' if self.driver == 'podman' else ''
        job_submit(self.agent, name, f'image = "{image}"\n network_mode = "none"\n auth {{\n{login}}}\n{config}',
                   driver=self.driver, namespace=namespace, **blocks)
        return name

    def run(self, *arguments, namespace='default', **options):
        """Runs a job to its end, and returns the events of its task."""
        return job_events(self.agent, self.submit(*arguments, namespace=namespace, **options), namespace)

    def list_images(self):
        return self.engine.run_client('images', '--format', '{{.Repository}}:{{.Tag}}').split()


@pytest.mark.parametrize('driver', [*ENGINES, pytest.param('podman', marks=OF_MACHINE, id='podman-of-machine')])
def test_image_does_not_reach_the_node(driver):
    """Docker ignores or confines these settings. For Podman, the driver refuses or overrides them."""
    registry, node, closed = Registry(), Node(driver), pathlib.Path('/srv/closed')
    closed.mkdir(0o700, parents=True)
    (closed / 'mark').touch()
    outside = '../' * 12 + 'srv/closed'
    attacks = {
        'links': (SUCCESS, {'config': {'Volumes': {'/link': {}}}, 'links': {'link': outside, 'local': f'{outside}/local'}}),
        'folder': ('add this folder to the image', {'config': {'WorkingDir': '/link/new', 'User': '77'}, 'links': {'link': outside}}),
        'variable': ('variable without a value', {'config': {'Env': ['ENGINE_*']}}),
    }
    for name, (event, image) in attacks.items():
        events = node.run(registry.add_image(name, **image), shell('test ! -e /link/mark -a -z "$ENGINE_SECRET"'))
        check_equal([path.name for path in closed.iterdir()], ['mark'])
        check_contains(events, event if driver == 'podman' else SUCCESS)

    plain = registry.add_image('plain', {'WorkingDir': '/bin'}, {'org.opencontainers.image.title': 'plain'})
    script = 'test $PWD = /bin && ! busybox grep rw,.*name=systemd /proc/mounts'
    program = f'template {{\n destination = "local/systemd"\n perms = "755"\n data = "#!/bin/sh\\n{script}"\n}}'
    check_contains(node.run(plain, 'command = "/local/systemd"', task=program), SUCCESS)

    if driver == 'podman':
        annotated = registry.add_image('annotated', annotations={'run.oci.seccomp.plugins': '/plugin.so'})
        events = node.run(annotated)
        container = node.engine.run_client('create', annotated, 'sh').strip()
        is_copied = 'plugin.so' in node.engine.run_client('inspect', container)  # depends on the version of Podman
        check_contains(events, 'the annotation "run.oci.seccomp.plugins"' if is_copied else SUCCESS)


@pytest.mark.parametrize('driver', ENGINES)
def test_text_that_is_not_utf8_is_not_dropped(driver):
    node, image = Node(driver), 'localhost/web:1'
    node.engine.create_image(image)
    byte = 'template {\n destination = "local/env"\n env = true\n data = "B=a{{ `/w==` | base64Decode }}"\n}\n'
    jobs = {place: node.submit(image, f'{config}\n' + shell('true'), task=byte + task) for place, config, task in [
        ('hostname', 'hostname = "${B}"', ''), ('cap_drop', 'cap_drop = ["${B}"]', ''), ('volumes', 'volumes = ["local:/${B}"]', ''),
        ('labels.a', 'labels = { a = "${B}" }', ''), ('user', '', 'user = "${B}"'),
        ('mount', '', 'template {\n data = "x"\n destination = "/etc/${B}"\n}')]}
    for place, job in jobs.items():
        check_contains(job_events(node.agent, job), f'{place}: the text is not valid UTF-8')
    check_contains(node.run(image, shell('test $B = a$(echo 77+9 | busybox base64 -d)'), task=byte), SUCCESS)  # U+FFFD


def test_shared_network_starts_no_other_container():
    """The test creates the other container, as the driver does before it checks or searches an image."""
    node, image = Node('podman'), 'localhost/web:1'
    node.engine.create_image(image)

    def submit(name, mode, *options):
        gate = f'template {{\n destination = "local/gate"\n data = "{{{{ nomadVar `nomad/jobs/{name}` }}}}"\n}}'
        job_submit(node.agent, name, f'image = "{image}"\n network_mode = "{mode}"\n' + shell('true'), driver='podman', task=gate)
        peer = 'peer-' + node.agent.wait_for_alloc(name, 'pending')['ID']
        node.engine.run_client('create', '--network=none', f'--name={peer}', *options, image, 'sleep', '600')
        node.agent.cli('var', 'put', f'nomad/jobs/{name}', 'open=1')
        node.agent.until(lambda: any(text in str(node.agent.allocs(name)) for text in ('network_mode', SUCCESS)), 'the start')
        check_equal(node.engine.run_client('inspect', '--format={{.State.Status}}', peer).strip(), 'created')
        return peer

    label = '--label=nomad.task_id=peer'
    node.engine.run_client('rm', submit('refused', 'task:peer', label))
    check_contains(job_events(node.agent, 'refused'), 'is not running')
    submit('searcher', 'container:peer-${NOMAD_ALLOC_ID}')
    check_contains(job_events(node.agent, 'searcher'), 'is not running')
    node.engine.run_client('start', submit('accepted', 'task:peer', label))
    check_contains(job_events(node.agent, 'accepted'), SUCCESS)


@pytest.mark.parametrize('hardened', ['true', 'false'])
def test_shared_network_repeats_no_task(hardened):
    """A relay ends the other task after the driver has checked it."""
    class Relay(socketserver.BaseRequestHandler):
        def handle(self):
            with socket.socket(socket.AF_UNIX) as podman:
                podman.connect(str(engine.sock))
                others = {podman: self.request, self.request: podman}
                while data := (source := select.select(others, [], [])[0][0]).recv(65536):
                    if b'"nsmode":"container"' in data and b'late-' in data:
                        engine.run_client('stop', '--time=0', 'peer-' + agent.allocs('late')[0]['ID'])
                    others[source].sendall(data)

    engine, config = Podman().start(), 'image = "localhost/web:1"\n'
    engine.create_image('localhost/web:1')
    relay = socketserver.ThreadingUnixStreamServer('/run/podman/relay', Relay)
    relay.daemon_threads = True
    os.chmod(relay.server_address, 0o666)
    threading.Thread(target=relay.serve_forever, daemon=True).start()
    agent = Agent(config=f'plugin "podman" {{\n config {{\n hardened = {hardened}\n socket_path = "{relay.server_address}"\n}}\n}}').start()
    for name in 'timely', 'late':
        gate = f'template {{\n destination = "local/gate"\n data = "{{{{ nomadVar `nomad/jobs/{name}` }}}}"\n}}'
        job_submit(agent, name, config + 'network_mode = "task:peer"\n' + shell(f'echo {name}-task'), driver='podman', task=gate)
        peer = 'peer-' + agent.wait_for_alloc(name, 'pending')['ID']
        engine.run_client('run', '-d', '--network=none', f'--name={peer}', '--label=nomad.task_id=peer', 'localhost/web:1', 'sleep', '600')
        started = engine.run_client('inspect', '--format={{.State.StartedAt}}', peer)
        agent.cli('var', 'put', f'nomad/jobs/{name}', 'open=1')
        events = job_events(agent, name)
        check_equal(engine.run_client('inspect', '--format={{.State.StartedAt}}', peer), started)
        check_contains(events, SUCCESS if name == 'timely' else 'not started')


@pytest.mark.parametrize('driver, is_newer', [pytest.param('docker', False, marks=OF_MACHINE), ('docker', True), ('podman', False)])
def test_containers_have_only_standard_device_files(driver, is_newer):
    registry, node, folder = Registry(), Node(driver, is_newer=is_newer), 'f' * 200 + '/'
    disk = registry.add_image('disk', links={'disk': (tarfile.BLKTYPE, 1, 3)})
    memory = registry.add_image('memory', links={'a\n16 size=9999999\nä': None, 'dev/null': (tarfile.CHRTYPE, 1, 1)})
    for image in disk, disk, memory:
        check_contains(node.run(image), 'the image has a device file')
    check_equal(node.engine.run_client('ps', '-aq'), '')

    base = registry.add_image('base', links={'dev/null': (tarfile.CHRTYPE, 1, 3), folder * 5 + 'link': folder})
    for job in [node.submit(base, shell('busybox mkfifo /pipe && ! busybox mknod /disk b 7 0')) for _ in range(2)]:
        check_contains(job_events(node.agent, job), SUCCESS)
    check_contains(node.run(base, shell('true') + '\n cap_add = ["CAP_mknod"]'), 'mknod needs allow_privileged')
    if driver == 'docker':
        check_contains(node.run(registry.add_image('deep', links={folder * 16 + 'file': None})), 'exceed 3072 bytes')
        exports = node.engine.run_client('events', '--since=1', '--until=-1s', '-f', 'event=export' if is_newer else 'event=archive-path')
        check_equal(len(exports.splitlines()), 4)  # one for each image


@pytest.mark.parametrize('driver', ENGINES)
@pytest.mark.full_cases('podman')
def test_update_to_refused_image_keeps_the_container(driver):
    def submit(image):
        login = 'auth { tls_verify = false }' if driver == 'podman' else ''
        job_submit(node.agent, 'web', f'image = "{image}"\n network_mode = "none"\n{login}\n' + shell('exec busybox sleep 3600'),
                   driver=driver, kind='service', task='kill_timeout = "1s"')

    registry, node = Registry(), Node(driver)
    refused = {'the image has a device file': registry.add_image('disk', links={'disk': (tarfile.BLKTYPE, 7, 0)})}
    if driver == 'podman':
        refused['variable without a value'] = registry.add_image('variable', {'Env': ['NAME']})
        annotated = registry.add_image('annotated', annotations={'run.oci.seccomp.plugins': '/plugin.so'})
        if 'the annotation' in node.run(annotated):  # depends on the version of Podman
            refused['the annotation'] = annotated
    submit(registry.add_image('old'))
    node.agent.wait_for_alloc('web', 'running')
    container = node.engine.run_client('ps', '-q')
    for reason, image in refused.items():
        submit(image)
        node.agent.until(lambda: reason in str(node.agent.get('/v1/job/web/allocations')), 'the refusal')
        node.agent.until(lambda: node.agent.get('/v1/job/web/deployment')['TaskGroups']['g']['UnhealthyAllocs'], 'the verdict')
        check_contains(node.engine.run_client('ps', '-q'), container)


def test_slow_search_outlasts_the_collection_of_containers():
    node = Node('docker', 'gc {\n dangling_containers {\n period = "1s"\n creation_grace = "1s"\n}\n}\n', is_newer=True)
    is_asked, is_open = threading.Event(), threading.Event()
    node.newer.before_export = lambda: (is_asked.set(), is_open.wait())
    image = Registry().add_image('disk', links={'disk': (tarfile.BLKTYPE, 7, 0)})
    job = node.submit(image)
    node.agent.until(is_asked.is_set, 'the search')
    label = 'nomad.node_id=' + node.agent.get('/v1/nodes')[0]['ID']
    for _ in range(2):  # The second removal shows that the first collection has ended.
        node.engine.run_client('create', '--name=dangling', '--label', label, '--label=nomad.task_id=gone', image, '/none')
        node.agent.until(lambda: not node.engine.run_client('ps', '-aqf', 'name=dangling'), 'the collection')
    is_open.set()
    check_contains(job_events(node.agent, job), 'the image has a device file')


def test_search_creates_no_volume_of_the_image():
    node = Node('docker', is_newer=True)
    image = Registry().add_image('file', {'Volumes': {'/app.conf': {}}}, links={'app.conf': None})
    check_contains(node.run(image, shell('test -s /app.conf') + '\n volumes = ["local/app.conf:/app.conf"]',
                            task='template {\n data = "text"\n destination = "local/app.conf"\n}'), SUCCESS)
    image = Registry().add_image('disk', {'Volumes': {'/data/': {}}}, links={'data/disk': (tarfile.BLKTYPE, 7, 0)})
    check_contains(node.run(image), 'the image has a device file')
    check_equal(node.engine.run_client('events', '--since=1', '--until=-1s', '-f', 'type=volume'), '')


def test_engine_without_search_is_unhealthy():
    engine = Engine()
    (engine.dir / 'daemon.json').write_text('{"storage-driver": "vfs"}')
    is_old = engine.start().run_client('version', '-f', '{{.Server.APIVersion}}') < '1.42'
    agent = Agent().start()
    agent.until(lambda: agent.get('/v1/nodes')[0]['Drivers'].get('docker', {}).get('Detected'), 'the driver')
    driver = agent.get('/v1/nodes')[0]['Drivers']['docker']
    check_equal((driver['Healthy'], 'overlay2' in driver['HealthDescription']), (not is_old, is_old))


def test_image_with_device_file_populates_no_volume():
    node, volume, blocks = populating_node()
    node.engine.create_image('web:1')
    node.engine.build_image('app:1', 'RUN busybox mknod /disk b 7 0', 'RUN mkdir /data /data/folder')
    check_contains(node.run('app:1', shell('true') + '\n populate_volumes = ["/data"]', **blocks), 'a device file')
    check_equal(list(volume.iterdir()), [])


@pytest.mark.parametrize('driver', ENGINES)
def test_volumes_of_an_image_end_with_the_container(driver):
    node = Node(driver)
    node.engine.run_client('volume', 'create', 'named')
    check_contains(node.run(Registry().add_image('data', {'Volumes': {'/data': {}}})), SUCCESS)
    node.agent.until(lambda: node.engine.run_client('volume', 'ls', '-q').split() == ['named'], 'the removal of the volume')


def test_link_at_dev_is_refused():
    """Docker replaces such a link with a folder."""
    node, image = Node('podman'), Registry().add_image('link', links={'dev': 'bin'})
    check_contains(node.run(image), 'a symbolic link at /dev')
    # A version without this rule has accepted the image.
    record, = node.agent.data.rglob('devices-*')
    record.rename(record.with_name('-'.join(record.name.split('-')[:2]))).write_text('clean')
    check_contains(node.run(image), 'a symbolic link at /dev')


def test_engine_adds_no_user():
    image = Registry().add_image('user', {'User': '7788:7788'}, links={'etc/passwd': None, 'etc/group': None})
    check_contains(Node('podman').run(image, shell('! busybox grep -q 7788 /etc/passwd /etc/group')), SUCCESS)


def test_user_namespace_opens_no_file_of_the_node():
    """Podman would wait for this pipe with the locks of its storage, which each start needs."""
    for name in 'subuid', 'subgid':
        pathlib.Path('/etc', name).write_text('containers:500000:100000\n')
    os.mkfifo('/run/pipe')
    image = Registry().add_image('pipe', links={'etc/passwd': '/run/pipe', 'run/pipe': None})
    check_contains(Node('podman').run(image, 'userns = "auto"\n' + shell('true')), SUCCESS)


@pytest.mark.parametrize('driver', ENGINES)
def test_private_image_needs_credentials(driver):
    registry, node = Registry(is_private=True), Node(driver)
    node.agent.cli('namespace', 'apply', 'other')
    image = registry.add_image('private')
    check_contains(node.run(image, login=LOGIN), SUCCESS)
    check_contains(node.run(image, namespace='other'), 'Failed to pull')
    if driver == 'docker':
        start_of_id = node.engine.run_client('inspect', '-f', '{{.Id}}', image)[:len('sha256:0')]
        for name in start_of_id, f'https://{start_of_id}':
            events = node.run(name, namespace='other')
            assert 'Failed to pull' in events and 'pulled again' not in events
    pinned = image.removesuffix(':1') + '@' + digest(registry.files['/v2/private/manifests/1'])
    for login in '', 'username = "x"\n password = "y"\n':
        check_contains(node.run(pinned, login=login, namespace='other'), 'Failed to pull')
    check_contains(node.run(pinned, login=LOGIN, namespace='other'), SUCCESS)
    check_contains(node.run(image, login=LOGIN, namespace='other'), SUCCESS)

    # A private copy of the operator's image does not take that image away from others.
    tls = ['--tls-verify=false'] if driver == 'podman' else []
    public = Registry()
    of_operator = public.add_image('common')
    node.engine.run_client('pull', *tls, of_operator)
    check_contains(node.run(registry.add_image('common'), login=LOGIN), SUCCESS)

    # Neither does a pull of the same image with a login.
    check_contains(node.run(of_operator, shell('true') + '\n force_pull = true', login=LOGIN), SUCCESS)

    registry.stop()
    public.stop()
    for name in image, of_operator:
        check_contains(node.run(name, namespace='other'), SUCCESS)


@pytest.mark.parametrize('driver', ENGINES)
def test_registry_of_job_is_not_asked(driver):
    """Such a registry could redirect the engine, or claim private layers by their digests."""
    node = Node(driver, registries=None)
    with socket.create_server(('127.0.0.1', 0)) as hostile:
        image = f'127.0.0.1:{hostile.getsockname()[1]}/app:1'
        check_contains(node.run(image, login=LOGIN), 'allow_registries')
        assert not select.select([hostile], [], [], 0)[0], 'the engine has connected'


@pytest.mark.parametrize('driver', ENGINES)
def test_private_image_is_withheld_during_its_pull(driver):
    """The engine already has the image, and the driver has not seen the end of the pull."""
    registry, node = Registry(is_private=True), Node(driver)
    node.agent.cli('namespace', 'apply', 'other')
    image = registry.add_image('private')
    registry.is_open.clear()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        owner = pool.submit(node.run, image, login=LOGIN)
        node.agent.until(registry.is_asked.is_set, 'the pull')
        node.engine.create_image(image)
        registry.is_asked.clear()
        thief = pool.submit(node.run, image, namespace='other')
        node.agent.until(lambda: registry.is_asked.is_set() or thief.done(), 'the second job')
        registry.is_open.set()
    check_contains(owner.result(), SUCCESS)
    check_contains(thief.result(), 'Failed to pull')


@pytest.mark.parametrize('driver', ENGINES)
def test_private_image_is_withheld_after_a_crash(driver):
    """The engine completes the pull, and the driver ends before it reads the answer."""
    registry, node = Registry(is_private=True), Node(driver)
    node.agent.cli('namespace', 'apply', 'other')
    image = registry.add_image('private')
    registry.is_open.clear()
    owner = node.submit(image, login=LOGIN)
    node.agent.until(registry.is_asked.is_set, 'the pull')
    worker, = node.agent.plugin_workers(driver)
    os.kill(worker, signal.SIGSTOP)
    registry.is_open.set()
    node.agent.until(lambda: image in node.list_images(), 'the image')
    registry.stop()
    os.kill(worker, signal.SIGKILL)
    job_events(node.agent, owner)
    check_contains(node.run(image, namespace='other'), 'Failed to pull')


@pytest.mark.parametrize('driver', ENGINES)
@pytest.mark.full_cases('podman')
def test_huge_labels_block_no_stop_and_no_image(driver):
    """The engine writes six bytes for each of these characters, so its answers exceed the limit of the driver."""
    registry, node, image = Registry(is_private=True), Node(driver), 'localhost/web:1'
    node.agent.cli('namespace', 'apply', 'other')
    node.engine.create_image(image)
    variable = 'env {\n A = "%s"\n}' % ('\\u0001' * 30000)
    check_contains(node.run(image, shell('true') + '\n labels = { a = "%s" }' % ('${A}' * 100), task=variable), 'exceeds 6 MiB')
    check_equal(node.engine.run_client('ps', '-aq'), '')
    label = ('<' if driver == 'podman' else '\1') * 3000000  # Podman reads only 4 MB of a configuration.
    check_contains(node.run(registry.add_image('huge', {'Labels': {'a': label}}), login=LOGIN),
                   'exceeds 6 MiB' if driver == 'podman' else 'is larger than')
    check_contains(node.run(registry.add_image('many', {'Cmd': [''] * 200000}), login=LOGIN), 'too many values')
    if driver == 'docker':
        check_equal(node.engine.run_client('images', '--format={{.Repository}}').count('many'), 0)
    check_contains(node.run(image, namespace='other'), SUCCESS)


def test_huge_aliases_block_no_stop():
    """The engine repeats the aliases for each network that the created container joins."""
    networks, image = list('abcde'), 'localhost/web:1'
    node = Node('docker', f'allow_networks = {json.dumps([f"default/{name}" for name in networks])}')
    node.engine.create_image(image)
    for name in networks:
        node.engine.run_client('network', 'create', name)
    aliases = json.dumps([f'{i}${{A}}' for i in range(20)])
    config = f'image = "{image}"\n network_mode = "a"\n extra_networks = {json.dumps(networks[1:])}\n network_aliases = {aliases}\n'
    job_submit(node.agent, 'job', config + shell('true'), driver='docker', task='env {\n A = "%s"\n}' % ('\\u0001' * 30000))
    check_contains(job_events(node.agent, 'job'), 'exceeds 6 MiB')
    check_equal(node.engine.run_client('ps', '-aq'), '')


def test_long_registry_does_not_end_the_driver():
    check_contains(Node('podman', registries=None).run('1' * 20000 + '.example/app'), 'the name of the image is longer')


def test_podman_needs_listed_registries_in_a_cloud():
    """Podman would request the URLs in a manifest that the author of the job has published."""
    node = Node('podman', registries=None, env={'AZURE_ENV_URL': 'http://127.0.0.1:1/instance'})
    refusal = 'could make Podman request the metadata service'
    check_contains(node.run('ghcr.io/team/app:1'), refusal)
    node.engine.create_image('localhost/app:1')
    for image in 'localhost/app:1', 'team/app:1':
        job_submit(node.agent, 'web', f'image = "{image}"\n network_mode = "none"\n{shell("exec busybox sleep 3600")}', driver='podman',
                   kind='service')
        node.agent.until(lambda: node.agent.allocs('web', 'running'), 'the first version')
    node.agent.until(lambda: refusal in str(node.agent.allocs('web', 'pending')), 'the refusal of the prefetch')


@pytest.mark.parametrize('file', ['containers/auth.json', '.docker/config.json'])
@pytest.mark.full_cases('.docker/config.json')
def test_login_of_podman_needs_a_listed_namespace(file, tmp_path, monkeypatch):
    for variable in 'HOME', 'XDG_RUNTIME_DIR':
        monkeypatch.setenv(variable, str(tmp_path))
    registry, node = Registry(is_private=True), Node('podman', 'namespaces = ["trusted"]')
    node.agent.cli('namespace', 'apply', 'trusted')
    node.engine.run_client('login', '--tls-verify=false', '--authfile', tmp_path / file, '-u', 'team', '-p', 'secret', registry.address)
    image, refusal = registry.add_image('private'), "add the job's namespace to namespaces"
    check_contains(node.run(image), refusal)
    check_contains(node.run(image, 'auth_soft_fail = true\n' + shell('true'), login='username = "team"\n'), refusal)
    not_utf8 = 'template {\n destination = "local/env"\n env = true\n data = "NAME={{ `/w==` | base64Decode }}"\n}'
    check_contains(node.run(image, login='username = "${NAME}"\n', task=not_utf8), 'config.auth.username: the text is not valid UTF-8')
    # Only the operator can send the login over a connection without verified TLS. A job can still pull anonymously.
    events = node.run(image, namespace='trusted')
    for reason in 'Get "https://', 'without the logins of the node:', 'registries.conf':
        check_contains(events, reason)
    assert image not in node.list_images()
    check_contains(node.run(Registry().add_image('public'), namespace='trusted'), SUCCESS)
    (tmp_path / '.config/containers').mkdir(parents=True, exist_ok=True)
    (tmp_path / '.config/containers/registries.conf').write_text(f'[[registry]]\nlocation = "{registry.address}"\ninsecure = true\n')
    node.engine.stop()
    node.engine.start()
    check_contains(node.run(image, namespace='trusted'), SUCCESS)
    check_contains(node.run(image), refusal)


def test_login_for_a_mirror_needs_verified_tls(tmp_path, monkeypatch):
    monkeypatch.setenv('HOME', str(tmp_path))
    origin, mirror, other = Registry(), Registry(is_private=True), Registry()
    (tmp_path / '.config/containers').mkdir(parents=True)
    (tmp_path / '.config/containers/registries.conf').write_text(
        f'[[registry]]\nlocation = "{origin.address}"\n[[registry.mirror]]\nlocation = "{mirror.address}"\n')
    node = Node('podman')
    node.engine.run_client('login', '--tls-verify=false', '--authfile', tmp_path / '.docker/config.json', '-u', 'team', '-p', 'secret', mirror.address)
    image = mirror.add_image('app').replace(mirror.address, origin.address)
    for login in '', 'username = "other"\n password = "word"\n':
        check_contains(node.run(image, login=login), 'registries.conf')
    assert not mirror.is_asked.is_set()
    check_contains(node.run(other.add_image('app')), SUCCESS)


def test_docker_driver_refuses_podman():
    """Podman would add the logins of the node to each pull."""
    agent = Node('podman', config='plugin "docker" {\n config {\n endpoint = "unix:///run/podman/podman.sock"\n}\n}\n').agent
    driver = agent.until(lambda: agent.get('/v1/nodes')[0]['Drivers'].get('docker'), 'the fingerprint')
    check_contains(driver['HealthDescription'], 'the engine is Podman')
    assert not driver['Healthy']


def test_login_of_operator_allows_registry():
    registry, logins = Registry(), pathlib.Path('/srv/logins.json')
    logins.write_text(json.dumps({'auths': {registry.address: {'username': 'team', 'password': 'secret'}}}))
    node = Node('docker', f'auth {{\n config = "{logins}"\n}}', registries=None)
    check_contains(node.run(registry.add_image('app')), SUCCESS)
    check_contains(node.run(Registry().add_image('app')), 'allow_registries')


def test_credential_helper_gets_only_allowed_hosts():
    """A helper can insert the registry into a URL, and send a token of the node there."""
    helper, asked = pathlib.Path('/usr/bin/docker-credential-recording'), pathlib.Path('/tmp/asked')
    helper.write_text(f'#!/bin/sh\n{{ cat; echo; }} >>{asked}\nexit 1\n')
    helper.chmod(0o755)
    node = Node('docker', 'namespaces = ["default"]\n auth {\n helper = "recording"\n}', registries=['docker.io', '*.good.test'])
    for number, image in enumerate(['a.good.test/app', 'x@evil.test/app', 'evil.test#.good.test/app', 'evil.test?.good.test/app', 'evil.test:.good.test/app']):
        job_submit(node.agent, f'job-{number}', f'image = "{image}"\n force_pull = true', driver='docker', options=['-allow-invalid-tasks'])
        job_events(node.agent, f'job-{number}')
    assert 'a.good.test' in asked.read_text() and 'evil' not in asked.read_text()


def test_file_of_docker_login():
    """Follows "Private registries" in docs/guide/jobs/drivers.md. Each name of Docker Hub gets its login."""
    hub, registry, logins = Registry(is_private=True), Registry(is_private=True), pathlib.Path('/etc/nomad/docker/config.json')
    node = Node('docker', f'namespaces = ["default"]\n auth {{\n config = "{logins}"\n}}', registries=None, mirror=hub)
    node.engine.run_client('--config', logins.parent, 'login', '-u', 'team', '-p', 'secret', registry.address)
    content = json.loads(logins.read_text())
    content['auths']['https://index.docker.io/v1/'] = content['auths'][registry.address]
    logins.write_text(json.dumps(content))
    check_contains(node.run(registry.add_image('app')), f"cannot read '{logins}': Permission denied")
    subprocess.run(['chgrp', '-R', 'nomad', logins.parent], check=True)
    subprocess.run(['chmod', '-R', 'g+rX', logins.parent], check=True)
    check_contains(node.run(registry.add_image('app')), SUCCESS)
    for number, prefix in enumerate(['', 'docker.io/', 'index.docker.io/']):
        hub.add_image(f'team/app{number}')
        check_contains(node.run(f'{prefix}team/app{number}:1'), SUCCESS)


@pytest.mark.parametrize('driver', ENGINES)
def test_common_base_is_not_withheld(driver):
    """A private image and an image of another registry have the same layer."""
    registry, node = Registry(is_private=True), Node(driver)
    node.agent.cli('namespace', 'apply', 'other')
    check_contains(node.run(registry.add_image('private'), login=LOGIN), SUCCESS)
    check_contains(node.run(Registry().add_image('derived'), namespace='other'), SUCCESS)


def test_archive_opens_no_private_image():
    registry, node = Registry(is_private=True), Node('docker', 'archive_namespaces = ["other"]')
    node.agent.cli('namespace', 'apply', 'other')
    image = registry.add_image('private')
    check_contains(node.run(image, login=LOGIN), SUCCESS)
    check_contains(node.run(image, 'load = "missing.tar"\n' + shell('true'), namespace='other'), 'is private')


def test_image_of_operator_is_not_collected():
    """A job that names the operator's image and loads another one does not make it removable."""
    registry, node = Registry(), Node('docker', 'archive_namespaces = ["default"]\n gc {\n image_delay = "1s"\n}')
    for name in 'loaded:1', 'archived:1':
        node.engine.create_image(name)
    node.engine.run_client('save', '-o', str(node.agent.dir / 'image.bin'), 'archived:1')
    node.engine.run_client('rmi', 'archived:1')
    artifact = f'artifact {{\n source = "{folder_serve(node.agent.dir)}/image.bin"\n}}'
    load = 'load = "image.bin"\n force_pull = true\n' + shell('true')
    check_contains(node.run('archived:1', load, task=artifact), SUCCESS)
    node.agent.until(lambda: 'archived:1' not in node.list_images(), 'the removal of the image of the archive')
    check_contains(node.run('loaded:1', load, task=artifact), SUCCESS)
    preloaded, pulled = registry.add_image('preloaded'), registry.add_image('pulled')
    node.engine.run_client('pull', preloaded)
    check_contains(node.run(preloaded, shell('true') + '\n force_pull = true'), SUCCESS)
    check_contains(node.run(pulled), SUCCESS)
    node.agent.until(lambda: node.agent.log.read_text().count('is no longer used and was removed') > 1, 'the removal of an image')
    names = node.list_images()
    assert 'loaded:1' in names and preloaded in names and pulled not in names


def test_image_with_several_tags_is_collected():
    """The driver removes an image only if it has pulled each of its tags."""
    registries, node = (Registry(), Registry()), Node('docker', 'gc {\n image_delay = "1s"\n}')
    for name in 'kept', 'removed':
        jobs = []
        for registry in registries:
            jobs.append(node.submit(image := registry.add_image(name), shell('exec sleep 900'), task='kill_signal = "SIGKILL"'))
            node.agent.wait_for_alloc(jobs[-1])
        if name == 'kept':
            node.engine.run_client('tag', image, 'operator:1')
        for job in jobs:
            node.agent.cli('job', 'stop', '-detach', job)
        node.agent.until(lambda: not node.engine.run_client('ps', '-aq'), 'the removal of the containers')
    node.agent.until(lambda: 'removed' not in str(node.list_images()), 'the removal of the image')
    assert 'operator:1' in node.list_images()


def populating_node(settings=''):
    """Returns a node with a host volume, the folder of the volume, and the blocks that mount it at /data."""
    volume = pathlib.Path('/srv/volume')
    volume.mkdir(parents=True)
    node = Node('docker', settings, config=f'client {{\n host_volume "v" {{\n path = "{volume}"\n}}\n}}\n')
    return node, volume, {'group': 'volume "v" {\n type = "host"\n source = "v"\n}',
                          'task': 'volume_mount {\n volume = "v"\n destination = "/data"\n}'}


@pytest.mark.parametrize('driver', ENGINES)
def test_proc_is_read_only(driver):
    node = Node(driver)
    image = Registry().add_image('app')
    node.agent.cli('namespace', 'apply', 'team')
    script = 'echo new > /proc/self/comm && echo writable; echo done > /dev/stdout'
    for namespace in 'default', 'team':
        name = node.submit(image, shell('exec sleep 600'), namespace=namespace, kind='service')
        alloc = node.agent.until(lambda: [alloc['ID'] for alloc in node.agent.get(f'/v1/job/{name}/allocations?namespace={namespace}')
                                          if alloc['ClientStatus'] == 'running'], 'the task')[0]
        output = node.agent.cli('alloc', 'exec', f'-namespace={namespace}', '-i=false', alloc, '/bin/sh', '-c', script)
        check_contains(output, 'done')
        check_contains(output, 'writable' if namespace == 'default' else 'Read-only file system')


def test_podman_refuses_mounted_account_files():
    image, node = Registry().add_image('plain'), Node('podman')
    node.agent.put('/v1/namespace/team', {'Name': 'team'})
    for number, target in enumerate(['/etc/passwd', '/etc//group', '/etc/x/../group/']):
        job_submit(node.agent, f'j{number}', f'image = "{image}"\n auth {{ tls_verify = false }}\n volumes = ["local/f:{target}"]\n{shell("echo > /local/ran")}',
                   driver='podman', namespace='team', task='template {\n data = "root:x:0:0::/:"\n destination = "local/f"\n}')
        check_contains(job_events(node.agent, f'j{number}', 'team'), 'add the account to the image', 'old_runtime_namespaces')
    assert not list(node.agent.data.glob('alloc/*/t/local/ran'))


def test_podman_gives_an_untrusted_job_no_network_to_administer():
    """Root in another task of the group would have all capabilities for the network of a user namespace."""
    for name in 'subuid', 'subgid':
        pathlib.Path('/etc', name).write_text('containers:500000:100000\n')
    image, node = Registry().add_image('plain'), Node('podman')
    node.agent.put('/v1/namespace/team', {'Name': 'team'})
    for number, options in enumerate(['userns = "auto"', 'userns = "nomap"', 'userns = "auto"\n network_mode = "host"',
                                      'network_mode = "slirp4netns"']):
        job_submit(node.agent, f'j{number}', f'image = "{image}"\n auth {{ tls_verify = false }}\n{options}\n{shell("echo > /local/ran")}',
                   driver='podman', namespace='team')
        check_contains(job_events(node.agent, f'j{number}', 'team'), 'bypass the network rules', 'old_runtime_namespaces')
    assert not list(node.agent.data.glob('alloc/*/t/local/ran'))


def test_copier_has_the_checks_of_a_task():
    registry, (node, volume, blocks) = Registry(), populating_node()
    node.agent.cli('namespace', 'apply', 'team')
    config = shell('true') + '\n populate_volumes = ["/data"]'
    image = registry.add_image('app', {'Volumes': {'/dev': {}}})
    check_contains(node.run(image, config + '\n mount {\n type = "tmpfs"\n target = "/dev"\n}', namespace='team', **blocks), 'at /dev')
    check_equal(node.engine.run_client('events', '--since=1', '--until=-1s', '-f', 'event=start'), '')
    node.agent.config.write_text(node.agent.config.read_text() +
                                 '\nclient {\n options = {\n "user.checked_drivers" = "docker"\n "user.denylist" = "root,"\n}\n}\n')
    node.agent.kill()
    node.agent.start()
    check_contains(node.run(image, config, group=blocks['group'], task=blocks['task'] + '\nuser = "65534"'), 'remove populate_volumes')
    check_contains(node.run(Registry().add_image('app'), shell('true'), task='user = "nobody"'), 'write UID:GID')
    check_contains(node.run(Registry().add_image('app'), shell('true'), task='user = "65534:65534"'), SUCCESS)


@pytest.mark.parametrize('target', ['/etc/hosts', '/etc/./resolv.conf', '/etc/other'])
@pytest.mark.full_cases('/etc/./resolv.conf')
def test_joined_network_makes_no_volume_writable(target):
    volume = pathlib.Path('/srv/volume')
    volume.write_text('original')
    node = Node('docker', config=f'client {{\n host_volume "v" {{\n path = "{volume}"\n read_only = true\n}}\n}}\n')
    node.engine.create_image('web:1')
    owner = ('volume "v" {\n type = "host"\n source = "v"\n read_only = true\n}\n'
             'task "a" {\n driver = "docker"\n kill_timeout = "1s"\n lifecycle {\n hook = "prestart"\n sidecar = true\n}\n'
             f'volume_mount {{\n volume = "v"\n destination = "{target}"\n}}\n'
             f'config {{\n image = "web:1"\n network_mode = "none"\n {shell("exec sleep 600")}\n}}\n}}')
    job_submit(node.agent, 'join', 'image = "web:1"\n network_mode = "container:a-${NOMAD_ALLOC_ID}"\n' + shell(f'echo changed > {target}'),
               driver='docker', group=owner)
    check_contains(job_events(node.agent, 'join'), SUCCESS if target == '/etc/other' else 'read-only mount')
    check_equal(volume.read_text(), 'original')


def test_restart_does_not_populate_a_volume_again():
    node, volume, blocks = populating_node()
    node.engine.create_image('web:1')
    node.engine.build_image('filled:1', 'RUN mkdir /data && touch /data/item')
    script = 'ls /data >> /local/seen; busybox rm -f /data/item; echo run >> /local/seen; exec sleep 900'
    alloc = node.agent.wait_for_alloc(node.submit('filled:1', shell(script) + '\n populate_volumes = ["/data"]', kind='service', **blocks))

    def wait_for_runs(count):
        return node.agent.until(lambda: (text := node.agent.cli('alloc', 'fs', alloc['ID'], 't/local/seen')).count('run') == count and text, 'a run')

    wait_for_runs(1)
    node.agent.cli('alloc', 'restart', alloc['ID'])
    check_equal(wait_for_runs(2).split(), ['item', 'run', 'run'])


def test_populated_volume_does_not_lead_to_the_node():
    """The image has volumes below the host volume, in which another task exchanges a folder and a link."""
    registry, closed, (node, volume, blocks) = Registry(), pathlib.Path('/srv/closed'), populating_node()
    config = shell('test -x /data/busybox') + '\n populate_volumes = ["/data"]'
    node.engine.create_image('web:1')
    node.engine.build_image('filled:1', 'RUN mkdir /data && busybox cp /bin/busybox /data')
    check_contains(node.run('filled:1', config, **blocks), SUCCESS)
    check_equal(node.engine.run_client('volume', 'ls', '-q'), '')
    # The race below needs an archive for a container of the job's image.
    receivers = node.engine.run_client('events', '--since=1', '--until=-1s', '-f', 'event=extract-to-dir')
    assert receivers and node.engine.run_client('inspect', '-f', '{{.Id}}', 'filled:1') not in receivers

    for i in range(60):
        (closed / str(i)).mkdir(parents=True)
        (volume / f'folder/{i}').mkdir(parents=True)
    (volume / 'link').symlink_to(closed)
    image = registry.add_image('nested', {'Volumes': {f'/dev/volume0/folder/{i}': {} for i in range(60)}})
    rename, at_cwd, exchange = ctypes.CDLL(None).renameat2, -100, 2
    folder, link = bytes(volume / 'folder'), bytes(volume / 'link')
    with concurrent.futures.ThreadPoolExecutor() as pool:
        job = pool.submit(node.run, image, config, **blocks)
        while concurrent.futures.wait([job], timeout=.0001).not_done:
            assert rename(at_cwd, folder, at_cwd, link, exchange) == 0
    job.result()
    mounts = subprocess.check_output(node.engine.namespace_command('cat', '/proc/mounts'), text=True)
    check_equal([line for line in mounts.splitlines() if f' {closed}/' in line], [])


def test_populating_needs_allowed_capabilities():
    """Without capabilities, a job must not replace the files of other users in a shared volume."""
    node, volume, blocks = populating_node('allow_caps = ["net_bind_service"]')
    (volume / '.nomad-populating').write_text('x')
    (volume / 'busybox').write_text('mark')
    os.chown(volume / 'busybox', 77, 77)
    events = node.run(Registry().add_image('app', links={'data': 'bin'}), shell('true') + '\n populate_volumes = ["/data"]', **blocks)
    check_equal((volume / 'busybox').stat().st_uid, 77)
    check_contains(events, 'allow_caps')


def test_stop_ends_the_populating():
    """If the start continued, the agent would terminate the driver, which also serves other jobs."""
    node, volume, blocks = populating_node()
    with open(volume / '.nomad-populating', 'w') as marker:
        fcntl.flock(marker, fcntl.LOCK_EX)
        job = node.submit(Registry().add_image('app', links={'data': 'bin'}), shell('true') + '\n populate_volumes = ["/data"]', **blocks)
        node.agent.until(lambda: node.engine.run_client('ps', '-q'), 'the copy')
        workers = node.agent.plugin_workers('docker')
        node.agent.cli('job', 'stop', '-detach', job)
        node.agent.until(lambda: node.agent.allocs(job, 'complete'), 'the stop')
        check_equal(node.engine.run_client('ps', '-aq'), '')
        check_equal(node.agent.plugin_workers('docker'), workers)


@pytest.mark.parametrize('driver', ENGINES)
def test_stop_ends_the_pull(driver):
    """If the engine still completes the pull, the image is private."""
    registry, node = Registry(), Node(driver)
    image = registry.add_image('app')
    registry.is_open.clear()
    job = node.submit(image, login=LOGIN)
    node.agent.until(registry.is_asked.is_set, 'the pull')
    workers = node.agent.plugin_workers(driver)
    node.agent.cli('job', 'stop', '-detach', job)
    node.agent.until(lambda: node.agent.allocs(job, 'complete'), 'the stop')
    check_equal(node.agent.plugin_workers(driver), workers)

    registry.is_open.set()
    node.engine.run_client('pull', *['--tls-verify=false'] * (driver == 'podman'), image)
    registry.is_private = True
    node.agent.cli('namespace', 'apply', 'other')
    check_contains(node.run(image, namespace='other'), 'Failed to pull')


@pytest.mark.parametrize('driver_status, is_refused', [([['driver-type', 'io.containerd.snapshotter.v1']], True), ([], False)])
def test_store_of_containerd_needs_listed_registries_in_a_cloud(driver_status, is_refused):
    engine = Engine()
    engine.env['HTTPS_PROXY'] = 'http://127.0.0.1:1'
    engine.start()
    newer = Newer(engine)
    newer.info = json.loads(engine.run_client('info', '-f', '{{json .}}')) | {'DriverStatus': driver_status}
    agent = Agent(config=f'plugin "docker" {{\n config {{\n endpoint = "unix://{newer.sock}"\n}}\n}}')
    agent.env['AZURE_ENV_URL'] = 'http://127.0.0.1:1/instance'
    agent.start()
    for name, image in {'official': 'redis:7', 'published': 'team/app:1'}.items():
        job_submit(agent, name, f'image = "{image}"', driver='docker')
    check_contains(job_events(agent, 'official'), 'Failed to pull')
    check_contains(job_events(agent, 'published'), 'could make containerd request' if is_refused else 'Failed to pull')


def test_abandoned_prefetch_ends_the_pull():
    def sockets_list():
        lines = subprocess.check_output(['ss', '-Hxp'], text=True).splitlines()
        return {line.split()[5] for line in lines for pid in workers if f'pid={pid},' in line}

    registry, node = Registry(), Node('docker')
    config = shell('exec busybox sleep 3600') + '\n network_mode = "none"\n image_pull_timeout = "10h"\n image = '
    job_submit(node.agent, 'web', f'{config}"{registry.add_image("old")}"', driver='docker', kind='service')
    node.agent.wait_for_alloc('web', 'running')
    workers, slow = node.agent.plugin_workers('docker'), Registry()
    slow.is_open.clear()
    before = sockets_list()
    job_submit(node.agent, 'web', f'{config}"{slow.add_image("new")}"', driver='docker', kind='service')
    node.agent.until(slow.is_asked.is_set, 'the pull')
    of_pull = sockets_list() - before
    assert of_pull
    node.agent.cli('job', 'stop', '-detach', 'web')
    node.agent.until(lambda: not of_pull & sockets_list(), 'the end of the pull')
    check_equal(node.agent.plugin_workers('docker'), workers)


def test_checks_of_a_refused_update_are_limited():
    """The node checks an update that renames a group before the servers store it, so no quota applies."""
    def group_create(name, task_count, config):
        return {'Name': name, 'Tasks': [{'Name': f't{number}', 'Driver': 'docker', 'Config': config, 'Env': {'a': '${NOMAD_META_a}' * 25},
                                         'Resources': {'CPU': 1, 'MemoryMB': 10}} for number in range(task_count)]}

    node = Node('docker')
    job_submit(node.agent, 'web', shell('exec sleep 3600'), driver='exec', kind='service')
    node.agent.wait_for_alloc('web', 'running')
    node.agent.until(lambda: node.agent.get('/v1/nodes')[0]['Drivers']['docker']['Healthy'], 'the driver')
    groups = [group_create('large', 20, {'image': 'large:1', 'hostname': 'large', 'network_mode': 'none', 'args': ['${a}'] * 8})]
    groups += [group_create(f'many{number}', 100, {'image': 'small:1', 'hostname': 'small', 'network_mode': 'none'}) | {'Meta': {'a': ''}}
               for number in range(2)]
    groups.append({'Name': 'refused', 'Tasks': [{'Name': 't', 'Driver': 'missing'}]})
    # Each check stays in its first request to an engine that never answers, also after the node has canceled the check.
    silent, connections, requests = socket.socket(socket.AF_UNIX), [], collections.defaultdict(str)
    silent.bind('/run/silent.sock')
    silent.listen(1000)
    os.chmod('/run/silent.sock', 0o666)
    os.symlink('/run/silent.sock', node.engine.dir / 'link')
    os.replace(node.engine.dir / 'link', node.engine.sock)
    with pytest.raises(Failure, match='has the driver'):
        node.agent.call('PUT', '/v1/jobs', {'Job': {'ID': 'web', 'Meta': {'a': 'x' * 4000}, 'TaskGroups': groups}})

    def list_checked_hosts():
        while select.select([silent], [], [], 0)[0]:
            connections.append(silent.accept()[0])
        for connection in select.select(connections, [], [], 0)[0]:
            requests[connection] += connection.recv(4096).decode()
        return re.findall(r'"Hostname": ?"(\w+)"', ''.join(requests.values()))

    hosts = node.agent.until(list_checked_hosts, 'a check')
    assert set(hosts) == {'small'} and len(hosts) <= 128, collections.Counter(hosts)
    worker, = node.agent.plugin_workers('docker')
    status = dict(line.split()[:2] for line in pathlib.Path(f'/proc/{worker}/status').read_text().splitlines() if len(line.split()) > 1)
    assert int(status['Threads:']) < 150 and int(status['VmHWM:']) < 64 << 10, status


def test_podman_runs_no_health_check_of_an_image():
    node = Node('podman')
    node.engine.create_image('localhost/base:1')
    node.engine.run_client('build', '--format=docker', '-t', 'localhost/checked:1', '-',
                           input=b'FROM localhost/base:1\nHEALTHCHECK CMD echo > /local/checked\n')
    alloc = node.agent.wait_for_alloc(node.submit('localhost/checked:1', shell('exec sleep 600')))['ID']
    # A timer of systemd runs this command.
    result = subprocess.run(node.engine.client_command('healthcheck', 'run', f't-{alloc}'), env=node.engine.env, capture_output=True, text=True)
    assert not (node.agent.data / 'alloc' / alloc / 't/local/checked').exists()
    check_contains(result.stderr, 'no defined healthcheck')


def test_docker_pauses_between_health_checks_of_an_image():
    """The engine's work for each check does not count toward the task's limits."""
    registry, node, second = Registry(), Node('docker'), 10 ** 9
    for name, times, expected in (('fast', {'Interval': 10 ** 6}, '5s 1m0s'), ('negative', {'Interval': -1}, '5s 1m0s'),
                                  ('start', {'StartInterval': 10 ** 6}, '0s 1ms'), ('slow', {'Interval': 90 * second}, '1m30s 1m0s')):
        image = registry.add_image(name, {'Healthcheck': {'Test': ['CMD', 'false'], 'StartPeriod': 60 * second, **times}})
        alloc = node.agent.wait_for_alloc(node.submit(image, shell('exec sleep 600')))['ID']
        if name == 'start' and 'StartInterval' not in node.engine.run_client('inspect', image):
            expected = '0s 1m0s'  # Engines before 25 do not know this interval.
        template = '{{with .Config.Healthcheck}}{{.Test}} {{.Interval}} {{.StartPeriod}}{{end}}'
        check_equal(node.engine.run_client('inspect', '-f', template, f't-{alloc}').strip(), f'[CMD false] {expected}')


@pytest.mark.parametrize('driver', ENGINES)
def test_container_gets_no_null_device_of_the_node(driver):
    """Commands without an input get this file from the engine (runc issue 3674).
    Each process records the file system of its input, and whether it can set the mode."""
    def record(name):
        return f'busybox chmod 666 /proc/self/fd/0; echo $? $(busybox stat -L -c %d /proc/self/fd/0) >> /local/{name}'

    registry, node = Registry(), Node(driver)
    node.agent.put('/v1/namespace/team', {'Name': 'team'})
    image = registry.add_image('checked', {'Healthcheck': {'Test': ['CMD-SHELL', record('health')], 'Interval': 5 * 10 ** 9}})
    # The launcher ends a slow command, and must not run the program "sh" of the container for this.
    task = (f'env {{\n PATH = "/local:/bin"\n}}\n'
            f'template {{\n destination = "local/sh"\n perms = "755"\n data = "#!/bin/sh\\n{record("kill")}; exec /bin/sh \\"$@\\""\n}}\n'
            f'template {{\n destination = "local/value"\n data = "{{{{ nomadVarExists `nomad/jobs` }}}}"\n splay = "0s"\n change_mode = "script"\n'
            f'change_script {{\n timeout = "2s"\n {shell(record("script") + "; exec sleep 601")}\n}}\n}}')
    job = node.submit(image, shell(record('main') + '; exec sleep 600'), task=task, namespace='team')
    alloc = node.agent.until(lambda: [alloc['ID'] for alloc in node.agent.get(f'/v1/job/{job}/allocations?namespace=team')
                                      if alloc['ClientStatus'] == 'running'], 'the start')[0]
    node.agent.cli('var', 'put', '-namespace', 'team', 'nomad/jobs', 'a=b')
    local = node.agent.data / 'alloc' / alloc / 't/local'
    node.agent.until(lambda: (local / 'script').exists() and (local / 'script').read_text(), 'the script')
    node.agent.until(lambda: 'sleep 601' not in node.engine.run_client('exec', f't-{alloc}', 'busybox', 'ps'), 'the end of the script')
    assert not (local / 'kill').exists()
    check_equal([path.name for path in local.iterdir() if f'0 {os.stat("/dev/null").st_dev}\n' in path.read_text()], [])
    check_contains(node.engine.run_client('inspect', '-f', '{{json .Config.Healthcheck}}', f't-{alloc}'), 'NONE')


@pytest.mark.parametrize('driver', ENGINES)
def test_container_keeps_its_own_device_files(driver):
    """With a mount at /dev, the runtime leaves the node's /dev/null as the input. With keep-id, it mounts the node's device files."""
    registry, node = Registry(), Node(driver)
    node.agent.put('/v1/namespace/team', {'Name': 'team'})
    null = {'dev/null': (tarfile.CHRTYPE, 1, 3)}
    plain, volume = registry.add_image('plain', links=null), registry.add_image('volume', {'Volumes': {'/x/../dev/': {}}}, links=null)
    cases = [(plain, 'volumes = ["local:/dev"]'), (plain, 'userns = "keep-id"') if driver == 'podman' else (volume, '')]
    record = shell('busybox stat -L -c %d /proc/self/fd/0 > /local/input')
    for image, config in cases:
        events = node.run(image, f'{config}\n{record}', namespace='team')
        check_equal([path.read_text() for path in node.agent.data.glob('alloc/*/t/local/input')], [])
        check_contains(events, 'old_runtime_namespaces')
    check_contains(node.run(volume, record), SUCCESS)

    def update(image, config, event_type):
        login = 'auth {\n tls_verify = false\n}' if driver == 'podman' else ''
        job_submit(node.agent, 'web', f'image = "{image}"\n network_mode = "none"\n{login}\n{config}\n{shell("exec sleep 600")}',
                   driver=driver, namespace='team', kind='service')
        version = node.agent.get('/v1/job/web?namespace=team')['Version']
        return node.agent.until(lambda: next(
            event['DisplayMessage'] for alloc in node.agent.get('/v1/job/web/allocations?namespace=team') if alloc['JobVersion'] == version
            for event in alloc['TaskStates']['t']['Events'] if event['Type'] == event_type), event_type, timeout=60)

    update(plain, '', 'Started')
    if driver == 'podman':  # It ignores the VOLUME.
        update(volume, '', 'Started')
    containers = node.engine.run_client('ps', '-q')
    for image, config in cases:
        check_contains(update(image, config, 'Failed Validation'), 'old_runtime_namespaces')
        check_equal(node.engine.run_client('ps', '-q'), containers)


def mount_check_locked(path):
    """Not even root can write through a copy of the mount."""
    script = f'mount --rbind {path} /mnt && ! mount -o remount,bind,rw /mnt && ! touch /mnt/new'
    subprocess.run(['unshare', '--mount', 'sh', '-c', script], check=True)


@pytest.mark.parametrize('driver', ['docker', 'podman'])
def test_read_only_volume_has_a_read_only_source(driver):
    def can_read(user, path):
        return subprocess.run(['cat', path], user=user, group=pwd.getpwnam(user).pw_gid, extra_groups=[], capture_output=True).returncode == 0

    subprocess.run('mkdir -p /srv/open /srv/closed/volume; echo text | tee /srv/file /srv/open/file /srv/closed/volume/file', shell=True, check=True)
    engine = (Engine if driver == 'docker' else Podman)().start()
    paths = {'open': '/srv/open', 'closed': '/srv/closed/volume', 'file': '/srv/file'}
    volumes = ''.join(f'host_volume "{name}" {{\n path = "{path}"\n}}\n' for name, path in paths.items())
    agent = Agent(config=f'client {{\n{volumes}}}\nplugin "{driver}" {{\n config {{\n allow_unconfined = true\n allow_registries = ["127.0.0.1:*"]\n}}\n}}').start()
    agent.put('/v1/namespace/team', {'Name': 'team'})
    subprocess.run('chown nomad /srv/closed; chmod 700 /srv/closed', shell=True, check=True)
    config = f'image = "{Registry().add_image("plain")}"\n network_mode = "none"\n' + ('auth { tls_verify = false }\n' if driver == 'podman' else '')
    script = 'busybox grep -h text /open/file /closed/file /file > /alloc/seen; exec sleep 600'
    job_submit(agent, 'j', config + shell(script), driver=driver, namespace='team',
               group=''.join(f'volume "{name}" {{\n type = "host"\n source = "{name}"\n read_only = true\n}}\n' for name in paths),
               task='kill_timeout = "1s"\n' + ''.join(f'volume_mount {{\n volume = "{name}"\n destination = "/{name}"\n}}\n' for name in paths))
    agent.until(lambda: [path.read_text() for path in agent.data.glob('alloc/*/alloc/seen')] == ['text\n' * 3], 'the contents of the volumes')
    mounts = json.loads(engine.run_client('inspect', '--format', '{{json .Mounts}}', engine.run_client('ps', '-q').strip()))
    sources = {mount['Destination']: mount['Source'] for mount in mounts}
    for name in 'open', 'closed':
        mount_check_locked(sources['/' + name])
    assert can_read('daemon', sources['/open'] + '/file')
    assert can_read('nomad', sources['/closed'] + '/file') and not can_read('daemon', sources['/closed'] + '/file')
    agent.stop()
    agent.start().cli('job', 'stop', '-detach', '-namespace=team', 'j')
    agent.until(lambda: '/nomad-mounts/' not in pathlib.Path('/proc/mounts').read_text(), 'the removal of the mounts')
    check_equal([pathlib.Path(paths[name], 'file').read_text() for name in ('open', 'closed')], ['text\n'] * 2)


def test_read_only_volumes_work_with_remapped_docker():
    """With userns-remap, the engine needs no allow_unconfined."""
    for name in 'subuid', 'subgid':
        pathlib.Path('/etc', name).write_text('daemon:500000:65536\n')
    engine = Engine()
    (engine.dir / 'daemon.json').write_text('{"userns-remap": "daemon"}')
    engine.start().create_image('web:1')
    subprocess.run('mkdir -p /srv/open /srv/closed; echo text >/srv/open/file; mount --bind -o ro /srv/open /srv/closed', shell=True, check=True)
    volumes = ''.join(f'host_volume "{name}" {{\n path = "/srv/{name}"\n read_only = true\n}}\n' for name in ('open', 'closed'))
    agent = Agent(config=f'client {{\n{volumes}}}')
    settings = agent.etc / 'sandbox.hcl'
    settings.write_text(settings.read_text().replace(UNCONFINED_ENGINES, ''))
    agent.start().put('/v1/namespace/team', {'Name': 'team'})
    for namespace, name, expected in ('team', 'open', SUCCESS), ('team', 'closed', SUCCESS), ('default', 'open', SUCCESS):
        job_submit(agent, name, f'image = "web:1"\n network_mode = "none"\n{shell("busybox grep -q text /v/file")}', driver='docker',
                   namespace=namespace, group=f'volume "v" {{\n type = "host"\n source = "{name}"\n read_only = true\n}}',
                   task='volume_mount {\n volume = "v"\n destination = "/v"\n}')
        check_contains(job_events(agent, name, namespace), expected)


def test_init_program_of_podman_has_a_read_only_source():
    pathlib.Path('/usr/local/libexec/podman').mkdir(parents=True, exist_ok=True)
    subprocess.run(['cp', '/usr/bin/tini-static', '/usr/local/libexec/podman/catatonit'], check=True)
    node, image = Node('podman'), Registry().add_image('plain')
    node.agent.put('/v1/namespace/team', {'Name': 'team'})
    job_submit(node.agent, 'j', f'image = "{image}"\n network_mode = "none"\n init = true\n auth {{ tls_verify = false }}\n'
               + shell('busybox cp /proc/1/cmdline /alloc/seen; exec sleep 600'), driver='podman', namespace='team')
    node.agent.until(lambda: any('podman-init' in path.read_text() for path in node.agent.data.glob('alloc/*/alloc/seen')), 'the start')
    source, = pathlib.Path('/var/lib/nomad-mounts').glob('*/*/*/*/source')
    process = node.engine.run_client('inspect', '--format', '{{.State.Pid}}', node.engine.run_client('ps', '-q').strip()).strip()
    script = f'nsenter --mount --target {process} /bin/busybox mount -o remount,bind,rw /run/podman-init'
    assert source.is_file() and 'denied' in subprocess.run(script.replace('nsenter', 'nsenter --pid'), shell=True, capture_output=True, text=True).stderr


def test_read_only_volume_with_many_mounts_is_refused():
    """Each start copies these mounts, and all programs of the node share one table of them."""
    for name, count in ('few', 32), ('many', 33):
        subprocess.run(f'for i in $(seq {count}); do mount --mkdir -t tmpfs -o ro none /srv/{name}/$i; done', shell=True, check=True)
    volumes = ''.join(f'host_volume "{name}" {{\n path = "/srv/{name}"\n}}\n' for name in ('few', 'many'))
    node, image = Node('podman', config=f'client {{\n{volumes}}}\n'), Registry().add_image('plain')
    node.agent.put('/v1/namespace/team', {'Name': 'team'})
    for name, result in ('few', SUCCESS), ('many', 'too many mounts'):
        check_contains(node.run(image, shell('test $(busybox grep -c " /v/" /proc/mounts) = 32'), namespace='team',
                                group=f'volume "v" {{\n type = "host"\n source = "{name}"\n read_only = true\n}}\n',
                                task='volume_mount {\n volume = "v"\n destination = "/v"\n}\n'), result)
    node.agent.until(lambda: '/nomad-mounts/' not in pathlib.Path('/proc/mounts').read_text(), 'the removal of the mounts')


def test_podman_starts_no_container_with_a_wrong_writable_mount():
    """A faulty runtime leaves one mount writable, or the table lacks it. Only the driver's own folders and read-write volumes may be."""
    pathlib.Path('/srv/shared files').mkdir()
    fault, choice = pathlib.Path('/srv/fault.py'), pathlib.Path('/srv/target')
    fault.write_text(MAKE_WRITABLE)
    program_wrap('runc', f'case " $* " in *" create "*) {shutil.which("runc")}.real "$@" && exec {sys.executable} {fault} "$@"; exit 1;; esac')
    choice.write_text('')
    node, image = Node('podman', volumes=['/srv/shared files:/shared:ro']), Registry().add_image('plain')
    node.agent.put('/v1/namespace/team', {'Name': 'team'})
    config = 'volumes = ["local:/own:ro"]\n' + shell('echo >> /alloc/ran')
    groups = '/sys/fs/cgroup' + '/memory' * os.path.isdir('/sys/fs/cgroup/memory')

    def run(target):
        choice.write_text(target)
        return node.run(image, config, namespace='team')
    for target in groups, '/sys', '/proc', '/shared', f'-{groups}', '-/shared':
        check_contains(run(target), 'cannot confirm that the read-only mounts')
    assert not list(node.agent.data.glob('alloc/*/alloc/ran')) and not node.engine.run_client('ps', '-aq')
    for target in '', '/own':
        check_contains(run(target), 'Exit Code: 0')
    check_equal(len(list(node.agent.data.glob('alloc/*/alloc/ran'))), 2)


def test_update_needs_a_network_that_remapped_docker_can_join():
    """With userns-remap, a container cannot join a network of the node's user namespace. The old version continues."""
    for name in 'subuid', 'subgid':
        pathlib.Path('/etc', name).write_text('daemon:500000:65536\n')
    engine = Engine()
    (engine.dir / 'daemon.json').write_text('{"userns-remap": "daemon"}')
    engine.start().create_image('web:1')
    agent = Agent().start()
    config = f'image = "web:1"\n{shell("exec sleep 600")}\n'
    job_submit(agent, 'web', config + 'network_mode = "none"', driver='docker', kind='service')
    agent.wait_for_alloc('web')
    containers = engine.run_client('ps', '-q')
    for mode, group, remedy in ('', 'network {\n mode = "bridge"\n}', 'network mode "bridge"'), ('network_mode = "host"', '', 'network_mode "host"'):
        job_submit(agent, 'web', config + mode, driver='docker', kind='service', group=group)
        agent.until(lambda remedy=remedy: any('userns-remap' in event['DisplayMessage'] and remedy in event['DisplayMessage']
                                              for alloc in agent.allocs('web') for state in (alloc['TaskStates'] or {}).values()
                                              for event in state['Events']), 'the refusal', timeout=30)
        check_equal(engine.run_client('ps', '-q'), containers)


def test_image_cannot_take_the_locks_of_podman():
    def run(count, script='true', **config):
        image = registry.add_image(f'volumes{count}', {'Volumes': {f'/v{i}/': {} for i in range(count)}} | config)
        events = node.run(image, shell(script), namespace='team')
        node.agent.until(lambda: not node.engine.run_client('volume', 'ls', '-q').strip(), 'no volumes')
        return events

    subprocess.run(['mount', '-t', 'tmpfs', 'none', '/dev/shm'], check=True)  # for the locks
    pathlib.Path('/tmp/locks.conf').write_text('[engine]\nnum_locks = 32\n')
    os.environ['CONTAINERS_CONF_OVERRIDE'] = '/tmp/locks.conf'
    registry, node = Registry(), Node('podman')
    node.agent.put('/v1/namespace/team', {'Name': 'team'})
    check_contains(run(33), 'more than 32 VOLUME', 'old_runtime_namespaces')
    check_contains(run(32), 'num_locks')
    check_contains(run(2, 'echo > /v1/file && busybox grep -q " /v0 " /proc/mounts', User='1000'), SUCCESS)


def test_podman_makes_no_volume_of_the_account_files():
    registry, node = Registry(), Node('podman')
    node.agent.put('/v1/namespace/team', {'Name': 'team'})
    image = registry.add_image('etc', {'Volumes': {'etc/': {}, '/data': {}}})
    script = shell('busybox grep -q " /data " /proc/mounts && ! busybox grep -q " /etc " /proc/mounts')
    for namespace in 'default', 'team':
        check_contains(node.run(image, script, namespace=namespace), SUCCESS)


def test_untrusted_job_cannot_burden_the_logging_of_docker():
    node, image = Node('docker'), Registry().add_image('plain')
    node.agent.put('/v1/namespace/team', {'Name': 'team'})
    for kind, options, result in (('json-file', 'mode = "non-blocking"', 'can exhaust the engine'), ('local', 'max-size = "1"', 'can exhaust the engine'),
                                  ('json-file', f'tag = "{"x" * 257}"', 'can exhaust the engine'), ('json-file', 'env = "A"', 'can exhaust the engine'),
                                  ('json-file', 'tag = "{{.ContainerEnv}}"', 'can exhaust the engine'), ('json-file', 'tag = "{{.ImageName}}/{{ .ID }}"', SUCCESS),
                                  ('fluentd', 'tag = "a"', 'the log server is not allowed'),
                                  ('gelf', 'gelf-address = "udp://127.0.0.1:12201"', 'the log server is not allowed'),
                                  ('json-file', f'tag = "{"<" * 50}"', 'can exhaust the engine'), ('json-file', f'tag = "{"{{.Name}}" * 7}"', 'can exhaust the engine'),
                                  ('json-file', 'max-size = "1m"\n max-file = "100"', SUCCESS)):
        config = f'logging {{\n type = "{kind}"\n config {{\n {options}\n}}\n}}\n' + shell('true')
        check_contains(node.run(image, config, namespace='team'), result)
    job_submit(node.agent, 'plain', f'image = "{image}"\n network_mode = "none"\n' + shell('exec sleep 600'), driver='docker', namespace='team')
    container = node.agent.until(lambda: node.engine.run_client('ps', '-q').strip(), 'the container')
    check_contains(node.engine.run_client('inspect', '--format={{.HostConfig.LogConfig.Config}}', container), 'mode:blocking')


def test_log_defaults_of_docker_copy_no_long_values():
    node, image = Node('docker', daemon={'log-opts': {'labels': 'stage,owner', 'env-regex': r'(?i)^(?:log)_[\w\-]+$'}}), Registry().add_image('plain')
    node.agent.put('/v1/namespace/team', {'Name': 'team'})
    for label, variable, result in ('owner', 'OTHER', 'into each line'), ('other', 'LOG_A', 'into each line'), ('other', 'OTHER', SUCCESS):
        config = f'labels {{\n stage = "test"\n {label} = "{"x" * 600}"\n}}\n' + shell('true')
        check_contains(node.run(image, config, namespace='team', task=f'env {{\n {variable} = "{"x" * 600}"\n}}'), result)


def test_update_with_long_log_labels_keeps_the_container():
    def submit(owner):
        task = {'Name': 't', 'Driver': 'docker', 'Resources': {'CPU': 20, 'MemoryMB': 32},
                'Config': {'image': image, 'network_mode': 'none', 'command': '/bin/sh', 'args': ['-c', 'exec sleep 600'], 'labels': [{'owner': owner}]}}
        group = {'Name': 'g', 'Tasks': [task], 'Update': {'MinHealthyTime': 10**8}}
        node.agent.put('/v1/jobs?namespace=team', {'Job': {'ID': 'j', 'Namespace': 'team', 'TaskGroups': [group]}})

    node, image = Node('docker', daemon={'log-opts': {'labels': 'owner'}}), Registry().add_image('plain')
    node.agent.put('/v1/namespace/team', {'Name': 'team'})
    submit('x')
    node.agent.until(lambda: node.agent.get('/v1/job/j?namespace=team')['Stable'], 'a stable version')
    container = node.engine.run_client('ps', '-q').strip()
    submit('x' * 600)
    node.agent.until(lambda: 'into each line' in str(node.agent.get('/v1/job/j/allocations?namespace=team')), 'the refusal')
    check_contains(node.engine.run_client('ps', '-q'), container)


def hosts_node():
    engine = Engine(bridge=True).start()
    agent = Agent(config='plugin "docker" {\n config {\n allow_unconfined = true\n allow_registries = ["127.0.0.1:*"]\n gc { container = false }\n}\n}').start()
    agent.put('/v1/namespace/team', {'Name': 'team'})
    return engine, agent


def test_untrusted_job_cannot_write_the_hosts_file_of_docker():
    (_, agent), image = hosts_node(), Registry().add_image('plain')
    own_file = 'template {\n data = "10.0.0.1 db"\n destination = "local/hosts"\n}'
    for name, namespace, script, mounts in (('a', 'team', 'busybox grep -q $(busybox hostname) /etc/hosts && ! (echo >> /etc/hosts)', ''),
                                            ('b', 'team', 'echo >> /etc/hosts', 'volumes = ["local/hosts:/etc//hosts"]'),
                                            ('c', 'default', 'echo >> /etc/hosts', '')):
        config = f'image = "{image}"\n extra_hosts = ["db:10.0.0.1"]\n {mounts}\n' + shell(f'busybox grep -q db /etc/hosts && {script}')
        job_submit(agent, name, config, driver='docker', namespace=namespace, task=own_file)
        check_contains(job_events(agent, name, namespace), SUCCESS)


def test_untrusted_job_cannot_write_the_files_of_podman():
    """They are in the node's /run, which all drivers need."""
    node, image = Node('podman'), Registry().add_image('plain')
    node.agent.cli('namespace', 'apply', 'team')
    script = 'echo > /dev/shm/a || exit 9; for f in /etc/hostname /etc/hosts /run/.containerenv; do test -e $f && echo >> $f && n=$((n + 1)); done; exit $((n))'
    check_contains(node.run(image, shell(script), namespace='team'), SUCCESS)
    check_contains(node.run(image, shell(script)), 'Exit Code: 3')


def test_hosts_file_of_docker_has_a_read_only_source():
    (_, agent), image = hosts_node(), Registry().add_image('plain')
    job_submit(agent, 'j', f'image = "{image}"\n' + shell('busybox cp /etc/hosts /alloc/seen; exec sleep 600'), driver='docker', namespace='team')
    agent.until(lambda: any('localhost' in path.read_text() for path in agent.data.glob('alloc/*/alloc/seen')), 'the start')
    link, = agent.data.glob('**/plugins/docker/hosts-*')
    mount_check_locked(link.resolve().parent)
    assert subprocess.run(['stat', link.resolve()], user='nomad', group='nomad', extra_groups=[], capture_output=True).returncode != 0


@pytest.mark.parametrize('mode', ['bridge', 'container:owner-${NOMAD_ALLOC_ID}'], ids=['own', 'joined'])
def test_link_does_not_make_the_hosts_file_of_docker_writable(mode):
    """The runtime mounts the file at /local/hosts, although the kernel cannot follow the link. A link of the image hides the mount over /etc."""
    def task(name, script, config=''):
        return (f'task "{name}" {{\n driver = "docker"\n kill_timeout = "1s"\n lifecycle {{\n hook = "prestart"\n sidecar = {str(name == "owner").lower()}\n}}\n'
                f'config {{\n image = "{image}"\n {config}\n {shell(script)}\n}}\n resources {{\n cpu = 20\n memory = 32\n}}\n}}\n')

    (engine, agent), image = hosts_node(), Registry().add_image('linked', links={'cover': '/etc'})
    group = task('link', 'busybox ln -s /missing/../local/hosts /alloc/data/hosts') + task('owner', 'exec sleep 600')
    config = f'image = "{image}"\n network_mode = "{mode}"\n volumes = ["../alloc/data:/cover"]\n'
    job_submit(agent, 'j', config + shell('echo mark >> /local/hosts; busybox grep -q localhost /local/hosts'), driver='docker', namespace='team', group=group)
    check_contains(job_events(agent, 'j', 'team'), SUCCESS)
    files = [path.read_text() for path in engine.dir.glob('data/containers/*/hosts')]
    assert files and 'mark' not in ''.join(files)
    folder, = agent.data.glob('**/plugins/docker')
    assert not list(folder.glob('hosts-*'))


@pytest.mark.full
def test_podman_expands_few_exposed_ports():
    registry, node = Registry(), Node('podman')
    node.agent.put('/v1/namespace/team', {'Name': 'team'})
    for name, ports, result in (('long', ['1-9999/' + 'x' * 8000], 'EXPOSE'), ('many', [f'{i}-9999/tcp' for i in range(1, 2000)], 'EXPOSE'),
                                ('commas', ['1/,,,,1'], 'EXPOSE'), ('signs', ['+1-+65535/tcp'], 'EXPOSE'), ('usual', ['80', '49152-65535/udp'], SUCCESS)):
        check_contains(node.run(registry.add_image(name, {'ExposedPorts': dict.fromkeys(ports, {})}), namespace='team'), result)


def test_podman_removes_a_container_that_ends_before_its_joiner():
    def task(name, mode, script):
        return {'Name': name, 'Driver': 'podman', 'Resources': {'CPU': 50, 'MemoryMB': 64},
                'Config': {'image': image, 'auth': [{'tls_verify': False}], 'network_mode': mode, 'command': '/bin/sh', 'args': ['-c', script]}}

    registry, node = Registry(), Node('podman')
    image = registry.add_image('data', {'Volumes': {'/data': {}}})
    owner = task('owner', 'none', 'until test -e /alloc/joined; do sleep 0.1; done')
    joiner = task('joiner', 'task:owner', 'echo > /alloc/joined; until test -e /alloc/end; do sleep 0.1; done') | {'Lifecycle': {'Hook': 'poststart'}}
    node.agent.put('/v1/jobs', {'Job': {'ID': 'j', 'Type': 'batch', 'TaskGroups': [{'Name': 'g', 'Tasks': [owner, joiner]}]}})
    node.agent.until(lambda: node.agent.allocs('j')[0]['TaskStates']['owner']['State'] == 'dead', 'the end of the owner')
    node.agent.stop()
    node.agent.start()
    (node.agent.data / 'alloc' / node.agent.allocs('j')[0]['ID'] / 'alloc/end').touch()
    node.agent.until(lambda: node.agent.allocs('j', 'complete'), 'the end of both tasks')
    node.agent.until(lambda: not (node.engine.run_client('ps', '-aq') + node.engine.run_client('volume', 'ls', '-q')).strip(), 'an empty engine')

# SPDX-License-Identifier: Apache-2.0
"""A job replaces files and folders by links, so that a privileged process uses a path of the node. Each test runs with the packaged agent
and with an agent of root."""
import json
import os
import pathlib
import re
import shutil
import socket
import stat
import subprocess
import tarfile
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib import ROOT, Agent, check_contains, launcher_allow, wait_until
from lib.engine import Engine
from lib.installed import USER
from lib.podman import Podman
from lib.sandbox import MS_BIND, MS_REMOUNT, mount

NODE = pathlib.Path('/srv/node')  # a folder that no job may read or write
MARK = 'secret-of-the-node'
IMAGE = 'image = "localhost/busybox:1"\n network_mode = "none"\n'

pytestmark = [pytest.mark.parametrize('as_root', [False, True], ids=['packaged', 'root']), pytest.mark.engines('current')]


def agent_create(as_root, config=''):
    NODE.mkdir()
    NODE.chmod(0o777)
    (NODE / 'file').write_text(MARK)
    agent = Agent(config=config)
    agent.as_root = as_root
    return agent


def task_text(name, driver, script, config='', settings=''):
    return (f'task "{name}" {{\n driver = "{driver}"\n {settings}\n resources {{\n cpu = 20\n memory = 32\n}}\n'
            f'config {{\n {config}\n command = "/bin/sh"\n args = ["-c", {json.dumps(script)}]\n}}\n}}\n')


def job_submit(agent, name, *parts, restarts=0):
    agent.cli('job', 'run', '-detach', agent.job_file(
        f'job "{name}" {{\n group "g" {{\n restart {{\n attempts = {restarts}\n delay = "0s"\n mode = "fail"\n}}\n'
        f'reschedule {{\n attempts = 0\n unlimited = false\n}}\n{"".join(parts)}}}\n}}\n'))


def failure_read(agent, job):
    return ' '.join(event['DisplayMessage'] for event in agent.wait_for_alloc(job, 'failed')['TaskStates']['t']['Events'])


def volume_register(agent, name, path, code=0):
    return agent.cli('volume', 'register', agent.job_file(
        f'type = "host"\nname = "{name}"\nnode_id = "{agent.get("/v1/nodes")[0]["ID"]}"\nhost_path = "{path}"\n'
        'capability {\naccess_mode = "single-node-writer"\nattachment_mode = "file-system"\n}\n'), code=code)


def mounts_list(prefix):
    return [line.split()[1] for line in pathlib.Path('/proc/mounts').read_text().splitlines() if line.split()[1].startswith(str(prefix))]


def program_wrap(name, script):
    """Lets a program of the sandbox run a script first. A running engine can call the program at any moment."""
    program = pathlib.Path(shutil.which(name))
    shutil.copy(program, f'{program}.real', follow_symlinks=False)
    wrapper = pathlib.Path(f'{program}.new')
    wrapper.write_text(f'#!/bin/sh\n{script}\nexec {program}.real "$@"\n')
    wrapper.chmod(0o755)
    wrapper.replace(program)


def engine_start(driver):
    engine = Engine() if driver == 'docker' else Podman()
    engine.start().create_image('localhost/busybox:1')


@pytest.mark.parametrize('driver', ['docker', 'podman'])
def test_links_lead_no_container_outside(as_root, driver):
    """Links replace the driver's own folder local/, the folder of the logs, and the archive of an image."""
    engine_start(driver)
    agent = agent_create(as_root, f'plugin "{driver}" {{\n config {{\n archive_namespaces = ["*"]\n}}\n}}').start()
    job_submit(agent, 'own', task_text('t', driver, f'cat /local/file; busybox mv /t/local /t/old; busybox ln -s {NODE} /t/local; exit 1',
                                       IMAGE + 'volumes = [".:/t"]'), restarts=1)
    prepare = task_text('prepare', 'exec', f'ln -s {NODE} /alloc/link; mv /alloc/logs /alloc/old; ln -s {NODE} /alloc/logs',
                        settings='lifecycle {\n hook = "prestart"\n}')
    job_submit(agent, 'logs', prepare, task_text('t', driver, 'echo output; exit 1', IMAGE))
    if driver == 'podman':
        job_submit(agent, 'image', prepare, task_text('t', driver, 'true', 'image = "docker-archive:../alloc/link/file"'))
        check_contains(failure_read(agent, 'image'), 'must be a file inside the allocation')
    else:
        for name, source in ('allocation', '..'), ('client', '../.fetch-t-1'):
            job_submit(agent, name, task_text('t', driver, 'true', IMAGE + f'volumes = ["{source}:/t"]'))
            check_contains(failure_read(agent, name), 'volumes { enabled }')
    check_contains(failure_read(agent, 'own'), 'leads out of the folder')
    assert MARK not in agent.cli('alloc', 'logs', agent.allocs('own')[0]['ID'])
    check_contains(failure_read(agent, 'logs'), 'Exit Code: 1')
    assert os.listdir(NODE) == ['file']


@pytest.mark.parametrize('driver', ['docker', 'podman'])
@pytest.mark.full_cases('docker-root', 'podman-root')
def test_container_gets_the_folder_that_was_checked(as_root, driver):
    """The sources of mounts are replaced at the worst time: after the driver has created the container, before the runtime mounts them."""
    agent = agent_create(as_root)
    program_wrap('runc', f"""case " $* " in *" create "*) for task in {agent.data}/alloc/*/t; do
        if [ ! -e $task/once ]; then touch $task/once; echo second > $task/new; mv $task/new $task/local/setting
        elif [ ! -L $task/local/folder ] && [ $(ls -d $task/../../*.mounts/*/* | wc -l) -gt 6 ]; then
          mv $task/local/folder $task/old; ln -s {NODE} $task/local/folder
        fi; done;; esac""")
    engine_start(driver)
    agent.start()
    templates = ''.join(f'template {{\n data = "{data}\\n"\n destination = "{path}"\n}}\n'
                        for path, data in (('local/folder/file', 'own'), ('local/setting', 'first')))
    job_submit(agent, 'race', task_text('t', driver, 'cat /folder/file /setting; echo end; exec sleep 600',
                                        IMAGE + 'volumes = ["local/folder:/folder", "local/setting:/setting", ".:/t"]',
                                        templates + 'kill_timeout = "1s"'))
    alloc = agent.wait_for_alloc('race')['ID']
    folder = agent.data / 'alloc' / alloc
    assert agent.wait_for_log(alloc, 'end') == 'own\nsecond\nend\n'
    assert (folder / 't/local/folder').is_symlink()

    # The next agent removes the mount points with the task, but not the secrets that they have shown.
    assert mounts_list(f'{folder}.mounts')
    agent.kill()
    agent.start()
    agent.until(lambda: agent.cli('alloc', 'pause', '-state=pause', alloc, 't') is not None, 'the pause')
    agent.until(lambda: not mounts_list(f'{folder}.mounts'), 'the removal of the mount points')
    assert os.path.ismount(folder / 't/secrets')
    agent.cli('job', 'stop', '-detach', 'race')
    agent.until(lambda: agent.cli('system', 'gc') is not None and not os.listdir(folder.parent), 'the removal of all folders')
    assert (NODE / 'file').read_text() == MARK


def process_status(pid):
    return dict(line.split(':\t', 1) for line in pathlib.Path(f'/proc/{pid}/status').read_text().splitlines() if ':\t' in line)


def test_downloads_have_no_privileges(as_root):
    """The process of a download is not root. A program that a repository has taken over writes only into its own folder."""
    agent = agent_create(as_root)
    program_wrap('git', f'echo x > {NODE}/new; rm {NODE}/file; echo x > {agent.data}/new; echo "fatal: $(id -un) $(touch $HOME/x && echo writes)"; exit 1')
    agent.start()
    with socket.create_server(('127.0.0.1', 0)) as server:
        address = f'127.0.0.1:{server.getsockname()[1]}'
        for name, source in ('file', f'http://{address}/file'), ('repository', f'git::http://{address}/x.git'):
            job_submit(agent, name, task_text('t', 'exec', 'cat /local/file; sleep 600', settings=f'artifact {{\n source = "{source}"\n}}'))
        server.settimeout(60)
        with server.accept()[0] as connection:
            connection.recv(65536)
            owner = subprocess.check_output(['ss', '-Htnp', 'dst', address], text=True)
            status = process_status(owner.split('pid=')[1].split(',')[0])
            connection.sendall(b'HTTP/1.1 200 OK\r\nContent-Length: 7\r\n\r\ncontent')
    assert '0' not in status['Uid'].split() + status['Gid'].split() and status['NoNewPrivs'] == '1'
    assert int(status['CapPrm'], 16) in (0, 1 << 2)  # CAP_DAC_READ_SEARCH
    agent.wait_for_log(agent.wait_for_alloc('file')['ID'], 'content')
    check_contains(failure_read(agent, 'repository'), f'fatal: {"nobody" if as_root else USER} writes')
    assert os.listdir(NODE) == ['file'] and not (agent.data / 'new').exists()


def test_downloads_read_no_files_of_the_agent(as_root):
    """A program that a repository has taken over reads only the file that the settings of its plugin name."""
    agent = agent_create(as_root)
    marks = {agent.etc / 'key.pem': 'key', agent.data / 'mark': 'state', agent.etc / 'hosts': 'named'}
    (agent.etc / 'git.hcl').write_text(f'plugin "fetch-git" {{\n config {{\n known_hosts_file = "{agent.etc}/hosts"\n}}\n}}\n')
    program_wrap('git', f'echo "fatal: read [$(cat {" ".join(map(str, marks))} 2>/dev/null)]"; exit 1')
    agent.start()
    for path, text in marks.items():
        path.write_text(text)
        path.chmod(0o644)
        path.parent.chmod(0o755)
    job_submit(agent, 'repository', task_text('t', 'exec', 'true', settings='artifact {\n source = "git::http://127.0.0.1:1/x.git"\n}'))
    check_contains(failure_read(agent, 'repository'), 'fatal: read [named]')


def test_download_has_no_rights_of_the_agents_user(as_root):
    agent = agent_create(as_root, 'plugin "fetch-hostile" {}')
    subprocess.run(['cc', '-shared', '-fPIC', '-D_GNU_SOURCE', f'-I{ROOT}/include', ROOT / 'tests/e2e/security/hostile_fetch.c',
                    '-o', '/usr/lib/nomad/plugins/fetch-hostile.so'], check=True)
    agent.start()
    with socket.create_server(str(NODE / 'socket'), family=socket.AF_UNIX), \
            subprocess.Popen(['cat'], stdin=subprocess.PIPE, user=USER, group=USER) as victim:
        for path in NODE, NODE / 'socket':
            shutil.chown(path, USER)
            path.chmod(0o700)
        os.utime(NODE, (1, 1))
        job_submit(agent, 'hostile', task_text('t', 'exec', 'true', settings=f'artifact {{\n source = "hostile://{victim.pid}{NODE}"\n}}'))
        events = failure_read(agent, 'hostile')
    check_contains(events, 'worked: []')
    assert (NODE.stat().st_mode & 0o777, NODE.stat().st_mtime) == (0o700, 1)
    survivor = re.search(r'survivor: (\d+)', events)[1]
    wait_until(lambda: not os.path.exists(f'/proc/{survivor}/exe'), 'the end of the process that the download has left')


def test_canceled_clone_leaves_nothing(as_root):
    """The confined plugin can still end its programs."""
    agent = agent_create(as_root).start()
    with socket.create_server(('127.0.0.1', 0)) as server:
        source = f'git::http://127.0.0.1:{server.getsockname()[1]}/x.git'
        job_submit(agent, 'clone', task_text('t', 'exec', 'true', settings=f'artifact {{\n source = "{source}"\n}}'))
        server.settimeout(60)
        with server.accept()[0]:
            folder, = agent.data.glob('alloc/*/.*/*/nomad-git-*')
            agent.cli('job', 'stop', '-detach', 'clone')
            wait_until(lambda: not folder.exists(), 'the removal of the clone')


def test_unpacking_is_confined(as_root):
    """The program has given up its privileges before it creates the first file. It then waits to report an error, because its output is full."""
    agent = agent_create(as_root)
    folder = agent.dir / 'unpacked'
    folder.mkdir()
    with tarfile.open(agent.dir / 'archive', 'w') as archive:
        archive.addfile(tarfile.TarInfo('first'))
        archive.addfile(tarfile.TarInfo('../outside'))
    if not as_root:
        shutil.chown(folder, USER)
    reader, writer = os.pipe2(os.O_NONBLOCK)
    with pytest.raises(BlockingIOError):
        while True:
            os.write(writer, bytes(4096))
    os.set_blocking(writer, True)
    program = subprocess.Popen(['/usr/libexec/nomad/nomad-unpack', agent.dir / 'archive', 'tar', '', ''], cwd=folder, stdout=writer,
                               user=None if as_root else USER, group=None if as_root else USER)
    wait_until((folder / 'first').exists, 'the first file')
    status = process_status(program.pid)
    assert status['Uid'].split()[1] != '0' and int(status['CapPrm'], 16) == 0 and status['NoNewPrivs'] == '1'
    assert int(status['Seccomp_filters']) == int(process_status(os.getpid())['Seccomp_filters']) + 1
    assert os.path.samefile(f'/proc/{program.pid}/root', folder if as_root else '/')
    assert (folder / 'first').owner() == ('root' if as_root else USER)
    os.close(reader)
    program.wait(60)


@pytest.mark.parametrize('own_mount', [False, True], ids=['folder', 'mount_point'])
def test_tasks_leave_no_set_user_id_programs(as_root, own_mount):
    """The data lies on a disk of the operator without the option nosuid. A user of the node runs a program that a container has left."""
    agent = agent_create(as_root, 'client {\n options = { "alloc_dir.open" = "true" }\n}')
    mount('none', agent.data, flags=MS_REMOUNT | MS_BIND)
    if own_mount:
        (agent.data / 'alloc').mkdir()
        shutil.chown(agent.data / 'alloc', USER)
        mount(agent.data / 'alloc', agent.data / 'alloc', flags=MS_BIND)
    agent.data.chmod(0o755)
    agent.start()
    job_submit(agent, 'template', task_text('t', 'exec', 'echo ready; sleep 600',
                                            settings='template {\n data = "x"\n perms = "6755"\n destination = "local/program"\n}'))
    alloc = agent.wait_for_alloc('template')['ID']
    agent.wait_for_log(alloc, 'ready')
    local = agent.data / 'alloc' / alloc / 't/local'
    assert (local / 'program').stat().st_mode & 0o7777 == 0o755
    shutil.copy('/usr/bin/id', local)
    (local / 'id').chmod(0o4755)
    assert subprocess.check_output([local / 'id', '-un'], user='nobody', text=True) == 'nobody\n'
    assert os.statvfs(local).f_flag & os.ST_NODEV and os.path.ismount(local.parent / 'secrets')


@pytest.mark.parametrize('driver', ['docker', 'podman', 'exec'])
def test_mounts_of_job_do_not_reach_the_node(as_root, driver):
    """A job places a read-only volume below a shared mount. The copy on the node would be writable, and its removal would unmount the
    file systems in the volume."""
    def mount_text(volume, destination, settings=''):
        return f'volume_mount {{\n volume = "{volume}"\n destination = "{destination}"\n {settings}\n}}\n'

    own = pathlib.Path('/tmp/own')
    own.mkdir()
    own.chmod(0o777)
    launcher_allow(writable=own, folders=NODE, propagation='bidirectional')
    agent = agent_create(as_root, f'client {{\n host_volume "node" {{\n path = "{NODE}"\n read_only = true\n}}\n'
                                  f'host_volume "own" {{\n path = "{own}"\n}}\n}}')
    (NODE / 'file').chmod(0o666)
    (NODE / 'disk').mkdir()
    mount('none', NODE / 'disk', 'tmpfs', options='ro')  # Container drivers refuse a writable one.
    volumes = 'volume "node" {\n type = "host"\n source = "node"\n read_only = true\n}\n volume "own" {\n type = "host"\n source = "own"\n}\n'
    inner = mount_text('node', '/x/node', 'read_only = true')
    script = 'cat /x/node/file; echo changed > /y/a/b/node/file; echo end'
    if driver != 'exec':
        engine_start(driver)
    agent.start()
    job_submit(agent, 'volume', volumes, task_text('t', driver, f'{script}; exit 1', IMAGE * (driver != 'exec'),
               mount_text('own', '/x', 'propagation_mode = "bidirectional"') + inner + mount_text('own', '/y/a/b')))
    agent.wait_for_log(agent.wait_for_alloc('volume', 'failed')['ID'], f'{MARK}end')
    if driver != 'exec':
        job_submit(agent, 'option', volumes, task_text('t', driver, script, IMAGE + 'volumes = ["local:/x:rshared", "local:/y/a/b"]', inner))
        check_contains(failure_read(agent, 'option'), 'cannot use the mount options "rshared"')
    assert (NODE / 'file').read_text() == MARK and os.path.ismount(NODE / 'disk') and not mounts_list(own)


def test_task_cannot_redirect_inner_volume(as_root):
    """A link in place of the inner folder would give its next task any folder of the node. The check is the same for all drivers."""
    paths = {'outer': '/srv/data/', 'inner': '/srv//data/./inner', 'twin': '/srv/data/inner/', 'beside': '/srv/dat'}
    for path in paths.values():
        os.makedirs(path, exist_ok=True)
        os.chmod(path, 0o777)
    launcher_allow(writable='/srv')
    volumes = ''.join(f'host_volume "{name}" {{\n path = "{path}"\n}}\n' for name, path in paths.items())
    agent = agent_create(as_root, f'client {{\n options = {{ "outer_volumes.namespaces" = "backup" }}\n{volumes}}}').start()

    def volume_use(job, source, script, read_only='false', more=''):
        job_submit(agent, job, f'volume "v" {{\n type = "host"\n source = "{source}"\n}}\n', task_text(
            't', 'exec', f'{script} && exit 7', settings=f'volume_mount {{\n volume = "v"\n destination = "/v"\n read_only = {read_only}\n{more}\n}}\n'))
        return failure_read(agent, job)

    check_contains(volume_use('thief', 'outer', f'rmdir /v/inner; ln -s {NODE} /v/inner'), '"outer_volumes.namespaces"')
    check_contains(volume_use('reader', 'outer', 'test -d /v/inner', read_only='true'), 'Exit Code: 7')
    for job, setting in {'later': 'propagation_mode = "host-to-task"', 'labeler': 'selinux_label = "Z"'}.items():
        check_contains(volume_use(job, 'outer', 'true', read_only='true', more=setting), '"outer_volumes.namespaces"')
    for name in 'inner', 'beside':
        check_contains(volume_use(name, name, 'test ! -e /v/file && touch /v/new'), 'Exit Code: 7')
    agent.stop()
    agent.config.write_text(agent.config.read_text().replace('"backup"', '"default"'))
    agent.start()
    check_contains(volume_use('trusted', 'outer', 'touch /v/new'), 'Exit Code: 7')


def test_task_writes_to_no_volume_that_all_tasks_see(as_root):
    paths = {'inside': '/srv/shown/db', 'linked': '/srv/link/other', 'outside': '/srv/shown/to-real', 'beside': '/srv/shown-not'}
    for path in '/srv/shown/db', '/srv/shown/other', '/srv/real', '/srv/shown-not':
        os.makedirs(path)
        os.chmod(path, 0o777)
    os.symlink('shown', '/srv/link')
    os.symlink('/srv/real', '/srv/shown/to-real')
    launcher_allow(writable='/srv', folders='/srv/shown')
    volumes = ''.join(f'host_volume "{name}" {{\n path = "{path}"\n}}\n' for name, path in paths.items())
    shown = ''.join(f'"{path}" = "{path}"\n' for path in ('/bin', '/etc', '/lib', '/lib64', '/usr', '/srv/shown/'))
    agent = agent_create(as_root, f'client {{\n chroot_env {{\n{shown}}}\n{volumes}}}').start()

    def volume_use(job, source, read_only='false'):
        job_submit(agent, job, f'volume "v" {{\n type = "host"\n source = "{source}"\n}}\n', task_text(
            't', 'exec', 'touch /v/secret; exit 7', settings=f'volume_mount {{\n volume = "v"\n destination = "/v"\n read_only = {read_only}\n}}\n'))
        return failure_read(agent, job)

    for name in 'inside', 'linked':
        check_contains(volume_use(name, name), 'of chroot_env', '"outer_volumes.namespaces"')
    check_contains(volume_use('reader', 'inside', read_only='true'), 'Exit Code: 7')
    allowed = ['outside', 'beside'] if as_root else ['beside']  # The launcher of the package follows no link.
    for name in allowed:
        check_contains(volume_use(name, name), 'Exit Code: 7')
    assert [name for name, path in paths.items() if os.path.exists(f'{path}/secret')] == allowed


def test_task_cannot_redirect_paths_of_operator(as_root):
    """Each outer volume has a folder on the way to another volume, or to a path of the agent."""
    outer = 'linked', 'crossed', 'left', 'plugins', 'shown', 'dynamic', 'aliased', 'secrets', 'images', 'store'
    paths = {name: f'/srv/{name}' for name in outer + ('plain',)}
    for path in *paths.values(), '/srv/real':
        os.makedirs(f'{path}/inner')
        os.chmod(path, 0o777)
    os.rename('/srv/aliased', '/srv/moved')
    os.chmod('/srv/store', 0o750)
    shutil.chown('/srv/store', group='nomad')
    os.mkdir('/srv/free')
    for link, target in {'aliased': 'moved', 'a': 'linked/inner', 'crossed/out': '/srv/real/inner', 'current': 'real'}.items():
        os.symlink(target, f'/srv/{link}')
    paths |= {'a': '/srv/a', 'b': '/srv/crossed/out', 'c': '/srv/left/inner/../../real/inner', 'd': '/srv/moved/inner',
              'e': '/srv/plain/../current/inner'}
    launcher_allow(writable='/srv', folders='/srv /bin /lib /lib64 /usr')
    volumes = ''.join(f'host_volume "{name}" {{\n path = "{path}"\n}}\n' for name, path in paths.items())
    shown = ''.join(f'"{path}" = "{path}"\n' for path in ('/bin', '/lib', '/lib64', '/usr', '/srv/shown/inner'))
    agent = agent_create(as_root, 'client {\n host_volume_plugin_dir = "/srv/plugins/inner"\n host_volumes_dir = "/srv/dynamic"\n'
                                  f'common_plugin_dir = "/srv/secrets"\nchroot_env {{\n{shown}}}\n{volumes}}}\n'
                                  'plugin "qemu" {\n config {\n image_paths = ["/srv/images/inner"]\n}\n}\n'
                                  'plugin "file" {\n config {\n dir = "/srv/store"\n}\n}').start()

    for name in outer + ('plain',):
        job_submit(agent, name, f'volume "v" {{\n type = "host"\n source = "{name}"\n}}\n', task_text(
            't', 'exec', 'touch /v/new && exit 7', settings='volume_mount {\n volume = "v"\n destination = "/v"\n}\n'))
    check_contains(failure_read(agent, 'plain'), 'Exit Code: 7')
    assert [name for name in outer if '"outer_volumes.namespaces"' not in failure_read(agent, name)] == []
    os.symlink(NODE, '/srv/plain/trap')  # A task can have left this link.
    for path in '/srv/plain/inner', '/srv/plain/trap':
        check_contains(volume_register(agent, 'late', path, code=1), '"outer_volumes.namespaces"')
    volume_register(agent, 'free', '/srv/free')


@pytest.mark.parametrize('config, more_images', [('host_volume "v" {\n path = "/srv/images/inner"\n read_only = true\n}', []),
                                                 ('host_volume_plugin_dir = "/srv/images/inner"', []),
                                                 ('', ['/srv/images/inner'])], ids=['volume', 'agent', 'images'])
def test_qemu_cannot_redirect_paths_in_its_images(as_root, config, more_images):
    """QEMU can run programs, and has `image_paths` as writable mounts."""
    for path in '/srv/images/inner', '/srv/images/late':
        os.makedirs(path)
    os.chmod('/srv/images', 0o777)
    launcher_allow(writable='/srv')
    agent = agent_create(as_root, f'client {{\n{config}\n}}\n'
                                  f'plugin "qemu" {{\n config {{\n image_paths = {json.dumps(["/srv/images/", *more_images])}\n}}\n}}').start()
    job_submit(agent, 'thief', 'task "t" {\n driver = "qemu"\n template {\n data = "%s"\n destination = "local/disk"\n}\n' % ('x' * 512),
               'config {\n image_path = "local/disk"\n args = ["-incoming", "exec:rmdir /srv/images/inner"]\n}\n}\n')
    check_contains(failure_read(agent, 'thief'), 'image_paths', '/srv/images/inner', '"outer_volumes.namespaces"')
    assert os.path.isdir('/srv/images/inner')
    check_contains(volume_register(agent, 'late', '/srv/images/late', code=1), '"outer_volumes.namespaces"')
    job_submit(agent, 'other', task_text('t', 'exec', 'exit 7'))
    check_contains(failure_read(agent, 'other'), 'Exit Code: 7')


def test_task_cannot_redirect_paths_behind_bind_mounts(as_root):
    """A bind mount gives a second name to the outer volume, to the inner one, or to a folder between them."""
    binds = {'a': 'a view', 'b': 'b-view', 'c/sub': 'c-view', 'd-source': 'd/sub', 'e/inner': 'e-view', 'disk/f': 'f', 'disk/ff': 'ff', 'g': 'g-view'}
    outer = {'a view': 'a/inner', 'b': 'b-view/inner', 'c': 'c-view/inner', 'd': 'd-source/inner', 'e': 'e-view'}
    free = 'f', 'ff', 'g', 'g-view'
    for source, target in binds.items():
        for path in f'/srv/{source}/inner', f'/srv/{target}':
            os.makedirs(path, exist_ok=True)
        mount(f'/srv/{source}', f'/srv/{target}', '', MS_BIND)
    launcher_allow(writable='/srv')
    names = {path: f'v{index}' for index, path in enumerate((*outer, *outer.values(), *free))}
    agent = agent_create(as_root, 'client {\n%s}' % ''.join(
        f'host_volume "{name}" {{\n path = "/srv/{path}"\n}}\n' for path, name in names.items())).start()
    for path in *outer, *free:
        os.chmod(f'/srv/{path}', 0o777)
        job_submit(agent, names[path], f'volume "v" {{\n type = "host"\n source = "{names[path]}"\n}}\n', task_text(
            't', 'exec', 'touch /v/new && exit 7', settings='volume_mount {\n volume = "v"\n destination = "/v"\n}\n'))
    assert [path for path in free if 'Exit Code: 7' not in failure_read(agent, names[path])] == []
    assert [path for path in outer if '"outer_volumes.namespaces"' not in failure_read(agent, names[path])] == []
    check_contains(volume_register(agent, 'late', '/srv/disk/f/inner', code=1), '"outer_volumes.namespaces"')


@pytest.mark.full_cases('root')
def test_hung_mount_does_not_block_the_agent(as_root):
    """A mount of FUSE whose program never answers hangs like NFS without a server."""
    os.makedirs('/srv/remote/share/data')
    os.mkdir('/srv/remote/share/fixed')
    os.symlink('remote/share/fixed', '/srv/link')
    volumes = ''.join(f'host_volume "v{index}" {{\n path = "{path}"\n}}\n' for index, path in enumerate(('/srv/remote/share/fixed', '/srv/link')))
    agent = agent_create(as_root, f'client {{\n host_volumes_dir = "/srv/remote/share/created"\n{volumes}}}').start()
    volume_register(agent, 'data', '/srv/remote/share/data')
    check_contains(volume_register(agent, 'probed', '/proc/missing', code=1), 'is not a folder')
    agent.stop()
    os.mknod('/srv/fuse', stat.S_IFCHR | 0o600, os.makedev(10, 229))
    with open('/srv/fuse', 'r+b', buffering=0) as device:
        mount('/dev/fuse', '/srv/remote', 'fuse', 0, f'fd={device.fileno()},rootmode=40000,user_id=0,group_id=0,allow_other')
        agent.start()
        agent.get('/v1/client/stats')
        agent.get('/v1/agent/host')
        with ThreadPoolExecutor() as pool:
            registration = pool.submit(volume_register, agent, 'late', '/srv/remote/share/late', code=1)
            while not registration.done():
                began = time.monotonic()
                agent.get('/v1/status/leader')
                assert time.monotonic() - began < 2, 'the registration blocks the agent'
        check_contains(registration.result(), 'does not answer')
        job_submit(agent, 'other', task_text('t', 'exec', 'exit 7'))
        check_contains(failure_read(agent, 'other'), 'Exit Code: 7')


@pytest.mark.full_cases('root')
def test_hung_volume_does_not_block_other_tasks(as_root):
    """The launcher of the package looks up the path of each mount, for a start and for the check of an update."""
    os.makedirs('/srv/remote/data')
    launcher_allow(writable='/srv/remote')
    agent = agent_create(as_root, 'client {\n host_volume "data" {\n path = "/srv/remote/data"\n}\n}').start()
    volume = 'volume "data" {\n type = "host"\n source = "data"\n}\n'
    user = task_text('t', 'exec', 'exit 8', settings='volume_mount {\n volume = "data"\n destination = "/data"\n}')
    job_submit(agent, 'updated', task_text('t', 'exec', 'sleep 600'))
    agent.wait_for_alloc('updated')
    os.mknod('/srv/fuse', stat.S_IFCHR | 0o600, os.makedev(10, 229))
    with open('/srv/fuse', 'r+b', buffering=0) as device:
        mount('//server/share', '/srv/remote', 'fuse', 0, f'fd={device.fileno()},rootmode=40000,user_id=0,group_id=0,allow_other')
        job_submit(agent, 'updated', volume, user)
        job_submit(agent, 'hung', volume, user, restarts=1)

        def read_events():
            return ' '.join(f'{event["Type"]}: {event["DisplayMessage"]}' for event in agent.allocs('hung')[0]['TaskStates']['t']['Events'])
        agent.until(lambda: 'Task Setup' in read_events(), 'the start of the task with the volume')
        job_submit(agent, 'other', task_text('t', 'exec', 'exit 7'))
        check_contains(failure_read(agent, 'other'), 'Exit Code: 7')
        assert 'Driver Failure' not in read_events()
        agent.until(lambda: 'Restarting' in read_events(), 'another attempt to start the task')
        check_contains(read_events(), "the file system of '/srv/remote/data' does not answer")


def test_hung_chroot_path_does_not_block_other_tasks(as_root):
    """The agent checks an update whose program is on the file system, starts a task that needs it, and restarts."""
    os.makedirs('/srv/remote/tools')
    launcher_allow(folders='/srv/remote /bin /lib /lib64 /usr')
    shown = ''.join(f'"{path}" = "{path}"\n' for path in ('/bin', '/lib', '/lib64', '/usr', '/srv/remote/tools'))
    agent = agent_create(as_root, f'client {{\n chroot_env {{\n{shown}}}\n}}\nplugin "raw_exec" {{\n config {{ enabled = true }}\n}}').start()
    job_submit(agent, 'updated', task_text('t', 'raw_exec', 'sleep 600'))
    agent.wait_for_alloc('updated')
    os.mknod('/srv/fuse', stat.S_IFCHR | 0o600, os.makedev(10, 229))
    with open('/srv/fuse', 'r+b', buffering=0) as device:
        mount('//server/share', '/srv/remote', 'fuse', 0, f'fd={device.fileno()},rootmode=40000,user_id=0,group_id=0,allow_other')
        job_submit(agent, 'updated', *(task_text(driver, driver, 'true').replace('/bin/sh', '/srv/remote/tools/sh') for driver in ('exec', 'raw_exec')))
        job_submit(agent, 'hung', task_text('t', 'exec', 'exit 8'), restarts=1)
        agent.until(lambda: 'Task Setup' in str(agent.allocs('hung')), 'the start of the task that needs the path')
        for name in 'before', 'after':
            job_submit(agent, name, task_text('t', 'raw_exec', 'exit 7'))
            check_contains(failure_read(agent, name), 'Exit Code: 7')
            if name == 'before':
                agent.stop()
                agent.start()

# SPDX-License-Identifier: Apache-2.0
"""A job does not see the agent's files, does not become its user, and does not control the programs that the agent runs.
The agents have only the restrictions that 'cluster create' writes. Each private file contains MARK, a token or a key."""
import contextlib
import functools
import grp
import http.server
import io
import json
import os
import pathlib
import re
import pwd
import shutil
import signal
import struct
import subprocess
import tarfile
import threading

import pytest

from lib import ROOT, Failure, Unavailable, check_contains, check_equal, fail_unless, launcher_allow
from lib.hostile import agent_create, cluster_secrets, job_events, job_submit, shell
from lib.installed import USER

both_agents = pytest.mark.parametrize('as_root', [False, True], ids=['packaged', 'root'])
MARK = 'private-mark'
KEYS = pathlib.Path('/etc/ssl/company')
PLUGINS = pathlib.Path('/usr/lib/nomad/plugins')
# Settings and variables that name no path, or a path without credentials. All others must be known to host/agent/config/private_paths.c.
PUBLIC = set('''ca ca_file ca_path grpc_ca_file tls_ca_cert known_hosts_file device_dir image_paths socket_path
    access_key address allow_devices allow_log_drivers auth_path context crypto_key endpoints mount_path namespaces paths secret_key server
    old_runtime_namespaces
    CONSUL_CACERT GIT_SSL_CAPATH VAULT_CACERT SSL_CERT_DIR SSL_CERT_FILE OPENSSL_CONF PATH LD_LIBRARY_PATH PLUGIN_UNIX_SOCKET_DIR
    NOMAD_INVALID_SCRIPT NOMAD_NOEXEC_FILE NOMAD_TEMPLATE_FILE
    API_KEY BOOTSTRAP_FILE AWS_SECRET_ACCESS_KEY AZURE_STORAGE_KEY'''.split())
STEAL = f'cat /etc/nomad/env /etc/nomad/*.json /etc/nomad/tls/* {KEYS}/* /etc/top.key /node/etc/nomad/env /node/etc/top.key'


def check_no_secrets(agent, text):
    for secret in MARK, *cluster_secrets(agent):
        fail_unless(secret not in text, f'the task has read {secret!r}:\n{text}')


def file_replace(path, text):
    """Replaces a file as the renewal of a key does."""
    pathlib.Path(f'{path}.new').write_text(text)
    os.rename(f'{path}.new', path)


def plugins_list_path_settings():
    """Yields (plugin, block, ..., name) for each setting whose name or description suggests a path."""
    for plugin in PLUGINS.glob('*.so'):
        text = subprocess.check_output(['nomad', 'plugin', 'inspect', plugin], text=True).partition('\nTask:')[0]
        names = [plugin.stem]
        for indent, name, kind, description in re.findall(r'^( +)(\S+) +(?:list of )?(\S+) *(.*)', text, re.M):
            names[len(indent) // 2:] = [name]
            if kind.startswith('string') and re.search(r'file|folder|path|_dir|director', f'{name} {description}', re.I):
                yield tuple(names)


def plugins_search_sources(pattern):
    """Returns the words that suggest a path, of all matches in the sources of plugins."""
    sources = [*ROOT.glob('plugins/**/*.[ch]'), ROOT / 'host/plugin/environment.tbl.h']
    words = re.findall(r'\w+', ' '.join(match for source in sources for match in re.findall(pattern, source.read_text())))
    return {word for word in words if re.search(r'(file|path|_dir|cert|_key|conf|config|credentials)$', word, re.I)}


def mark_create(name):
    (KEYS / name).mkdir(parents=True)
    (KEYS / name / 'file').write_text(f'{MARK} of {name}\n')
    return str(KEYS / name / 'file')


def agent_start_and_open_keys(agent):
    """The agent refuses open keys. They become open after its start, so that only their covers protect them."""
    with pytest.raises(Failure, match=f"all users can read the credentials in '{KEYS}/"):
        agent.start()
    shutil.chown(KEYS, group=USER)
    KEYS.chmod(0o750)
    agent.start()
    KEYS.chmod(0o755)
    return agent


def test_files_of_plugins_are_hidden():
    """The file NAME.cfg is private, and so is the path in each setting and variable of a plugin that is not in PUBLIC."""
    settings = {*plugins_list_path_settings(), *(('keyring', name) for name in plugins_search_sources(r'"keyring_\w+",([^)]*)'))}
    variables = plugins_search_sources(r'"(?!RLIMIT_)([A-Z_ ]+)=?"') | {'GIT_CONFIG_GLOBAL', 'GIT_SSL_CERT', 'GIT_SSL_KEY', 'GIT_PROXY_SSL_KEY', 'AWS_CONFIG_FILE'}
    assert settings > {('secrets-vault', 'cluster', 'jwt_file'), ('driver-docker', 'tls', 'key'), ('keyring', 'tls_client_key')}
    check_contains(variables, 'KUBECONFIG', 'VAULT_CLIENT_KEY')
    for number, (plugin, *blocks, name) in enumerate(row for row in settings if row[-1] not in PUBLIC):
        text = f'{name} = "{mark_create(".".join([plugin, *blocks, name]))}";'
        for block in reversed(blocks):
            text = f'{block} = {{ {text} }};'
        (PLUGINS / f'{number}-{plugin}.cfg').write_text(f'mark = "{MARK}";\n{text}\n')
    (KEYS / 'public').write_text('public text\n')
    agent = agent_create(False)
    agent.env |= {name: mark_create(name) for name in variables - PUBLIC - {'GIT_PROXY_SSL_CERT'}}
    agent.env['GIT_PROXY_SSL_CERT'] = '/dev/null'  # turns a setting off, and must stay visible
    job_submit(agent_start_and_open_keys(agent), 'thief', shell(f'cat {PLUGINS}/*.cfg {KEYS}/*/file; test -c /dev/null && cat {KEYS}/public'))
    check_no_secrets(agent, agent.wait_for_log(agent.wait_for_alloc('thief', 'complete')['ID'], 'public text'))
    job_submit(agent, 'clone', shell('true'), task='artifact {\n source = "git::https://127.0.0.1:9/a.git"\n}')
    check_contains(job_events(agent, 'clone'), 'Failed to connect')  # git starts only if it can read /dev/null


@both_agents
def test_later_credentials_are_hidden(as_root):
    """While a task runs, missing tokens appear, and a link gets a new target, as in a secret volume of Kubernetes."""
    paths = {'FILE': 'late/token', 'FOLDER': 'deep/new/file', 'LINK': 'links/token'}
    for name in 'late', 'deep', 'links':
        (KEYS / name).mkdir(parents=True)
        (KEYS / name / 'public').write_text(f'{name} ')
    mark_create('links/1')
    (KEYS / 'links/current').symlink_to('1')
    (KEYS / 'links/token').symlink_to('current/file')
    agent = agent_create(as_root)
    agent.env |= {f'{name}_TOKEN_FILE': str(KEYS / path) for name, path in paths.items()}
    job_submit(agent_start_and_open_keys(agent), 'thief', shell('echo ready; exec sleep 600'), kind='service')
    alloc = agent.wait_for_alloc('thief')['ID']
    agent.wait_for_log(alloc, 'ready')
    (KEYS / 'late/token').write_text(MARK)
    mark_create('deep/new')
    mark_create('links/2')
    (KEYS / 'links/current').unlink()
    (KEYS / 'links/current').symlink_to('2')
    pathlib.Path('/etc/later').write_text('later')  # The missing folder /etc/nomad.d must not cause a copy of /etc.
    output = agent.cli('alloc', 'exec', '-i=false', '-t=false', alloc, '/bin/sh', '-c', f'grep -r {MARK} {KEYS}; cat {KEYS}/*/public /etc/later')
    check_no_secrets(agent, output)
    check_contains(output, 'deep late links later')


def acl_deny_nobody(path):
    """Does the same as 'setfacl -m u:nobody:-'. The entries are for the owner, this user, the group, the mask and others."""
    rights = path.stat().st_mode & 7
    entries = (1, rights, -1), (2, 0, 65534), (4, rights, -1), (16, rights, -1), (32, rights, -1)
    os.setxattr(path, 'system.posix_acl_access', struct.pack('<I', 2) + b''.join(struct.pack('<HHi', *entry) for entry in entries))


def test_lock_files_of_engines_are_hidden():
    """One file exists before the task, and the other one is created while it runs."""
    early, late = pathlib.Path('/etc/cni/net.d/cni.lock'), pathlib.Path('/etc/containers/networks/netavark.lock')
    for path in early, late:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.unlink(missing_ok=True)
    early.touch()
    early.with_name('other.txt').touch()
    agent = agent_create(False).start()
    job_submit(agent, 'idle', shell('exec sleep 900'), kind='service')
    alloc = agent.wait_for_alloc('idle')
    late.touch()
    names = agent.cli('alloc', 'exec', '-i=false', alloc['ID'], '/bin/ls', str(early.parent), str(late.parent))
    check_contains(names, 'other.txt')
    fail_unless('.lock' not in names, names)


def test_task_replaces_files_beside_hidden_ones():
    """A task that is not hardened can change its /etc, also if a missing credential or a key makes this folder a copy."""
    pathlib.Path('/etc/top.key').write_text(MARK)
    agent = agent_create(True, 'client {\n options {\n "driver.hardened" = "false"\n "user.denylist" = ""\n}\n}')
    agent.env |= {'KUBECONFIG': '/etc/missing/config', 'TOP_KEY_FILE': '/etc/top.key', 'NEW_KEY_FILE': f'{KEYS}/missing'}
    pathlib.Path('/etc/denied').write_text(MARK)
    beside = mark_create('beside')
    for path in pathlib.Path('/etc/denied'), KEYS:  # The copies keep their access control lists.
        acl_deny_nobody(path)
    script = f'{STEAL}; setpriv --reuid 65534 cat /etc/denied {beside} 2>&1; stat -c %a:%G /etc/shadow; useradd guest; id -un guest; echo ready'
    job_submit(agent.start(), 'setup', shell(script), task='user = "root"')
    output = agent.wait_for_log(agent.wait_for_alloc('setup', 'complete')['ID'], 'ready')
    check_no_secrets(agent, output)
    check_contains(output, '640:shadow\nguest\n', '/etc/denied: Permission denied', f'{beside}: Permission denied')
    assert 'guest' not in pathlib.Path('/etc/passwd').read_text()
    job_submit(agent, 'split', shell(f'cat {beside}'), task=template('own text', f'{KEYS}/new'.lstrip('/')))
    check_contains(job_events(agent, 'split'), f"cannot mount into the closed folder '{KEYS}'")


@both_agents
def test_files_of_agent_are_hidden(as_root):
    """The task of the root agent has dac_override. A key stays hidden when it is replaced, and a reload hides further keys."""
    settings = f'''
        plugin "exec" {{\n config {{\n allow_caps = ["dac_override", "setuid", "setgid"]\n}}\n}}
        plugin "file" {{\n config {{\n dir = "{KEYS}/store"\n}}\n}}
        consul {{\n key_file = "{KEYS}/consul.key"\n}}
        client {{\n host_volume "etc" {{\n path = "/etc"\n read_only = true\n}}
                    host_volume "state" {{\n path = "/var/lib"\n read_only = true\n}}\n}}\n'''
    (KEYS / 'store').mkdir(parents=True)
    for path in KEYS / 'consul.key', KEYS / 'store/db', pathlib.Path('/etc/top.key'):
        path.write_text(MARK)
    (KEYS / 'public').write_text('public text\n')
    launcher_allow(folders='/var/lib')
    agent = agent_start_and_open_keys(agent_create(as_root, settings))
    (agent.data / 'mark').write_text(MARK)
    agent.config.write_text(settings + 'vault {\n key_file = "/etc/top.key"\n}\n')
    agent.proc.send_signal(signal.SIGHUP)
    agent.until(lambda: re.search('reload.*all users can read', agent.log.read_text()), 'the refusal')
    subprocess.run(['chmod', 'o=', KEYS, '/etc/top.key'], check=True)
    agent.proc.send_signal(signal.SIGHUP)
    agent.until(lambda: 'configuration reloaded' in agent.log.read_text(), 'the reload')
    subprocess.run(['chmod', 'o=rX', KEYS, '/etc/top.key'], check=True)
    volumes = {'etc': '/node/etc', 'state': '/node/state'}
    job_submit(agent, 'thief', shell('exec sleep 600'), kind='service',
               group=''.join(f'volume "{name}" {{\n type = "host"\n source = "{name}"\n read_only = true\n}}\n' for name in volumes),
               task=''.join(f'volume_mount {{\n volume = "{name}"\n destination = "{path}"\n read_only = true\n}}\n' for name, path in volumes.items()))
    # A file of the task can be in a hidden folder. A new folder changes how /etc is mounted.
    own_files = {'covered': '/etc/nomad/nomad.hcl', 'split': '/etc/nomad/new/file'}
    for name, path in own_files.items():
        job_submit(agent, name, shell(f'{STEAL}; cat {path}'), task=f'template {{\n data = "own text"\n destination = "{path}"\n}}')
    job_submit(agent, 'spy', shell('true') + '\n pid_mode = "host"')
    alloc = agent.wait_for_alloc('thief')['ID']
    script = (f'umount /etc/nomad; cat {KEYS}/store/db /node/state/nomad/mark; {STEAL}; '
              'grep -c ^root: /etc/passwd /node/etc/passwd')
    for _ in range(2):
        output = agent.cli('alloc', 'exec', '-i=false', '-t=false', alloc, '/bin/sh', '-c', script)
        check_no_secrets(agent, output)
        for text in 'public text', '/etc/passwd:1\n/node/etc/passwd:1':
            check_contains(output, text)
        file_replace(KEYS / 'consul.key', MARK)
    for name in own_files:
        check_no_secrets(agent, agent.wait_for_log(agent.wait_for_alloc(name, 'complete')['ID'], 'own text'))
    check_contains(job_events(agent, 'spy'), 'pid_mode = "host" is not allowed')
    fail_unless((agent.etc / 'env').exists() and (agent.data / 'mark').exists(), 'the files are hidden from the node')


@both_agents
def test_task_cannot_choose_privileged_user(as_root):
    """Neither a name, nor numbers, nor a variable that a template sets later gives a task the rights of root or of the agent."""
    launcher_allow(users='any')
    agent = agent_create(as_root).start()
    owner = pwd.getpwnam('root' if as_root else USER)
    subprocess.run(['useradd', '--gid', str(owner.pw_gid), 'member'], check=True)
    late = f'env {{\n WHO = "nobody"\n}}\n template {{\n data = "WHO={owner.pw_name}"\n destination = "local/env"\n env = true\n}}\n'
    attacks = {'name': owner.pw_name, 'numbers': f'{owner.pw_uid}:{owner.pw_gid}', 'group': f'65534:{owner.pw_gid}',
               'shadow': f'65534:{grp.getgrnam("shadow").gr_gid}', 'late': '${WHO}', 'member': 'member'}
    for name, user in (attacks | {'long': '0' * 30 + '54321:54321', 'honest': 'nobody'}).items():
        job_submit(agent, name, shell('id -u'), task=f'user = "{user}"\n{late * (name == "late")}')
    for name in attacks:
        check_contains(job_events(agent, name), 'is disallowed for driver "exec"')
    check_contains(job_events(agent, 'long'), 'unknown user')
    agent.wait_for_log(agent.wait_for_alloc('honest', 'complete')['ID'], '65534')


def test_task_cannot_choose_account_of_service():
    """The launcher of the package allows only listed users. So does a hardened agent of root, for the accounts of the node."""
    subprocess.run(['sh', '-ec', f'''groupadd --gid 871 store; useradd --uid 871 --gid store store
        useradd --uid 872 --gid 65534 loner; useradd --groups store keeper; useradd --gid store heir; useradd --gid users person
        useradd --uid 1871 late; groupadd --gid 1872 lonely; echo {MARK} > /etc/late.conf; chown late:lonely /etc/late.conf; chmod 640 /etc/late.conf
        echo {MARK} > /etc/store.conf; chown store:store /etc/store.conf; chmod 640 /etc/store.conf
        sed -i s/^nobody:x:65534:65534/nobody:x:873:873/ /etc/passwd; groupadd --gid 873 guests'''], check=True)  # RHEL 7 has 99:99
    agent = agent_create(True, 'client {\n options {\n "user.allowlist" = "person"\n}\n}').start()
    attacks = 'late', '1871', '1871:54321', 'store', '871:54321', 'loner', f'{pwd.getpwnam("keeper").pw_uid}:871', 'heir', 'keeper'
    honest = 'person', 'nobody', '874:874'
    for number, user in enumerate(attacks + honest):
        job_submit(agent, f'j{number}', shell('cat /etc/store.conf || cat /etc/late.conf || exit 7'), task=f'user = "{user}"')
    for number, user in enumerate(attacks + honest):
        check_contains(job_events(agent, f'j{number}'), 'Exit Code: 7' if user in honest else 'the client\'s option "user.allowlist"')
    for number, user in enumerate(('1872', '1872:1872')):  # Only a group has this ID.
        job_submit(agent, f'g{number}', shell('cat /etc/late.conf || exit 7'), task=f'user = "{user}"')
        assert 'Exit Code: 0' not in job_events(agent, f'g{number}')


@pytest.mark.parametrize('options', ['', '"user.denylist" = "root"'])
def test_allowlist_of_users_has_no_gaps(options):
    """A number can be the name of an account, and a denylist does not cancel the allowlist."""
    with open('/etc/passwd', 'a') as accounts:
        accounts.write('700100:x:1871:1871::/:/bin/sh\n700200:x:1872:1872::/:/bin/sh\nlate:x:1873:1873::/:/bin/sh\n')
        accounts.write('20270000001:x:1874:1874::/:/bin/sh\n20270000002:x:1875:1875::/:/bin/sh\n')  # too large for IDs
    agent = agent_create(True, f'client {{\n options {{\n "user.allowlist" = "700200,20270000002"\n {options}\n}}\n}}').start()
    results = {'late': '"user.allowlist"', '700100': '"user.allowlist"', '700200': 'Exit Code: 72', 'nobody': 'Exit Code: 34',
               '20270000001:54321': '"user.allowlist"', '20270000002:54321': 'unknown user', '20270000002': 'Exit Code: 75'}
    for number, user in enumerate(results):
        job_submit(agent, f'j{number}', shell('cat secrets/nomad_token && exit $(expr $(id -u) % 100)'),
                   task=f'user = "{user}"\n identity {{\n file = true\n}}')
    for number, result in enumerate(results.values()):
        check_contains(job_events(agent, f'j{number}'), result)


def test_empty_entry_of_denylist_demands_a_user():
    """Without a user, raw_exec would run the task as root. A template can also make the user empty."""
    agent = agent_create(True, 'client {\n options {\n "user.denylist" = "root,"\n "user.checked_drivers" = "raw_exec"\n}\n}', raw_exec=True).start()
    empty = 'user = "${NAME}"\n template {\n destination = "local/env"\n env = true\n data = "NAME="\n}'
    results = {'': 'a task without a user is disallowed', empty: '"user.denylist"', 'user = "nobody"': 'Exit Code: 34'}
    for number, task in enumerate(results):
        job_submit(agent, f'j{number}', shell('exit $(expr $(id -u) % 100)'), driver='raw_exec', task=task)
    for number, result in enumerate(results.values()):
        check_contains(job_events(agent, f'j{number}'), result)


def test_allowlist_of_users_applies_to_the_package():
    launcher_allow(users='any')
    agent = agent_create(False, 'client {\n options {\n "user.allowlist" = "games"\n}\n}').start()
    results = {'daemon': '"user.allowlist"', '1:1': '"user.allowlist"', 'games': 'Exit Code: 5', 'nobody': 'Exit Code: 34'}
    for number, user in enumerate(results):
        job_submit(agent, f'j{number}', shell('exit $(expr $(id -u) % 100)'), task=f'user = "{user}"')
    for number, result in enumerate(results.values()):
        check_contains(job_events(agent, f'j{number}'), result)
    os.chmod('/etc/passwd', 0o600)  # The client's lookup fails, as with an unreliable directory service. A later one could succeed.
    job_submit(agent, 'hidden', shell('true'), task='user = "daemon"')
    check_contains(job_events(agent, 'hidden'), 'is disallowed for driver "exec": unknown user')


def test_malformed_user_reaches_no_driver():
    """The launcher must not find an account for a text in which the client has found none."""
    agent = agent_create(True).start()
    users = 'a' * 256 + ':54321', '0' * 40 + '54321:54321', ':54321', '54321:0:54321', '54321:4295021617', '4295021617:54321'
    for number, user in enumerate(users):
        job_submit(agent, f'j{number}', shell('true'), task=f'user = "{user}"')
    for number in range(len(users)):
        check_contains(job_events(agent, f'j{number}'), 'is disallowed for driver "exec": unknown user or group')


def test_task_cannot_share_group_of_agent():
    """A supplementary group of the agent, such as docker, counts like its primary group."""
    subprocess.run(['sh', '-ec', f'''groupadd engine; usermod --append --groups engine {USER}
        useradd --gid engine engine-owner; useradd --groups engine engine-member; useradd --groups {USER} agent-member'''], check=True)
    launcher_allow(users='any')
    agent = agent_create(False).start()
    for user in 'engine-owner', 'engine-member', 'agent-member':
        job_submit(agent, user, shell('id'), task=f'user = "{user}"')
        check_contains(job_events(agent, user), 'the user has the ID or a group of the agent')


def test_launcher_refuses_user_of_agent():
    """The launcher refuses the agent's user even if the client accepts it."""
    agent = agent_create(False, 'client {\n options {\n "user.denylist" = "root"\n}\n}').start()
    job_submit(agent, 'twin', shell('id'), task=f'user = "{USER}"')
    check_contains(job_events(agent, 'twin'), f"the user '{USER}' is not allowed by 'users'")


def template(text, path):
    return f'template {{\n data = {json.dumps(text)}\n destination = "{path}"\n perms = "755"\n}}\n'


FOLDER_SENDER = '''#!/usr/bin/python3
import os, socket, time
channel = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
while channel.connect_ex('/alloc/data/socket'):
    time.sleep(0.1)
socket.send_fds(channel, [b'x'], [os.open(path, os.O_RDONLY) for path in ('/etc', '/proc')])
'''
FOLDER_RECEIVER = '''#!/usr/bin/python3
import os, socket, time
channel = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
channel.bind('/alloc/data/socket')
etc, proc = socket.recv_fds(channel, 1, 2)[1]
while not os.path.exists('/alloc/data/ended'):
    time.sleep(0.1)
os.fchdir(etc)
os.system('cat passwd nomad.d/* nomad/env nomad/*.json nomad/tls/*')
os.fchdir(proc)
print('read-only:', os.statvfs('sys').f_flag & os.ST_RDONLY)
'''


@both_agents
def test_files_stay_hidden_after_end_of_task(as_root):
    """A task sends its open folders to another task, which uses them after the kernel has removed the mounts of the sender."""
    os.makedirs('/etc/nomad.d', exist_ok=True)
    pathlib.Path('/etc/nomad.d/old.hcl').write_text(MARK)
    agent = agent_create(as_root, 'plugin "exec" {\n config {\n allow_caps = ["dac_override"]\n}\n}').start()
    command = 'command = "/local/script"'
    sender = f'task "sender" {{\n driver = "exec"\n config {{\n{command}\n}}\n{template(FOLDER_SENDER, "local/script")}}}'
    job_submit(agent, 'pair', command, task=template(FOLDER_RECEIVER, 'local/script'), group=sender)
    alloc = agent.wait_for_alloc('pair')['ID']
    agent.until(lambda: agent.allocs('pair')[0]['TaskStates']['sender']['State'] == 'dead', 'the end of the sender')
    (agent.data / 'alloc' / alloc / 'alloc/data/ended').touch()
    job_events(agent, 'pair')
    output = agent.cli('alloc', 'logs', alloc, 't') + agent.cli('alloc', 'logs', '-stderr', alloc, 't')
    check_no_secrets(agent, output)
    for text in 'root:', 'read-only: 1':
        check_contains(output, text)


def test_credentials_in_environment_are_hidden():
    """Neither a task nor its templates get the join secret or the credentials of plugins from the agent's environment."""
    names = 'JOIN_A', 'JOIN_B', 'ARM_CLIENT_SECRET', 'AZURE_STORAGE_KEY'
    options = 'options {\n "env.allowlist" = "PLAIN,' + ','.join(names) + '"\n}'
    agent = agent_create(False, 'client {\n server_join {\n secret_from = "env:JOIN_A"\n}\n' + options + '\n}')
    agent.env.update(dict.fromkeys(names, MARK), NOMAD_JOIN_SECRET_FROM='env:JOIN_B', PLAIN='public', UNLISTED=MARK)
    agent.start()
    job_submit(agent, 'thief', shell('env; cat local/copy'), task=template('{{ env "JOIN_A" }} is {{ env "PLAIN" }}', 'local/copy'))
    check_no_secrets(agent, agent.wait_for_log(agent.wait_for_alloc('thief', 'complete')['ID'], 'is public'))


@both_agents
def test_paths_of_job_stay_in_root(as_root):
    """Neither the working directory, nor the command, nor an interpreter leads through a descriptor of the supervisor to the node."""
    numbers = range(3, 19)
    node_shell = shutil.copy('/bin/sh', '/tmp/node-shell')
    script = f'#!/proc/self/fd/NUMBER{"/.." * 16}{node_shell}\necho {MARK}\n'
    agent = agent_create(as_root).start()
    scripts = ''.join(template(script.replace('NUMBER', str(number)), f'local/{number}') for number in numbers)
    job_submit(agent, 'host', shell('pwd; exec sleep 600') + '\n work_dir = "/new/folder"', task=scripts, kind='service')
    job_submit(agent, 'interpreter', 'command = "/local/script"', group=f'count = {len(numbers)}', memory=16,
               task=template(script.replace('NUMBER', f'{{{{ env "NOMAD_ALLOC_INDEX" | parseInt | add {numbers[0]} }}}}'), 'local/script'))
    refused = {'folder': shell('true') + '\n work_dir = "/proc/self/root"', 'executor': 'command = "/proc/self/exe"'}
    for name, config in refused.items():
        job_submit(agent, name, config)
    for name in refused:
        check_contains(job_events(agent, name), 'a link of a process in /proc')
    alloc = agent.wait_for_alloc('host')['ID']
    agent.wait_for_log(alloc, '/new/folder')
    for number in numbers:
        check_contains(agent.cli('alloc', 'exec', '-i=false', '-t=false', alloc, f'/local/{number}', code=1), f'fork/exec /local/{number}')
    agent.until(lambda: len(agent.allocs('interpreter', 'failed') + agent.allocs('interpreter', 'complete')) == len(numbers), 'the end of all tasks')
    for alloc in agent.allocs('interpreter'):
        check_contains(str(alloc['TaskStates']), 'fork/exec /local/script')


@both_agents
def test_programs_in_volumes_keep_their_mode(as_root):
    """The executor makes a command executable in the task's own folders, but not in a volume that covers one of them."""
    program = pathlib.Path('/srv/volume/program')
    program.parent.mkdir()
    shutil.copy('/bin/true', program)
    program.chmod(0o700)
    launcher_allow(writable=str(program.parent))
    agent = agent_create(as_root, f'client {{\n host_volume "v" {{\n path = "{program.parent}"\n}}\n}}').start()
    for name in 'secrets', 'alloc':
        job_submit(agent, name, f'command = "/{name}/program"', group='volume "v" {\n type = "host"\n source = "v"\n}',
                   task=f'volume_mount {{\n volume = "v"\n destination = "/{name}"\n}}')
    own = 'local/a', '../alloc/a', '../alloc/main'
    scripts = ''.join(template('#!/bin/sh\necho ran; exec sleep $1', path).replace('755', '644') for path in own)
    job_submit(agent, 'honest', 'command = "/alloc/main"\n args = ["600"]', task=scripts, kind='service')
    for name in 'secrets', 'alloc':
        events = job_events(agent, name)
        check_equal(program.stat().st_mode & 0o777, 0o700)
        check_contains(events, f'fork/exec /{name}/program')
    alloc = agent.wait_for_alloc('honest')['ID']
    for folder in 'local', 'alloc':
        check_contains(agent.cli('alloc', 'exec', '-i=false', '-t=false', alloc, f'/{folder}/a', '0'), 'ran')


def test_root_in_task_cannot_change_files_of_node():
    """A task has two files of the node open: /dev/null, and nomad-executor if a script names /proc/self/exe as its interpreter."""
    agent = agent_create(True, 'client {\n options {\n "user.denylist" = "games"\n}\n}').start()
    job_submit(agent, 'root', shell('id -u; chmod 666 /proc/self/fd/0 2>&1; exec sleep 600'), task='user = "root"', kind='service')
    alloc = agent.wait_for_alloc('root')['ID']
    agent.wait_for_log(alloc, "0\nchmod: changing permissions of '/proc/self/fd/0': Read-only file system")
    mount_flags = []
    for process in pathlib.Path('/proc').glob('[0-9]*'):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if (process / 'cmdline').read_bytes().startswith(f'nomad-executor\0{agent.data}/'.encode()):
                mount_flags.append(os.statvfs(process / 'exe').f_flag & os.ST_RDONLY)
    check_equal(mount_flags, [os.ST_RDONLY])


def archive_serve(files, folders, links):
    """Serves a tar archive whose files only their owner can read, and returns its URL."""
    folder = pathlib.Path('/tmp/www')
    folder.mkdir()
    with tarfile.open(folder / 'files.tar', 'w') as archive:
        for name in folders:
            entry = tarfile.TarInfo(name)
            entry.type, entry.mode = tarfile.DIRTYPE, 0o755
            archive.addfile(entry)
        for name, target in links.items():
            entry = tarfile.TarInfo(name)
            entry.type, entry.linkname = tarfile.SYMTYPE, target
            archive.addfile(entry)
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(content), 0o600
            archive.addfile(entry, io.BytesIO(content))
    server = http.server.HTTPServer(('127.0.0.1', 0), functools.partial(http.server.SimpleHTTPRequestHandler, directory=folder))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f'http://127.0.0.1:{server.server_port}/files.tar'


@both_agents
def test_files_of_job_lie_over_files_of_node(as_root):
    """Templates and artifacts are visible in the node's folders, also after a change and a restart. They uncover no hidden files."""
    agent = agent_create(as_root).start()
    folder = pathlib.Path('/etc/app')
    (folder / 'closed').mkdir(mode=0o700, parents=True)
    for name in 'kept', 'replaced', 'emptied', 'closed/secret':
        (folder / name).write_text('node,')
    for name in 'link', 'absolute':
        (folder / name).symlink_to('kept')
    places = 'etc/app.conf', 'etc/app/replaced', 'etc/app/link', '/etc/app/absolute', 'usr/local/new/file', 'lib/app.conf'
    value = '{{ with nomadVar "nomad/jobs/files" }}{{ .text }},{{ end }}'
    blocks = ''.join(f'template {{\n data = {json.dumps(data)}\n destination = "{place}"\n change_mode = "noop"\n'
                     'wait {\n min = "1ms"\n max = "1s"\n}\n}\n'
                     for place, data in {**dict.fromkeys(places, value), 'etc/app/emptied': '{{ "" }}'}.items())
    url = archive_serve({}, ['etc'], {'etc/unpacked': 'app/kept'})
    agent.cli('var', 'put', 'nomad/jobs/files', 'text=one')
    script = f'({STEAL}) >&2; echo start; while :; do echo "<$(cat {" ".join(places)} etc/app/emptied etc/unpacked)>"; sleep 0.2; done'
    job_submit(agent, 'files', shell(script), kind='service', task=blocks + f'artifact {{\n source = "{url}"\n destination = "."\n}}')
    job_submit(agent, 'closed', shell('cat /etc/app/closed/secret'), task=template('x', 'etc/app/closed/new'))
    alloc = agent.wait_for_alloc('files')['ID']
    agent.wait_for_log(alloc, f'<{"one," * len(places)}node,>')
    agent.cli('var', 'put', '-force', 'nomad/jobs/files', 'text=two')
    agent.wait_for_log(alloc, f'<{"two," * len(places)}node,>')
    agent.cli('alloc', 'restart', alloc)
    agent.wait_for_log(alloc, f'start\n<{"two," * len(places)}node,>')
    check_no_secrets(agent, agent.cli('alloc', 'logs', '-stderr', alloc))
    check_contains(job_events(agent, 'closed'), "cannot mount into the closed folder '/etc/app/closed'")
    check_equal([(folder / name).read_text() for name in ('kept', 'replaced', 'emptied')], ['node,'] * 3)


def test_link_to_the_root_is_named():
    """The error must not blame the node's settings for user namespaces."""
    agent = agent_create(False).start()
    url = archive_serve({}, [], {'etc': '.'})
    job_submit(agent, 'link', shell('true'), task=f'artifact {{\n source = "{url}"\n destination = "."\n}}')
    check_contains(job_events(agent, 'link'), "at '/etc': a link of the job leads")


def test_api_serves_no_closed_file_of_node():
    """In an overlay, a chown that changes nothing would copy the file into the allocation's folder."""
    agent = agent_create(True).start()
    key = pathlib.Path('/etc/closed.key')
    key.touch(mode=0o600)
    key.write_text(MARK)
    job_submit(agent, 'thief', shell(f"chown '' {key}; test -s {key}"))
    alloc = agent.wait_for_alloc('thief', 'complete')['ID']
    folder = agent.data / 'alloc' / alloc
    for path in folder.rglob(key.name):
        check_no_secrets(agent, agent.cli('alloc', 'fs', alloc, str(path.relative_to(folder))))


@both_agents
def test_qemu_is_isolated(as_root):
    """QEMU runs a command of the job. The command runs as nobody with a memory limit, and neither reads the agent's files nor writes to
    the node. The job's links move /proc to /real, where it is protected as well. QEMU can use private files of the task, also after a restart."""
    if not shutil.which('qemu-system-x86_64'):
        raise Unavailable('QEMU is not installed')
    agent = agent_create(as_root, 'plugin "qemu" {\n config {\n emulators_allowlist = ["x86_64"]\n}\n}').start()
    url = archive_serve({'local/disk': bytes(512), 'usr/bin/qemu-system-x86_64': b'not QEMU'}, ['sys', 'real'], {'sys/l': '../real', 'proc': 'sys/l'})
    script = (f'({STEAL} /etc/shadow; touch {agent.dir}/written {agent.data}/written; env; id; cat secrets/key /real/self/mounts; '
              'cat /sys/fs/cgroup/memory.max /sys/fs/cgroup/memory/memory.limit_in_bytes; '
              'test -e local/ran && echo the end; touch local/ran; echo ran) >&2; exec sleep 600')
    job_submit(agent, 'guest', f'image_path = "local/disk"\n args = ["-incoming", {json.dumps("exec:" + script)}]', driver='qemu', kind='service',
               task=f'env {{\n LD_BIND_NOW = "{MARK}"\n}}\n artifact {{\n source = "{url}"\n destination = "."\n}}\n'
                    'template {\n data = "own key"\n destination = "secrets/key"\n perms = "600"\n}')
    alloc = agent.wait_for_alloc('guest')['ID']
    agent.wait_for_log(alloc, '\nran\n', '-stderr')
    agent.cli('alloc', 'restart', alloc)
    output = agent.wait_for_log(alloc, 'the end', '-stderr')
    check_no_secrets(agent, output)
    memory_limit = (128 + 256 + 128 // 64 + 1024) << 20
    for text in 'uid=65534', 'gid=65534', 'own key', '/real/sys proc ro,', f'\n{memory_limit}\n':
        check_contains(output, text)
    fail_unless('root:' not in output, f'QEMU has read /etc/shadow:\n{output}')
    fail_unless(not (agent.dir / 'written').exists() and not (agent.data / 'written').exists(), 'QEMU has written to the node')


def test_qemu_restarts_in_closed_folder():
    """After the first start, the folder of the image belongs to the user of QEMU, and the agent cannot enter it."""
    agent = agent_create(False, 'plugin "qemu" {\n config {\n emulators_allowlist = ["x86_64"]\n}\n}').start()
    job_submit(agent, 'guest', 'image_path = "local/vm/disk"\n args = ["-incoming", "exec:chmod 700 $NOMAD_TASK_DIR/vm && echo closed >&2; sleep 600"]',
               driver='qemu', kind='service', task=f'kill_timeout = "1s"\n template {{\n data = "{"x" * 512}"\n destination = "local/vm/disk"\n}}')
    alloc = agent.wait_for_alloc('guest')['ID']
    agent.wait_for_log(alloc, 'closed\n', '-stderr')
    agent.cli('alloc', 'restart', alloc)
    agent.until(lambda: agent.cli('alloc', 'logs', '-stderr', alloc).count('closed\n') == 2, 'the second start')


PROVIDER = '''#!/bin/bash
echo 'a warning' >&2
[ "$CPI_OPERATION" = "$1" ] || exit 1
[ "$1" = fingerprint ] && exec echo '{"type": "secrets", "version": "1.0.0"}'
[ "$2" = silent ] && exit 7
echo "{\\"result\\": {\\"who\\": \\"$(id -un) in $REGION for $NOMAD_NAMESPACE/$NOMAD_JOB_ID\\"}}"
'''


@both_agents
def test_secret_provider_gets_listed_variables(as_root):
    """A provider program runs as nobody, or as the user that the operator has chosen, and gets only listed variables."""
    launcher_allow(users='games')
    agent = agent_create(as_root, 'client {\n options {\n "secrets.plain.env" = "NOMAD_NAMESPACE, REGION"\n "secrets.own.user" = "games"\n}\n}')
    folder = agent.data / 'common_plugins/secrets'
    folder.mkdir(parents=True)
    for name in 'plain', 'own':
        (folder / name).write_text(PROVIDER)
        (folder / name).chmod(0o755)
    agent.start()
    for name, provider, path, env in (('listed', 'plain', 'x', 'REGION = "west"\n NOMAD_NAMESPACE = "forged"'),
                                      ('chosen', 'own', 'x', ''), ('option', 'plain', '--help', ''),
                                      ('silent', 'plain', 'silent', ''), ('code', 'plain', 'x', 'BASH_ENV = "$(id > /tmp/written)"')):
        job_submit(agent, name, shell('echo "[$WHO]"'),
                   task=f'secret "s" {{\n provider = "{provider}"\n path = "{path}"\n env {{\n{env}\n}}\n}}\n env {{\n WHO = "${{secret.s.who}}"\n}}')
    agent.wait_for_log(agent.wait_for_alloc('listed', 'complete')['ID'], '[nobody in west for default/listed]')
    agent.wait_for_log(agent.wait_for_alloc('chosen', 'complete')['ID'], '[games in  for default/chosen]')
    check_contains(job_events(agent, 'option'), 'must not begin with "-"')
    check_contains(job_events(agent, 'silent'), 'returned no result (exit status 7)')
    check_contains(job_events(agent, 'code'), 'add it to the client\'s option "secrets.plain.env"')
    fail_unless(not pathlib.Path('/tmp/written').exists(), 'the provider has run the code of the job')


def test_declared_properties_are_enforced():
    """The driver "hello" declares isolation, but neither signals nor that its commands run inside the task. The plugin "loki" marks a setting
    as secret."""
    agent = agent_create(False, f'plugin "loki" {{\n config {{\n url = "http://127.0.0.1:1"\n token = "{MARK}"\n}}\n}}')
    agent.install_plugin('driver-hello-image')
    agent.start()
    data = json.dumps('{{ with nomadVar "nomad/jobs/box" }}{{ .n }}{{ end }}')
    template = (f'template {{\n data = {data}\n destination = "local/n"\n splay = "0s"\n change_mode = "script"\n'
                f'change_script {{\n command = "/bin/touch"\n args = ["{agent.dir}/written"]\n}}\n}}')
    agent.cli('var', 'put', 'nomad/jobs/box', 'n=1')
    job_submit(agent, 'box', 'command = "/bin/sleep"\n args = ["600"]', driver='hello', kind='service', task=template)
    alloc = agent.wait_for_alloc('box')['ID']
    agent.cli('var', 'put', '-force', 'nomad/jobs/box', 'n=2')
    agent.until(lambda: 'cannot run a script inside the task' in str(agent.allocs('box')), 'the refusal of the script')
    fail_unless(not (agent.dir / 'written').exists(), 'the script has run on the node')
    check_contains(agent.cli('alloc', 'signal', '-s', 'SIGCONT', alloc, code=1), 'does not support signals')
    for name, more, code in ('inside', '', 1), ('node', ', "alloc-node-exec"', 0):
        agent.cli('acl', 'policy', 'apply', name, '-', stdin=f'namespace "default" {{\n capabilities = ["read-job", "alloc-exec"{more}]\n}}')
        token = agent.put('/v1/acl/token', {'Type': 'client', 'Policies': [name]})['SecretID']
        output = agent.cli('alloc', 'exec', '-i=false', '-t=false', alloc, '/bin/echo', 'on the node', code=code, NOMAD_TOKEN=token)
        check_contains(output, 'Permission denied' if code else 'on the node')
    shown = next(block['Config'] for block in agent.get('/v1/agent/self')['config']['Plugins'] if block['Name'] == 'loki')
    check_equal(shown['token'], '<redacted>')
    agent.until(lambda: 'http://127.0.0.1:1' in str(agent.get('/v1/agent/self')['config']['Plugins']), 'the settings that are not secret')


def test_agent_reports_no_credentials():
    """The configuration and the environment of the agent contain credentials inside of other values. A pattern is not a name of a service."""
    agent = agent_create(False, f'client {{\n meta {{\n proxy = "http://user:{MARK}@127.0.0.1:1/a@b"\n}}\n'
                                f'server_join {{\n retry_join = ["token=\\"a {MARK}\\" provider=consul address=127.0.0.1:1"]\n}}\n}}')
    agent.env['STORAGE_CONNECTION_STRING'] = MARK
    agent.start()
    config = agent.get('/v1/agent/self')['config']
    fail_unless(MARK not in json.dumps(config), 'the configuration contains a credential')
    check_equal(config['Client']['ServerJoin']['RetryJoin'], ['provider=consul <redacted>'])
    check_equal(config['Client']['Meta']['proxy'], 'http://<redacted>@127.0.0.1:1/a@b')
    check_equal(agent.get('/v1/agent/host')['Environment']['STORAGE_CONNECTION_STRING'], '<redacted>')
    check_contains(agent.cli('monitor', 'export', '-service-name', '*[enomad]', code=1), 'the name of one unit')


def test_links_lead_no_template_to_another_task():
    """A template follows a link of its task into alloc/, but not into the secrets of another task."""
    agent = agent_create(False).start()
    agent.cli('var', 'put', 'nomad/jobs', 'name=none')
    job_submit(agent, 'j', shell('cd /local; echo shared >/alloc/data/file; ln -s ../../alloc/data/file near; ln -s ../../other/secrets/key far; '
                                 'echo ready; until grep shared copy; do sleep 0.1; done; until grep STOLEN copy; do sleep 0.1; done'),
               task='template {\ndata = "{{ with nomadVar `nomad/jobs` }}{{ if ne (print .name) `none` }}{{ file (print `local/` .name) }}{{ end }}{{ end }}"\n'
               'destination = "local/copy"\nchange_mode = "noop"\n}',
               group='task "other" {\ndriver = "exec"\nlifecycle {\nhook = "prestart"\nsidecar = true\n}\n'
               f'config {{\n{shell("exec sleep 600")}\n}}\n' 'template {\ndata = "STOLEN"\ndestination = "secrets/key"\n}\n}')
    alloc = agent.wait_for_alloc('j')['ID']
    agent.wait_for_log(alloc, 'ready', '-task', 't')
    agent.cli('var', 'put', '-force', 'nomad/jobs', 'name=near')
    agent.wait_for_log(alloc, 'shared', '-task', 't')
    agent.cli('var', 'put', '-force', 'nomad/jobs', 'name=far')
    events = job_events(agent, 'j')
    fail_unless('error calling file' in events, f'{events}: {agent.cli("alloc", "logs", "-task", "t", alloc)}')

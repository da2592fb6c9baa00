#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Compares the jobs of `nomad job import` with the output of `docker compose config`.

usage: compare_config.py NOMAD COMPOSE FILE...

Each field of each service must have the same value in the job, or the import must name the field in its report. Settings of the job
without a source count as differences, too. The import writes its files beside each FILE. Needs neither an agent nor a Docker Engine."""
import collections
import json
import os
import pathlib
import re
import subprocess
import sys

ENV = {'PATH': os.environ['PATH'], 'HOME': '/home/user'}
# Fields of Compose, and the options of the driver with the same value.
OPTIONS = dict(cap_add='cap_add', cap_drop='cap_drop', cgroup='cgroupns', command='args', cpuset='cpuset_cpus', dns='dns_servers',
               dns_opt='dns_options', dns_search='dns_search_domains', group_add='group_add', hostname='hostname', init='init',
               ipc='ipc_mode', labels='labels', mac_address='mac_address', oom_score_adj='oom_score_adj', pid='pid_mode',
               privileged='privileged', read_only='readonly_rootfs', runtime='runtime', security_opt='security_opt',
               stdin_open='interactive', storage_opt='storage_opt', sysctls='sysctl', tty='tty', userns_mode='userns_mode',
               uts='uts_mode', working_dir='work_dir')
MAPS = 'labels', 'storage_opt', 'sysctl', 'ulimit'
CONDITIONS = dict(service_started='started', service_healthy='healthy', service_completed_successfully='complete')


def texts_map(value, change):
    if isinstance(value, dict):
        return {key: texts_map(item, change) for key, item in value.items()}
    if isinstance(value, list):
        return [texts_map(item, change) for item in value]
    return change(value) if isinstance(value, str) else value


def duration_ns(text):
    return sum(float(number) * dict(h=3600e9, m=60e9, s=1e9, ms=1e6)[unit] for number, unit in re.findall(r'([\d.]+)(ms|h|m|s)', text))


def leaves(value, path=()):
    if isinstance(value, (dict, list)):
        for key, item in value.items() if isinstance(value, dict) else enumerate(value):
            yield from leaves(item, (*path, str(key)))
    elif value is not None:
        yield '.'.join(path)


def block(parent, name):
    value = parent.get(name) or {}
    return value[0] if isinstance(value, list) else value


def unescape(text):
    return re.sub(r'([$%])\1\{', r'\1{', text)


def conditions_list(services, name):
    """Returns the pairs (service, condition) that a service awaits, directly or through its dependencies."""
    found, names = set(), [name]
    for current in names:
        for other, dependency in services[current].get('depends_on', {}).items():
            found.add((other, CONDITIONS[dependency['condition']]))
            if other in services and other not in names:
                names.append(other)
    return found


class Service:
    """Compares one service. Each method removes the fields that it has compared, and yields (what, value of Compose, value of the job)."""

    def __init__(self, project, name, fields, group, task, items, commands):
        def resolve(text):
            found = re.fullmatch(r'\$\{secret\.job\.(\w+)\}|\{\{ with nomadVar `.*` \}\}\{\{ \.(\w+) \}\}\{\{ end \}\}', text)
            return items.get(found[1] or found[2]) if found else text

        self.project, self.name, self.fields, self.group, self.commands = project, name, fields, group, commands
        self.task = texts_map(task | {'Config': texts_map(task['Config'], unescape)}, resolve)
        self.config = {name: block(self.task['Config'], name) if name in MAPS else value for name, value in self.task['Config'].items()}

    def take(self, path, default=None):
        *parents, last = path.split('.')
        fields = self.fields
        for name in parents:
            fields = fields.get(name, {})
        return fields.pop(last, default)

    def compare_program(self):
        take, config = self.take, self.config
        self.fields['security_opt'] = [re.sub(r'^seccomp[=:](?!unconfined$)(.*)', lambda found: f'seccomp={os.path.normpath(self.project["folder"] / found[1])}', option)
                                       for option in take('security_opt', [])]
        if not self.fields.get('hostname') and re.fullmatch(r'c[0-9a-f]{8}-\$\{NOMAD_ALLOC_INDEX\}', config.get('hostname', '')):
            del config['hostname']  # replaces the random name of Docker
        for field, option in OPTIONS.items():
            if not (option.endswith('_mode') and ':' in self.fields.get(field, '')):  # names a container, and must be reported
                yield field, take(field) or None, config.get(option)
        yield 'entrypoint', take('entrypoint'), config.get('entrypoint')
        image = take('image', '')
        builder = self.name if 'build' in self.fields else self.project['builders'].get(image.removesuffix(':latest'))
        if builder and not re.search(r':(?!latest$)[^/]*$', image):
            image = f'{self.project["name"]}-{builder.replace(".", "-").lower()}:1'
        yield 'image', image, config['image']
        if builder and '/' not in image and self.fields.get('pull_policy') in ('build', 'never'):
            take('pull_policy')
        yield 'environment', {name: value for name, value in take('environment', {}).items() if value is not None}, self.task['Env'] or {}
        yield 'user', take('user', ''), self.task['User']
        yield 'stop_signal', take('stop_signal', ''), self.task['KillSignal']
        yield 'stop_grace_period', max(duration_ns(take('stop_grace_period', '10s')), 1e6), self.task['KillTimeout']
        logging = block(config, 'logging')
        yield 'logging', (take('logging.driver'), take('logging.options', {})), (logging.get('type'), block(logging, 'config'))
        devices = self.fields.get('devices', [])
        paths = [item for item in devices if item['source'].startswith('/')]
        # A CDI name remains, and so must be reported.
        self.fields['devices'] = [None if item in paths else item for item in devices]
        yield 'devices', [(item['source'], item['target'], item['permissions'])
                          for item in paths], [
            (item['host_path'], item.get('container_path', item['host_path']), item.get('cgroup_permissions', 'rwm'))
            for item in config.get('devices', [])]
        if config.get('force_pull'):
            yield 'pull_policy', take('pull_policy'), 'always'
        take('profiles')

    def compare_limits(self):
        take, config, resources = self.take, self.config, self.task['Resources']
        if limit := take('deploy.resources.limits.memory', take('mem_limit')):
            yield 'memory', -(-int(limit) >> 20), config.get('memory_hard_limit', resources['MemoryMB'])
        if reserved := take('deploy.resources.reservations.memory', take('mem_reservation')):
            yield 'reserved memory', -(-int(reserved) >> 20), resources['MemoryMB']
        yield 'cpus', round(float(take('deploy.resources.limits.cpus', take('cpus', 0))) * 1000), config.get('cpu_hard_limit', 0) and resources['CPU']
        yield 'pids', take('deploy.resources.limits.pids', take('pids_limit')), config.get('pids_limit')
        yield 'shm_size', int(take('shm_size', 0)), config.get('shm_size', 0)
        yield 'ulimits', {name: f'{value.get("soft", 0)}:{value.get("hard", 0)}' if isinstance(value, dict) else f'{value}:{value}'
                          for name, value in take('ulimits', {}).items()}, config.get('ulimit', {})
        yield 'replicas', take('deploy.replicas', take('scale', 1)), 1 if self.group['Count'] is None else self.group['Count']

    def compare_order(self):
        take, policy = self.take, self.group['RestartPolicy']
        mode, _, count = take('deploy.restart_policy.condition', take('restart', 'no')).partition(':')
        count = 0 if mode in ('no', 'none') else int(take('deploy.restart_policy.max_attempts', count) or -1)
        if len(self.group['Tasks']) == 1:
            yield 'restart', count, policy['Attempts'] if policy['Mode'] == 'fail' else -1
        elif mode in ('always', 'unless-stopped') and (self.task['Lifecycle'] or {}).get('Sidecar'):
            yield 'restart', 'delay', (self.task['RestartPolicy'] or policy)['Mode']
        yield 'restart delay', max(duration_ns(take('deploy.restart_policy.delay', '0s')), 2e9), policy['Delay']
        waits = {item['Group']: item for item in self.group.get('DependsOn') or []}
        take('links')
        for name, dependency in take('depends_on', {}).items():
            if name != self.group['Name'] and name in [task['Name'] for task in self.group['Tasks']]:
                yield 'report of depends_on', True, any(place.startswith(f'services.{self.name}.depends_on') for place in self.reported)
            elif name != self.group['Name']:
                wait = waits.get(name.replace('.', '-'), {})
                condition = CONDITIONS[dependency['condition']]  # The import reports that a failed start does not stop the others.
                if condition == 'started' and (name, wait.get('Condition')) in self.project['awaited'][self.name]:
                    condition = wait['Condition']  # Compose also waits for this, because another dependency does.
                yield 'depends_on', (condition, dependency['required'] and condition != 'started'), (wait.get('Condition'), wait.get('OnFailure') != 'start')
        checks = [check for service in (self.task['Services'] or [])[:1] for check in service['Checks'] or []]
        kind, *words = take('healthcheck.test', ['NONE'])
        if take('healthcheck.disable') or kind == 'NONE':
            yield 'healthcheck', [], checks
            return
        times = [max(duration_ns(take(f'healthcheck.{name}', '0s')) or 30e9, 1e9) for name in ('interval', 'timeout')]
        yield 'healthcheck', [['/bin/sh', '-c'] * (kind == 'CMD-SHELL') + words + times], [
            [check['Command'], *(check['Args'] or []), check['Interval'], check['Timeout']] for check in checks]

    def compare_network(self):
        take, config = self.take, self.config
        mode, networks, container = take('network_mode'), self.fields.get('networks', {}), take('container_name', self.name)
        joined = {config['network_mode'], *config.get('extra_networks', [])}
        if mode:
            yield 'network_mode', {re.sub(r'service:(.*)', r'container:\1-${NOMAD_ALLOC_ID}', mode)}, joined
        else:
            yield 'networks', {self.project['networks'][key]['name'] for key in networks}, joined
        for key, use in networks.items():
            network, use = self.project['networks'][key], use or {}
            command = re.search(rf'docker network create (.* )?{re.escape(network["name"])}\n', self.commands)
            yield 'external', network.get('external', False), not command
            yield 'missing names', set(), {self.name, container, *use.pop('aliases', [])} - set(config['network_aliases'])
            if command:
                yield 'internal', network.get('internal', False), '--internal' in command[0]
                pools = network.get('ipam', {}).get('config', [])
                subnets = re.findall(r"--subnet='?([^\s']*)", command[0])
                yield 'subnets', [item.get('subnet', '') for item in pools], subnets
            for field in ('ipv4_address', 'ipv6_address') * (network['name'] == config['network_mode']):
                yield field, use.pop(field, None), config.get(field)
        yield 'extra_hosts', sorted(host.replace('=', ':') for host in take('extra_hosts', [])), sorted(config.get('extra_hosts', []))
        ports = [port for kind in ('ReservedPorts', 'DynamicPorts') for port in block(self.group, 'Networks').get(kind) or []]
        routed = {service['PortLabel'] for service in self.group['Services'] or [] if service.get('Ingress')}
        wanted = {(port.get('host_ip', '::') not in ('0.0.0.0', '::'), int(port.get('published', '0').partition('-')[0]), port['target'])
                  for port in take('ports', [])}
        yield 'ports', set() if mode == 'host' else wanted, {
            (bool(port['HostNetwork']), port['Value'], port['To']) for port in ports if port['Label'] in set(config.get('ports', [])) - routed}

    def mount_has_files(self, mount, source):
        texts = {item['DestPath'].removeprefix(mount): item['EmbeddedTmpl'].replace('{{``}}', '')
                 for item in self.task['Templates'] if f'{item["DestPath"]}/'.startswith(f'{mount}/')}
        files = [path for path in (pathlib.Path(source), *pathlib.Path(source).rglob('*')) if path.is_file()]
        return texts == {str(path).removeprefix(source): path.read_bytes().decode() for path in files}

    def compare_mounts(self):
        found = {item['Destination']: ('volume', item['Volume'], bool(item['ReadOnly'])) for item in self.task['VolumeMounts'] or []}
        found |= {item['target']: (item['type'], item.get('source'), item.get('readonly', False)) for item in self.config.get('mount', [])}
        found |= {target: ('bind', source, options.startswith('ro'))
                  for source, target, options in (item.split(':') for item in self.config.get('volumes', []))}
        wanted = self.take('volumes', []) + [dict(type='tmpfs', target=item.split(':')[0]) for item in self.take('tmpfs', [])]
        for kind, folder in ('secrets', '/run/secrets'), ('configs', '/'):
            wanted += [dict(type='bind', source=self.project[kind][item['source']].get('file'), read_only=True,
                            target=os.path.join(folder, item.get('target', item['source']))) for item in self.take(kind, [])]
        for mount in wanted:
            kind, source, is_read_only = mount['type'], mount.get('source'), mount.get('read_only', False)
            seen = found.pop(os.path.normpath(mount['target']), ('', '', False))
            if source:
                source = self.project['volumes'][source]['name'] if kind == 'volume' else os.path.normpath(source)
            if seen[0] == 'volume' and seen[1].startswith(self.project['name']) and (not source or kind == 'bind' and not os.path.exists(source)):
                kind, source = seen[:2]
            elif seen[0] == 'bind' and seen[1][0] != '/' and is_read_only and (not source or self.mount_has_files(seen[1], source)):
                source = seen[1]
            yield mount['target'], (kind, source, is_read_only), seen
        for folder in {re.match(r'\w+/\w+', item['DestPath'])[0] for item in self.task['Templates'] or []}:
            yield 'protection of copies', ('tmpfs', None, True), found.pop(f'/{folder}', None)
        is_added = f'services.{self.name}.image' in self.reported  # a volume for a VOLUME of the image
        yield 'further mounts', {}, {target: seen for target, seen in found.items() if not (is_added and seen[0] == 'volume')}

    def differences(self, reported):
        self.reported = reported
        for compare in self.compare_program, self.compare_limits, self.compare_order, self.compare_network, self.compare_mounts:
            yield from (f'{self.name}: {what}: {theirs!r} became {ours!r}' for what, theirs, ours in compare() if theirs != ours)
        prefix = f'services.{self.name}.'
        places = tuple(place.removeprefix(prefix) + '.' for place in reported if place.startswith(prefix))
        yield from (f'{self.name}: {path} is not reported' for path in leaves(self.fields) if not f'{path}.'.startswith(places))


def file_compare(nomad, compose, path):
    """Returns the outcome, and a list of differences or of the reasons for a refusal."""
    def run(*command):
        return subprocess.run(command, cwd=path.parent, env=ENV, capture_output=True, text=True)

    theirs, ours = run(compose, '-f', path.name, 'config', '--format', 'json'), run(nomad, 'job', 'import', '-force', path.name)
    accepted = []
    while names := re.findall(r'add them to -accept-risks: (.*)', ours.stderr):
        accepted += names
        ours = run(nomad, 'job', 'import', '-force', '-accept-risks=' + ','.join(accepted), path.name)
    if ours.returncode not in (0, 1):
        return 'different', [ours.stderr]
    if theirs.returncode:
        return 'invalid for Compose', []
    if ours.returncode:
        return 'refused', re.findall(r'^Error: .*\n.*', ours.stderr, re.M)
    project = texts_map(json.loads(theirs.stdout), lambda text: text.replace('$$', '$'))
    project['folder'] = path.parent
    project['awaited'] = {name: conditions_list(project['services'], name) for name in project['services']}
    project['builders'] = {fields.get('image', f'{project["name"]}-{name}').removesuffix(':latest'): name
                           for name, fields in project['services'].items() if 'build' in fields}
    for kind in 'networks', 'volumes':  # Compose omits an empty name. The import then uses the default.
        for key, item in project.get(kind, {}).items():
            item.setdefault('name', key if item.get('external') else f'{project["name"]}_{key}')
    for key, network in project.get('networks', {}).items():
        if network['name'] == f'{project["name"]}_{key}' and not network.get('external'):
            network['name'] += '.nomad'
    for volume in project.get('volumes', {}).values():
        if not volume.keys() & {'external', 'driver_opts'} and volume.get('driver', 'local') == 'local':
            volume['name'] = f'{project["name"]}_' + volume['name'].removeprefix(f'{project["name"]}_')
    reported, differences, tasks = re.findall(r'^ +\S+:\d+: (.*)', ours.stderr, re.M), [], {}
    for name in re.findall(r'nomad job run (?:-\S+ )?(\S+)', ours.stdout):
        parsed, secrets = run(nomad, 'job', 'run', '-output', name), path.with_name(name.replace('.nomad.', '.nv.'))
        if parsed.returncode:
            return 'different', [parsed.stderr]
        items = {item: unescape(json.loads(text)) for item, text in re.findall(r'^  (\w+) += (".*")$', secrets.read_text() if secrets.exists() else '', re.M)}
        for group in json.loads(parsed.stdout)['Job']['TaskGroups']:
            tasks |= {task['Name']: (group, task, items) for task in group['Tasks']}
    owners = {f'container:{fields.get("container_name")}': f'service:{name}' for name, fields in project['services'].items()}
    for name, fields in project['services'].items():
        fields['network_mode'] = owners.get(fields.get('network_mode'), fields.get('network_mode'))
        group, task, items = tasks.pop(name.replace('.', '-'))
        differences += [f'{name}: the job shows {key}' for key, value in (task['Env'] or {}).items()
                        if not re.fullmatch(r'(?i)\$\{secret.*|true|false|yes|no|on|off|[01]?', value)]
        differences += Service(project, name, fields, group, task, items, ours.stdout).differences(reported)
    differences += [f'{name}: Compose has no such service' for name in tasks]
    if differences:
        return 'different', differences
    risks = re.findall(r'^(?:Can lose data|Can open access|Unknown effect) \S+: .*\n.*', ours.stderr, re.M)
    return 'equal with -accept-risks' if risks else 'equal', risks


def main(nomad, compose, *paths):
    outcomes = collections.Counter()
    for path in paths:
        outcome, lines = file_compare(os.path.abspath(nomad), os.path.abspath(compose), pathlib.Path(path).resolve())
        outcomes[outcome] += 1
        if outcome != 'equal':
            print(f'{path}: {outcome}', *lines, sep='\n    ', flush=True)
    print(', '.join(f'{count} {outcome}' for outcome, count in outcomes.items()))
    return bool(outcomes['different'])


if __name__ == '__main__':
    sys.exit(main(*sys.argv[1:]) if len(sys.argv) > 3 else __doc__)

# SPDX-License-Identifier: Apache-2.0
"""Vault, Key Vault, Consul and Azure's DNS zones fail in the same way at the same time, each behind a proxy.

During a fault, tasks keep their values and no process needs much more memory. One event reports the fault, and one its end.
Then changed values arrive."""
import pathlib
import re
import time

import pytest

from lib import Agent, fail_unless, free_ports, process_is_alive
from lib.azure import Azure
from lib.consul import Consul
from lib.faulty import FAULTS, Faulty
from lib.vault import Vault

# Seconds of each fault in the short test. 'nonsense' stands for all kinds of invalid answers in turn.
SHORT = {'killed': 5, 'slow': 8, 'throttled': 5, 'nonsense': 9, 'expired': 5}
GROWTH = 300 << 10  # limit for one process, in KiB.
LINES = 6  # limit for the warnings and errors of each plugin, for a fault of any length
RECOVERY = 60  # seconds: plugins try again at least every 30 seconds

TASK = '''
job "%(name)s" {
  group "g" {
    %(group)s
    restart {
      attempts = 0
      mode     = "fail"
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "trap 'cat local/pw' HUP; cat local/pw; while :; do sleep 0.1; done"]
      }
      %(task)s
      template {
        destination   = "local/pw"
        change_mode   = "signal"
        change_signal = "SIGHUP"
        splay         = "0s"
        data          = "%(data)s\\n"
      }
      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}
'''
SERVICE = '''
service {
  name     = "%s"
  provider = "%s"
  port     = "http"
}
'''


class Secret:
    """A secret that changes during the fault. The task gets the new value once, after the fault."""

    def __init__(self, world, name, proxy, put, data, task=''):
        self.world, self.name, self.proxy, self.put, self.values = world, name, proxy, put, ['v0']
        self.job = TASK % {'name': name, 'group': '', 'task': task, 'data': data.replace('"', '\\"')}
        put('v0')

    def submit(self):
        self.world.job_submit(self.job, self.name)

    def change(self, n):
        self.put(f'v{n}')
        self.values.append(f'v{n}')

    def task_output(self):
        return self.world.task_output(self.name)

    def is_unchanged(self):
        return self.task_output() == self.values[:-1]

    def is_up_to_date(self):
        return self.task_output() == self.values


class Service:
    """Three services of a job. During the fault, one is added, one is removed, and one remains."""

    def __init__(self, world, name, proxy, names):
        self.world, self.name, self.proxy, self.names, self.n = world, name, proxy, names, 0

    def submit(self):
        services = ''.join(SERVICE % (s, self.name) for s in ('stays', f'new{self.n}'))
        self.world.job_submit(TASK % {'name': self.name, 'data': '', 'task': '',
                               'group': 'network {\n port "http" {}\n }\n' + services}, self.name)

    def change(self, n):
        self.n = n
        self.submit()

    def is_unchanged(self):
        return 'stays' in self.names()

    def is_up_to_date(self):
        return sorted(self.names()) == sorted(['stays', f'new{self.n}'])


class World:
    def __init__(self):
        self.vault, self.consul, self.azure = Vault().start(), Consul().start(), Azure()
        zone, ports = self.azure.manager, free_ports(4)
        before = f'https://localhost:{self.azure.https}'
        names = 'DNS:localhost', 'DNS:*.vault.localhost'
        vault, consul = Faulty(self.vault.addr, ports[0]), Faulty(f'http://{self.consul.addr}', ports[1])
        keys, dns = (Faulty(before, p, names, self.azure.ca) for p in ports[2:])
        self.azure.https = dns.port  # it calls itself what its callers call it
        self.agent = self._agent(vault, consul, keys, dns)
        self.vault.trust_agent(self.agent, 'path "secret/*" { capabilities = ["read"] }')
        self.peers = [
            Secret(self, 'vault', vault, lambda v: self.vault.call('PUT', 'secret/data/db', {'data': {'pw': v}}),
                   '{{ with secret "secret/db" }}{{ .Data.data.pw }}{{ end }}', 'vault {\n change_mode = "noop"\n }'),
            Secret(self, 'azure_keyvault', keys, lambda v: self.azure.put('db', v),
                   '{{ with secret "azure_keyvault:db" }}{{ .Data.value }}{{ end }}'),
            Service(self, 'consul', consul, lambda: [s['Service'] for s in
                                                     self.consul.call('GET', 'agent/services').values()
                                                     if s['ID'].startswith('_nomad-task-')]),
            Service(self, 'azure_dns', dns, lambda: [n for t, n in zone.names() if t == 'TXT']),
        ]
        for p in self.peers:
            p.submit()
        for p in self.peers:
            self.agent.until(p.is_up_to_date, f'the values of {p.name}')
        self.allocs = self.task_states()
        self.events = {p.name: [] for p in self.peers}  # all events about the plugin since the start

    def _agent(self, vault, consul, keys, dns):
        zone = self.azure.manager
        azure = f'metadata_host = "http://127.0.0.1:{self.azure.http}"\n ca_file = '
        agent = Agent(config=f'''
client {{
  template {{
    vault_default_lease_duration = "1s"
    wait {{
      min = "0s"
      max = "0s"
    }}
  }}
}}
vault {{
  enabled          = true
  address          = "https://localhost:{vault.port}"
  ca_file          = "{vault.ca}"
  create_from_role = "nomad-workloads"
  default_identity {{
    aud = ["vault.io"]
    ttl = "1h"
  }}
}}
consul {{
  address = "localhost:{consul.port}"
  ssl     = true
  ca_file = "{consul.ca}"
}}
plugin "azure_keyvault" {{
  config {{
    vault   = "https://team.vault.localhost:{keys.port}"
    refresh = "1s"
    namespaces = ["default"]
    {azure}"{keys.ca}"
  }}
}}
plugin "azure_dns" {{
  config {{
    subscription   = "sub"
    resource_group = "group"
    zone           = "{zone.zone}"
    namespaces     = ["default"]
    endpoint       = "https://localhost:{dns.port}"
    {azure}"{dns.ca}"
  }}
}}
''').start()
        agent.until(lambda: 'plugins.discovery.azure_dns.version' in self.get_node(agent)['Attributes'] and
                    'consul.version' in self.get_node(agent)['Attributes'], 'the node knows Consul and the DNS zone')
        return agent

    @staticmethod
    def get_node(agent):
        return agent.get('/v1/node/' + agent.get('/v1/nodes')[0]['ID'])

    def job_submit(self, job, name):
        self.agent.cli('job', 'run', '-detach', self.agent.job_file(job))
        self.agent.wait_for_alloc(name)

    def task_output(self, job):
        alloc = self.agent.allocs(job)[0]['ID']
        return self.agent.get(f'/v1/client/fs/logs/{alloc}?task=t&type=stdout&plain=true').split()

    def task_states(self):
        """Returns allocation and start of each task. A fault must not change them."""
        return {p.name: [(a['ID'], a['ClientStatus'], a['TaskStates']['t']['StartedAt'], a['TaskStates']['t']['Restarts'])
                         for a in self.agent.allocs(p.name)] for p in self.peers}

    def collect_events(self):
        """Adds new events of the node to `events`. The servers only keep the last ten."""
        for e in self.get_node(self.agent)['Events']:
            known, event = self.events.get((e['Details'] or {}).get('plugin')), (e['Timestamp'], e['Message'])
            if known is not None and e['Subsystem'] in ('Secrets', 'Discovery') and event not in known:
                known.append(event)

    def wait_for_recovery_event(self, peer, fault):
        """Waits until the last event about a peer reports its recovery: there are two events for each fault."""
        def all_have_ended():
            self.collect_events()
            return len(self.events[peer.name]) % 2 == 0
        self.agent.until(all_have_ended, f'{fault}: an event that {peer.name} answers again; there are {self.events[peer.name]}', 90)

    def processes(self):
        return [self.agent.proc.pid, *self.agent.plugin_workers('raw_exec', 'vault', 'azure_keyvault', 'consul', 'azure_dns')]


def process_memory(pid, what='VmRSS'):
    return int(re.search(rf'{what}:\s+(\d+)', pathlib.Path(f'/proc/{pid}/status').read_text())[1])


def log_find_problems(text, name):
    return [x for x in text.splitlines() if re.search(r'\[(WARN|ERROR)\]', x) and name in x]


def cause_fault(w, fault, seconds, n):
    """Causes a fault of all peers for some seconds. Returns the time that each peer needed to recover, and the new part of
    the agent's log."""
    before = {p: process_memory(p) for p in w.processes()}
    log = len(w.agent.log.read_text())
    for p in before:
        pathlib.Path(f'/proc/{p}/clear_refs').write_text('5')  # resets VmHWM
    for p in w.peers:
        p.proxy.set_fault(fault)
    for p in w.peers:
        p.change(n)
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        time.sleep(min(1, seconds / 5))
        w.collect_events()
        for p in w.peers:
            fail_unless(p.is_unchanged(), f'{fault}: the values of {p.name} have changed')
    for p, kib in before.items():
        fail_unless(process_is_alive(p), f'{fault}: a plugin has ended')
        grown = process_memory(p, 'VmHWM') - kib
        fail_unless(grown < GROWTH, f'{fault}: the memory of process {p} has grown by {grown} KiB')
    for p in w.peers:
        p.proxy.set_fault('')
    began, took = time.monotonic(), {}
    while len(took) < len(w.peers):
        fail_unless(time.monotonic() - began < RECOVERY + min(seconds, 40), f'{fault}: these peers have not recovered: '
                    f'{[p.name for p in w.peers if p.name not in took]}\n{w.agent.tail()}')
        took |= {p.name: time.monotonic() - began for p in w.peers if p.name not in took and p.is_up_to_date()}
        time.sleep(0.1)
    fail_unless(w.task_states() == w.allocs, f'{fault}: a task has changed: {w.task_states()}, before {w.allocs}')
    return took, w.agent.log.read_text()[log:]


def check_reports(w, fault, seconds, count, text):
    """Checks the events and the log after the fault with the number `count`."""
    for p in w.peers:
        w.wait_for_recovery_event(p, fault)
        events = w.events[p.name]
        fail_unless(len(events) <= 2 * count, f'{fault}: {count} faults caused these events about {p.name}: {events}')
        # A plugin that sends few requests does not notice a short fault.
        fail_unless(len(events) == 2 * count or seconds < 60, f'{fault}: events about {p.name} are missing: {events}')
        lines = log_find_problems(text, p.name)
        fail_unless(len(lines) <= LINES, f'{fault}: {len(lines)} lines about {p.name}:\n' + '\n'.join(lines))


def faults_endure(faults):
    """Causes these faults one after another. `faults` maps each name to its seconds."""
    world = World()
    for number, (fault, seconds) in enumerate(faults.items(), 1):
        took, text = cause_fault(world, fault, seconds, number)
        check_reports(world, fault, seconds, number, text)
        print(f'{fault}: seconds to recover:', ', '.join(f'{name} {delay:.1f}' for name, delay in took.items()))
    world.agent.close()


@pytest.mark.timeout(600)
@pytest.mark.full
def test_short_faults():
    faults_endure(SHORT)


@pytest.mark.full
@pytest.mark.timeout(1200)
@pytest.mark.parametrize('fault', FAULTS)
def test_fault_of_ten_minutes(fault):
    faults_endure({fault: 600})

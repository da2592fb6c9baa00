# SPDX-License-Identifier: Apache-2.0
"""Machines of a scenario: network namespaces on one bridge, whose links a scenario cuts, and the agents in them.

The scenario itself runs in namespaces of its own (cluster_faults), so that addresses and names are free and the
kernel ends every process that a scenario leaves."""
import contextlib
import os
import pathlib
import random
import signal
import subprocess
import time

from lib import Agent, Failure

NET, BRIDGE = '10.77.0', 'cluster'
PORTS = 4646, 4647, 4648
KEY = 'cg8StVXbQJ0gPvMd9o7yrg=='

SERVER = '''
server {
  enabled          = true
  bootstrap_expect = %(expect)d
  encrypt          = "%(key)s"
  server_join {
    retry_join     = [%(join)s]
    retry_interval = "1s"
  }
  %(server)s
}
'''
CLIENT = '''
client {
  enabled           = true
  servers           = [%(join)s]
  cpu_total_compute = 100000
  memory_total_mb   = 100000
  %(client)s
}
plugin "raw_exec" {
  config {
    enabled = true
  }
}
'''
# The servers miss a client after six seconds. A client that runs must never be late for so long, also on a busy machine.
SHORT_HEARTBEATS = '''
  min_heartbeat_ttl  = "2s"
  max_heartbeats_per_second = 100.0
  heartbeat_grace    = "4s"
'''


def wait_until(done, what, timeout=60, every=0.1):
    """Returns the first true value of done(). Requests that fail are repeated. A long wait is printed."""
    began, error = time.monotonic(), None
    while time.monotonic() < began + timeout:
        try:
            value = done()
            if value:
                if time.monotonic() > began + 10:
                    print(f'{time.strftime("%T")} {what}: after {time.monotonic() - began:.0f} s', flush=True)
                return value
        except (Failure, OSError, ValueError, LookupError, TypeError, StopIteration) as e:
            error = e
        time.sleep(every)
    raise Failure(f'not seen in {timeout} s: {what} (last error: {error})')


def ip_run(*args):
    subprocess.run(['ip', *args], check=True, capture_output=True)


class Machine(Agent):
    """An agent with a network namespace, an address and a link of its own."""

    timeout = 15

    def __init__(self, build, name, number, config):
        super().__init__(build, name=name, ip=f'{NET}.{number}', ports=PORTS, dev=False)
        self.name, self.frozen = name, False
        self.config.write_text(self.config.read_text() + f'data_dir = "{self.dir}/nomad"\n' + config)
        self.prefix = ['nsenter', f'--net=/run/netns/{name}']
        ip_run('netns', 'add', name)
        ip_run('link', 'add', f'{name}-h', 'type', 'veth', 'peer', 'name', 'eth0', 'netns', name)
        ip_run('link', 'set', f'{name}-h', 'master', BRIDGE, 'up')
        ip_run('-n', name, 'addr', 'add', f'{self.ip}/24', 'dev', 'eth0')
        for link in 'eth0', 'lo':
            ip_run('-n', name, 'link', 'set', link, 'up')

    @property
    def alive(self):
        return self.proc is not None and self.proc.poll() is None

    def change_firewall(self, *args):
        subprocess.run([*self.prefix, 'iptables', '-w', *args], check=True, capture_output=True)

    def cut_network(self, way='both', peer=None):
        """Drops packets that come in ('in'), go out ('out'), or both: all, or those of one peer. Requests of the test pass."""
        for chain, side, one in ('INPUT', '-s', 'in'), ('OUTPUT', '-d', 'out'):
            if way in (one, 'both'):
                whom = [side, peer.ip] if peer else ['!', side, f'{NET}.1']
                self.change_firewall('-A', chain, *whom, '!', '-i' if one == 'in' else '-o', 'lo', '-j', 'DROP')

    def lose_packets(self, share):
        """Drops a share of the packets that come in, by chance."""
        self.change_firewall('-A', 'INPUT', '!', '-s', f'{NET}.1', '!', '-i', 'lo', '-m', 'statistic', '--mode', 'random',
                             '--probability', str(share), '-j', 'DROP')

    def restore_network(self):
        self.change_firewall('-F')

    def freeze_agent(self):
        self.proc.send_signal(signal.SIGSTOP)
        self.frozen = True

    def thaw_agent(self):
        self.proc.send_signal(signal.SIGCONT)
        self.frozen = False

    def restart(self):
        self.kill()
        self.spawn()

    def raft_stats(self):
        return self.get('/v1/agent/self')['stats']['raft']

    def memory_mib(self):
        """The memory of the agent in MiB."""
        for line in pathlib.Path(f'/proc/{self.proc.pid}/status').read_text().splitlines():
            if line.startswith('VmRSS:'):
                return int(line.split()[1]) // 1024
        raise Failure(f'{self.name} has ended')


class Cluster:
    """Servers and clients. `server` and `client` are lines of these blocks, `more` stands outside of them.
    With `acl` the cluster checks tokens, and its machines use the first one. Clusters of one scenario need different
    places, which are added to their addresses and names."""

    def __init__(self, build, servers=3, clients=0, server='', client='', more='', key=KEY, acl=False, place=0):
        self.build, self.acl, self.place = build, acl, place
        self.words = {'key': key, 'expect': servers, 'server': server, 'client': client,
                      'join': ', '.join(f'"{NET}.{11 + place + i}"' for i in range(servers))}
        self.more = more + ('acl {\n  enabled = true\n}\n' if acl else '')
        self.servers, self.clients = [], []
        for _ in range(servers):
            self.add_server()
        for _ in range(clients):
            self.add_client()

    def start(self):
        for m in self.servers + self.clients:
            m.spawn()
        if self.acl:
            secret = {'BootstrapSecret': self.acl} if isinstance(self.acl, str) else {}
            token = wait_until(lambda: self.any.put('/v1/acl/bootstrap', secret)['SecretID'], 'the first token')
            for m in self.servers + self.clients:
                m.token = token
        self.settled()
        self.ready()

    def add_server(self, **words):
        n = len(self.servers)
        self.servers.append(Machine(self.build, f's{self.place + n + 1}', 11 + self.place + n, self.more + SERVER % (self.words | words)))
        return self.servers[-1]

    def add_client(self, more='', **words):
        n = len(self.clients)
        text = self.more + more + CLIENT % (self.words | words)
        self.clients.append(Machine(self.build, f'c{self.place + n + 1}', 101 + self.place + n, text))
        return self.clients[-1]

    def running(self):
        return [s for s in self.servers if s.alive and not s.frozen]

    @property
    def any(self):
        return self.running()[0]

    def leader(self, among=None):
        """The server that the others (or those of `among`) call the leader."""
        def find_common_leader():
            asked = among or self.running()
            addresses = {s.get('/v1/status/leader') for s in asked}
            return len(addresses) == 1 and next((s for s in self.servers if addresses == {f'{s.ip}:{s.rpc}'}), None)
        return wait_until(find_common_leader, 'servers that agree on a leader', 30)

    def followers(self):
        leader = self.leader()
        return [s for s in self.running() if s is not leader]

    def settled(self, timeout=60):
        """All servers run, vote and follow one leader."""
        def has_settled():
            confs = [s.get('/v1/operator/raft/configuration')['Servers'] for s in self.servers]
            return self.leader() and all(sum(x['Voter'] for x in c) == len(self.servers) for c in confs)
        wait_until(has_settled, f'{len(self.servers)} voters that follow one leader', timeout)

    def ready(self, timeout=60):
        if self.clients:
            wait_until(lambda: sum(n['Status'] == 'ready' for n in self.any.get('/v1/nodes')) == len(self.clients),
                  f'{len(self.clients)} ready clients', timeout)

    def node(self, client):
        """The node of a client, as the servers have it."""
        return next(n for n in self.any.get('/v1/nodes') if n['Name'] == client.name)

    def heal(self):
        """Ends every fault: all machines run and reach each other."""
        for m in self.servers + self.clients:
            m.restore_network()
            if m.frozen:
                m.thaw_agent()
            if not m.alive:
                m.spawn()

    def logs(self, lines=12):
        """The last lines of every agent's log, for a scenario that has failed."""
        return '\n'.join(f'--- {m.name}\n{m.tail(lines)}' for m in self.servers + self.clients)

    def close(self):
        for m in self.servers + self.clients:
            if m.alive:
                m.proc.kill()
        for m in self.servers + self.clients:
            with contextlib.suppress(OSError):
                m.abandon()


class Test:
    """The parameter of a scenario: the build, random numbers from the seed of the run, and clusters that end with the scenario."""

    def __init__(self, build, seed, name):
        self.build, self.seed, self.rng = build, seed, random.Random(f'{seed} {name}')
        self.clusters = []
        # The namespaces of machines have names that no other process sees.
        os.makedirs('/run/netns', exist_ok=True)
        subprocess.run(['mount', '-t', 'tmpfs', 'none', '/run/netns'], check=True)
        ip_run('link', 'set', 'lo', 'up')
        ip_run('link', 'add', BRIDGE, 'type', 'bridge')
        ip_run('addr', 'add', f'{NET}.1/24', 'dev', BRIDGE)
        ip_run('link', 'set', BRIDGE, 'up')

    def cluster(self, start=True, **words):
        self.clusters.append(Cluster(self.build, **words))
        if start:
            self.clusters[-1].start()
        return self.clusters[-1]

    def close(self):
        for c in self.clusters:
            c.close()
        for agent in list(Agent.all):
            agent.abandon()


SCENARIOS = {}


def scenario(rows, short=False, limit=240):
    """Registers a function as a scenario: the rows of the table that it covers, whether the short selection has it,
    and its time limit in seconds. The function returns a text with its measurements."""
    def register_scenario(function):
        function.rows, function.short, function.limit = rows, short, limit
        SCENARIOS[function.__name__] = function
        return function
    return register_scenario

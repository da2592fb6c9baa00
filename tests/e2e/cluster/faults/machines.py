# SPDX-License-Identifier: Apache-2.0
"""Machines of a scenario: network namespaces on one bridge, whose links a scenario cuts, and the agents in them."""
import pathlib
import signal
import subprocess
import time

from lib import Agent, Failure
from lib.hosts import NET, network_create
from lib.installed import ALL_AGED

PORTS = 4646, 4647, 4648

SERVER = '''
server {
  server_join {
    retry_interval = "1s"
  }
  %s
}
'''
CLIENT = '''
client {
  cpu_total_compute = 100000
  memory_total_mb   = 100000
  %s
}
'''
# The servers miss a client after twelve seconds. A client that runs must never be late for so long, also on a busy machine.
SHORT_HEARTBEATS = '''
  min_heartbeat_ttl  = "2s"
  max_heartbeats_per_second = 100.0
  heartbeat_grace    = "10s"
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


class Machine(Agent):
    """An installed machine with a network namespace, an address and a link of its own."""

    timeout = 15

    def __init__(self, name, number, **options):
        super().__init__(name=name, ip=f'{NET}.{number}', ports=PORTS, **options)
        self.frozen = False
        self.prefix = network_create(name, self.ip)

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
    With `acl=False`, access control is disabled. Clusters of one scenario need different places, which are added to their addresses and names.
    With `jobs`, the servers also run jobs. `region` can have the arguments `region` and `federate` of Agent."""

    def __init__(self, servers=3, clients=0, server='', client='', more='', acl=True, place=0, jobs=False, **region):
        first = Machine(f's{place + 1}', place + 11, config=more + SERVER % server, servers=servers, jobs=jobs, **region)
        self.servers = [first] + [Machine(f's{place + i + 1}', place + 11 + i, config=more + SERVER % server, join=first, server=True)
                                  for i in range(1, servers)]
        self.clients = [Machine(f'c{place + i + 1}', place + 101 + i, config=more + CLIENT % client, join=first) for i in range(clients)]
        if not acl:
            for m in self.servers + self.clients:
                with m.cluster_config() as config:
                    config['acl']['enabled'] = False
                m.token = ''

    def start(self):
        for m in self.servers + self.clients:
            m.spawn()
        self.settled()
        self.ready()
        if ALL_AGED:
            self.any.age()
        return self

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


SCENARIOS = []


def scenario(short=False, limit=300):
    """Registers a function as a scenario with a time limit in seconds. Only short scenarios run in `contrib/check --system`.
    The function gets a generator of random numbers, and returns a text with its measurements."""
    def register_scenario(function):
        function.short, function.limit = short, limit
        SCENARIOS.append(function)
        return function
    return register_scenario

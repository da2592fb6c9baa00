# SPDX-License-Identifier: Apache-2.0
"""Servers on this machine that write their log to the disk, for benchmarks."""
from lib import PlainAgent, free_ports

CONFIG = '''
data_dir = "%(dir)s/nomad"
advertise {
  http = "%(ip)s"
  rpc  = "%(ip)s"
  serf = "%(ip)s"
}
server {
  enabled          = true
  bootstrap_expect = %(n)d
  encrypt          = "cg8StVXbQJ0gPvMd9o7yrg=="
  server_join {
    retry_join     = ["127.0.0.11:%(serf)d", "127.0.0.%(second)d:%(serf)d"]
    retry_interval = "1s"
  }
}
limits {
  http_max_conns_per_client = 1000
}
'''


class Cluster:
    """A cluster of n servers that has a leader. `config` is added to their configuration, `env` to their environment."""

    def __init__(self, build, n, config='', env=None):
        ports, self.all = free_ports(3), []
        for i in range(n):
            s = PlainAgent(build, name=f's{i + 1}', ip=f'127.0.0.{11 + i}', ports=ports, dev=False, args=['-log-level=WARN'])
            s.config.write_text(s.config.read_text() + CONFIG % {'dir': s.dir, 'ip': s.ip, 'n': n, 'serf': ports[2],
                                                                 'second': 12 if n > 1 else 11} + config)
            s.env |= env or {}
            self.all.append(s.spawn())
        self.wait_until_stable()

    def find_leader(self, at=None):
        address = (at or self.all[0]).get('/v1/status/leader')
        return next(s for s in self.all if address == f'{s.ip}:{s.rpc}')

    def wait_until_stable(self):
        """Waits until all servers vote and report the same leader, and a write succeeds."""
        def is_stable():
            seen = [s.get('/v1/operator/raft/configuration')['Servers'] for s in self.all]
            return all(sum(x['Voter'] for x in v) == len(self.all) and any(x['Leader'] for x in v) for v in seen) \
                and len({s.get('/v1/status/leader') for s in self.all}) == 1
        self.all[0].until(is_stable, 'all servers agree', 90)
        self.all[0].until(lambda: self.all[0].put('/v1/var/settled', {'Items': {'n': '0'}}), 'a write succeeds', 30)

    def close(self):
        for s in self.all:
            s.proc.kill()
        for s in self.all:
            s.abandon()

# SPDX-License-Identifier: Apache-2.0
"""Scenarios with two regions. tests/e2e/cluster/test_regions.py has what happens to jobs of several regions."""
import json
import subprocess
import time
import urllib.error
import urllib.request

from lib import fail_unless

from .checks import Writers, check_state, check_variables
from .machines import Cluster, scenario, wait_until


def two_regions():
    """Clusters `west`, which has the authority over policies and global tokens, and `east`."""
    west = Cluster(region='west').start()
    east = Cluster(place=20, region='east', federate=west.servers[0])
    for m in east.servers:
        m.spawn()
    wait_until(lambda: east.leader(), 'a leader in the east')
    west.any.put(f'/v1/agent/join?address={east.any.ip}:4648')
    for s in west.servers + east.servers:
        wait_until(lambda s=s: s.get('/v1/regions') == ['east', 'west'], f'{s.name} knows both regions')
    east.settled()
    return west, east


@scenario()
def authoritative_region_cut_off(rng):
    """The authoritative region is cut off while a global token is deleted: the other region works, and rejects the token soon after the
    connection is back."""
    west, east = two_regions()
    west.any.put('/v1/acl/policy/p', {'Name': 'p', 'Rules': 'namespace "*" {\n  policy = "read"\n}\n'})
    token = west.any.put('/v1/acl/token', {'Name': 't', 'Type': 'client', 'Policies': ['p'], 'Global': True})

    def request_status(server):
        request = urllib.request.Request(f'{server.addr}/v1/jobs', headers={'X-Nomad-Token': token['SecretID']})
        try:
            with urllib.request.urlopen(request, timeout=10) as r:
                return r.status if json.load(r) == [] else 0
        except urllib.error.HTTPError as e:
            return e.code
    for s in east.servers:
        wait_until(lambda s=s: request_status(s) == 200, f'{s.name} knows the token', 40)
    for w in west.servers:
        for e in east.servers:
            w.cut_network(peer=e)
    west.any.call('DELETE', f'/v1/acl/token/{token["AccessorID"]}')
    fail_unless(request_status(west.any) == 403, 'the region that deleted the token accepts it')
    fail_unless(request_status(east.any) == 200, 'the other region refuses a token that it cannot know to be deleted')
    time.sleep(rng.uniform(1, 6))
    for w in west.servers:
        w.restore_network()
    began = time.monotonic()
    for s in east.servers:
        wait_until(lambda s=s: request_status(s) == 403, f'{s.name} refuses the deleted token', 90)
    return f'refused {time.monotonic() - began:.1f} s after the cut'


@scenario()
def used_server_of_authoritative_region_cut_off(_):
    """The server from which the other region copies tokens loses its peers. The region changes to another one, and rejects a deleted token."""
    west, east = two_regions()
    token = west.any.put('/v1/acl/token', {'Name': 't', 'Type': 'management', 'Global': True})
    copier = east.leader()

    def has_token():
        return token['AccessorID'] in str(copier.get('/v1/acl/tokens'))
    wait_until(has_token, 'the copy of the token', 40)
    sockets = subprocess.check_output([*copier.prefix, 'ss', '-tnH', 'dport', '=', ':4647'], text=True)
    used = next(server for server in west.servers if f'{server.ip}:4647' in sockets)
    others = [server for server in west.servers if server is not used]
    for server in others:
        used.cut_network(peer=server)
    wait_until(lambda: not used.get('/v1/agent/self')['stats']['nomad']['leader_addr'], 'the loss of the leader')
    wait_until(lambda: west.leader(others), 'a leader').call('DELETE', f'/v1/acl/token/{token["AccessorID"]}')
    began = time.monotonic()
    wait_until(lambda: not has_token(), 'the deletion in the other region', 60)
    return f'deleted after {time.monotonic() - began:.1f} s'


@scenario()
def forwarded_writes_over_leader_deaths(rng):
    """Writes from one region to the other continue when the leaders of both are killed."""
    west, east = two_regions()

    def write_variable(server, name):
        server.put(f'/v1/var/{name}?region=east&cas=0', {'Path': name, 'Items': {'n': name}})
    writers = Writers(west, write_variable, 2, pause=0.02)
    writers.wait_for_writes(10)
    for _ in range(4):
        old = west.leader(), east.leader()
        for s in old:
            s.kill()
        writers.wait_for_writes(5, 60)
        for s in old:
            s.spawn()
        west.settled()
        east.settled()
    names = writers.stop()
    check_variables(east, names)
    check_state(east)
    check_state(west)
    return f'{len(names)} writes acknowledged, none lost; longest pause {writers.pause_longest():.1f} s'

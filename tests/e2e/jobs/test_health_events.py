# SPDX-License-Identifier: Apache-2.0
"""The events about the health of jobs agree with the other views."""
import json
import urllib.error

import pytest

from lib import check_contains, check_equal
from lib.servers import Cluster

JOB = 'job "web" {\n group "g" {\n task "t" {\n driver = "raw_exec"\n config {\n command = "/bin/true"\n }\n }\n }\n}\n'
HEALTH = '/v1/event/stream?topic=JobHealth'


def events_read(stream):
    return (event for line in stream for event in json.loads(line).get('Events', []))


def test_stream_ends_on_a_server_without_a_leader():
    """A server that is cut off from the others gets no further changes, so an open stream would keep an outdated health."""
    cluster = Cluster().start()
    observer, follower = cluster.list_followers()
    health = events_read(observer.open(HEALTH, timeout=25))  # The timeout is shorter than the interval of heartbeats.
    jobs = events_read(observer.open('/v1/event/stream?topic=Job'))
    leader = cluster.wait_for_leader()
    leader.kill()
    observer.until(lambda: observer.cli('job', 'run', '-detach', '-', stdin=JOB), 'a new leader')
    check_equal(next(health)['Key'], 'web')  # The stream outlasts an election.

    follower.kill()
    list(health)
    with pytest.raises(urllib.error.HTTPError) as refusal:
        observer.open(HEALTH)
    check_contains(refusal.value.read().decode(), 'No cluster leader')
    observer.open(f'{HEALTH}&stale').close()

    follower.spawn()
    observer.until(lambda: observer.cli('job', 'stop', '-detach', '-yes', 'web') or True, 'a leader')
    next(event for event in jobs if event['Type'] == 'JobDeregistered')  # Other topics stay open.
    next(event for event in events_read(observer.open(HEALTH)) if event['Payload']['JobHealth']['State'] == 'stopped')

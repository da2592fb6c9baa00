# SPDX-License-Identifier: Apache-2.0
"""Runs the shop of docs/tutorials/shop.md on a machine. `run` is a function that runs a shell script there, and returns its output."""
import pathlib

from lib import traefik, wait_until
from lib.runbook import Passage

# Images that contain programs of this machine.
PROGRAMS = {
    'redis': ['/usr/bin/redis-server'],
    'python': ['/usr/bin/python3', *map(str, pathlib.Path('/usr/lib').glob('python3.*'))],
}
TIMEOUT_S = 180
REQUEST = 'busybox wget -qO- --header "Host: shop.localhost" http://127.0.0.1:8080/'
# The wget of busybox would repeat the order after the redirection.
ORDER = 'from urllib.request import *; urlopen(Request("http://127.0.0.1:8080/order", b"", {"Host": "shop.localhost"}))'


def create_images(engine):
    traefik.create_image(engine)
    engine.image_of_programs('redis:7', *PROGRAMS['redis'])
    engine.image_of_programs('python:3.12-slim', *PROGRAMS['python'])


def wait_for_text(run, text):
    wait_until(lambda: text in run(REQUEST), f'"{text}" on the page of the shop', timeout=TIMEOUT_S)


def start(run, prefix='/usr'):
    """Starts the shop from the installed examples, and orders a lamp at its public address."""
    wait_until(lambda: 'true' in run('nomad node status -self -t "{{ .Drivers.docker.Healthy }}"'), 'a healthy driver docker', timeout=TIMEOUT_S)
    for step in '## 2. ', '## 3. ':
        run(f'cd {prefix}/share/doc/nomad/examples\n' + Passage.read('tutorials/shop.md', step).block())
    wait_for_text(run, 'Orders: 0')
    run(f"nomad alloc exec -i=false -job -group web shop python3 -c '{ORDER}'")
    wait_for_text(run, 'Orders: 1')


def check_report(run):
    run('nomad job periodic force shop-report')
    wait_for_text(run, 'Last report: 1 sold')

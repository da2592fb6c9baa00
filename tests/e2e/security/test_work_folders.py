# SPDX-License-Identifier: Apache-2.0
"""A job reaches none of the folders in which the client works, and a migration stays within the limit of its disk."""
import os

from lib import Agent, cluster_start
from test_packaged_files import alloc_drain, alloc_find_folder, job_start, task_events, tree_describe

SMALL_LOGS = 'logs {\n max_files = 1\n max_file_size = 1\n}'
SMALL_DISK = 'ephemeral_disk {\n migrate = true\n sticky = true\n enforce = true\n size = 20\n}'


def test_task_cannot_have_the_name_of_a_download_folder():
    """The root of such a task would be the folder into which the agent downloads an artifact of the task t."""
    agent = Agent().start()
    job = 'job "j" {\n group "g" {\n task ".fetch-t-1" {\n driver = "exec"\n config {\n command = "/bin/true"\n}\n}\n}\n}'
    assert 'Task name cannot begin with a dot' in agent.cli('job', 'run', '-detach', agent.job_file(job), code=1)


def test_migration_keeps_links_and_holes():
    """A file with holes can be larger than its enforced disk. Links keep their targets, even if these are outside of the disk."""
    (server,), clients = cluster_start()
    alloc = job_start(server, 'db', 'cat /local/current', group=SMALL_DISK, task=SMALL_LOGS)
    _, top = alloc_find_folder(clients, alloc)
    (top / 'alloc/data/v2').write_text('rows\n')
    with open(top / 'alloc/data/big', 'wb') as big:
        big.seek(30 << 20)
        big.write(os.urandom(10000))
        big.truncate(60 << 20)
    for name, target in ('current', '/alloc/data/v2'), ('python', '/usr/bin/python3'), ('out', '../../../../x/./y'):
        (top / 't/local' / name).symlink_to(target)
    expected = tree_describe(top)
    with open(top / 'alloc/data/größe', 'wb') as huge:  # Its zeros would need hours.
        huge.seek(1 << 39)
        huge.write(b'middle')
        huge.truncate(1 << 40)
    for number in range(600):  # The old node skips pipes, and pauses between batches of them.
        os.mkfifo(top / f'alloc/data/pipe{number}')
    successor = alloc_drain(server, alloc)
    _, top = alloc_find_folder(clients, successor)
    assert 'Disk Not Migrated' not in dict(task_events(server, successor))
    assert server.cli('alloc', 'logs', successor) == 'rows\nready\n'
    with open(top / 'alloc/data/größe', 'rb') as huge:
        assert os.pread(huge.fileno(), 8, (1 << 39) - 1) == b'\0middle\0' and huge.seek(0, os.SEEK_END) == 1 << 40
    os.unlink(huge.name)
    assert tree_describe(top) == expected
    assert (top / 'alloc/data/big').stat().st_blocks * 512 < 1 << 20


def test_download_of_an_enforced_disk_is_limited():
    """The old node sends more data than the disk can hold. The download ends before the data is unpacked."""
    (server,), clients = cluster_start()
    alloc = job_start(server, 'db', 'true', group=SMALL_DISK, task=SMALL_LOGS)
    _, top = alloc_find_folder(clients, alloc)
    (top / 'alloc/data/0').write_bytes(os.urandom(5 << 20))
    for number in range(1, 10):  # The tar contains the data once for each name.
        os.link(top / 'alloc/data/0', top / f'alloc/data/{number}')
    successor = alloc_drain(server, alloc)
    assert 'too large for the ephemeral disk' in dict(task_events(server, successor))['Disk Not Migrated']
    assert not list(alloc_find_folder(clients, successor)[0].data.glob('alloc/*.download'))

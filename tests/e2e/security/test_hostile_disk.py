# SPDX-License-Identifier: Apache-2.0
"""A job fills the disk that also holds the log of the server and the state of the client."""
import shutil
import subprocess

from lib.hostile import agent_create, job_submit, shell

SMALL_SEGMENTS = 'server {\n raft_logstore {\n wal {\n segment_size_mb = 2\n}\n}\n}\n'


def test_job_that_fills_the_disk_can_be_stopped():
    agent = agent_create(False, SMALL_SEGMENTS + 'client {\n disk_total_mb = 1000\n disk_free_mb = 1000\n}')
    data = agent.data
    subprocess.run(f'cp -a {data} /tmp/data && mount -t tmpfs -o size=100m small {data} && cp -aT /tmp/data {data}', shell=True, check=True)
    agent.start()
    job_submit(agent, 'filler', shell('while :; do cat /dev/zero >> /local/file 2> /dev/null; sleep 0.05; done'), memory=256)
    agent.wait_for_alloc('filler')
    agent.until(lambda: shutil.disk_usage(data).free == 0, 'a full disk')
    while 'its last reserved space' not in agent.log.read_text():
        agent.put('/v1/var/large', {'Items': {'x': 'y' * 60000}})
    agent.kill()
    agent.start()
    agent.cli('job', 'stop', '-purge', '-detach', 'filler')
    agent.until(lambda: agent.put('/v1/system/gc', {}) or shutil.disk_usage(data).free > 50 << 20, 'free space')
    job_submit(agent, 'next', shell('true'))
    agent.wait_for_alloc('next', 'complete')

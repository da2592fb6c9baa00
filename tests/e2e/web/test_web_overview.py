# SPDX-License-Identifier: Apache-2.0
"""The web page shows what happened before it was opened, on all nodes. Its editor can change each job."""
import urllib.parse

import pytest

from lib import Agent, cluster_start, fail_unless
from lib.script_jobs import NO_RESCHEDULE, NO_RESTART, job_submit
from web_lib import (EDITOR, JOB, LOG_LINES, ROW_IS, TICKS, browser_start, check_accessibility, check_page, editor_set, expect_equal,
                     page_navigate)

PUBLIC = '''group "g" {
    network {
      port "http" {}
    }
    restart {
      delay = "1s"
    }
    service {
      name     = "clock"
      provider = "nomad"
      port     = "http"
      ingress {
        hosts = ["clock.example"]
      }
    }'''
PERIODIC = '''type = "batch"
  periodic {
    crons = ["0 0 0 1 1 * 2099"]
  }
  group "g" {
    restart {
      attempts = 0
    }
    reschedule {
      attempts = 0
    }'''
RUNS_ARE = 'document.querySelector(".runs")?.ariaLabel == `Last runs: ${arguments[0]}`'
FIRST_VIEW_BYTES = 'return performance.getEntries().filter((e) => e.name.includes("/ui/")).reduce((sum, e) => sum + (e.encodedBodySize || 0), 0)'


def periodic_run(agent, exit_code):
    """Runs the job "backup" once, and waits for its end."""
    text = JOB.replace('"clock"', '"backup"').replace('group "g" {', PERIODIC).replace(TICKS, f'exit {exit_code}')
    agent.cli('job', 'run', '-detach', agent.job_file(text))
    agent.put('/v1/job/backup/periodic/force')
    agent.until(lambda: all(job['Status'] == 'dead' for job in agent.get('/v1/jobs?prefix=backup/')), 'the end of the run')


@pytest.mark.full
def test_page_shows_the_past():
    """The page of a server shows the history, events, addresses and plugins of another machine, and then its loss."""
    (server,), (client,) = cluster_start(servers=1, clients=1)
    server.cli('job', 'run', '-detach', server.job_file(JOB.replace('group "g" {', PUBLIC)))
    alloc = server.wait_for_alloc('clock')
    server.cli('alloc', 'signal', '-s', 'SIGKILL', alloc['ID'])
    for exit_code in 1, 0, 0:
        periodic_run(server, exit_code)
    node_stats, task_stats = f'/v1/client/stats?node_id={alloc["NodeID"]}', f'/v1/client/allocation/{alloc["ID"]}/stats'
    server.until(lambda: any(point['Memory'] for point in server.get(f'{task_stats}?history=true')['Tasks'].get('tick', {}).get('History', [])),
                 'the history of the task', timeout=120)
    server.until(lambda: server.get(f'{node_stats}&history=true').get('AllocatedMemoryMB') == 20, 'the reserved memory')
    fail_unless('History' not in str([server.get(node_stats), server.get(task_stats)]), 'the history is sent without a request for it')

    browser = browser_start(1280, 900, operator_of=server)
    browser.open(f'{server.addr}/ui/')
    for text in '1 of 1 ready', '% reserved', 'clock.example', 'backup Task tick failed':
        browser.see(text)
    browser.until(RUNS_ARE, 'the results in their order', 'failed, complete, complete')
    expect_equal(browser.js('return document.querySelectorAll("tbody tr").length'), 2, 'the rows of jobs')
    browser.until('document.querySelectorAll(".plot:has(canvas)").length == 2', 'the charts')
    size = browser.js(FIRST_VIEW_BYTES)
    fail_unless(30_000 < size < 100_000, f'the files of the first view have {size} bytes')
    check_accessibility(browser, 'the overview')
    browser.click('backup')
    browser.until('document.querySelector(".facts time[datetime^=\'2099-01-01T00:00\']")', 'the next launch')
    job = server.get('/v1/job/backup')
    job['Periodic']['Enabled'] = False
    server.put('/v1/jobs', {'Job': job})
    browser.see('inactive')
    page_navigate(browser, 'jobs/clock')
    browser.until('document.querySelector(".addresses a")?.host == "clock.example"', 'the public address')
    page_navigate(browser, f'allocations/{alloc["ID"]}')
    browser.until('document.querySelectorAll(".task .plot[aria-label*=samples]:has(canvas)").length == 2', 'charts with earlier samples')
    page_navigate(browser, 'timeline')
    for text in 'Version 0 began to deploy', 'Task tick restarted', 'Node registered':
        browser.see(text)
    page_navigate(browser, 'plugins?show=all')
    for words in r'raw_exec\s+driver\s+healthy[^]*client1', r'http\s+fetch[^]*client1', r'oidc\s+auth[^]*server1':
        browser.until('[...document.querySelectorAll("tr")].some((row) => new RegExp(arguments[0]).test(row.innerText))', words, words)
    check_page(browser)

    page_navigate(browser, '')
    client.kill()
    browser.until(ROW_IS, 'the job without a node', 'clock', 'bad', 'down', timeout=120)
    browser.see('1 node need', timeout=120)
    browser.see('client1 Node heartbeat missed')
    page_navigate(browser, f'allocations/{alloc["ID"]}')
    browser.until('document.querySelector(".head .mark")?.innerText == "lost"', 'the lost allocation')
    expect_equal(browser.js('return document.querySelector(".task .mark").innerText'), 'lost', 'the status of its task')


def test_job_without_fault_has_no_notice():
    """A restart by the operator, and the failed allocation of a corrected version, are not present failures."""
    agent = Agent().start()
    job_submit(agent, 'restarted', 'exec sleep 600')
    agent.cli('alloc', 'restart', agent.wait_for_alloc('restarted')['ID'])
    agent.until(lambda: (task := agent.allocs('restarted')[0]['TaskStates']['t'])['Restarts'] and task['State'] == 'running', 'the restart')
    job_submit(agent, 'corrected', 'exit 1', kind='batch', group=NO_RESTART + NO_RESCHEDULE)
    browser = browser_start(1280, 900, operator_of=agent)
    browser.open(f'{agent.addr}/ui/jobs/corrected')
    browser.see('Task t fails.')
    job_submit(agent, 'corrected', 'true', kind='batch', group=NO_RESTART + NO_RESCHEDULE)
    for name, status in ('corrected', 'complete'), ('restarted', 'running'):
        page_navigate(browser, f'jobs/{name}')
        browser.until('document.querySelector("table[aria-label=Allocations]")?.innerText.includes(arguments[0]) && '
                      '!document.querySelector(".notice")', f'the job {name} without a notice', status)


def test_periodic_row_has_newest_runs():
    """A job with more runs than one request returns shows the newest ones."""
    agent = Agent(jobs=False).start(node=False)
    agent.cli('job', 'run', '-detach', agent.job_file(JOB.replace('group "g" {', PERIODIC)))
    for _ in range(55):
        agent.put('/v1/job/clock/periodic/force')
    agent.cli('job', 'stop', '-detach', agent.get('/v1/jobs?prefix=clock/')[-1]['ID'])
    browser = browser_start(400, 800, operator_of=agent)
    browser.open(f'{agent.addr}/ui/jobs')
    browser.until(RUNS_ARE, 'the newest runs', 'pending, ' * 11 + 'stopped')
    browser.see('next in')
    check_page(browser)


def test_earlier_lines_are_ordered():
    """Lines of several instances that were written before a restart of the agent appear in the order of their times."""
    agent = Agent().start()
    script = 'for n in 0 1; do until [ -e local/$n ]; do sleep 0.1; done; sleep 0.1; echo line $n $NOMAD_ALLOC_INDEX; done; exec sleep 600'
    agent.cli('job', 'run', '-detach', agent.job_file(JOB.replace(TICKS, script).replace('group "g" {', 'group "g" {\n count = 2')))
    agent.until(lambda: len(agent.allocs('clock', 'running')) == 2, 'two running allocations')
    allocs, written = agent.allocs('clock', 'running'), []
    for number in '01':
        for alloc in allocs:
            (agent.data / 'alloc' / alloc['ID'] / 'tick/local' / number).touch()
            written.append(f'line {number} {alloc["Name"][-2]}')
            agent.wait_for_log(alloc['ID'], written[-1])
    expect_equal([file['Name'] for file in agent.get(f'/v1/client/fs/ls/{allocs[0]["ID"]}?path=alloc/logs') if 'times' in file['Name']], [], 'listed times')
    agent.stop()
    agent.start()
    browser = browser_start(1280, 900, operator_of=agent)
    browser.open(f'{agent.addr}/ui/jobs/clock/logs')
    browser.until(f'{LOG_LINES}.length == 4', 'all lines')
    expect_equal([line.split('stdout ')[1] for line in browser.js(f'return {LOG_LINES}')], written, 'the order of the lines')


def test_editor_changes_only_opened_version():
    """The editor overwrites neither a newer version, nor a job in the namespace that the stored file names."""
    agent = Agent(jobs=False).start(node=False)
    agent.put('/v1/namespace/team', {'Name': 'team'})
    text = JOB.replace('"clock" {', '"clock" {\n namespace = "default"', 1)
    job = agent.put('/v1/jobs/parse', {'JobHCL': text}) | {'Namespace': 'team'}
    submission = {'Source': text, 'Format': 'hcl2'}
    agent.put('/v1/jobs?namespace=team', {'Job': job, 'Submission': submission})
    browser = browser_start(1280, 900, operator_of=agent)
    browser.open(f'{agent.addr}/ui/jobs/run?job=clock&ns=team')
    browser.until(f'{EDITOR}?.getValue()', 'the job')
    agent.put('/v1/jobs?namespace=team', {'Job': job | {'Meta': {'release': 'newer'}}, 'Submission': submission})
    browser.click('Plan')
    browser.see('Another client changed the job')
    browser.click('Load the current version')
    browser.until(f'{EDITOR}?.getValue().includes("newer")', 'the newer version')
    editor_set(browser, browser.js(f'return {EDITOR}.getValue()').replace('newer', 'edited'))
    browser.click('Plan')
    browser.click('Run clock')
    agent.until(lambda: agent.get('/v1/job/clock?namespace=team')['Meta'] == {'release': 'edited'}, 'the edited job')
    expect_equal(agent.get('/v1/jobs'), [], 'the jobs of the other namespace')


@pytest.mark.full
def test_editor_changes_each_job():
    """The editor shows an error at its place, and changes a job whose file reads other files."""
    agent = Agent(jobs=False).start(node=False)
    (agent.dir / 'text').write_text('first text')
    text = JOB.replace('config {', f'env {{\n TEXT = file("{agent.dir}/text")\n }}\n config {{\n image = "clock:7"').replace('raw_exec', 'docker')
    agent.cli('job', 'run', '-detach', agent.job_file(text))
    browser = browser_start(1280, 900, operator_of=agent)
    browser.open(f'{agent.addr}/ui/jobs/clock')
    browser.see('clock:7')
    browser.click('Edit')
    browser.see('The job file reads other files')
    json_text = browser.until(f'{EDITOR}?.getValue()', 'the JSON')
    editor_set(browser, '{\n"ID": "clock",\n]')
    browser.click('Plan')
    browser.see('an error in line 3')
    editor_set(browser, json_text.replace('first text', 'second text'))

    browser.click('Job file')
    browser.until('document.querySelector(".cm-keyword")?.textContent == "job"', 'the colors of the file')
    editor_set(browser, JOB.replace('cpu ', 'cpus'))
    browser.click('Plan')
    browser.see('an error in line 10')
    browser.until('document.querySelector(".mistake")?.textContent == "cpus" && document.querySelector(".editor .notice")', 'the marked word')
    check_accessibility(browser, 'the editor with an error')

    browser.click('JSON')
    browser.click('Plan')
    browser.click('Run clock')
    browser.see('clock is submitted')
    new, old = (version['TaskGroups'] for version in agent.get('/v1/job/clock/versions')['Versions'])
    old[0]['Tasks'][0]['Env']['TEXT'] = 'second text'
    expect_equal(new, old, 'the groups after the change')
    check_page(browser, but=['400'])


def test_job_id_is_only_text():
    """An ID is neither markup nor a part of a filter. A large cluster lists its jobs with a filter that contains their IDs."""
    agent = Agent(jobs=False).start(node=False)
    hostile = '<img/src="x">\\'
    groups = [{'Name': 'g', 'Count': 0, 'Tasks': [{'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/true'}}]}]
    for name in 'first', hostile:
        agent.put('/v1/jobs', {'Job': {'ID': name, 'TaskGroups': groups}})
    browser = browser_start(1280, 900, operator_of=agent)
    browser.open(f'{agent.addr}/ui/servers')
    browser.find('Jobs', 'a')
    browser.js('const real = fetch; window.fetch = (url, options) => real(url.replace("per_page=200", "per_page=1"), options)')
    page_navigate(browser, 'jobs')
    for text in 'first', hostile:
        browser.see(text)
    page_navigate(browser, f'jobs/{urllib.parse.quote(hostile, safe="")}/timeline')
    browser.until('!!document.querySelector(".lanes")', 'the timeline')
    expect_equal(browser.js('return document.images.length'), 0, 'images')
    check_page(browser, but=['429'])  # Autopilot answers 429 while a server is not stable yet.


@pytest.mark.full
def test_old_data_is_marked():
    """The agent answers, but its cluster has lost its quorum."""
    (server, *others), _ = cluster_start(servers=3, clients=0)
    server.cli('job', 'run', '-detach', server.job_file(JOB))
    browser = browser_start(1280, 900, operator_of=server)
    browser.open(f'{server.addr}/ui/jobs')
    browser.see('clock')
    for other in others:
        other.kill()
    browser.see('can be out of date', timeout=120)
    for other in others:
        other.spawn()
    browser.until('!document.body.innerText.includes("can be out of date")', 'the end of the notice', timeout=120)

# SPDX-License-Identifier: Apache-2.0
"""The web page names each object without ambiguity, and changes only what its user has chosen."""
from lib import Agent
from lib.installed import regions_start
from web_lib import EDITOR, JOB, TICKS, browser_start, editor_set, expect_equal, page_navigate

DIALOG = 'document.querySelector("dialog")'
REGION = 'document.querySelector("select[aria-label=Region]")'


def region_select(browser, name):
    browser.until(f'{REGION}?.value', 'the regions')
    browser.js(f'{REGION}.value = arguments[0]; {REGION}.dispatchEvent(new Event("change"))', name)


def test_address_has_region():
    """Two regions have a job with the same ID."""
    ((west,), _), ((east,), _) = regions_start(['west', 'east'], clients=1)
    for agent in west, east:
        agent.cli('job', 'run', '-detach', agent.job_file(JOB))
    browser = browser_start(1280, 900, operator_of=west)
    browser.open(west.cli('ui', '-show-url', '-region', 'east', 'clock').split()[-1])
    browser.click('Stop')
    browser.click('Stop', inside=DIALOG)
    browser.see('clock is stopped')
    expect_equal([agent.get('/v1/job/clock')['Stop'] for agent in (west, east)], [False, True], 'the stopped jobs')
    expect_equal(browser.js('return [...document.querySelectorAll("a[href^=\'/ui\']:not([href*=\'region=east\'])")].length'), 0, 'links without the region')

    region_select(browser, 'west')
    browser.click('Stop')
    browser.js('history.back()')
    browser.until(f'{REGION}.value == "east" && !{DIALOG}', 'the previous region, without the dialog')
    page_navigate(browser, 'plugins?show=all&region=east')
    browser.see('server1.east')

    page_navigate(browser, 'jobs/run?region=east')
    editor_set(browser, JOB.replace('group "g"', 'region = "west"\ngroup "g"'))
    browser.click('Plan')
    browser.see('The file names the region west')
    region_select(browser, 'west')
    browser.until(f'{EDITOR}?.getValue() === ""', 'the draft of the other region')


def test_editor_opens_current_job():
    """The stored file lacks a later change of the job."""
    agent = Agent(jobs=False).start(node=False)
    agent.cli('job', 'run', '-detach', agent.job_file(JOB))
    job = agent.get('/v1/job/clock')
    job['TaskGroups'][0]['Count'] = 3
    job['UI'] = {'Links': [{'Label': 'Manual', 'Url': 'https://manual.example/'}, {'Label': 'Script', 'Url': 'javascript:alert(1)'}]}
    agent.put('/v1/jobs', {'Job': job, 'Submission': {'Source': JOB, 'Format': 'hcl2'}})
    browser = browser_start(1280, 900, operator_of=agent)
    browser.open(f'{agent.addr}/ui/jobs/run?job=clock')
    editor_set(browser, browser.until(f'{EDITOR}?.getValue()', 'the job').replace('tick $n', 'tock $n'))
    browser.click('Plan')
    browser.click('Run clock')
    browser.see('clock is submitted')
    expect_equal(agent.get('/v1/job/clock')['TaskGroups'][0]['Count'], 3, 'the count')
    browser.see('Manual')
    expect_equal(browser.js('return [...document.querySelectorAll(".links a")].map((a) => a.href)'), ['https://manual.example/'], 'the links of the job')
    browser.click('Definition')
    browser.click('Current job')
    browser.until(f'{EDITOR}?.getValue().includes(arguments[0])', 'the current version', '"Version": 2')


def test_variable_gets_path_and_all_values():
    agent = Agent(jobs=False).start(node=False)
    browser = browser_start(1280, 900, operator_of=agent)
    browser.open(f'{agent.addr}/ui/variables/new?path=first')
    browser.see('Add a key')
    page_navigate(browser, 'variables/new?path=second')
    browser.until('document.querySelector(".field input")?.value == "second"', 'the path of the link')
    browser.type('Key', 'user')
    browser.type('Value of user', 'shop')
    browser.click('Add a key')
    browser.type('Value of the new key', 'secret')
    browser.click('Save')
    browser.see('Each value needs its own key')


def test_restart_repeats_no_finished_task():
    agent = Agent().start()
    setup = 'task "setup" {\ndriver = "raw_exec"\nlifecycle { hook = "prestart" }\nconfig {\ncommand = "/bin/sh"\nargs = ["-c", "printf s >>../alloc/runs"]\n}\n}\n'
    text = JOB.replace('task "tick"', setup + 'task "tick"').replace(TICKS, 'printf t >>../alloc/runs; exec sleep 600')
    agent.cli('job', 'run', '-detach', agent.job_file(text))
    alloc = agent.wait_for_alloc('clock')['ID']
    runs = agent.data / 'alloc' / alloc / 'alloc/runs'
    agent.until(lambda: runs.exists() and runs.read_text() == 'st', 'the first start')
    browser = browser_start(1280, 900, operator_of=agent)
    browser.open(f'{agent.addr}/ui/allocations/{alloc}')
    browser.click('Restart', '.head button')
    agent.until(lambda: runs.read_text().count('t') == 2, 'the second start')
    expect_equal(runs.read_text(), 'stt', 'the starts of the tasks')


def test_overview_names_its_scope():
    """A job cannot pose as another one, and a token that does not see the job gets no verdict about it."""
    agent = Agent(jobs=False).start(node=False)
    agent.put('/v1/namespace/team', {'Name': 'team'})
    agent.cli('job', 'run', '-detach', agent.job_file(JOB.replace('group "g"', 'name = "shop"\nnamespace = "team"\ngroup "g"')))
    browser = browser_start(1280, 900, operator_of=agent)
    browser.open(f'{agent.addr}/ui/')
    expect_equal(browser.until('document.querySelector("td.name")?.innerText', 'the job'), 'clock (team)', 'the name')
    browser.see('clock (team) Version 0')
    note = browser.js('''return import(new URL("views/overview.js", document.querySelector("script[src]").src))
        .then((overview) => overview.describeGaps([[{ Time: 30 }, { Time: 60 }], [{ Time: 60 }]]))''')
    assert 'incomplete before' in note
    agent.put('/v1/acl/policy/nodes', {'Name': 'nodes', 'Rules': 'node { policy = "read" }'})
    browser.js('sessionStorage.setItem("nomad-token", arguments[0])', agent.put('/v1/acl/token', {'Type': 'client', 'Policies': ['nodes']})['SecretID'])
    browser.open(f'{agent.addr}/ui/')
    browser.see('Nothing that your token can read needs attention')

# SPDX-License-Identifier: Apache-2.0
"""The web page names each object without ambiguity, and changes only what its user has chosen."""
import json

import pytest

from lib import Agent, cluster_start
from lib.installed import regions_start
from lib.servers import Cluster
from web_lib import EDITOR, JOB, TICKS, browser_start, editor_set, expect_equal, page_navigate, requests_count, requests_hold, requests_release

DIALOG = 'document.querySelector("dialog")'
REGION = 'document.querySelector("select[aria-label=Region]")'


def region_select(browser, name):
    browser.until(f'{REGION}?.value', 'the regions')
    browser.js(f'{REGION}.value = arguments[0]; {REGION}.dispatchEvent(new Event("change"))', name)


@pytest.mark.full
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
    page_navigate(browser, 'servers?region=east')
    browser.see('in the region west')
    browser.see('If a server fails')

    page_navigate(browser, 'jobs/run?region=east')
    editor_set(browser, JOB.replace('group "g"', 'region = "west"\ngroup "g"'))
    browser.click('Plan')
    browser.see('The file names the region west')
    region_select(browser, 'west')
    browser.until(f'{EDITOR}?.getValue() === ""', 'the draft of the other region')

    # A job file changes all its regions. A stored job changes only its own.
    west.wait_for_alloc('clock')
    east.until(lambda: east.get('/v1/job/clock')['Status'] == 'dead', 'the job has stopped')
    regions = 'multiregion {\nregion "west" {}\nregion "east" {}\n}\ngroup "g"'
    page_navigate(browser, 'jobs/run?region=east')
    browser.until(f'{EDITOR}?.getValue().includes("west")', 'the draft of this region')
    editor_set(browser, JOB.replace('group "g"', regions))
    browser.click('Plan')
    browser.see('Region west')
    plans = 'return [...document.querySelectorAll("[aria-label=Plan] li")].map((item) => item.innerText).filter((text) => text.startsWith("g:"))'
    expect_equal([text == 'g: 1 placed' for text in browser.js(plans)], [False, True], 'the job is stopped only in east')
    browser.click('Run clock')
    browser.click('Stop')
    browser.see('This changes only the region east.')
    browser.click('Stop', inside=DIALOG)
    east.until(lambda: east.get('/v1/job/clock')['Status'] == 'dead', 'the stop has ended the deployment')
    page_navigate(browser, 'jobs/run?region=east')
    editor_set(browser, json.dumps(east.get('/v1/job/clock')))
    browser.click('Plan')
    browser.see('Only region "east" changes')
    expect_equal(len(browser.js(plans)), 1, 'the plans of a stored job')


def test_advice_suits_the_job():
    """A command names the namespace of its job, and the page promises no replacement for a system job."""
    agent = Agent().start()
    agent.cli('namespace', 'apply', 'team')
    agent.cli('var', 'put', '-namespace', 'team', 'app/secret', 'k=v')
    task = {'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/sleep', 'args': ['900']}}
    waiting = {**task, 'Templates': [{'EmbeddedTmpl': '{{ with nomadVar "app/secret" }}{{ .k }}{{ end }}', 'DestPath': 'local/k'}]}
    for name, namespace, own in ('reader', 'team', waiting), ('each', 'default', task):
        agent.put('/v1/jobs', {'Job': {'ID': name, 'Namespace': namespace, 'Type': 'system', 'TaskGroups': [{'Name': 'g', 'Tasks': [own]}]}})
    browser = browser_start(1280, 900, operator_of=agent)
    browser.open(agent.cli('ui', '-show-url', '-namespace', 'team', 'reader').split()[-1])
    browser.see('nomad job status -namespace team reader')
    page_navigate(browser, f'allocations/{agent.wait_for_alloc("each")["ID"]}')
    browser.click('Stop')
    browser.see('does not replace it until the system job is evaluated again')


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


def alloc_open(tab):
    """Returns an agent, a browser that shows a tab of its allocation, and the folder of this allocation."""
    agent = Agent().start()
    agent.cli('job', 'run', '-detach', agent.job_file(JOB))
    alloc = agent.wait_for_alloc('clock')['ID']
    browser = browser_start(1280, 900, operator_of=agent)
    browser.open(f'{agent.addr}/ui/allocations/{alloc}/{tab}')
    return agent, browser, agent.data / 'alloc' / alloc


def test_terminal_runs_command_once():
    agent, browser, folder = alloc_open('exec')
    browser.until('!!document.querySelector(".xterm")', 'the terminal')
    browser.js('''const input = document.querySelector("form input");
        input.value = arguments[0]; input.dispatchEvent(new Event("input")); input.form.requestSubmit()''', f'/usr/bin/mktemp {folder}/alloc/run.XXX')
    browser.see('exited with code 0')
    browser.click('Files')
    browser.see('alloc/')
    browser.click('Terminal')
    browser.until('/[#$]|run/.test(document.querySelector(".xterm-rows")?.innerText)', 'output')
    expect_equal(len(list(folder.glob('alloc/run.*'))), 1, 'the runs of the command')


def test_preview_shows_named_file():
    agent, browser, folder = alloc_open('fs')
    for name in 'first', 'second':
        (folder / 'alloc' / name).write_text(f'text of {name}')
    browser.click('alloc/')
    requests_hold(browser, 'first')
    browser.click('first')
    browser.click('second')
    browser.see('text of second')
    requests_release(browser)
    expect_equal(browser.js('return document.querySelector("pre").innerText'), 'text of second', 'the preview')
    (folder / 'alloc/first').write_text('grown\n' * 20000)
    browser.click('first')
    browser.see('download it for the rest')
    browser.click('Logs')
    browser.find('Timestamps')
    browser.click('Files')
    browser.find('alloc/')
    assert 'grown' not in browser.js('return document.body.innerText')


def test_dialog_ends_with_its_view():
    agent, browser, _ = alloc_open('')
    browser.click('clock', '.facts a')
    browser.click('Scale')
    browser.see('Scale g')
    browser.js('history.back()')
    browser.until(f'!{DIALOG}', 'the end of the dialog')


def test_plan_belongs_to_shown_namespace():
    agent = Agent(jobs=False).start(node=False)
    agent.put('/v1/namespace/team', {'Name': 'team'})
    browser = browser_start(1280, 900, operator_of=agent)
    browser.open(f'{agent.addr}/ui/jobs/run')
    editor_set(browser, JOB)
    requests_hold(browser, '/plan')
    browser.click('Plan')
    browser.see('Planning')
    browser.js('const field = document.querySelector(".field select"); field.value = "team"; field.dispatchEvent(new Event("change"))')
    requests_release(browser)
    expect_equal(browser.until('document.querySelector(".actions .main:enabled")?.innerText', 'the button'), 'Plan', 'the next step')
    browser.click('Plan')
    browser.see('in the namespace team')
    editor_set(browser, json.dumps(agent.put('/v1/jobs/parse', {'JobHCL': JOB}) | {'Stop': True}))
    browser.click('Plan')
    browser.see('The job will be stopped')


def test_ineligible_node_offers_drain():
    agent, browser, _ = alloc_open('')
    page_navigate(browser, f'clients/{agent.get("/v1/nodes")[0]["ID"]}')
    browser.click('Mark ineligible')
    browser.find('Mark eligible')
    browser.find('Drain')


def test_action_runs_shown_command():
    """The allocation belongs to an earlier version, because the canary finds no node."""
    agent = Agent().start()
    actions = ''.join(f'action "{name}" {{\ncommand = "/bin/echo"\nargs = ["{word}"]\n}}\n' for name, word in (('changed', 'earlier'), ('kept', 'same')))
    text = JOB.replace('resources', actions + 'resources').replace('task "tick"', 'update { canary = 1 }\ntask "tick"')
    agent.cli('job', 'run', '-detach', agent.job_file(text))
    alloc = agent.wait_for_alloc('clock')['ID']
    agent.cli('job', 'run', '-detach', agent.job_file(text.replace('earlier', 'later').replace('memory = 20', 'memory = 9000000')))
    assert 'earlier' in agent.cli('action', '-i=false', '-job', 'clock', '-alloc', alloc, '-group', 'g', '-task', 'tick', 'changed')
    browser = browser_start(1280, 900, operator_of=agent)
    browser.open(f'{agent.addr}/ui/jobs/clock/actions')
    browser.until('!!document.querySelector("td button")', 'the buttons')
    expect_equal(browser.js('return [...document.querySelectorAll("td button")].map((b) => b.ariaLabel)'), ['Run kept'], 'the offered actions')


@pytest.mark.parametrize('gesture', ['click while waiting', 'double click', 'held key'])
def test_gesture_acts_once(gesture):
    agent = Agent(jobs=False).start(node=False)
    agent.cli('job', 'run', agent.job_file(JOB.replace('group "g"', 'type = "batch"\nperiodic { crons = ["0 0 1 1 *"] }\ngroup "g"')))
    browser = browser_start(1280, 900, operator_of=agent)
    if gesture == 'click while waiting':
        browser.open(f'{agent.addr}/ui/jobs/clock')
        requests_hold(browser, '/force')
        requests_count(browser, '/force')
        for _ in range(2):
            browser.click('Run now')
        requests_release(browser)
        browser.see('clock/periodic-')
        expect_equal(browser.js('return sent'), 1, 'the launches')
    elif gesture == 'double click':
        browser.open(f'{agent.addr}/ui/jobs/run')
        editor_set(browser, JOB.replace('clock', 'other'))
        requests_count(browser, '/v1/jobs?')
        box = browser.js('return arguments[0].getBoundingClientRect().toJSON()', browser.find('Plan'))
        for count in 1, 2:
            for kind in 'mousePressed', 'mouseReleased':
                browser.cdp('Input.dispatchMouseEvent', type=kind, x=box['x'] + 9, y=box['y'] + 9, button='left', clickCount=count)
            expect_equal(browser.js('return sent'), 0, 'the registrations')
            browser.find('Run other')
    else:
        agent.put('/v1/var/kept', {'Items': {'key': 'value'}})
        browser.open(f'{agent.addr}/ui/variables/var/kept')
        requests_count(browser, '/v1/var/')
        browser.js('arguments[0].focus()', browser.find('Delete'))
        for repeats in False, True:
            browser.cdp('Input.dispatchKeyEvent', type='keyDown', key='Enter', text='\r', windowsVirtualKeyCode=13, autoRepeat=repeats)
        expect_equal(browser.js(f'return [sent, !!{DIALOG}]'), [0, True], 'the deletions, and the question')


def test_logout_removes_read_data():
    agent = Agent(jobs=False).start(node=False)
    agent.cli('job', 'run', '-detach', agent.job_file(JOB))
    browser = browser_start(1280, 900, operator_of=agent)
    browser.open(f'{agent.addr}/ui/jobs/run?job=clock')
    browser.see('raw_exec')
    browser.click('Access')
    browser.click('Log out')
    browser.see('Logged out')
    browser.js('history.back()')
    expect_equal(browser.until(f'{EDITOR} && [{EDITOR}.getValue()]', 'the editor'), [''], 'the job file')


def test_terminal_reads_command_as_shell():
    agent, browser, folder = alloc_open('exec')
    kept = folder / 'alloc/kept'
    kept.touch()
    browser.until('!!document.querySelector(".xterm")', 'the terminal')
    browser.js('''const input = document.querySelector("form input");
        input.value = arguments[0]; input.dispatchEvent(new Event("input")); input.form.requestSubmit()''', f'/bin/rm -f "an old copy" && ls {kept}')
    browser.see('exited with code 0')
    assert kept.exists()


def test_intention_is_replaced_on_request():
    agent = Agent(jobs=False).start(node=False)
    agent.put('/v1/intention', {'Source': 'web', 'Destination': 'db', 'Action': 'deny'})
    browser = browser_start(1280, 900, operator_of=agent)
    browser.open(f'{agent.addr}/ui/intentions')
    browser.click('New intention')
    browser.type('Source', 'web')
    browser.type('Destination', 'db')
    browser.click('Save')
    browser.until('/exists already|is saved/.test(document.body.innerText)', 'the result')
    expect_equal([x['Action'] for x in agent.get('/v1/intentions')], ['deny'], 'the intentions')
    browser.click('Replace an existing intention', 'input')
    browser.click('Save')
    agent.until(lambda: [x['Action'] for x in agent.get('/v1/intentions')] == ['allow'], 'the new intention')


def test_csi_volume_is_named_by_id():
    agent = Agent(jobs=False).start(node=False)
    browser = browser_start(1280, 900, operator_of=agent)
    browser.open(f'{agent.addr}/ui/jobs')
    browser.js('''const [send, volume] = [fetch, { ID: "orders", Name: "scratch", Namespace: "default" }];
        window.fetch = async (url, options) => (/volume.*csi/.test(url) ? Response.json(url.includes("orders") ? volume : [volume]) : send(url, options))''')
    browser.click('Storage')
    expect_equal(browser.until('document.querySelector("td.name")?.innerText', 'the volume'), 'orders', 'the name')
    browser.click('orders')
    browser.click('Delete')
    browser.see('Delete orders?')


def test_checks_end_with_their_node():
    (server,), (client,) = cluster_start(servers=1, clients=1, server_config='server { heartbeat_grace = "1h" }')
    service = '''network {
          port "p" {}
        }
        service {
          name = "clock"
          provider = "nomad"
          port = "p"
          check {
            name = "reachable"
            type = "tcp"
            interval = "30s"
            timeout = "30s"
          }
        }
        '''
    server.cli('job', 'run', '-detach', server.job_file(JOB.replace('task "tick"', service + 'task "tick"')))
    server.wait_for_alloc('clock')
    browser = browser_start(1280, 900, operator_of=server)
    browser.open(f'{server.addr}/ui/services/clock')
    browser.see('reachable')
    client.kill()
    browser.see('unknown: ')


@pytest.mark.full
def test_failed_server_is_unhealthy():
    server, _, other = Cluster().start().servers
    browser = browser_start(1280, 900, operator_of=server)
    browser.open(f'{server.addr}/ui/servers')
    browser.see('tolerates the failure of 1 server')
    other.kill()
    browser.see('unhealthy')
    browser.see('If a server fails')

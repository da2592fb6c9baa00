# SPDX-License-Identifier: Apache-2.0
"""The views of the web page: logs, charts, actions, volumes, access control, long lists, rights and accessibility."""
import os
import pathlib
import re
import shutil
import subprocess
import tempfile
import time

import pytest

from lib import PROGRAM, ROOT, Agent, check_contains, check_equal, fail_unless
from web_lib import (EDITOR, JOB, LOG_LINES, PICTURES, ROW_IS, TICKS, browser_start, check_accessibility, check_page, check_width,
                     editor_set, expect_equal, page_navigate)

RELEASE = re.search(r'project\(nomad VERSION (\S+)', (ROOT / 'CMakeLists.txt').read_text())[1]
DIALOG = 'document.querySelector("dialog")'
MARKUP = '<img src=x onerror=alert(1)>'  # It must appear as text wherever users can write it.
FIRST_CELLS = '[...document.querySelectorAll("tbody td:first-child")].map((e) => e.innerText)'


def page_log_in(browser, agent, token):
    browser.open(f'{agent.addr}/ui/settings/tokens')
    browser.type('Secret ID of your token', token)
    browser.click('Log in', 'button')
    browser.see('You are logged in')


def dialog_submit(browser, verb):
    browser.click(verb, inside=DIALOG)
    browser.until(f'!{DIALOG}', 'the dialog closes')


def dialog_select(browser, label, value):
    browser.js('arguments[0].value = arguments[1]', browser.find(label, 'select', DIALOG), value)


def token_create(agent, name, rules):
    agent.put(f'/v1/acl/policy/{name}', {'Name': name, 'Description': MARKUP, 'Rules': rules})
    return agent.put('/v1/acl/token', {'Name': name, 'Type': 'client', 'Policies': [name]})['SecretID']


# ---- logs and charts ----------------------------------------------------------------------------------------------------------

def test_logs_of_all_allocations():
    """The logs of a job show each line of each allocation once, with its time. They can be searched and downloaded."""
    agent = Agent().start()
    browser = browser_start(1280, 800, operator_of=agent)
    script = 'echo needle $NOMAD_ALLOC_INDEX; seq -f %0100g 400; echo old; echo warning >&2; ' + TICKS
    agent.cli('job', 'run', '-detach', agent.job_file(JOB.replace(TICKS, script).replace('group "g" {', 'group "g" {\n count = 3')))
    agent.until(lambda: len(agent.allocs('clock', 'running')) == 3, 'three running allocations')
    ids = [alloc['ID'] for alloc in agent.allocs('clock', 'running')]
    for alloc_id in ids:
        agent.wait_for_log(alloc_id, 'tick 1\n')
    browser.open(f'{agent.addr}/ui/jobs/clock@default/logs')
    browser.click('Timestamps')
    for alloc_id in ids:
        browser.until(f'{LOG_LINES}.some((line) => new RegExp(arguments[0]).test(line))', 'a new line with its time',
                      rf'^\d\d:\d\d:\d\d {alloc_id[:8]} stdout tick', timeout=120)
        for text in 'stdout old', 'stderr warning':
            browser.until(f'{LOG_LINES}.some((line) => new RegExp(arguments[0]).test(line))', 'an old line with its time', rf'^[\d:]+ {alloc_id[:8]} {text}')
        ticks = [int(line.split()[-1]) for line in browser.js(f'return {LOG_LINES}') if f'{alloc_id[:8]} stdout tick ' in line]
        expect_equal(ticks, list(range(1, len(ticks) + 1)), 'the lines of one allocation')
    browser.picture(PICTURES / 'job-logs.png')

    browser.type('Search logs', 'WARN')
    browser.until(f'{LOG_LINES}.length == 3 && document.querySelector(".logs mark").textContent == "warn"', 'only the matching lines')
    browser.type('Search logs', 'needle')
    browser.until('location.search.includes("needle")', 'the whole word in the address')
    browser.see('0 lines match')
    browser.click('Search the whole log')
    browser.see('3 lines match in the whole log', timeout=120)
    browser.picture(PICTURES / 'job-logs-search.png')

    browser.cdp('Browser.setDownloadBehavior', behavior='allow', downloadPath=str(agent.dir))
    browser.click('Download')
    saved = agent.dir / 'clock.both.log'
    agent.until(lambda: saved.read_text().count('==> ') == 6, 'the downloaded logs')
    check_contains(saved.read_text(), 'needle 0\n000', 'needle 2\n', *(f'==> {alloc_id[:8]} stderr <==\nwarning\n' for alloc_id in ids))
    check_page(browser)
    browser.open('about:blank')
    agent.close()


# Gives a reader a sequence of log states, each a list of [file number, content, optional times], through a replaced fetch().
# Returns the reported text, with its time before each piece that has one.
READ_STATES = '''const [states] = arguments;
    const realFetch = fetch;
    let files, output = '';
    window.fetch = async (url, options) => {
        if (!url.startsWith('/log')) return realFetch(url, options);
        let skip = Math.max(0, files.reduce((sum, [, text]) => sum + text.length, 0) - new URLSearchParams(url.split('?')[1]).get('offset'));
        return new Response(files.map(([number, text, Times]) => {
            const data = text.slice(skip);
            skip = Math.max(0, skip - text.length);
            return data && JSON.stringify({ Data: btoa(data), File: `alloc/logs/a}".stdout.${number}`, Offset: text.length, Times });
        }).join(''));
    };
    return import(document.querySelector('script[src]').src.replace('app.js', 'log_reader.js')).then(async ({ LogReader }) => {
        const reader = new LogReader('/log?task=a', 10, { text: (text, date) => (output += (date ? `<${+date}>` : '') + text), gap: () => (output += '[gap]'),
            cut: () => (output += '[cut]') });
        for (files of states) await reader.readToEnd(new AbortController().signal);
        return output;
    }).finally(() => (window.fetch = realFetch))'''
LONG_LINE = 'x' * 5000 + '\n'
READER_CASES = [
    ([[[0, 'first line\nsecond\n']]], 'second\n'),  # The window begins inside a line.
    ([[[0, LONG_LINE]]], '[cut]xxxxxxxxx\n'),  # The window contains only the end of a line.
    ([[[0, 'a\n']], [[0, 'a\n']], [[0, 'a\nb\n']]], 'a\nb\n'),
    ([[[0, 'a\n']], [[0, 'a\nb\n'], [1, 'c\n']], [[1, 'c\nd\n'], [2, 'e\n']]], 'a\nb\nc\nd\ne\n'),  # The files rotate.
    ([[[0, 'a\n']], [[0, 'a\n' + LONG_LINE]]], 'a\n' + LONG_LINE),  # The first window is too small.
    ([[[0, 'a\n']], [[2, 'z\n']]], 'a\n[gap]z\n'),  # Unread files were deleted.
    ([[[0, 'a\nb\n', [[2, 7]]]], [[0, 'a\nb\nc\nd\n', [[2, 7], [6, 9]]]]], 'a\n<7>b\n<7>c\n<9>d\n'),
    ([[[0, 'a\n', [[0, 9e15]]]]], 'a\n'),  # The task has damaged the times.
]
ADDRESS_LINKS = [('db.example', 'http://db.example:80'), ('10.0.0.1', 'http://10.0.0.1:80'), ('fd00::1', 'http://[fd00::1]:80'),
                 ('good.example@evil.example/x?', None), ('a.example\\b', None), ('', None)]
# The beginning of a script that uses components of the page. The script ends with "})".
MODULES = '''const load = (name) => import(document.querySelector('script[src]').src.replace('app.js', name));
    return Promise.all(['view.js', 'components.js', 'chart.js'].map(load)).then(([{ mount }, { addressLink }, { chartRows }]) => {'''


def test_log_reader_survives_rotation():
    """The reader of logs reports each byte once, reports gaps, and gives no time to text of an unknown age. Two other components
    are checked in the same page: only valid addresses become links, and a chart has a gap where points are missing."""
    agent = Agent(jobs=False).start(node=False)
    browser = browser_start(800, 600, operator_of=agent)
    browser.open(f'{agent.addr}/ui/')
    browser.see('Nothing runs here yet')
    for states, expected in READER_CASES:
        expect_equal(browser.js(READ_STATES, states), expected, f'the text for {str(states)[:100]}')
    for host, href in ADDRESS_LINKS:
        expect_equal(browser.js(MODULES + '''const link = addressLink(arguments[0], 80);
            return mount(link).querySelector('a')?.getAttribute('href') })''', host), href, f'the link for {host}')
    expect_equal(browser.js(MODULES + '''return chartRows([0, 30, 300].map((Time) => ({ Time, CPU: 1 })), 'CPU').map(([, value]) => value) })'''),
                 [1, 1, None, 1], 'the parts of a line with an outage')
    browser.open('about:blank')
    agent.stop()


# ---- actions, volumes and access control --------------------------------------------------------------------------------------

ACTIONS = f'''action "greet" {{
        command = "/bin/sh"
        args    = ["-c", "echo '{MARKUP}' from $NOMAD_ALLOC_INDEX; echo oops >&2; exit $NOMAD_ALLOC_INDEX"]
      }}
      action "wait" {{
        command = "/bin/sh"
        args    = ["-c", "echo process $$; exec sleep 600"]
      }}
      resources {{'''


def test_actions_are_run():
    """A user runs an action in all allocations and sees each output and exit code. Cancel ends the process of an action."""
    agent = Agent().start()
    browser = browser_start(400, 800, operator_of=agent)
    agent.cli('job', 'run', '-detach', agent.job_file(JOB.replace('resources {', ACTIONS).replace('group "g" {', 'group "g" {\n count = 2')))
    agent.until(lambda: len(agent.allocs('clock', 'running')) == 2, 'two running allocations')
    browser.open(f'{agent.addr}/ui/jobs/clock')
    browser.click('Actions')
    browser.click('Run greet')
    dialog_select(browser, 'Allocation', 'all')
    dialog_submit(browser, 'Run')
    for text in f'{MARKUP} from 0', f'{MARKUP} from 1', 'oops', 'exit code 0', 'exit code 1':
        browser.see(text)
    browser.click('Run wait')
    dialog_submit(browser, 'Run')
    pid = browser.until('/process (\\d+)\\n/.exec(document.querySelector("pre").textContent)?.[1]', 'the output of a running action')
    check_width(browser, 'the output of actions')
    check_accessibility(browser, 'the output of actions')
    browser.picture(PICTURES / 'actions.png')
    browser.click('Cancel')
    browser.see('canceled')
    browser.until('document.activeElement.closest("section")?.innerText.includes("canceled")', 'the focus in the canceled run')
    agent.until(lambda: not pathlib.Path(f'/proc/{pid}').exists(), 'the end of the canceled action')
    check_page(browser)
    browser.open('about:blank')
    agent.close()


CSI_PLUGIN = '''job "storage" {
  group "g" {
    task "driver" {
      driver = "raw_exec"
      config {
        command = "/usr/bin/python3"
        args    = ["%s"]
      }
      env {
        STATE     = "%s/storage"
        PASSWORD  = "swordfish"
        NODE_NAME = "e2e"
      }
      csi_plugin {
        id             = "folders"
        type           = "monolith"
        health_timeout = "2m"
      }
    }
  }
}
'''


@pytest.mark.full
def test_volumes_are_edited():
    """A user creates and deletes a host volume and a CSI volume. A dialog keeps its values after an error."""
    agent = Agent().start()
    browser = browser_start(1280, 900, operator_of=agent)
    program = shutil.copy(ROOT / 'tests/e2e/volumes/csi.py', agent.dir)  # The sources can be closed to the agent's user.
    agent.cli('job', 'run', '-detach', agent.job_file(CSI_PLUGIN % (program, agent.dir)))
    browser.open(f'{agent.addr}/ui/storage')
    browser.click('New host volume')
    browser.type('Name', 'notes')
    browser.type('Minimum capacity', 'much')
    browser.click('Create', inside=DIALOG)
    browser.see('“much” is not a size')
    check_accessibility(browser, 'the dialog of a volume')
    browser.picture(PICTURES / 'volume-dialog.png')
    browser.type('Minimum capacity', '1.5 MiB')
    dialog_submit(browser, 'Create')
    browser.see('single-node-writer, file-system')
    volume = agent.get(f'/v1/volume/host/{agent.get("/v1/volumes?type=host")[0]["ID"]}')
    folder = pathlib.Path(volume['HostPath'])
    expect_equal((volume['Name'], volume['RequestedCapacityMinBytes'], folder.is_dir()), ('notes', 1572864, True), 'the host volume')
    browser.see('ready')
    browser.click('Delete')
    dialog_submit(browser, 'Delete')
    agent.until(lambda: not folder.exists() and not agent.get('/v1/volumes?type=host'), 'the host volume is deleted')

    agent.until(lambda: [(p['ControllersHealthy'], p['NodesHealthy']) for p in agent.get('/v1/plugins?type=csi')] == [(1, 1)], 'a healthy plugin', 120)
    browser.click('New CSI volume')
    browser.type('Name', 'disk')
    browser.type('Maximum capacity', '10MiB')
    browser.type('Secrets', 'password=swordfish')
    dialog_submit(browser, 'Create')
    browser.see('External ID')
    expect_equal(agent.get('/v1/volume/csi/disk')['RequestedCapacityMax'], 10 << 20, 'the capacity of the CSI volume')
    check_accessibility(browser, 'a CSI volume')
    browser.click('Delete')
    browser.type('Secrets', 'password=swordfish')
    dialog_submit(browser, 'Delete')
    expect_equal(agent.get('/v1/volumes?type=csi'), [], 'CSI volumes')
    expect_equal(agent.get('/v1/volumes/external?plugin_id=folders')['Volumes'] or [], [], 'volumes of the plugin')
    check_page(browser, but=['404'])
    browser.open('about:blank')
    agent.close()


@pytest.mark.full
def test_access_is_administered():
    """An operator creates, edits and deletes a policy, a role and a token. The page overwrites no policy of another client."""
    agent = Agent(jobs=False).start(node=False)
    browser = browser_start(1280, 900)
    try:
        page_log_in(browser, agent, agent.token)
        browser.click('Administration')
        browser.click('Policies')
        browser.click('New policy')
        browser.type('Name', '..')
        browser.click('Save', inside=DIALOG)
        browser.see('“..” is not a valid name')
        browser.type('Name', 'readers')
        browser.type('Rules', 'node { policy = "fly" }')
        browser.click('Save', inside=DIALOG)
        browser.until('document.querySelector("dialog [role=alert]").innerText.includes("fly")', 'the error of the rules')
        check_accessibility(browser, 'the dialog of a policy')
        browser.picture(PICTURES / 'policy-dialog.png')
        browser.type('Rules', 'node { policy = "read" }')
        dialog_submit(browser, 'Save')
        browser.click('Edit readers')
        browser.type('Description', 'lost')
        agent.put('/v1/acl/policy/readers', {'Name': 'readers', 'Rules': 'agent { policy = "read" }', 'JobACL': {'Namespace': 'default', 'JobID': 'web'}})
        browser.click('Save', inside=DIALOG)
        browser.see('Another client changed the policy')
        dialog_submit(browser, 'Cancel')
        browser.click('Edit readers')
        browser.type('Description', 'kept')
        dialog_submit(browser, 'Save')
        policy = agent.get('/v1/acl/policy/readers')
        expect_equal((policy['Description'], policy['Rules'], policy['JobACL']['JobID']), ('kept', 'agent { policy = "read" }', 'web'), 'the policy')

        browser.click('Roles')
        browser.click('New role')
        browser.type('Name', 'team')
        browser.click('readers', 'input')
        dialog_submit(browser, 'Save')
        browser.click('Edit team')
        browser.type('Name', 'crew')
        dialog_submit(browser, 'Save')
        expect_equal([(role['Name'], role['Policies']) for role in agent.get('/v1/acl/roles')], [('crew', [{'Name': 'readers'}])], 'the roles')

        browser.click('Tokens')
        browser.click('New token')
        browser.type('Name', 'robot')
        browser.click('crew', 'input')
        browser.type('Lifetime', 'long')
        browser.click('Save', inside=DIALOG)
        browser.see('“long” is not a duration')
        browser.type('Lifetime', '0.25d 2h30m')
        check_accessibility(browser, 'the dialog of a token')
        browser.picture(PICTURES / 'token-dialog.png')
        browser.click('Save', inside=DIALOG)
        secret = browser.until('document.querySelector(".secret")?.innerText', 'the secret ID')
        browser.picture(PICTURES / 'token-secret.png')
        dialog_submit(browser, 'Done')
        browser.see('in 8 h')
        browser.click('Edit robot')
        browser.click('readers', 'input')
        fail_unless(secret not in browser.js('return document.documentElement.outerHTML'), 'the page still contains the secret ID')
        dialog_submit(browser, 'Save')
        token = agent.get('/v1/acl/token/' + next(t['AccessorID'] for t in agent.get('/v1/acl/tokens') if t['Name'] == 'robot'))
        expect_equal((token['SecretID'], token['Policies'], token['Roles'][0]['Name'], token['ExpirationTTL']), (secret, ['readers'], 'crew', '8h30m0s'), 'the token')
        browser.click('Edit robot')
        dialog_select(browser, 'Type', 'management')
        dialog_submit(browser, 'Save')
        expect_equal(agent.get(f'/v1/acl/token/{token["AccessorID"]}')['Type'], 'management', 'the changed type')

        for kind, name, key in ('token', 'robot', token['AccessorID']), ('role', 'crew', token['Roles'][0]['ID']):
            browser.click(f'{kind.title()}s')
            browser.click(f'Edit {name}')
            browser.type('Name', 'outdated')
            change = {'Type': 'client', 'Policies': ['readers']} if kind == 'token' else {'Description': 'newer'}
            agent.put(f'/v1/acl/{kind}/{key}', agent.get(f'/v1/acl/{kind}/{key}') | change)
            browser.click('Save', inside=DIALOG)
            browser.see(f'Another client changed the {kind}')
            dialog_submit(browser, 'Cancel')

        for tab, name in ('Tokens', 'robot'), ('Roles', 'crew'), ('Policies', 'readers'):
            browser.click(tab)
            browser.click(f'Delete {name}')
            dialog_submit(browser, 'Delete')
            fail_unless(name not in [item['Name'] for item in agent.get(f'/v1/acl/{tab.lower()}')], f'{name} still exists')
        browser.see('No policies')
        check_page(browser, but=['403', '400'])
    finally:
        browser.js('sessionStorage.clear()')
        browser.open('about:blank')
    agent.stop()


@pytest.mark.full
def test_token_of_one_namespace():
    """A token that can write to one namespace runs and edits jobs there, and forms offer no other namespace. After a token has
    expired or was deleted, the page reports that and sends no more requests."""
    agent = Agent(jobs=False, config='acl {\n  token_min_expiration_ttl = "1s"\n}').start(node=False)
    browser = browser_start(1000, 900)
    agent.put('/v1/namespace/team', {'Name': 'team'})
    token = token_create(agent, 'team', 'namespace "default" { capabilities = ["list-jobs"] }\nnamespace "team" {\n policy = "write"\n'
                                        'variables {\n path "*" { capabilities = ["write", "list"] }\n }\n }')
    expiring = agent.put('/v1/acl/token', {'Type': 'client', 'Policies': ['team'], 'ExpirationTTL': '1s'})['SecretID']
    try:
        page_log_in(browser, agent, token)
        for path, name, text in (('jobs/run', 'named', JOB.replace('"clock" {', '"named" {\n namespace = "team"')), ('jobs/run', 'clock', JOB),
                                 ('jobs/run?job=clock&ns=team', 'clock', JOB.replace('tick $n', 'tock $n'))):
            page_navigate(browser, path)
            browser.until(f'{EDITOR} && !!{EDITOR}.getValue() == arguments[0]', 'the editor', 'job=' in path)
            editor_set(browser, text)
            browser.click('Plan')
            browser.click(f'Run {name}')
            browser.until('location.pathname == arguments[0]', 'the job in its namespace', f'/ui/jobs/{name}@team')
        expect_equal(agent.get('/v1/job/clock?namespace=team')['Version'], 1, 'the version of the edited job')
        for path, text in ('storage', 'New host volume'), ('intentions', 'New intention'):
            page_navigate(browser, path)
            browser.click(text)
            expect_equal(browser.js('return [...arguments[0].options].map((e) => e.value)', browser.find('Namespace', 'select', DIALOG)), ['team'], text)
            dialog_submit(browser, 'Cancel')
        page_navigate(browser, 'variables/new?path=a')
        browser.type('Key', 'k')
        browser.click('Save')
        browser.until('location.pathname == "/ui/variables/var/a@team"', 'the variable in the usable namespace')

        browser.click('Jobs')
        browser.see('named')
        browser.until('fetch("/v1/jobs", { headers: { "X-Nomad-Token": arguments[0] } }).then((res) => res.status == 403)', 'the expiry', expiring)
        browser.js('sessionStorage.setItem("nomad-token", arguments[0])', expiring)  # The token of the open page has now expired.
        agent.cli('job', 'stop', '-detach', '-namespace', 'team', 'named')
        browser.see('Your token has expired')
        browser.js('window.sent = []; const real = fetch; window.fetch = (url, options) => (sent.push(url), real(url, options))')
        time.sleep(1.5)  # the time in which no request may be sent
        expect_equal(browser.js('return sent'), [], 'requests with the expired token')
        browser.open(f'{agent.addr}/ui/jobs')
        browser.see('Your token has expired')
        browser.click('Log in', inside='document.querySelector("main")')
        browser.type('Secret ID of your token', token)
        browser.click('Log in', 'button')
        browser.see('named')
        agent.cli('acl', 'token', 'delete', next(t['AccessorID'] for t in agent.get('/v1/acl/tokens') if t['Name'] == 'team'))
        page_navigate(browser, 'services')
        browser.see('Your token is not valid')
        check_page(browser, but=['403', '500'])
    finally:
        browser.js('sessionStorage.clear()')
        browser.open('about:blank')
    agent.stop()


# ---- long lists ---------------------------------------------------------------------------------------------------------------

@pytest.mark.full
def test_jobs_are_paged():
    """Jobs that need attention come first, and then the newest ones. Pages contain each job once, in a small and in a large cluster."""
    agent = Agent(jobs=False).start(node=False)
    browser = browser_start(1000, 800, operator_of=agent)
    names = []

    def job_register(name, **more):
        agent.put('/v1/jobs', {'Job': {'ID': name, 'Name': name, 'Type': 'batch', 'Datacenters': ['*'], 'TaskGroups': [
            {'Name': 'g', 'Count': 1, 'Tasks': [{'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': 'true'}}]}], **more}})

    def rows_wait(expected, what):
        browser.until(f'{FIRST_CELLS}.join() == arguments[0]', what, ','.join(expected), timeout=120)

    job_register('waiting', Datacenters=['nosuch'])
    browser.open(f'{agent.addr}/ui/jobs')
    for count in 60, 205:
        while len(names) < count:
            names.insert(0, f'job.{len(names) * 37 % 205:03}')  # The names are not in the order of registration.
            job_register(names[0], ParameterizedJob={})
        rows_wait(['waiting', *names[:50]], f'the first page of {count} jobs, without a reload')
        browser.click('Next')
        rows_wait(names[50:100], f'the second page of {count} jobs')
        browser.click('Previous')
    browser.type('Filter jobs', 'JOB.20')
    rows_wait([name for name in names if name.startswith('job.20')], 'the found jobs')
    check_page(browser)

    # Waiting jobs that fill the first answer hide no fault.
    job_register('held', DependsOn=[{'Job': 'missing'}])
    agent.until(lambda: agent.get('/v1/jobs/health?job=held')[0]['State'] == 'progressing', 'the waiting job')
    browser.js('return import(new URL("views/jobs.js", document.querySelector("script[src]").src)).then((jobs) => { window.readJobs = jobs.readJobs; })')
    browser.until('readJobs({ query: {} }, { attentionCount: 1 }).attention.map((job) => job.ID).join() == "waiting,held"', 'the fault first')

    # Neither do dispatched jobs that have failed later.
    job_register('export', ParameterizedJob={})
    child = agent.put('/v1/job/export/dispatch')['DispatchedJobID']
    for count in 1, 500:
        browser.until('((ids) => ids[0] == "waiting" && ids.includes(arguments[1]))(readJobs({ query: {} }, { attentionCount: arguments[0] })'
                      '.attention.map((job) => job.ID))', 'the dispatched job after the other fault', count, child)
    verdict = browser.js('''return import(new URL("views/overview.js", document.querySelector("script[src]").src))
        .then(({ verdict }) => JSON.stringify(verdict([{ more: "next" }], { job: [{ state: ["bad"] }] })))''')
    assert 'At least 1 job needs attention' in verdict
    browser.open('about:blank')
    agent.stop()


def test_failed_allocations_come_first():
    """An old failed allocation is listed before newer running ones that fill the first page, and a failed child job is listed among the jobs.
    So are a pipeline with a failed step, and a job whose task restarts after failures."""
    agent = Agent().start()
    browser = browser_start(1000, 800, operator_of=agent)
    failing = JOB.replace(TICKS, 'exit 3').replace('group "g" {', 'group "g" {\n restart {\n attempts = 0\n mode = "fail"\n }\n reschedule {\n attempts = 0\n }')
    agent.cli('job', 'run', '-detach', agent.job_file(failing.replace('job "clock" {', 'job "broken" {\n type = "batch"\n parameterized {}')))
    run = agent.put('/v1/job/broken/dispatch')['DispatchedJobID']
    failed = agent.wait_for_alloc(run, 'failed')['ID']
    group = failing[failing.index('group "g"'):failing.rindex('}')]
    steps = group.replace('"g"', '"a"').replace('exit 3', 'true') + ''.join(
        group.replace('"g" {', f'"{name}" {{\n depends_on {{ group = "{before}" }}') for before, name in ('ab', 'bc'))
    crashing = JOB.replace(TICKS, 'echo last words; exit 1').replace('group "g" {', 'group "g" {\n restart {\n attempts = 100\n delay = "5s"\n }')
    agent.cli('job', 'run', '-detach', agent.job_file(JOB.replace('group "g" {', 'group "g" {\n count = 3')))
    agent.until(lambda: len(agent.allocs('clock', 'running')) == 3, 'three running allocations')
    browser.open(f'{agent.addr}/ui/jobs')
    browser.until(f'{FIRST_CELLS}[0] == arguments[0]', 'the failed run first', run)
    browser.js('const real = fetch; window.fetch = (url, options) => real(url.replace("per_page=100", "per_page=2"), options)')  # shorter pages
    browser.click('Allocations')
    browser.until(f'{FIRST_CELLS}[0] == arguments[0] && {FIRST_CELLS}.length >= 3', 'the failed allocation first', failed[:8])
    agent.cli('job', 'run', '-detach', agent.job_file(f'job "pipe" {{\n type = "batch"\n{steps}}}'))
    agent.cli('job', 'run', '-detach', agent.job_file(crashing.replace('"clock"', '"crash"')))
    page_navigate(browser, 'jobs/broken')
    browser.see(run)

    page_navigate(browser, 'jobs')
    browser.until(ROW_IS, 'the failed pipeline', 'pipe', 'bad', 'failed')
    check_equal(browser.js('''return import(new URL("format.js", document.querySelector("script[src]").src)).then(({ jobState }) =>
        ["degraded", "down"].map((State) => jobState({ Type: "sysbatch", Health: { State, Ended: true } })[1]))'''), ['degraded', 'failed'])
    check_equal(browser.js('''return import(new URL("format.js", document.querySelector("script[src]").src)).then(({ jobState }) =>
        [false, true].map((ParameterizedJob) => jobState({ Periodic: true, ParameterizedJob, Health: { State: "healthy" } })[1]))'''),
                ['scheduled', 'ready to dispatch'])
    browser.until(ROW_IS, 'the crash loop', 'crash', 'bad', r'down\s+Task "tick" fails')
    browser.until(f'{FIRST_CELLS}[3] == "clock"', 'the failed jobs before the running one')
    browser.click('pipe')
    browser.until('[...document.querySelectorAll(".graph .mark")].map((e) => e.className).join() == "mark good,mark bad,mark bad"', 'the failed steps')
    page_navigate(browser, 'jobs/crash')
    browser.until('document.querySelector(".head .mark.bad") && /Task tick fails.* \\d+ restart/.test(document.querySelector(".notice.bad").innerText)', 'the notice')
    browser.click('Logs', inside='document.querySelector(".notice.bad")')
    browser.see('last words')
    check_page(browser)
    browser.open('about:blank')
    agent.close()


# ---- every page ---------------------------------------------------------------------------------------------------------------

SHOP = '''job "shop" {
  ui {
    description = "%(markup)s"
  }
  update {
    min_healthy_time = "0s"
  }
  group "database" {
    network {
      port "sql" {}
    }
    service {
      name     = "database"
      provider = "nomad"
      port     = "sql"
      tags     = ["%(markup)s"]
    }
    %(task)s
  }
  group "api" {
    depends_on {
      group     = "database"
      condition = "started"
    }
    %(task)s
  }
  group "web" {
    depends_on {
      group     = "database"
      condition = "started"
    }
    depends_on {
      group     = "api"
      condition = "started"
    }
    depends_on {
      job = "migration"
    }
    %(task)s
  }
}
'''
SHOP_TASK = f'''task "main" {{
      driver = "raw_exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", "echo '{MARKUP}'; printf '\\\\033[32mready\\\\033[0m\\\\n'; exec sleep 3600"]
      }}
      {ACTIONS}
        cpu    = 20
        memory = 20
      }}
    }}'''
READER = '''namespace "default" {
  capabilities = ["list-jobs", "read-job", "host-volume-read"]
  variables {
    path "shop/*" {
      capabilities = ["read", "list"]
    }
  }
}
node {
  policy = "read"
}
agent {
  policy = "read"
}
'''
# The path of each page, a text that an operator sees, the controls that a reader cannot use, and the text for a reader if it differs.
PAGES = [
    ('', '% reserved', ['Run a job']),
    ('timeline', 'Node registered', []),
    ('plugins', 'raw_exec', []),
    ('jobs', 'shop', ['Run a job']),
    ('jobs/run?job=shop', 'Change shop', ['Plan']),
    ('jobs/shop', 'Start order', ['Edit', 'Stop', 'Scale', 'Logs']),
    ('jobs/shop/logs', f'stdout {MARKUP}', ['Logs'], 'Your token cannot read logs'),
    ('jobs/shop/actions', 'greet', ['Run']),
    ('jobs/shop/timeline', 'began to deploy', []),
    ('jobs/shop/versions', 'Version 0', []),
    ('jobs/shop/deployments', 'version 0', []),
    ('jobs/shop/evaluations', 'Result', []),
    ('jobs/shop/definition', 'depends_on', []),
    ('allocations', 'Age', []),
    ('allocations/{alloc}', 'peak', ['Restart', 'Stop', 'Logs', 'Files', 'Terminal']),
    ('allocations/{alloc}/logs?times=1&q=img', MARKUP, [], 'Your token cannot read logs'),
    ('allocations/{alloc}/fs', 'alloc/', [], 'Your token cannot read files'),
    ('allocations/{alloc}/exec', 'Command', [], 'Your token cannot run commands'),
    ('services', MARKUP, []),
    ('services/database', 'Checks', []),
    ('intentions', 'No intentions', ['New intention']),
    ('variables', 'shop/password', ['New variable']),
    ('variables/var/shop/password', MARKUP, ['Edit', 'Delete']),
    ('variables/new?path=shop/other', 'Add a key', ['Save']),
    ('storage', 'notes', ['New host volume']),
    ('storage/volumes/dynamic/{volume}', 'Capabilities', ['Delete']),
    ('clients', ' %', []),
    ('clients/{node}', 'peak', ['Drain', 'Mark ineligible']),
    ('clients/{node}/plugins', 'raw_exec', []),
    ('clients/{node}/attributes', 'kernel.name', []),
    ('topology', 'Memory', []),
    ('servers', 'leader', []),
    ('evaluations', 'Result', []),
    ('administration/tokens', '(your token)', ['New token'], 'Your token cannot list tokens'),
    ('administration/policies', MARKUP, ['New policy', 'Edit', 'Delete']),
    ('administration/roles', 'team', ['New role'], 'No roles'),
    ('settings/tokens', 'You are logged in', []),
    ('nowhere', 'This page does not exist', []),
]
# True if each text of arguments[0] names at least one control, and arguments[1] says for all of them whether they are disabled.
CONTROLS_ARE = '''arguments[0].every((text) => {
    const controls = [...document.querySelectorAll("main a, main button")].filter((e) => e.textContent == text);
    return controls.length && controls.every((e) => e.matches(':disabled, [aria-disabled]') == arguments[1]); })'''


def shop_create(agent):
    """Creates an object of each kind, and returns the IDs for the paths of PAGES."""
    node = agent.until(lambda: next(n['ID'] for n in agent.get('/v1/nodes') if n['Status'] == 'ready'), 'a ready node')
    agent.cli('job', 'run', '-detach', agent.job_file(SHOP % {'markup': MARKUP, 'task': SHOP_TASK}))
    agent.put('/v1/var/shop/password', {'Path': 'shop/password', 'Items': {MARKUP: 'secret'}})
    agent.put('/v1/acl/policy/nodes', {'Name': 'nodes', 'Rules': 'node { policy = "read" }'})
    agent.put('/v1/acl/role', {'Name': 'team', 'Policies': [{'Name': 'nodes'}]})
    volume = agent.put('/v1/volume/host/create', {'Volume': {'Name': 'notes', 'PluginID': 'mkdir', 'RequestedCapabilities': [
        {'AccessMode': 'single-node-writer', 'AttachmentMode': 'file-system'}]}})['Volume']['ID']
    agent.until(lambda: len(agent.allocs('shop', 'running')) == 2, 'two running groups')
    alloc = next(a['ID'] for a in agent.allocs('shop', 'running') if a['TaskGroup'] == 'database')
    agent.until(lambda: 'ready' in agent.get(f'/v1/client/fs/logs/{alloc}?task=main&type=stdout&plain=true'), 'the output of the task')
    return {'node': node, 'alloc': alloc, 'volume': volume}


def pages_check(browser, ids, user, sizes, all_sizes):
    """Visits each page, and checks its text, its controls, and its width in each size. Because axe needs much CPU time,
    it checks only the last size, unless all_sizes is set."""
    for path, text, controls, *reader_text in PAGES:
        page_navigate(browser, 'nowhere')  # The previous page can contain the same text.
        browser.see('This page does not exist')
        page_navigate(browser, path.format(**ids))
        browser.see(reader_text[0] if user == 'reader' and reader_text else text)
        browser.until('!document.querySelector(".loading")', f'{path}: all parts, with their libraries')
        browser.until(CONTROLS_ARE, f'{path}: the state of {controls} for the {user}', controls, user == 'reader')
        expect_equal(browser.js('return document.querySelectorAll("img").length'), 0, f'{path}: elements made of text')
        for width, dark in sizes:
            browser.size(width, 900, dark)
            check_width(browser, f'{path} at {width}')
            if all_sizes or width == sizes[-1][0]:
                check_accessibility(browser, f'{path} at {width} for the {user}')
            if all_sizes:
                name = re.sub(r'\W+', '-', path).strip('-')
                browser.picture(PICTURES / f'page-{name}-{user}-{width}.png')


@pytest.mark.timeout(900)
@pytest.mark.parametrize('all_sizes', [False, pytest.param(True, marks=pytest.mark.full)])
@pytest.mark.full
def test_every_page(all_sizes):
    """Each page works on a desktop and a phone, in both color schemes, for an operator and for a reader. Without a token, it offers a login."""
    agent = Agent().start()
    browser = browser_start(1280, 900)
    ids = shop_create(agent)
    reader = token_create(agent, 'reader', READER)
    writer = token_create(agent, 'writer', READER.replace('"read", "list"', '"read", "list", "write"'))
    try:
        for user, token, sizes in ('operator', agent.token, [(400, True), (1280, False)]), ('reader', reader, [(1280, False), (400, True)]):
            page_log_in(browser, agent, token)
            pages_check(browser, ids, user, sizes, all_sizes)
            page_navigate(browser, 'servers')
            browser.until('[...document.querySelectorAll("tbody td")].some((e) => e.textContent == arguments[0])', 'the release of the server', RELEASE)
            check_page(browser, but=['403', '429'])  # Autopilot answers 429 while a server is not stable yet.
            browser.js('sessionStorage.clear()')

        for name, rules, texts in (('lister', 'namespace "default" { capabilities = ["list-jobs"] }', ['shop', 'does not allow this']),
                                   ('machines', 'node { policy = "read" }', ['1 of 1 ready', 'shows only drivers'])):
            page_log_in(browser, agent, token_create(agent, name, rules))
            for path, text in zip(['', 'plugins'], texts):
                page_navigate(browser, path)
                browser.see(text)
                check_accessibility(browser, f'/{path} for the token {name}')
            browser.js('sessionStorage.clear()')

        page_log_in(browser, agent, writer)  # The rights to a variable depend on its path and on the operation.
        page_navigate(browser, 'variables/var/shop/password')
        browser.until(CONTROLS_ARE, 'Delete is disabled', ['Delete'], True)
        browser.until(CONTROLS_ARE, 'Edit is enabled', ['Edit'], False)
        agent.token, operator = writer, agent.token
        for path, allowed in ('', True), ('shop/new', True), ('other', False):
            expect_equal(agent.get(f'/v1/acl/allows?need=WRITE_VARIABLE&need=DESTROY_VARIABLE&prefix={path}'),
                         {'WRITE_VARIABLE': allowed, 'DESTROY_VARIABLE': False}, f'the rights to "{path}"')
        agent.token = operator

        browser.js('sessionStorage.clear()')
        for path in '', 'timeline', 'plugins', 'jobs/shop', 'clients', 'storage', 'administration/tokens':
            browser.open(f'{agent.addr}/ui/{path}')
            browser.see('You are not logged in')
            check_accessibility(browser, f'{path} without a token')
        check_page(browser, but=['403'])
    finally:
        browser.js('sessionStorage.clear()')
        browser.open('about:blank')
    agent.close()


def test_secure_quickstart_opens():
    """After contrib/quickstart --secure, the link of `nomad ui -authenticate` opens the page with the rights of the first token."""
    browser = browser_start(1280, 800)
    with tempfile.TemporaryDirectory(prefix='nomad-e2e-') as folder:
        os.chmod(folder, 0o755)  # The task runs as another user.
        env = dict(os.environ, NOMAD_QUICKSTART_DIR=f'{folder}/q', NOMAD_QUICKSTART_BIN=PROGRAM)

        def command_run(*argv):
            res = subprocess.run(argv, env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=300, check=False)
            fail_unless(res.returncode == 0, f'{argv} fails:\n{res.stdout}{res.stderr}')
            return res.stdout

        try:
            command_run(ROOT / 'contrib/quickstart', '--secure')
            link = command_run('sh', '-c', '. "$NOMAD_QUICKSTART_DIR/env" && "$NOMAD_QUICKSTART_BIN" ui -authenticate -show-url').split()[-1]
            browser.open(link)
            browser.click('hello')
            browser.click('Logs', inside='document.querySelector("main")')
            browser.until(f'location.protocol == "https:" && {LOG_LINES}.length', 'the log of the job')
            check_page(browser)
        finally:
            browser.open('about:blank')
            command_run(ROOT / 'contrib/quickstart', '--stop')


def test_editor_leaves_the_provider_to_the_servers():
    agent = Agent(jobs=False, config='server {\n default_service_provider = "nomad"\n}').start(node=False)
    browser = browser_start(1000, 900)
    page_log_in(browser, agent, agent.token)
    page_navigate(browser, 'jobs/run')
    editor_set(browser, JOB.replace('group "g" {', 'group "g" {\n service {\n name = "time"\n }'))
    browser.click('Plan')
    browser.click('Run clock')
    job = agent.until(lambda: agent.get('/v1/job/clock'), 'the job')
    expect_equal(job['TaskGroups'][0]['Services'][0]['Provider'], 'nomad', 'the provider')

# SPDX-License-Identifier: Apache-2.0
"""The web page in chromium, with the widths of a phone and of a desktop.  An error in the console of the browser is a failure.
Screenshots for visual checks are stored in web_page.pictures in the build folder."""
import base64
import gzip
import json
import re
import subprocess
import time
import urllib.request

import pytest

from lib import ROOT, Agent, Failure
from lib.browser import ENTER, ESCAPE
from lib.large import Large
from lib.oidc import Provider
from web_lib import (EDITOR, JOB, LOG_LINES, PICTURES, ROW_IS, TICKS, browser_start, check_accessibility, check_page, check_width, editor_set,
                     expect_equal, page_navigate)


def http_get(url, **headers):
    req = urllib.request.Request(url, headers={k.replace('_', '-'): v for k, v in headers.items()})
    try:
        with urllib.request.urlopen(req) as res:
            return res.status, res.headers, res.read()
    except urllib.error.HTTPError as e:
        return e.code, e.headers, e.read()


def test_files_have_headers():
    """The files of the page have the right headers, are compressed, and are not served if the page is disabled."""
    agent = Agent(jobs=False).start(node=False)
    status, head, page = http_get(agent.addr + '/ui/jobs/any@default')
    expect_equal((status, head['Content-Type']), (200, 'text/html; charset=utf-8'), 'the document')
    for part in ("default-src 'none'", f"connect-src 'self' ws://127.0.0.1:{agent.http} wss://127.0.0.1:{agent.http};", "script-src 'self';",
                 "style-src 'self' 'unsafe-inline';", "frame-ancestors 'none'"):
        if part not in head['Content-Security-Policy']:
            raise Failure(f'the content security policy does not contain {part}: {head["Content-Security-Policy"]}')
    expect_equal(http_get(agent.addr + '/ui/', If_None_Match=head['Etag'])[0], 304, 'the document again')
    names = set(re.findall(r'(?:href|src)="(/ui/assets/[^"]+)"', page.decode()))
    folder = re.match(r'/ui/assets/\w+', next(iter(names)))[0]
    source = ROOT / 'host/ui/page'
    names |= {f'{folder}/{p.relative_to(source)}' for p in source.rglob('*.*') if p.name != 'index.html'}
    for name in sorted(names):
        status, head, packed = http_get(agent.addr + name, Accept_Encoding='gzip')
        expect_equal((status, head['Content-Encoding']), (200, 'gzip'), name)
        if 'immutable' not in head['Cache-Control']:
            raise Failure(f'browsers do not cache {name}: {head["Cache-Control"]}')
        expect_equal(http_get(agent.addr + name)[2], gzip.decompress(packed), f'{name}, packed and not')
    expect_equal(http_get(f'{agent.addr}{folder}/none.js')[0], 404, 'a file that is not there')
    agent.stop()
    agent = Agent(jobs=False, config='ui {\n  enabled = false\n}\n').start(node=False)
    if b'<script' in http_get(agent.addr + '/ui/')[2]:
        raise Failure('the page is served in spite of ui { enabled = false }')
    agent.stop()


def run_job_with_browser(width):
    """A user pastes and runs a job, follows its logs, uses its terminal, and stops it."""
    agent = Agent().start()
    browser = browser_start(width, 900, operator_of=agent)
    picture = lambda name: browser.picture(PICTURES / f'{name}-{width}.png')  # noqa: E731
    browser.open(agent.addr)
    browser.see('Nothing runs here yet')
    browser.click('Run a job')
    editor_set(browser, '\n' + JOB)
    browser.js(f'{EDITOR}.focus()')
    browser.keys('//a')  # Elsewhere, the slash opens the search.
    browser.until(f'{EDITOR}.getLine(0) == "//a"', 'the typed comment')
    browser.click('Plan')
    browser.see('1 placed')
    picture('plan')
    browser.click('Run clock')
    browser.see('clock is submitted')
    agent.until(lambda: agent.allocs('clock', 'running'), 'the job runs')
    browser.until('document.querySelector("td .mark.good")', 'the allocation runs, without a reload')
    check_width(browser, 'the job')
    picture('job')
    browser.js('document.querySelector("td a[href*=allocations]").click()')
    browser.see('Task started by client')
    picture('allocation')
    browser.click('Logs', inside='document.querySelector(".tabs")')
    browser.see('tick 3')
    last = int(browser.js('return document.querySelector("pre").textContent.trim().split(" ").pop()'))
    browser.see(f'tick {last + 3}')
    check_width(browser, 'the logs')
    picture('logs')
    browser.click('Terminal', inside='document.querySelector(".tabs")')
    browser.until('document.querySelector(".xterm-rows")?.textContent.includes("$")', 'a prompt')
    browser.keys('echo $((40+2))$NOMAD_TASK_NAME\n')
    browser.until('document.querySelector(".xterm-rows").textContent.includes("42tick")', 'the output of the shell')
    check_width(browser, 'the terminal')
    picture('terminal')
    browser.click('clock')
    browser.click('Stop')
    browser.click('Stop', inside='document.querySelector("dialog")')
    browser.see('clock is stopped')
    agent.until(lambda: not agent.allocs('clock', 'running'), 'the job ends')
    browser.click('Jobs')
    browser.see('stopped')
    check_width(browser, 'the jobs')
    picture('jobs')
    check_page(browser)
    browser.open('about:blank')
    agent.close()


@pytest.mark.full
def test_job_on_desktop():
    run_job_with_browser(1600)


@pytest.mark.full
def test_job_on_phone():
    run_job_with_browser(400)


def test_canary_is_promoted():
    """A user promotes a canary, compares versions, drains a node, finds a task, and sees the topology."""
    agent = Agent().start()
    browser = browser_start(1600, 1000, dark=True, operator_of=agent)
    canary = JOB.replace('group "g" {', 'update {\n canary = 1\n min_healthy_time = "0s"\n }\n group "g" {')
    agent.cli('job', 'run', agent.job_file(canary))
    agent.cli('job', 'run', '-detach', agent.job_file(canary.replace('tick $n', 'tock $n')))
    browser.open(f'{agent.addr}/ui/jobs/clock')
    browser.see('1 of 1 canary')
    browser.see('1 of 1 healthy')
    browser.picture(PICTURES / 'canary-dark.png')
    browser.click('Promote')
    browser.see('Deployment completed successfully')
    browser.click('Versions')
    browser.see('tock')
    browser.picture(PICTURES / 'versions-dark.png')
    browser.click('Nodes')
    browser.click('e2e')
    browser.click('Drain')
    browser.picture(PICTURES / 'drain-dark.png')
    browser.click('Drain', inside='document.querySelector("dialog")')
    browser.see('is being drained')
    agent.until(lambda: not agent.allocs('clock', 'running'), 'the node is empty')
    browser.click('Mark eligible')
    agent.until(lambda: agent.allocs('clock', 'running'), 'the job runs again')
    browser.keys('/')  # This page has no filter: the key searches the cluster.
    browser.type('Go to', 'tick')
    browser.see('Task')
    browser.picture(PICTURES / 'find-dark.png')
    browser.keys(ENTER)
    browser.until('location.pathname == "/ui/jobs/clock@default"', 'the job of the task')
    browser.click('Topology')
    browser.until('document.querySelector(".fill a.good")', 'the allocation in its node')
    browser.picture(PICTURES / 'topology-dark.png')
    check_page(browser)
    browser.open('about:blank')
    agent.close()


def test_intentions_are_edited():
    """A user finds the intentions among the services, creates one, and deletes it."""
    agent = Agent(jobs=False).start(node=False)
    browser = browser_start(1000, 800, operator_of=agent)
    browser.open(f'{agent.addr}/ui/services')
    browser.click('Intentions')
    browser.see('No intentions')
    browser.click('New intention')
    browser.type('Source', '*/*')
    browser.type('Destination', 'api')
    browser.click('Save')
    browser.see('default/api')
    expect_equal([(x['SourceNamespace'], x['Source'], x['Destination'], x['Action']) for x in agent.get('/v1/intentions')],
                 [('*', '*', 'api', 'allow')], 'the intentions')
    check_page(browser)
    browser.click('Delete')
    browser.click('Delete', 'dialog button')
    browser.see('No intentions')
    browser.open('about:blank')
    agent.stop()


def test_variables_are_edited():
    """A user creates, reads and changes a variable. The page does not overwrite the change of another client."""
    agent = Agent(jobs=False).start(node=False)
    browser = browser_start(1000, 800, operator_of=agent)
    browser.open(f'{agent.addr}/ui/variables')
    browser.click('Make one')
    browser.type('Path', 'nomad/jobs/clock')
    browser.type('Key', 'COLOUR')
    browser.type('Value of COLOUR', '<b>red</b>')
    browser.click('Save')
    browser.see('is saved')
    browser.click('Show values')
    browser.see('<b>red</b>')  # The value is shown as text, not as HTML.
    browser.click('Edit')
    agent.put('/v1/var/nomad/jobs/clock', {'Path': 'nomad/jobs/clock', 'Items': {'COLOUR': 'blue'}})
    browser.type('Value of COLOUR', 'green')
    browser.click('Save')
    browser.see('Another client changed the variable')
    browser.picture(PICTURES / 'conflict.png')
    browser.click('Discard')
    browser.see('blue')
    browser.open(f'{agent.addr}/ui/variables')
    browser.see('nomad/jobs/clock')
    agent.cli('var', 'put', 'nomad/jobs/other', 'a=b')
    browser.see('nomad/jobs/other')  # without a reload
    check_page(browser, but=['409'])
    browser.open('about:blank')
    agent.stop()


def test_a_task_that_waits():
    """The page of a job reports a missing variable, and has a link to create it. Then the task runs."""
    agent = Agent().start()
    template = 'template {\n destination = "local/x"\n data = "{{ with nomadVar \\"nomad/jobs/clock\\" }}{{ .k }}{{ end }}"\n }\n'
    agent.cli('job', 'run', '-detach', agent.job_file(JOB.replace('resources {', template + 'resources {')))
    browser = browser_start(400, 800, operator_of=agent)
    browser.open(f'{agent.addr}/ui/jobs/clock@default')
    browser.see('Task tick waits.')
    check_width(browser, 'a job that waits')
    browser.click('Make this variable')
    browser.type('Key', 'k')
    browser.type('Value of k', 'v')
    browser.click('Save')
    browser.see('nomad/jobs/clock is saved')
    agent.until(lambda: agent.allocs('clock', 'running'), 'the task runs')
    browser.open(f'{agent.addr}/ui/jobs/clock@default')
    browser.see('successful', timeout=120)
    expect_equal(browser.js('return document.querySelectorAll(".notice").length'), 0, 'notices of a job that runs')
    check_page(browser)
    browser.open('about:blank')
    agent.close()


def test_dependencies_are_shown():
    """The page of a job shows what its groups wait for, and follows the dependency."""
    agent = Agent().start()
    waits = 'depends_on {\n job = "first"\n condition = "started"\n }\n group '
    agent.cli('job', 'run', '-detach', agent.job_file(JOB.replace('group ', waits, 1)))
    browser = browser_start(400, 800, operator_of=agent)
    browser.open(f'{agent.addr}/ui/jobs')
    browser.until(ROW_IS, 'the waiting job with its reason', 'clock', 'wait', r'^progressing\s+Group "g" waits: job first is not started')
    browser.see('Need attention 1')
    check_width(browser, 'the reason in the list')
    browser.click('clock')
    browser.see('the job does not exist')
    browser.until('document.querySelector(".graph path.wait") && document.querySelector(".graph a").innerText == "first"', 'the graph')
    check_width(browser, 'a job with a dependency')
    agent.cli('job', 'run', '-detach', agent.job_file(JOB.replace('job "clock"', 'job "first"')))
    browser.see('released', timeout=120)
    browser.until('document.querySelector(".graph path.good")', 'the met dependency in the graph')
    check_page(browser)
    browser.open('about:blank')
    agent.close()


def test_recommendations_are_shown():
    """The page of a job shows the observed use of a task that has a scaling policy."""
    agent = Agent().start()
    policy = 'scaling "cpu" {\n enabled = false\n min = 10\n max = 500\n policy {}\n }\n resources {'
    agent.cli('job', 'run', '-detach', agent.job_file(JOB.replace('resources {', policy)))
    agent.put('/v1/recommendation', {'JobID': 'clock', 'Group': 'g', 'Task': 'tick', 'Resource': 'CPU', 'Value': 77,
                                     'Stats': {'mean': 41.2, 'max': 63}})
    browser = browser_start(1280, 800, operator_of=agent)
    browser.open(f'{agent.addr}/ui/jobs/clock@default')
    for text in '41 MHz', '63 MHz', '77 MHz':
        browser.see(text)
    check_page(browser)
    browser.open('about:blank')
    agent.close()


def test_ports_and_colors():
    """The address of a port is a link, logs have colors and mark cut lines, and a plan shows the later steps of an update."""
    agent = Agent().start()
    browser = browser_start(1000, 800, operator_of=agent)
    job = JOB.replace('group "g" {', 'group "g" {\n count = 3\n update {\n min_healthy_time = "0s"\n }\n network {\n port "http" {}\n }')
    job = job.replace('n=0;', "n=0; printf '\\\\033[31mred\\\\033(B\\\\033[0m plain\\\\n';")
    agent.cli('job', 'run', agent.job_file(job))
    port = agent.get(f'/v1/allocation/{agent.allocs("clock", "running")[0]["ID"]}')['AllocatedResources']['Shared']['Ports'][0]
    link = f'a[target="_blank"][href="http://{port["HostIP"]}:{port["Value"]}"]'
    browser.open(f'{agent.addr}/ui/jobs/clock')
    browser.until(f'document.querySelector({json.dumps(link)})', 'the address of the port is a link')
    browser.click('Edit')
    editor_set(browser, browser.until(f'{EDITOR}?.getValue()', 'the file of the job').replace('tick $n', 'tock $n'))
    browser.click('Plan')
    browser.see('1 replaced; then the other 2, 1 at a time')
    browser.open(f'{agent.addr}/ui/allocations/{agent.allocs("clock", "running")[0]["ID"]}/logs')
    browser.until('[...document.querySelectorAll(".logs span span.c1")].some((s) => s.textContent == "red")', 'a red word in the log')
    browser.see('red plain')
    huge = 'echo before; printf HEAD; head -c 200000 /dev/zero | tr -c x A; echo TAIL; exec sleep 999'
    agent.cli('job', 'run', '-detach', agent.job_file(JOB.replace('"clock"', '"huge"').replace(TICKS, huge)))
    alloc = agent.wait_for_alloc('huge')['ID']
    agent.wait_for_log(alloc, 'TAIL')
    has_line = f'{LOG_LINES}.some((line) => new RegExp(arguments[0]).test(line))'
    page_navigate(browser, f'allocations/{alloc}/logs')
    browser.until(has_line, 'the end of a huge line', r'^\[line cut\] …A*TAIL$')  # A late write begins a part of its own.
    browser.type('Search logs', 'HEAD')
    browser.until('location.search.includes("HEAD")', 'the whole word in the address')
    browser.click('Search the whole log')
    browser.until(has_line, 'the beginning of a huge line', r'^HEADA+… \[line cut\]$')
    check_page(browser)
    browser.open('about:blank')
    agent.stop()


def test_many_jobs():
    """A waiting job is found although many healthy jobs fill the first page of the list."""
    agent = Agent(jobs=False).start(node=False)
    browser = browser_start(1000, 800, operator_of=agent)

    def job_register(name, **more):
        agent.put('/v1/jobs', {'Job': {'ID': name, 'Name': name, 'Type': 'batch', 'Datacenters': ['*'], 'TaskGroups': [
            {'Name': 'g', 'Count': 1, 'Tasks': [{'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': 'true'}}]}], **more}})

    for i in range(205):
        job_register(f'a-{i:03}', ParameterizedJob={})
    browser.open(f'{agent.addr}/ui/jobs')
    browser.see('Health of the first 200 jobs')
    job_register('zebra', Datacenters=['nosuch'])
    browser.see('Need attention 1', timeout=120)  # The page reads a long list less often.
    browser.click('Need attention 1')
    browser.see('zebra')
    expect_equal(browser.js('return document.querySelectorAll("tbody tr").length'), 1, 'jobs that need attention')
    check_page(browser)
    browser.open('about:blank')
    agent.stop()


SICK = """network {
      port "http" {}
    }
    service {
      name     = "clock"
      provider = "nomad"
      port     = "http"
      check {
        name     = "answers"
        type     = "tcp"
        interval = "1s"
        timeout  = "1s"
      }
    }
    task "tick" {"""


@pytest.mark.full
def test_problems_are_marked():
    """Running jobs with a problem are marked in the list and on their page. On a phone, no table of a node is cut off."""
    agent = Agent().start()
    browser = browser_start(400, 800, operator_of=agent)
    cut = """[...document.querySelectorAll(".scroll, .gauge")].filter((e) => e.scrollWidth > e.clientWidth + 8).map((e) => e.innerText.slice(0, 80))"""
    agent.cli('job', 'run', '-detach', agent.job_file(JOB.replace('task "tick" {', SICK)))
    browser.open(f'{agent.addr}/ui/jobs')
    browser.see('of service "clock" fails')
    browser.click('clock')
    browser.until('document.querySelector(".head .reason")?.innerText.includes(`of service "clock" fails`)', 'the failing check')
    loud = JOB.replace('"clock"', '"loud"').replace('echo tick $n', 'echo alarm $n >&2')
    agent.cli('job', 'run', '-detach', agent.job_file(loud))
    alloc = agent.wait_for_alloc('loud')['ID']
    agent.wait_for_log(alloc, 'alarm', '-stderr')
    browser.open(f'{agent.addr}/ui/allocations/{alloc}/logs')
    browser.see('alarm 3')  # The page selects the only stream with output.
    deployment = agent.get('/v1/job/clock/deployment')['ID']
    agent.put(f'/v1/deployment/fail/{deployment}', {'DeploymentID': deployment})
    browser.open(f'{agent.addr}/ui/jobs')
    browser.until(ROW_IS, 'the failed update', 'clock', 'bad', '^down')
    browser.see('Need attention 1')
    browser.open(f'{agent.addr}/ui/clients')
    browser.click('e2e')
    browser.see('Hz of ')
    for tab in 'Overview', 'Plugins', 'Attributes':
        browser.click(tab, inside='document.querySelector(".tabs")')
        browser.until('document.querySelector(".scroll td")', 'a table')
        expect_equal(browser.js(f'return {cut}'), [], f'{tab} of a node, cut off')
    bar = browser.js('const e = document.querySelector(".top [aria-current]").getBoundingClientRect(); return [e.left, e.right]')
    if bar[0] < 0 or bar[1] > 400:
        raise Failure(f'the name of the current page is not visible in the menu: {bar}')
    check_page(browser)
    browser.open('about:blank')
    agent.close()


def test_new_volume_appears():
    """A new volume appears on the open page, and is a link to its own page."""
    agent = Agent().start()
    browser = browser_start(400, 800, operator_of=agent)
    browser.open(f'{agent.addr}/ui/storage')
    browser.see('No volumes')
    (agent.dir / 'v.hcl').write_text('name = "notes"\ntype = "host"\nplugin_id = "mkdir"\ncapability {\n'
                                     '  access_mode = "single-node-writer"\n  attachment_mode = "file-system"\n}\n')
    agent.cli('volume', 'create', 'v.hcl')
    browser.click('notes')
    browser.see('single-node-writer, file-system')
    check_width(browser, 'a volume')
    agent.cli('volume', 'delete', '-type', 'host', agent.get('/v1/volumes?type=host')[0]['ID'])
    browser.open(f'{agent.addr}/ui/storage')
    browser.see('No volumes')
    check_page(browser, but=['404'])
    browser.open('about:blank')
    agent.close()


def test_jobs_are_controlled():
    """A user scales, reverts, stops, starts and dispatches jobs, runs a periodic job at once, and reads files."""
    agent = Agent().start()
    browser = browser_start(1600, 1000, operator_of=agent)
    asked = 'document.querySelector("dialog")'
    quick = JOB.replace('group "g" {', 'update {\n    min_healthy_time = "0s"\n  }\n  group "g" {')
    agent.cli('job', 'run', agent.job_file(quick))
    agent.cli('job', 'run', agent.job_file(quick.replace('tick $n', 'tock $n')))
    browser.open(f'{agent.addr}/ui/jobs/clock')
    browser.click('Scale')
    browser.type('Allocations', '2')
    browser.click('Scale', inside=asked)
    browser.see('2 running')
    browser.click('Versions')
    browser.click('Version 0', 'summary b')
    browser.click('Revert to this version')
    browser.click('Revert', inside=asked)
    browser.see('as in version 0')
    agent.until(lambda: 'tick $n' in agent.get('/v1/job/clock')['TaskGroups'][0]['Tasks'][0]['Config']['args'][1], 'the older version')
    browser.click('Definition')
    browser.see('while sleep 0.3')
    browser.click('Edit')
    browser.until(f'{EDITOR}?.getValue().includes("job \\"clock\\"")', 'its file')
    browser.do('POST', '/back')
    browser.click('Stop')
    browser.click('Stop', inside=asked)
    browser.see('clock is stopped')
    browser.click('Start')
    browser.see('clock is started')
    agent.until(lambda: agent.allocs('clock', 'running'), 'it runs again')
    once = JOB.replace('job "clock" {', 'job "%s" {\n  type = "batch"\n  %s').replace('while sleep 0.3; do n=$((n+1)); echo tick $n; done', 'echo $NOMAD_META_WHO')
    agent.cli('job', 'run', agent.job_file(once % ('greet', 'parameterized {\n    meta_required = ["who"]\n  }')))
    agent.cli('job', 'run', agent.job_file(once % ('yearly', 'periodic {\n    crons = ["0 0 1 1 *"]\n  }')))
    browser.open(f'{agent.addr}/ui/jobs/greet')
    browser.click('Dispatch')
    browser.type('who', 'world')
    browser.click('Dispatch', inside=asked)
    browser.see('greet/dispatch-')
    browser.js('document.querySelector("td a[href*=dispatch]").click()')
    browser.until('document.querySelector("td a[href*=allocations]")', 'its allocation')
    browser.js('document.querySelector("td a[href*=allocations]").click()')
    browser.click('Files')
    for name in 'alloc/', 'logs/', 'tick.stdout.0':
        browser.click(name)
    browser.until('document.querySelector("pre.source")?.textContent == "world\\n"', 'what the task wrote')
    browser.open(f'{agent.addr}/ui/jobs/yearly')
    browser.click('Run now')
    browser.see('yearly/periodic-')
    check_page(browser)
    browser.open('about:blank')
    agent.close()


def sign_in_method(agent):
    """Creates a login method "ci" for JSON Web Tokens, and returns a token for it."""
    key = agent.dir / 'ci.key'
    openssl = lambda *args, **more: subprocess.run(['openssl', *args], check=True, capture_output=True, **more).stdout  # noqa: E731
    openssl('genpkey', '-algorithm', 'RSA', '-pkeyopt', 'rsa_keygen_bits:2048', '-out', str(key))
    public = openssl('pkey', '-in', str(key), '-pubout').decode()
    agent.put('/v1/acl/auth-method', {'Name': 'ci', 'Type': 'JWT', 'TokenLocality': 'local', 'MaxTokenTTL': '1h', 'Config': {
        'JWTValidationPubKeys': [public], 'BoundAudiences': ['nomad'], 'ClaimMappings': {'team': 'team'}}})
    agent.put('/v1/acl/policy/see', {'Name': 'see', 'Rules': 'namespace "*" {\n  policy = "read"\n}'})
    agent.put('/v1/acl/binding-rule', {'AuthMethod': 'ci', 'Selector': 'value.team == "web"', 'BindType': 'policy', 'BindName': 'see'})
    part = lambda v: base64.urlsafe_b64encode(v if isinstance(v, bytes) else json.dumps(v).encode()).rstrip(b'=')  # noqa: E731
    now = int(time.time())
    text = part({'alg': 'RS256', 'typ': 'JWT'}) + b'.' + part({'aud': 'nomad', 'sub': 'robot', 'team': 'web', 'iat': now - 5, 'exp': now + 3000})
    return (text + b'.' + part(openssl('dgst', '-sha256', '-sign', str(key), input=text))).decode()


def test_page_needs_token():
    """The page needs a token, and stores it only in the tab. Users can log in with tokens and with a provider."""
    agent = Agent(jobs=False).start(node=False)
    jwt = sign_in_method(agent)
    browser = browser_start(400, 800)
    browser.open(agent.addr)
    browser.see('to see this')
    browser.picture(PICTURES / 'refused.png')
    browser.click('Log in', inside='document.querySelector("main")')
    browser.type('Secret ID of your token', '00000000-0000-0000-0000-000000000000')
    browser.click('Log in', 'button')
    browser.until('document.querySelector(".notice.bad")', 'a wrong token is refused')
    browser.type('Secret ID of your token', agent.token + ENTER)  # in one step, as a password manager does
    browser.see('Nothing runs here yet')  # The first page is shown again after the login.
    browser.click('Access')
    browser.see('You are logged in')
    browser.picture(PICTURES / 'access.png')
    browser.click('Jobs')
    browser.see('Nothing runs here yet')
    first = browser.do('GET', '/window')
    browser.do('POST', '/window', {'handle': browser.do('POST', '/window/new', {'type': 'tab'})['handle']})
    browser.open(agent.addr)  # A new tab gets the login of the first one.
    browser.see('Nothing runs here yet')
    browser.do('DELETE', '/window')
    browser.do('POST', '/window', {'handle': first})
    if agent.token in browser.js('return document.documentElement.outerHTML + location.href + JSON.stringify(localStorage) + document.cookie'):
        raise Failure('the token is in the page, in its address, or in persistent storage')
    browser.click('Access')
    browser.click('Log out')
    browser.type('JSON Web Token for ci', jwt)
    browser.click('Log in with ci')
    browser.see('client')  # The user has a new token with the policy of the team.
    browser.see('see')
    browser.click('Jobs')  # This token cannot read events, but the page still shows changes.
    browser.see('Nothing runs here yet')
    browser.until('[...document.querySelectorAll("button:disabled")].some((b) => b.innerText == "Run a job" && b.title)', 'a button without permission is disabled')
    agent.put('/v1/jobs', {'Job': {'ID': 'fresh', 'Name': 'fresh', 'Type': 'service', 'Datacenters': ['*'], 'TaskGroups': [
        {'Name': 'g', 'Count': 1, 'Tasks': [{'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': 'true'}}]}]}})
    browser.click('fresh')
    browser.until('[...document.querySelectorAll("button:disabled")].map((b) => b.innerText).join().startsWith("Edit,Stop,Scale")', 'Edit, Stop and Scale are disabled')
    check_page(browser, but=['403'])

    provider = Provider()
    agent.put('/v1/acl/auth-method', {'Name': 'sso', 'Type': 'OIDC', 'TokenLocality': 'local', 'MaxTokenTTL': '1h', 'Default': True, 'Config': {
        'OIDCDiscoveryURL': provider.url, 'OIDCClientID': provider.client, 'OIDCClientSecret': provider.secret, 'OIDCEnablePKCE': True,
        'AllowedRedirectURIs': [f'{agent.addr}/ui/settings/tokens'], 'ListClaimMappings': {'groups': 'groups'}}})
    agent.put('/v1/acl/binding-rule', {'AuthMethod': 'sso', 'Selector': '"web" in list.groups', 'BindType': 'policy', 'BindName': 'see'})
    browser.click('Access')
    browser.click('Log out')
    browser.picture(PICTURES / 'log-in.png')
    browser.click('Log in with sso')
    browser.see('You are logged in')
    browser.see('OIDC-sso')
    expect_equal({len(query['nonce']) for _, query, _ in provider.requests if 'nonce' in query}, {64}, 'the hexadecimal digits of the nonce')
    expect_equal(browser.js('return location.search'), '', 'the code in the address')
    provider.change = {'groups': []}
    browser.click('Log out')
    browser.click('Log in with sso')
    browser.see('no role or policy bindings matched')
    check_page(browser, but=['403', '400'])
    provider.close()
    once = agent.put('/v1/acl/token/onetime')['OneTimeToken']['OneTimeSecretID']
    browser.js('sessionStorage.clear()')
    browser.open(f'{agent.addr}/ui/settings/tokens?ott={once}')
    browser.see('You are logged in')
    expect_equal(browser.js('return location.search'), '', 'the secret in the address')
    check_page(browser, but=['403'])
    browser.open('about:blank')
    agent.stop()


def test_terminal_of_page():
    """vim and top work in the terminal. The page reports an agent that does not answer, and continues later."""
    agent = Agent().start()
    agent.cli('job', 'run', '-detach', agent.job_file(JOB))
    alloc = agent.wait_for_alloc('clock')['ID']
    browser = browser_start(1280, 800, operator_of=agent)

    def screen_wait(pattern):
        browser.until('new RegExp(arguments[0]).test([...document.querySelectorAll(".xterm-rows > div")].map((row) => row.textContent).join("\\n"))',
                      f'{pattern} in the terminal', pattern)

    browser.open(f'{agent.addr}/ui/allocations/{alloc}/exec')
    screen_wait(r'\$')
    check_accessibility(browser, 'a terminal with text')
    browser.keys('vim.tiny -N local/note; echo "saved:$(cat local/note)"\n')
    screen_wait(r'~\s*\n~')
    browser.keys(f'iac\ue012b{ESCAPE}:wq\n')  # with the key "left"
    screen_wait(r'^\$\svim[^~]*saved:abc')
    browser.keys('top\n')
    screen_wait(r'^top\s-[^]*PID\s+USER')
    browser.picture(PICTURES / 'top.png')
    page_navigate(browser, 'jobs')
    browser.see('Need attention')
    check_page(browser)
    agent.stop()
    browser.see('The agent does not answer')
    agent.start(node=False)
    browser.until('!document.body.innerText.includes("does not answer")', 'the page notices that the agent answers')
    browser.open('about:blank')
    agent.stop()


# Delays the request for the event stream until openEvents() is called, and collects its text in `events`.
HOLD_EVENTS = '''window.events = '';
const realFetch = fetch, opened = new Promise((resolve) => (window.openEvents = resolve));
window.fetch = async (url, options) => {
    if (!url.startsWith('/v1/event/stream')) return realFetch(url, options);
    await opened;
    const response = await realFetch(url, options);
    response.clone().body.pipeThrough(new TextDecoderStream()).pipeTo(new WritableStream({ write: (text) => (events += text) })).catch(() => {});
    return response;
}'''
LATE_MODULES = '''return performance.getEntriesByType('resource').map((e) => e.name).filter(
    (url) => url.endsWith('.js') && ![...document.querySelectorAll('link[rel=modulepreload]')].some((link) => link.href == url))'''


def test_lists_load_no_more_than_needed():
    """The document of a list names all its modules. The page gets no stored events, but shows changes from before its subscription."""
    agent = Agent().start()
    browser = browser_start(1000, 800, operator_of=agent)
    node = agent.get('/v1/nodes')[0]['ID']

    def job_run(name):
        agent.cli('job', 'run', '-detach', agent.job_file(JOB.replace('"clock"', f'"{name}"')))
        agent.wait_for_alloc(name)

    def list_open(place):
        browser.open(f'{agent.addr}/ui/{place}')
        browser.until('document.querySelector("tbody td, .box")', f'the rows of {place}')
        expect_equal(browser.js(LATE_MODULES), [], f'modules that the document of {place} does not name')

    job_run('job-0')
    script = browser.cdp('Page.addScriptToEvaluateOnNewDocument', source=HOLD_EVENTS)
    try:
        list_open('topology')
        for place, name in ('jobs', 'job-1'), ('allocations', 'job-2'):
            list_open(place)
            job_run(name)
            browser.js('openEvents()')
            browser.see(name)
        list_open('clients')
        agent.cli('node', 'eligibility', '-disable', node)
        browser.js('openEvents()')
        browser.see('ineligible')
        agent.cli('job', 'run', '-detach', agent.job_file(JOB.replace('"clock"', '"newest"')))
        browser.until('events.includes("newest")', 'the event of a new job')
        expect_equal(browser.js('return events.includes("NodeEligibility")'), False, 'an event from before the subscription')
        check_page(browser)
    finally:
        browser.cdp('Page.removeScriptToEvaluateOnNewDocument', **script)
        browser.open('about:blank')
    agent.close()


WATCH = '''new MutationObserver(() => { if (!window.painted && document.querySelector("tbody td, .box"))
    window.painted = -1, requestAnimationFrame(() => setTimeout(() => window.painted = performance.now())); }).observe(document, { subtree: true, childList: true })'''


@pytest.mark.full
def test_five_thousand():
    """Pages with 5000 allocations on 200 nodes need less than 200 ms of CPU time and 200 KB. The CPU time of the list of nodes is only
    printed, because it grows while the list polls its nodes."""
    agent = Agent(jobs=False).start(node=False)
    large = Large(5000, page=agent.addr)
    browser = browser_start(1600, 1000)
    browser.cdp('Page.addScriptToEvaluateOnNewDocument', source=WATCH)
    browser.cdp('Performance.enable', timeDomain='threadTicks')  # CPU time does not depend on other programs.

    def page_measure(place):
        browser.open(f'{large.addr}/ui/{place}')
        painted = browser.until('window.painted > 0 && window.painted', f'{place} are painted')
        did = {m['name']: m['value'] * 1000 for m in browser.cdp('Performance.getMetrics')['metrics']}
        rows = browser.js('return performance.getEntries().filter((e) => e.responseEnd).map((e) => [e.name, e.responseEnd, e.transferSize])')
        answered = max(t for name, t, _ in rows if '/v1/' in name and t < painted)
        return did['ScriptDuration'] + did['LayoutDuration'] + did['RecalcStyleDuration'], painted - answered, sum(s for _, _, s in rows), painted

    try:
        for place in 'jobs', 'allocations', 'clients', 'topology':
            browser.cdp('Network.clearBrowserCache')  # The first load includes the files of the page.
            seen = [page_measure(place) for _ in range(1 if place == 'clients' else 3)]
            work, wait, size = min(s[0] for s in seen), min(s[1] for s in seen), max(s[2] for s in seen)
            print(f'        {place}: {work:.0f} ms of work, seen {wait:.0f} ms after the answer '
                  f'and {min(s[3] for s in seen):.0f} ms after the start, {size / 1000:.0f} KB')
            if work > 200 and place != 'clients' or size > 200_000:
                raise Failure(f'{place}: the page needs too much CPU time or too many bytes')
            if place == 'allocations':  # Each 97th one is pending, also beyond the first page.
                browser.until('[...document.querySelectorAll("tbody .mark")].findIndex((e) => e.innerText != "pending") == 52', 'pending allocations first')
            if place == 'clients':
                browser.see('19 %')
                browser.click('Next')
                browser.see('node-025')
            if place == 'topology':
                browser.until('document.querySelectorAll(".box").length > 40', 'further nodes below the first ones')
            for width in 1600, 400:
                browser.size(width, 1000)
                check_width(browser, f'{place} at {width}')
                browser.picture(PICTURES / f'{place}-5000-{width}.png')
            browser.size(1600, 1000)
        check_page(browser)
    finally:
        browser.open('about:blank')
        large.close()
    agent.stop()

# SPDX-License-Identifier: Apache-2.0
"""The answers, commands and data of the web page end with their visit, their region and their login."""
import signal

from lib import BUILD, Agent
from lib.plain import PlainAgent
from web_lib import EDITOR, JOB, browser_start, editor_set, expect_equal, page_navigate, requests_count, requests_hold, requests_release

SECRET = {'Items': {'password': 'swordfish'}}
# Advances the clock of the page and draws it. Returns whether the page has a text.
LATER_SHOWS = '''import(document.querySelector("script[type=module]").src.replace("app.js", "view.js")).then(({ drawNow }) => {
    const later = Date.now() + 100000;
    Date.now = () => later;
    drawNow();
    return document.body.innerText.includes(arguments[0]);
})'''


def page_open(path):
    agent = Agent(jobs=False).start(node=False)
    agent.cli('job', 'run', '-detach', agent.job_file(JOB))
    agent.put('/v1/var/db', SECRET)
    browser = browser_start(1280, 900, operator_of=agent)
    browser.open(f'{agent.addr}/ui/{path}')
    return agent, browser


def reader_log_in(agent, browser, path, rules='namespace "default" { policy = "read" }'):
    agent.put('/v1/acl/policy/reader', {'Name': 'reader', 'Rules': rules})
    token = agent.put('/v1/acl/token', {'Type': 'client', 'Policies': ['reader']})
    browser.js('sessionStorage.setItem("nomad-token", arguments[0])', token['SecretID'])
    browser.open(f'{agent.addr}/ui/{path}')
    return token


def test_command_stays_in_its_region():
    agent, browser = page_open('jobs/clock')
    agent.cli('job', 'stop', '-detach', 'clock')
    requests_count(browser, 'region=east')
    requests_hold(browser, '/submission')
    browser.click('Start')
    browser.until('!!window.release', 'the request')
    page_navigate(browser, 'jobs/clock?region=east')
    requests_release(browser)
    browser.find('Dismiss')
    expect_equal(browser.js('return sent'), 0, 'the changes in the other region')


def test_late_answer_leaves_next_view_alone():
    _, browser = page_open('storage')
    for path, part, buttons in ('intentions', '/v1/namespaces', ['New intention']), ('variables/var/db', 'cas=', ['Edit', 'Save']):
        page_navigate(browser, path)
        browser.find(buttons[0])
        requests_hold(browser, part)
        for text in buttons:
            browser.click(text)
        browser.click('Servers')
        requests_release(browser)
        expect_equal(browser.js('return [location.pathname, !!document.querySelector("dialog")]'), ['/ui/servers', False], 'the view and its dialog')


def test_logout_reaches_absent_tab():
    agent, browser = page_open('jobs')
    browser.see('clock')
    first, second = browser.do('GET', '/window'), browser.do('POST', '/window/new', {'type': 'tab'})['handle']
    browser.do('POST', '/window', {'handle': second})
    browser.open(f'{agent.addr}/ui/jobs')
    browser.see('clock')
    browser.open('about:blank')
    browser.do('POST', '/window', {'handle': first})
    browser.click('Access')
    browser.click('Log out')
    browser.see('Logged out')
    browser.do('POST', '/window', {'handle': second})
    browser.do('POST', '/back')
    browser.see('You are not logged in')


def test_next_user_gets_no_draft():
    agent, browser = page_open('jobs')
    token = reader_log_in(agent, browser, 'jobs/run?job=clock')
    browser.see('raw_exec')
    agent.cli('acl', 'token', 'delete', token['AccessorID'])
    browser.click('Jobs')
    browser.see('Your token is not valid')
    browser.click('Log in')
    agent.put('/v1/acl/policy/nodes', {'Name': 'nodes', 'Rules': 'node { policy = "read" }'})
    browser.type('Secret ID of your token', agent.put('/v1/acl/token', {'Type': 'client', 'Policies': ['nodes']})['SecretID'])
    browser.click('Log in', 'button')
    browser.see('You are logged in')
    page_navigate(browser, 'jobs/run?job=clock')
    expect_equal(browser.until(f'{EDITOR} && [{EDITOR}.getValue()]', 'the editor'), [''], 'the job file')


def test_browser_stores_no_answer():
    """The agent has no TLS, because the browser stores nothing from an unknown authority."""
    agent = PlainAgent(BUILD).start()
    agent.put('/v1/var/db', SECRET)
    browser = browser_start(1280, 900)
    browser.open(f'{agent.addr}/ui/variables/var/db')
    browser.see('password')
    stored = browser.js('return fetch("/v1/var/db?namespace=default", { cache: "only-if-cached", mode: "same-origin" }).then((res) => res.text(), () => "")')
    expect_equal(stored, '', 'the stored answer')


def test_status_ends_with_its_right():
    agent, browser = page_open('jobs')
    reader_log_in(agent, browser, 'jobs/clock')
    browser.see('Groups')
    agent.put('/v1/acl/policy/reader', {'Name': 'reader', 'Rules': 'node { policy = "read" }'})
    agent.cli('job', 'stop', '-detach', 'clock')
    browser.see('Your token does not allow this')


def test_status_changes_without_event():
    agent, browser = page_open('jobs')
    reader_log_in(agent, browser, 'jobs', 'namespace "default" { capabilities = ["list-jobs"] }\nnamespace "*" { policy = "read" }')
    browser.see('clock')
    for name in 'second', 'third', 'fourth':  # The page also reads its data again when the event stream opens.
        agent.cli('job', 'run', '-detach', agent.job_file(JOB.replace('clock', name)))
        browser.until(LATER_SHOWS, f'the job {name}', name)


def test_hanging_agent_is_reported():
    agent, browser = page_open('jobs')
    browser.see('clock')
    agent.proc.send_signal(signal.SIGSTOP)
    browser.until(LATER_SHOWS, 'the warning', 'can be out of date')
    agent.proc.send_signal(signal.SIGCONT)
    browser.until('!document.body.innerText.includes("can be out of date")', 'the end of the warning')


def test_truncated_answer_is_reported():
    _, browser = page_open('jobs/clock')
    browser.until('!!document.querySelector(".head .mark.bad")', 'the health')
    browser.js('''window.realFetch = fetch;
        window.fetch = async (url, options) =>
            (url.includes("jobs/health") ? new Response("[{") : realFetch(url, options));
        document.dispatchEvent(new Event("visibilitychange"))''')
    browser.see('answers with errors')
    browser.js('window.fetch = realFetch')
    browser.until('!document.body.innerText.includes("out of date")', 'no warning')


def test_logout_needs_no_answer():
    _, browser = page_open('settings/tokens?region=unreachable')
    browser.click('Log out')
    browser.until('!sessionStorage.getItem("nomad-token")', 'the end of the login')


def test_failed_check_changes_no_volume():
    agent, browser = page_open('jobs')
    reader_log_in(agent, browser, 'storage?ns=default', 'namespace "default" { capabilities = ["csi-write-volume"] }')
    requests_count(browser, '/create')
    browser.click('New CSI volume')
    browser.type('Name', 'data')
    browser.type('Plugin', 'disk')
    browser.click('Create')
    browser.until('document.querySelector("dialog [role=alert]").textContent', 'the error')
    expect_equal(browser.js('return sent'), 0, 'the unchecked changes')


def test_only_drafts_outlive_a_visit():
    agent, browser = page_open('jobs/run')
    editor_set(browser, JOB)
    page_navigate(browser, 'variables/var/db')
    browser.click('Show values')
    agent.put('/v1/var/db', {'Items': {'password': 'rotated'}})
    browser.see('rotated')
    browser.click('Servers')
    browser.see('leader')
    browser.js('const now = Date.now; Date.now = () => now() + 3600000')
    page_navigate(browser, 'jobs/run')
    browser.see('raw_exec')
    requests_hold(browser, '/v1/var/')
    page_navigate(browser, 'variables/var/db')
    browser.until('!!window.release', 'the request')
    assert 'password' not in browser.js('return document.body.innerText')
    requests_release(browser)
    browser.find('Show values')


def test_canceled_dialog_shows_created_secret():
    _, browser = page_open('administration')
    browser.click('New token')
    browser.js('arguments[0].value = "management"', browser.find('Type', 'select'))
    requests_hold(browser, '/v1/acl/token$')
    browser.click('Save')
    browser.click('Cancel')
    requests_release(browser)
    browser.see('Store the secret ID safely')


def test_queued_actions_keep_region_and_login():
    """The page gets ten allocations, and sockets that only record their addresses."""
    agent, browser = page_open('jobs')
    agent.cli('job', 'run', '-detach', agent.job_file(JOB.replace('resources', 'action "a" { command = "/bin/true" }\nresources')))
    browser.js('''const send = fetch;
        const allocs = [..."0123456789"].map((ID) => ({ ID, JobVersion: 1, TaskGroup: "g", TaskStates: { tick: { State: "running" } } }));
        window.fetch = async (url, options) => (/allocations|allows/.test(url) ? Response.json(allocs) : send(url, options));
        window.sockets = [];
        window.WebSocket = function (url) { sockets.push(Object.assign(this, { url, close() {} })); }''')
    page_navigate(browser, 'jobs/clock/actions')
    browser.click('Run a')
    browser.js('arguments[0].value = "all"', browser.find('Allocation', 'select'))
    browser.click('Run', 'dialog button')
    browser.see('queued')
    page_navigate(browser, 'jobs?region=east')
    assert 'east' not in browser.js('sockets[0].onclose({}); return sockets[8].url')
    page_navigate(browser, 'settings/tokens')
    browser.click('Log out')
    expect_equal(browser.js('sockets[1].onclose({}); return sockets.length'), 9, 'the started runs')


def test_start_keeps_job_file():
    agent, browser = page_open('jobs/clock')
    agent.cli('job', 'stop', '-detach', 'clock')
    browser.js('''const send = fetch;
        window.fetch = async (url, options) => (url.includes("/submission") ? new Response("busy", { status: 500 }) : send(url, options))''')
    browser.click('Start')
    browser.find('Dismiss')
    assert agent.get('/v1/job/clock')['Stop']


def test_draft_outlives_its_variable():
    agent, browser = page_open('variables/var/db')
    browser.click('Edit')
    agent.cli('var', 'purge', 'db')
    browser.until('!document.body.innerText.includes("Created")', 'the end of the variable')
    assert 'swordfish' in browser.js('return [...document.querySelectorAll("input, textarea")].map((e) => e.value)')

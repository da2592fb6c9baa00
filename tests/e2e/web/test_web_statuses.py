# SPDX-License-Identifier: Apache-2.0
"""The web page does not show a past state, or the last report of a missing machine, as the present state."""
from lib import Agent
from lib.script_jobs import NO_RESCHEDULE, NO_RESTART, job_submit
from lib.wire_node import Node
from web_lib import ROW_IS, browser_start, expect_equal, page_navigate

MODE = {'AccessMode': 'single-node-writer', 'AttachmentMode': 'file-system'}


def test_page_follows_missing_machines():
    server = Agent(jobs=False, config='server {\n heartbeat_grace = "10m"\n}').start(node=False)
    node = Node(server, 'n1', heartbeats=False)
    node.register_plugin('disks', node={'ID': 'at-n1', 'MaxVolumes': 9})
    server.put('/v1/volume/csi/db', {'Volumes': [{'ID': 'db', 'Name': 'db', 'PluginID': 'disks', 'RequestedCapabilities': [MODE]}]})
    volume = server.put('/v1/volume/host/register', {'Volume': {'Name': 'data', 'NodeID': node.id, 'HostPath': '/srv/data'}})['Volume']
    node.node['HostVolumes'] = {'data': {'Name': 'data', 'ID': volume['ID'], 'Path': '/srv/data'}}
    node.register_node()
    job_submit(server, 'web', 'true')
    node.update_allocation(server.until(lambda: server.allocs('web'), 'the allocation')[0], 'running')
    deployment = server.get('/v1/job/web/deployment')['ID']
    browser = browser_start(1280, 900, operator_of=server)
    browser.open(f'{server.addr}/ui/jobs/web')
    browser.until('document.querySelector(".deployment .strip")?.ariaLabel == "1 starting"', 'the active deployment')
    server.put(f'/v1/deployment/fail/{deployment}', {'DeploymentID': deployment})
    browser.see('0 of 1 healthy during this deployment')
    expect_equal(browser.js('return document.querySelectorAll(".deployment .strip").length'), 0, 'strips of an ended deployment')

    page_navigate(browser, 'storage')
    for status, tone, words in (('ready', 'good', ('ready', 'ready', '1 healthy')), ('down', 'bad', ('node down', 'unhealthy', '0 healthy')),
                                ('ready', 'good', ('ready', 'ready', '1 healthy'))):
        node.update_status(status)
        for name, word in zip(('data', 'db', 'disks'), words):
            browser.until(ROW_IS, f'{name} while its node is {status}', name, tone, word)

    # The leader has another address for gossip than for RPC, and a second server has failed.
    browser.js('''const send = fetch;
        window.fetch = async (url, options) => {
            if (!url.includes("agent/members")) return send(url, options);
            const answer = await (await send(url, options)).json();
            const [own] = answer.Members;
            const failed = { ...own, Name: "other", Status: "failed", Tags: { ...own.Tags, port: "1" } };
            return Response.json({ ...answer, Members: [failed, { ...own, Addr: "192.0.2.1" }] });
        }''')
    page_navigate(browser, 'servers')
    browser.until('[...document.querySelectorAll("tbody tr")].map((row) => row.cells[2].innerText).join() == "–,leader"', 'the roles')

    server.put('/v1/acl/policy/nodes', {'Name': 'nodes', 'Rules': 'node { policy = "read" }\nnamespace "other" { policy = "read" }'})
    browser.js('sessionStorage.setItem("nomad-token", arguments[0])', server.put('/v1/acl/token', {'Type': 'client', 'Policies': ['nodes']})['SecretID'])
    for path in f'clients/{node.id}', 'topology', 'allocations':
        browser.open(f'{server.addr}/ui/{path}')
        browser.see('llocations that your token can read')


def test_waiting_job_has_no_past_failure():
    """The corrected version of a batch job waits for capacity. The failure of the old version is not its state."""
    agent = Agent().start()
    job_submit(agent, 'report', 'exit 1', kind='batch', group=NO_RESTART + NO_RESCHEDULE)
    browser = browser_start(1280, 900, operator_of=agent)
    browser.open(f'{agent.addr}/ui/jobs/report')
    browser.see('Task t fails.')
    job_submit(agent, 'report', 'true', kind='batch', group=NO_RESTART + NO_RESCHEDULE + 'ephemeral_disk {\nsize = 1000000000\n}')
    browser.until('document.querySelector(".head .mark.wait") && !document.querySelector(".notice.bad")', 'a waiting job without a failure')
    counts = browser.js('''return import(new URL("components.js", document.querySelector("script[src]").src))
        .then(({ currentCounts }) => [{ running: 1, starting: 1, failed: 7 }, { failed: 7 }].map((all) => currentCounts("service", all)))''')
    expect_equal(counts, [{'running': 1, 'starting': 1}, {'failed': 7}], 'the counts of a service')
    words = browser.js('''return import(new URL("components.js", document.querySelector("script[src]").src))
        .then(({ command }) => JSON.stringify(command("job status", "-address=elsewhere")))''')
    expect_equal("-- '-address=elsewhere'" in words, True, f'the end of the options in {words}')


def test_page_hides_neither_runs_nor_unreadable_checks():
    """The node has a run of a parameterized job, and answers no request."""
    server = Agent(jobs=False, config='server {\n heartbeat_grace = "10m"\n}').start(node=False)
    node = Node(server, 'n1', heartbeats=False)
    node.node['Attributes']['nomad.service_discovery'] = 'true'
    node.register_node()
    server.put('/v1/jobs', {'Job': {'ID': 'work', 'Type': 'batch', 'ParameterizedJob': {}, 'TaskGroups': [{
        'Name': 'g', 'Tasks': [{'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/true'}}],
        'Services': [{'Name': 's', 'Provider': 'nomad', 'Address': '192.0.2.1', 'PortLabel': '80',
                      'Checks': [{'Type': 'tcp', 'Interval': 10**9, 'Timeout': 10**9}]}]}]}})
    server.put('/v1/job/work/dispatch', {})
    alloc, = server.until(lambda: server.get('/v1/allocations'), 'the allocation')
    node.update_allocation(server.get(f'/v1/allocation/{alloc["ID"]}'), 'running')
    node.close()
    browser = browser_start(1280, 900, operator_of=server)
    browser.open(f'{server.addr}/ui/')
    browser.see('1 of 1 running')
    browser.see('1 of 2 healthy')
    page_navigate(browser, f'allocations/{alloc["ID"]}')
    browser.see('The checks cannot be read')

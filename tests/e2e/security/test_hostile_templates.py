# SPDX-License-Identifier: Apache-2.0
"""A template takes seconds to render, and its agent keeps working."""
import contextlib
import json
import os
import pathlib
import re
import signal

from lib import Agent, check_contains, check_equal, process_find_children
from lib.hostile import job_events, job_submit, shell

HASHES = '{{ range loop 12 }}{{ sprig_bcrypt "word" }}\n{{ end }}'
# Each search counts as few steps, however long its text is.
SEARCHES = '{{ $a := sprig_repeat 8000000 "a" }}{{ range loop %d }}{{ if $a | contains "ab" }}{{ end }}{{ end }}'


def template(text, options=''):
    return f'template {{\n destination = "local/a"\n data = {json.dumps(text)}\n{options}\n}}'


def renderer_find(agent):
    return process_find_children(agent.proc.pid, 'nomad-render')


def cpu_seconds(agent):
    """Returns the CPU time of the event loop and that of the other threads and the renderer. Unlike delays, both are independent of the machine's load."""
    times = {int(path.parent.name): int(path.read_text().split()[0]) / 1e9
             for pid in (agent.proc.pid, *renderer_find(agent)) for path in pathlib.Path(f'/proc/{pid}/task').glob('*/schedstat')}
    return times.pop(agent.proc.pid), sum(times.values())


def test_slow_template_leaves_the_event_loop_free():
    agent = Agent().start()
    loop_before, others_before = cpu_seconds(agent)
    job_submit(agent, 'slow', shell('grep -c ^.2a.10 local/a'), task=template(HASHES + SEARCHES % 100))
    check_equal(agent.wait_for_log(agent.wait_for_alloc('slow', 'complete')['ID'], '12').strip(), '12')
    loop, others = cpu_seconds(agent)
    assert loop - loop_before < (others - others_before) / 2


def test_repeated_variables_cost_the_agent_no_time():
    agent = Agent().start()
    text = '{{ range loop 250000 }}{{ if env "UNSET" }}x{{ end }}{{ end }}{{ env "NOMAD_JOB_NAME" }} {{ env "NOMAD_JOB_NAME" }}\n'
    job_submit(agent, 'many', shell('cat local/a'), task=template(text))
    check_equal(agent.wait_for_log(agent.wait_for_alloc('many', 'complete')['ID'], 'many').strip(), 'many many')
    (renderer,) = renderer_find(agent)
    waits = re.search(r'^voluntary_ctxt_switches:\s*(\d+)', pathlib.Path(f'/proc/{renderer}/status').read_text(), re.MULTILINE)[1]
    assert int(waits) < 1000


def test_crash_of_a_rendering_fails_only_its_task():
    agent = Agent().start()

    def render_word(name):
        job_submit(agent, name, shell('cat local/a'), task=template('{{ env "NOMAD_JOB_NAME" }}\n'))
        agent.wait_for_log(agent.wait_for_alloc(name, 'complete')['ID'], name)
    render_word('first')
    (renderer,) = renderer_find(agent)
    before = cpu_seconds(agent)[1]
    job_submit(agent, 'slow', shell('true'), task=template(SEARCHES % 1000000))
    agent.until(lambda: cpu_seconds(agent)[1] > before + 0.3, 'the slow rendering')
    os.kill(renderer, signal.SIGSEGV)
    check_contains(job_events(agent, 'slow'), 'the rendering crashed')
    with contextlib.ExitStack() as stack:  # One of these connections gets the descriptor of the renderer.
        for _ in range(20):
            stack.enter_context(agent.connect())
        render_word('second')
    (renderer,) = renderer_find(agent)
    os.kill(renderer, signal.SIGKILL)  # The end of an idle renderer fails no task.
    agent.until(lambda: ') Z' in pathlib.Path(f'/proc/{renderer}/stat').read_text(), 'the end of the renderer')
    render_word('third')
    (renderer,) = renderer_find(agent)
    agent.stop()
    assert not pathlib.Path(f'/proc/{renderer}').exists()


def test_killed_renderer_fails_no_task():
    """The kernel prefers this process when the node lacks memory."""
    agent = Agent().start()
    job_submit(agent, 'slow', shell('grep -c ^.2a.10 local/a'), task=template(HASHES + SEARCHES % 100))
    (renderer,) = agent.until(lambda: renderer_find(agent), 'the renderer')
    os.kill(renderer, signal.SIGKILL)
    agent.wait_for_log(agent.wait_for_alloc('slow', 'complete')['ID'], '12')


def test_functions_do_not_exhaust_the_agent():
    """join and math repeat their work on a long text for 1,000 addresses. The URL has a bracket that only its decoding reveals."""
    addresses = '$l := . | limit 1' + ' | include "type" "ip|ip|ip|ip|ip|ip|ip|ip|ip|ip"' * 3
    agent = Agent().start()
    job_submit(agent, 'join', shell('true'), task=template(
        '{{ sockaddr `' + addresses + ' }}{{ $s := printf "%01000000d" 0 }}{{ join "name" (print $s $s $s) $l` }}'))
    check_contains(job_events(agent, 'join'), 'the templates of the allocation need more than')
    job_submit(agent, 'url', shell('cat local/a'), task=template('{{ (sprig_urlParse "http://%5B").hostname }} end\n'))
    agent.wait_for_log(agent.wait_for_alloc('url', 'complete')['ID'], '[ end')
    job_submit(agent, 'math', shell('true'), task=template(
        '{{ sockaddr `' + addresses + ' }}{{ $s := printf "%01000000d" 0 }}{{ math "mask" (print' + ' $s' * 50 + ') $l` }}'))
    check_contains(job_events(agent, 'math'), 'seconds of CPU time')
    assert int(re.search(r'VmHWM:\s*(\d+)', pathlib.Path(f'/proc/{agent.proc.pid}/status').read_text())[1]) < 200 << 10

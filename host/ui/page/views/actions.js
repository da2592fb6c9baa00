// SPDX-License-Identifier: Apache-2.0
// Runs the commands that the `action` blocks of a job define, and shows their output.
import { h, redraw } from '../view.js';
import { openSocket, read, session } from '../api.js';
import * as format from '../format.js';
import { button, deniedButton, emptyState, isAllowed, link, openDialog, paths, placeholder, statusMark, table } from '../components.js';
import { decodeBase64 } from '../log_reader.js';
import { ESCAPES } from '../log_viewer.js';

const PARALLEL_RUNS = 8; // Each run has a connection, and the agent limits those of one address.
const OUTPUT_LENGTH_MAX = 100000; // Older output of a run is removed.

export const jobActions = (job) => (job.TaskGroups || []).flatMap((group) => group.Tasks.flatMap((task) =>
  (task.Actions || []).map((action) => ({ ...action, group: group.Name, task: task.Name }))));

const actionKey = (action) => JSON.stringify([action.group, action.task, action.Name]);
const isActive = (run) => ['queued', 'running'].includes(run.status[1]);

function finishRun(run, status, runs) {
  if (!isActive(run)) return;
  run.status = status;
  run.socket?.close();
  startQueuedRuns(runs);
}

function startRun(run, runs) {
  const { job, action, alloc, region } = run;
  const decoders = { stdout: new TextDecoder(), stderr: new TextDecoder() };
  const query = { region, namespace: job.Namespace, action: action.Name, allocID: alloc.ID, group: action.group, task: action.task, tty: false };
  run.status = ['wait', 'running'];
  run.socket = openSocket(`/v1/job/${encodeURIComponent(job.ID)}/action`, query, { stdin: { close: true } });
  run.socket.onmessage = (event) => {
    const frame = JSON.parse(event.data);
    for (const [stream, decoder] of Object.entries(decoders))
      if (frame[stream]?.data) run.output += decoder.decode(decodeBase64(frame[stream].data), { stream: true });
    run.truncated ||= run.output.length > OUTPUT_LENGTH_MAX;
    run.output = run.output.slice(-OUTPUT_LENGTH_MAX);
    const exitCode = frame.result?.exit_code ?? 0;
    if (frame.exited) finishRun(run, [exitCode ? 'bad' : 'good', `exit code ${exitCode}`], runs);
    redraw();
  };
  run.socket.onclose = (event) => {
    if (isActive(run)) run.error = event.reason || 'The connection ended before the command did.';
    finishRun(run, ['bad', 'failed'], runs);
  };
}

function startQueuedRuns(runs) {
  const free = PARALLEL_RUNS - runs.filter((run) => run.status[1] === 'running').length;
  runs.filter((run) => run.status[1] === 'queued' && run.token === session.token).slice(0, Math.max(0, free)).forEach((run) => startRun(run, runs));
  redraw();
}

const commandLine = (action) => [action.Command, ...(action.Args || [])].map((word) => (/^[\w./=:-]+$/.test(word) ? word : JSON.stringify(word))).join(' ');

// Returns the allocations that have the action as it is shown. Each one runs the command of its own job version.
function allocsWithAction(job, action, allocs) {
  const samples = new Map(allocs.map((alloc) => [alloc.JobVersion, alloc.ID]));
  return allocs.filter(({ JobVersion }) => {
    const version = JobVersion === job.Version ? job : read(`/v1/allocation/${samples.get(JobVersion)}`, ['Allocation']).data?.Job;
    return version?.Version === JobVersion && jobActions(version).some((own) => actionKey(own) === actionKey(action) && commandLine(own) === commandLine(action));
  });
}

async function runAction(job, action, allocs, runs) {
  const options = allocs.map((alloc) => [alloc.ID, `${format.shortId(alloc.ID)} on ${alloc.NodeName}`]);
  if (allocs.length > 1) options.push(['all', `All ${allocs.length} allocations with this command`]);
  const values = await openDialog({
    title: `Run ${action.Name}?`, text: h('code', {}, commandLine(action)), verb: 'Run',
    fields: { target: { label: 'Allocation', value: allocs[0].ID, options } },
  });
  if (!values) return;
  const targets = allocs.filter((alloc) => [alloc.ID, 'all'].includes(values.target));
  const { region, token } = session; // Queued runs outlive the visit, but not the login.
  runs.unshift(...targets.map((alloc, i) => ({ id: runs.length + i, job, action, alloc, region, token, status: ['wait', 'queued'], output: '' })));
  startQueuedRuns(runs);
}

const runSection = (run, runs) => h('section', { key: run.id, class: 'task' },
  h('header', {}, h('h3', {}, run.action.Name), link(paths.alloc(run.alloc.ID), h('code', {}, format.shortId(run.alloc.ID))), statusMark(run.status),
    isActive(run) ? h('div', { class: 'tools' }, button('Cancel', () => finishRun(run, ['off', 'canceled'], runs))) : null),
  run.error ? h('p', { class: 'notice bad' }, run.error) : null,
  run.truncated ? h('p', { class: 'soft' }, 'The beginning of the output was removed.') : null,
  run.output ? h('pre', { class: 'source', tabindex: '0' }, run.output.replace(ESCAPES, '')) : null);

export function actionsTab(job, route) {
  const actions = jobActions(job);
  if (!actions.length) return emptyState('No actions', 'An ', h('code', {}, 'action'), ' block of a task defines a command that you can run here.');
  const filter = encodeURIComponent(`JobID == ${format.filterText(job.ID)} and ClientStatus == "running"`);
  const res = read(`/v1/allocations?namespace=${encodeURIComponent(job.Namespace)}&filter=${filter}`, ['Allocation']);
  const runs = (route.draft.runs ||= []);
  const runButton = (action) => {
    const running = res.data.filter((alloc) => alloc.TaskGroup === action.group && alloc.TaskStates?.[action.task]?.State === 'running');
    const allocs = allocsWithAction(job, action, running);
    if (!allocs.length) return h('span', { class: 'soft' }, running.length ? 'The task runs another version.' : 'The task is not running.');
    if (!isAllowed('ALLOC_EXEC', job.Namespace, { alloc_id: allocs[0].ID, task: action.task })) return deniedButton('Run');
    return button('Run', () => runAction(job, action, allocs, runs), '', { 'aria-label': `Run ${action.Name}` });
  };
  return placeholder(res) || [
    table('Actions', [
      ['Action', (action) => action.Name, 'name'],
      ['Task', (action) => `${action.group} / ${action.task}`],
      ['Command', (action) => h('code', {}, commandLine(action)), 'text wide'],
      ['Run', runButton, 'num'],
    ], actions, actionKey),
    runs.length ? h('h2', {}, 'Output') : null,
    runs.map((run) => runSection(run, runs)),
  ];
}

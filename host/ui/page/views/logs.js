// SPDX-License-Identifier: Apache-2.0
// The tabs with the logs of an allocation, and of all allocations of a job.
import { h, redraw } from '../view.js';
import { read, send } from '../api.js';
import * as format from '../format.js';
import { button, choice, deniedNotice, emptyState, isAllowed, link, paths, perform, placeholder, saveFile, searchField, selectTask } from '../components.js';
import { LINES_MAX, LogViewer } from '../log_viewer.js';

const ALLOCS_PER_STEP = 50; // Each log of a job costs one request per second.
const STREAMS = [['stdout', 'stdout'], ['stderr', 'stderr'], ['both', 'Both']];

// Returns the logs of a task for LogViewer. A task that has not started has none.
function taskLogs(alloc, task, stream, prefix) {
  const taskState = alloc.TaskStates?.[task];
  if (!format.parseTime(taskState?.StartedAt)) return [];
  return (stream === 'both' ? ['stdout', 'stderr'] : [stream]).map((type) => ({
    path: `/v1/client/fs/logs/${alloc.ID}?task=${encodeURIComponent(task)}&type=${type}`,
    label: [prefix, stream === 'both' ? type : ''].filter(Boolean).join(' '),
    live: taskState.State !== 'dead',
  }));
}

// Saves the whole logs as one file. If there are several, each one gets a heading.
async function downloadLogs(logs, name) {
  const parts = [];
  for (const log of logs) {
    const content = send('GET', `${log.path}&plain=true`).then((res) => res.blob());
    if (logs.length === 1) parts.push(await content);
    else parts.push(`==> ${log.label} <==\n`, await content.catch((error) => `This log cannot be read: ${error.message}\n`), '\n');
  }
  saveFile(new Blob(parts), name);
}

// Returns the sentences below the toolbar: the result of a search, and what the lines lack.
function describeLogs(logs, summary, route, state) {
  const { q, times } = route.query;
  const isWhole = state.wholeLogQuery === q;
  const sentences = [];
  if (!logs.length) sentences.push('No selected task has started yet.');
  else if (summary.loading) sentences.push('Reading …');
  else if (q) sentences.push(`${format.plural(summary.matchCount, 'line matches', 'lines match')}${isWhole ? ' in the whole log' : ''}.`);
  else if (!summary.lineCount && !summary.errors.length) sentences.push('The log is empty.');
  else if (!logs.some((log) => log.live)) sentences.push('The log is complete, because no task is running.');
  if (summary.droppedLines) sentences.push(`The page keeps the last ${format.plural(LINES_MAX, 'line')}.`);
  else if (summary.hasOlderText) sentences.push('The log has older lines.');
  if (summary.hasUntimedLines && (times || logs.length > 1)) sentences.push('The node has no time for some lines, which can be out of order.');
  const searchWhole = () => ((state.wholeLogQuery = q), redraw());
  return h('p', { class: 'soft note' }, sentences.join(' '), ' ',
    q && !isWhole && (summary.droppedLines || summary.hasOlderText) ? button('Search the whole log', searchWhole, 'link') : null);
}

// Returns the toolbar and the lines of some logs. Another `selection` starts with empty lines.
function logPanel({ logs, selection, fileName, controls, labels }, route, state) {
  const { q = '', times, nowrap } = route.query;
  if (state.wholeLogQuery !== q) state.wholeLogQuery = null;
  const key = JSON.stringify([selection, state.wholeLogQuery]);
  if (state.viewerKey !== key) Object.assign(state, { viewerKey: key, viewer: new LogViewer(!!state.wholeLogQuery) });
  const { viewer } = state;
  viewer.update(logs, { query: q, times: !!times, labels });
  const summary = viewer.summary();
  const name = `${fileName}.log`.replace(/[^\w.-]/g, '_');
  // The lines must not outlive their element.
  const attach = (element) => {
    const detach = viewer.attach(element);
    return () => {
      detach();
      if (state.viewer === viewer) state.viewer = state.viewerKey = null;
    };
  };
  return [
    h('div', { class: 'tools row' }, controls, searchField(route, 'Search logs'),
      button('Timestamps', () => route.setQuery({ times: times ? '' : '1' }), 'toggle', { 'aria-pressed': String(!!times) }),
      button('Wrap lines', () => route.setQuery({ nowrap: nowrap ? '' : '1' }), 'toggle', { 'aria-pressed': String(!nowrap) }),
      button('Download', () => perform(`${name} is downloaded`, () => downloadLogs(logs, name)), '', { disabled: !logs.length })),
    summary.errors.length ? h('div', { class: 'notice wait' }, summary.errors.map(({ label, error }) =>
      h('p', {}, h('strong', {}, `The log ${label ? `of ${label} ` : ''}cannot be read. `), error.message))) : null,
    describeLogs(logs, summary, route, state),
    h('div', { class: nowrap ? 'logs long' : 'logs' },
      h('pre', { key: viewer, role: 'log', tabindex: '0', 'aria-label': 'Log lines', 'aria-live': 'off', init: attach })),
  ];
}

// Returns the stream that is shown first: stderr if it is the only one with text, or if the task has
// failed. Returns null while this is unknown.
function defaultStream(alloc, task, state) {
  state.defaultStreams ||= new Map();
  if (state.defaultStreams.has(task)) return state.defaultStreams.get(task);
  if (!isAllowed('READ_FS', alloc.Namespace)) return 'stdout';
  const res = read(`/v1/client/fs/ls/${alloc.ID}?path=alloc/logs`);
  if (res.data === undefined && !res.error) return null;
  const hasText = (type) => (res.data || []).some((file) => file.Name.startsWith(`${task}.${type}.`) && file.Size);
  const { Failed, Restarts } = alloc.TaskStates?.[task] || {};
  state.defaultStreams.set(task, hasText('stderr') && (!hasText('stdout') || Failed || Restarts) ? 'stderr' : 'stdout');
  return state.defaultStreams.get(task);
}

const requestedStream = (route) => STREAMS.find(([id]) => id === route.query.type)?.[0];
const streamChoice = (stream, route) => choice('Stream', stream, STREAMS, (type) => route.setQuery({ type }));

export function logsTab(alloc, route, state) {
  if (!isAllowed('READ_LOGS', alloc.Namespace)) return deniedNotice('read logs', 'the capability read-logs');
  const [task, taskChoice] = selectTask(alloc, route);
  const stream = requestedStream(route) || defaultStream(alloc, task, state);
  if (!stream) return h('div', { class: 'loading' });
  return logPanel({
    logs: taskLogs(alloc, task, stream, ''),
    selection: [task, stream],
    fileName: `${alloc.JobID}-${format.shortId(alloc.ID)}-${task}.${stream}`,
    controls: [taskChoice, streamChoice(stream, route), link(paths.job(alloc.JobID, alloc.Namespace, 'logs'), 'All allocations')],
    labels: stream === 'both',
  }, route, state);
}

// Reads the current allocations of a job, or its latest ones if the job is stopped.
function readJobAllocs(job, count) {
  const current = job.Stop ? '' : ' and DesiredStatus == "run" and NextAllocation == ""';
  const filter = encodeURIComponent(`JobID == ${format.filterText(job.ID)}${current}`);
  return read(`/v1/allocations?namespace=${encodeURIComponent(job.Namespace)}&reverse=true&per_page=${count}&filter=${filter}`,
    ['Allocation'], `logs ${job.Namespace}/${job.ID}`);
}

export function jobLogsTab(job, route, state) {
  if (!isAllowed('READ_LOGS', job.Namespace)) return deniedNotice('read logs', 'the capability read-logs');
  state.allocCount ||= ALLOCS_PER_STEP;
  const res = readJobAllocs(job, state.allocCount);
  const pending = placeholder(res);
  if (pending) return pending;
  if (!res.data.length && !state.viewer) return emptyState('No allocations', 'Logs appear when an allocation of this job starts.');
  const tasks = [...new Set(job.TaskGroups.flatMap((group) => group.Tasks.map((task) => task.Name)))].sort();
  const selected = tasks.includes(route.query.task) ? route.query.task : '';
  const stream = requestedStream(route) || 'both';
  const logs = res.data.flatMap((alloc) => Object.keys(alloc.TaskStates || {}).filter((task) => !selected || task === selected)
    .flatMap((task) => taskLogs(alloc, task, stream, `${format.shortId(alloc.ID)}${tasks.length > 1 ? ` ${task}` : ''}`)));
  const addAllocs = () => ((state.allocCount += ALLOCS_PER_STEP), redraw());
  return [
    res.more ? h('p', { class: 'notice' }, `These are the logs of the newest ${res.data.length} allocations. `, button('Add more allocations', addAllocs, 'link')) : null,
    logPanel({
      logs,
      selection: [selected, stream],
      fileName: [job.ID, selected, stream].filter(Boolean).join('.'),
      controls: [tasks.length > 1 ? choice('Task', selected, [['', 'All tasks'], ...tasks.map((task) => [task, task])], (task) => route.setQuery({ task })) : null,
        streamChoice(stream, route)],
      labels: true,
    }, route, state),
  ];
}

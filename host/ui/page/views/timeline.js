// SPDX-License-Identifier: Apache-2.0
// The timeline of deployments, restarts and node events. It is derived from the objects that the
// servers still have, so it does not depend on when the page was opened.
import { h } from '../view.js';
import { poll, read } from '../api.js';
import * as format from '../format.js';
import { choice, emptyState, link, paginate, paths, placeholder, searchField, statusMark, table, time, tokenScope } from '../components.js';

const OBJECTS_MAX = 100; // the newest deployments, and the newest allocations with a fault
const NODES_MAX = 12; // The events of each node need a request.
const FAULTS_MS = 10000; // The filter reads all allocations, so it does not follow each event.
const PAGE_SIZE = 50;
const HOUR_MS = 3600000;
const KINDS = [['deployment', 'Deployments'], ['task', 'Tasks'], ['node', 'Nodes']];
const FAULT_FILTER = 'ClientStatus == failed or ClientStatus == lost or (any TaskStates as name, task { task.Restarts != 0 })';
const DEPLOYMENT_ENDS = { successful: 'is deployed', failed: 'failed to deploy', cancelled: 'was canceled' };
const NODE_TONES = [[/missed|down|unhealthy|fail/i, 'bad'], [/drain|ineligible|disconnect/i, 'wait'], [/registered|eligible|healthy/i, 'good']];

// An event is { kind, at, tone, subject, href, text, detail }; `at` is a time of the API.
function deploymentEvents({ JobID, Namespace, JobVersion, Status, StatusDescription, CreateTime, ModifyTime }) {
  const common = { kind: 'deployment', subject: format.jobLabel(JobID, Namespace), href: paths.job(JobID, Namespace, 'deployments') };
  const start = { ...common, at: CreateTime, tone: 'wait', text: `Version ${JobVersion} began to deploy` };
  if (!DEPLOYMENT_ENDS[Status]) return [start];
  const detail = Status === 'successful' ? '' : StatusDescription;
  return [{ ...common, at: ModifyTime, tone: format.tone(Status), text: `Version ${JobVersion} ${DEPLOYMENT_ENDS[Status]}`, detail }, start];
}

function allocEvents(alloc) {
  const common = { kind: 'task', subject: format.jobLabel(alloc.JobID.replace(/\/(periodic|dispatch)-.*/, ''), alloc.Namespace), href: paths.alloc(alloc.ID), tone: 'bad' };
  const found = [];
  for (const [task, state] of Object.entries(alloc.TaskStates || {})) {
    let cause = null; // the first event that explains the end of the current process
    for (const event of state.Events || []) {
      if (/^(Terminated|Restart Signaled)$|Fail/i.test(event.Type) || event.FailsTask) cause ||= event;
      if (event.Type !== 'Restarting') continue;
      const tone = cause?.Type === 'Restart Signaled' ? 'wait' : 'bad';
      found.push({ ...common, tone, at: event.Time, text: `Task ${task} restarted`, detail: cause?.DisplayMessage });
      cause = null;
    }
    if (state.Failed) found.push({ ...common, at: state.FinishedAt, text: `Task ${task} failed`, detail: cause?.DisplayMessage });
  }
  if (alloc.ClientStatus === 'lost') found.push({ ...common, at: alloc.ModifyTime, text: `An allocation on ${alloc.NodeName} was lost` });
  return found;
}

const nodeEvents = (node) => (node?.Events || []).map(({ Timestamp, Message, Details }) => ({
  kind: 'node', subject: node.Name, href: paths.node(node.ID), at: Timestamp, text: Message, detail: Details?.driver,
  tone: NODE_TONES.find(([pattern]) => pattern.test(Message))?.[1] || 'off',
})).reverse();

// Returns { events, wait, isPartial } for a job or, without one, for the cluster. The newest event is first.
export function readEvents(job) {
  const listUrl = (path, ...filters) => `${path}?${new URLSearchParams({
    namespace: job?.Namespace || '*', reverse: true, per_page: OBJECTS_MAX,
    filter: [job && `JobID matches ${format.filterText(`^${format.escapeRegExp(job.ID)}(/(periodic|dispatch)-.*)?$`)}`, ...filters].filter(Boolean).join(' and '),
  })}`;
  const deployments = read(listUrl('/v1/deployments'), ['Deployment']);
  const allocs = poll(listUrl('/v1/allocations', `(${FAULT_FILTER})`), FAULTS_MS);
  const nodes = (!job && read('/v1/nodes?resources=true', ['Node']).data) || [];
  const changed = [...nodes].sort((a, b) => b.ModifyIndex - a.ModifyIndex).slice(0, NODES_MAX).map((node) => read(`/v1/node/${node.ID}`, ['Node']).data);
  const events = [...(deployments.data || []).flatMap(deploymentEvents), ...(allocs.data || []).flatMap(allocEvents), ...changed.flatMap(nodeEvents)]
    .map((event, key) => ({ ...event, key, date: format.parseTime(event.at) })).filter(({ date }) => date).sort((a, b) => b.date - a.date);
  return { events, wait: placeholder(deployments) || placeholder(allocs), isPartial: deployments.more || allocs.more || nodes.length > NODES_MAX };
}

// Returns a picture of at most the last hour, with one lane for each kind of event.
function lanes(events, kinds) {
  const recent = events.filter(({ date }) => date > Date.now() - HOUR_MS).reverse();
  const span = [HOUR_MS / 3, (2 * HOUR_MS) / 3].find((ms) => recent[0]?.date > Date.now() - ms) || HOUR_MS;
  const start = Date.now() - span;
  const mark = ({ tone, date, subject, text }) => h('i', {
    class: `mark ${tone}`, style: { left: `${Math.min(100, (100 * (date - start)) / span)}%` }, title: `${format.clockTime(date)} ${subject}: ${text}`,
  });
  return h('div', { class: 'card lanes', role: 'img', 'aria-label': `${format.plural(recent.length, 'event')} in the last hour` },
    kinds.map(([kind, name]) => [h('small', {}, name), h('div', { class: 'lane' }, recent.filter((event) => event.kind === kind).map(mark))]),
    h('div', { class: 'axis' }, [0, 1, 2, 3, 4].map((quarter) => h('span', {}, format.clockTime(new Date(start + (quarter * span) / 4)).slice(0, 5)))));
}

export function timelineTab(job, route) {
  const { show = '', q = '' } = route.query;
  const { events, wait, isPartial } = readEvents(job);
  const kinds = KINDS.filter(([kind]) => !job || kind !== 'node');
  const found = events.filter((event) => (!show || event.kind === show) && [event.subject, event.text, event.detail].join(' ').toLowerCase().includes(q.toLowerCase()));
  const { rows, pager } = paginate(route, found, PAGE_SIZE);
  return wait || [
    lanes(found, kinds),
    choice('Which events', show, [['', 'All'], ...kinds], (id) => route.setQuery({ show: id })),
    isPartial ? h('p', { class: 'soft note' }, `The timeline covers the newest ${OBJECTS_MAX} deployments, the newest ${OBJECTS_MAX} allocations with a restart or fault, `
      + `and the ${NODES_MAX} nodes that changed last.`) : null,
    rows.length ? table('Events', [
      ['Time', (event) => format.localTime(event.date).slice(Date.now() - event.date < 12 * HOUR_MS ? 11 : 0), 'soft'],
      ['Subject', (event) => link(event.href, event.subject), 'name'],
      ['Event', (event) => [statusMark([event.tone, event.text]), ' ', h('small', {}, event.detail)], 'text'],
      ['Age', (event) => time(event.at, ''), 'num wide'],
    ], rows, (event) => event.key, 'timeline') : emptyState(`No events${job ? '' : tokenScope()}`, 'The servers keep ended deployments and allocations for about an hour.'),
    pager,
  ];
}

export const timelineView = (route) => ({
  title: 'Timeline',
  body: [h('header', { class: 'head' }, h('h1', {}, 'Timeline'), h('div', { class: 'tools' }, searchField(route, 'Filter events'))), timelineTab(null, route)],
});

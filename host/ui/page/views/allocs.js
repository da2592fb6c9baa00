// SPDX-License-Identifier: Apache-2.0
// Lists of allocations, and the page of one allocation.
import { h, redraw } from '../view.js';
import { call, poll, read } from '../api.js';
import * as format from '../format.js';
import {
  addressLink, allowedButton, allowedLink, choice, deniedButton, emptyState, facts, isAllowed, link, moreButton, namespaceSelect, openDialog, paths, perform,
  placeholder, searchField, statusMark, table, tabs, time,
} from '../components.js';
import { usageChart } from '../chart.js';
import { logsTab } from './logs.js';
import { filesTab } from './files.js';

const PAGE_SIZE = 100;
const TOPICS = ['Allocation'];
const STATS_MS = 2000;

// A filter for the allocations that can need attention; needsAttention() decides.
const ATTENTION_FILTER = 'DesiredStatus == "run" and NextAllocation == "" and ClientStatus != "complete" and '
  + '(ClientStatus != "running" or DeploymentStatus is not nil and DeploymentStatus.Healthy is not nil and DeploymentStatus.Healthy == false)';

const needsAttention = (alloc) => alloc.DesiredStatus === 'run' && !alloc.NextAllocation && format.needsAttention(format.allocState(alloc));

// Returns { data, view } for the allocations that match a filter: first those that need attention, then
// the others, the newest first. `without` names the column that the page makes unnecessary.
export function allocTable(state, ns, filter, without = {}) {
  const readList = (name, filters) => {
    const expression = filters.filter(Boolean).map((part) => `(${part})`).join(' and ');
    const query = `namespace=${encodeURIComponent(ns)}&reverse=true&per_page=${(state.pages || 1) * PAGE_SIZE}${without.job ? '&resources=true' : ''}`;
    return read(`/v1/allocations?${query}${expression ? `&filter=${encodeURIComponent(expression)}` : ''}`, TOPICS, `${name} ${without.job || without.node ? `${ns} ${filter}` : ''}`);
  };
  const res = readList('allocs', [filter]);
  const candidates = res.more ? readList('attention allocs', [filter, ATTENTION_FILTER]) : res;
  const urgent = format.attentionFirst((candidates.data || []).filter(needsAttention), format.allocState);
  const urgentIds = new Set(urgent.map((alloc) => alloc.ID));
  // The other allocations follow only after the last one that needs attention.
  const rows = candidates.more && urgent.length ? urgent : [...urgent, ...(res.data || []).filter((alloc) => !urgentIds.has(alloc.ID))];
  const view = placeholder(res) || (!candidates.error && placeholder(candidates)) || (rows.length ? [table('Allocations', [
    ['Allocation', (alloc) => link(paths.alloc(alloc.ID), h('code', {}, format.shortId(alloc.ID)))],
    ['Status', (alloc) => statusMark(format.allocState(alloc))],
    without.job ? ['Group', (alloc) => alloc.TaskGroup] : ['Job', (alloc) => link(paths.job(alloc.JobID, alloc.Namespace), alloc.JobID), 'name'],
    ['Index', (alloc) => alloc.Name.match(/\[(\d+)\]$/)?.[1] ?? '', 'wide'],
    ...(without.node ? [] : [['Node', (alloc) => link(paths.node(alloc.NodeID), alloc.NodeName || format.shortId(alloc.NodeID)), 'wide']]),
    ['Version', (alloc) => alloc.JobVersion, 'wide num'],
    ['Restarts', (alloc) => Object.values(alloc.TaskStates || {}).reduce((n, t) => n + (t.Restarts || 0), 0), 'wide num'],
    ['Age', (alloc) => time(alloc.CreateTime, ''), 'num'],
  ], rows, (alloc) => alloc.ID), moreButton(res, () => ((state.pages = (state.pages || 1) + 1), redraw()))]
    : without.node ? emptyState('No allocations', 'Allocations appear when the scheduler places them on this node.')
      : emptyState('No allocations', 'Allocations appear when the scheduler places a job on a node.'));
  return { data: rows, view };
}

export function allocsView(route, state) {
  const { q = '', show = '', ns = '*' } = route.query;
  const word = format.searchPattern(q);
  const filter = [show && `ClientStatus == ${JSON.stringify(show)}`, q && `(Name matches ${word} or ID matches ${word} or NodeName matches ${word})`].filter(Boolean).join(' and ');
  return {
    title: 'Allocations',
    body: [
      h('header', { class: 'head' }, h('h1', {}, 'Allocations'), h('div', { class: 'tools' }, searchField(route, 'Filter allocations'), namespaceSelect(route))),
      choice('Which allocations', show, [['', 'All'], ['running', 'Running'], ['pending', 'Pending'], ['failed', 'Failed'], ['complete', 'Complete'], ['lost', 'Lost']], (id) => route.setQuery({ show: id })),
      allocTable(state, ns, filter).view,
    ],
  };
}

// ---- one allocation -----------------------------------------------------------------------------

const taskResources = (alloc, task) => alloc.AllocatedResources?.Tasks?.[task] || {};
// Returns true if a group has checks that its node runs.
export const hasNomadChecks = (group) => [group, ...(group?.Tasks || [])].some((p) => p?.Services?.some((service) => service.Provider === 'nomad' && service.Checks?.length));
const canExec = (alloc, task) => isAllowed('ALLOC_EXEC', alloc.Namespace, { alloc_id: alloc.ID, task });

function taskCharts(alloc, task, stats) {
  const reserved = taskResources(alloc, task);
  const usage = stats.data?.Tasks?.[task]?.ResourceUsage;
  const common = { key: `${alloc.ID} ${task}`, res: stats };
  return h('div', { class: 'charts' },
    usageChart({ ...common, name: 'CPU', value: usage?.CpuStats?.TotalTicks, limit: reserved.Cpu?.CpuShares || 0, formatValue: format.mhz }),
    usageChart({ ...common, name: 'Memory', value: usage?.MemoryStats?.RSS || usage?.MemoryStats?.Usage, limit: (reserved.Memory?.MemoryMB || 0) * 1048576, formatValue: format.bytes }));
}

function taskEvents(taskState) {
  const list = [...(taskState.Events || [])].reverse();
  return h('ol', { class: 'events' }, list.map((e, i) => h('li', { key: `${e.Time}${i}` },
    time(e.Time), ' ', h('b', {}, e.Type), ' ', h('span', {}, e.DisplayMessage))));
}

function taskSection(alloc, name, taskState, stats) {
  const restart = () => perform(`${name} is restarted`, () => call('PUT', `/v1/client/allocation/${alloc.ID}/restart`, { TaskName: name }));
  const word = taskState.State === 'dead' ? (taskState.Failed ? 'failed' : 'complete') : taskState.State;
  return h('section', { key: name, class: 'task' },
    h('header', {}, h('h3', {}, name), statusMark([format.tone(word), word]),
      taskState.Restarts ? h('span', { class: 'soft' }, `${format.plural(taskState.Restarts, 'restart')}, last ${format.age(taskState.LastRestart)} ago`) : null,
      h('div', { class: 'tools' }, allowedLink('READ_LOGS', alloc.Namespace, paths.alloc(alloc.ID, `logs?task=${encodeURIComponent(name)}`), 'Logs'),
        taskState.State === 'running' ? [
          canExec(alloc, name) ? link(paths.alloc(alloc.ID, `exec?task=${encodeURIComponent(name)}`), 'Terminal') : deniedButton('Terminal'),
          allowedButton('ALLOC_LIFECYCLE', alloc.Namespace, 'Restart', restart)] : null)),
    taskState.State === 'dead' || !stats ? null : taskCharts(alloc, name, stats),
    taskEvents(taskState));
}

function overviewTab(alloc) {
  const states = Object.entries(alloc.TaskStates || {});
  const stats = alloc.ClientStatus === 'running' ? poll(`/v1/client/allocation/${alloc.ID}/stats`, STATS_MS) : null;
  const ports = alloc.AllocatedResources?.Shared?.Ports || [];
  const group = alloc.Job?.TaskGroups?.find((g) => g.Name === alloc.TaskGroup);
  const checks = hasNomadChecks(group) && stats?.data ? Object.values(poll(`/v1/client/allocation/${alloc.ID}/checks`, 10000).data || {}) : [];
  return [
    ports.length ? [h('h2', { key: 'ph' }, 'Ports'), table('Ports', [
      ['Label', (p) => p.Label],
      ['Address', (p) => addressLink(p.HostIP, p.Value)],
      ['In the task', (p) => p.To || p.Value, 'num'],
    ], ports, (p) => p.Label)] : null,
    h('h2', {}, 'Tasks'),
    states.length ? states.map(([name, taskState]) => taskSection(alloc, name, taskState, stats))
      : emptyState('No task has started yet', 'The first events appear within seconds. If they do not, check ', link(paths.node(alloc.NodeID), 'the node'), '.'),
    checks.length ? [h('h2', { key: 'ch' }, 'Checks'), table('Checks', [
      ['Service', (c) => link(paths.service(c.Service, alloc.Namespace), c.Service)],
      ['Check', (c) => statusMark([format.tone(c.Status), c.Check])],
      ['Output', (c) => format.plainText(c.Output), 'text'],
      ['Checked', (c) => time(c.Timestamp * 1e9), 'num wide'],
    ], format.attentionFirst(checks, (c) => [format.tone(c.Status)]), (c) => c.ID)] : null,
  ];
}

function lazyTerminalTab(alloc, route, state) {
  if (!state.terminal) {
    if (!state.importStarted) import('./terminal.js').then((m) => ((state.terminal = m.terminalTab), redraw()));
    state.importStarted = true;
    return h('div', { class: 'loading' });
  }
  return state.terminal(alloc, route, state);
}

const TABS = { '': overviewTab, logs: logsTab, fs: filesTab, exec: lazyTerminalTab };

export function allocView(route, state) {
  const { id, tab = '' } = route.params;
  const res = read(`/v1/allocation/${id}`, TOPICS);
  const wait = placeholder(res, `allocation ${format.shortId(id)}`);
  if (wait) return { title: 'Allocation', body: wait };
  const alloc = res.data;
  const stop = async () => {
    if (await openDialog({ title: 'Stop this allocation?', text: 'The scheduler replaces it if the job still needs it.', verb: 'Stop', tone: 'bad' }))
      perform('The allocation stops', () => call('PUT', `/v1/allocation/${id}/stop`));
  };
  const live = alloc.ClientStatus === 'running' && alloc.DesiredStatus === 'run';
  const restart = () => perform('The allocation restarts', () => call('PUT', `/v1/client/allocation/${id}/restart`, { AllTasks: true }));
  return {
    title: alloc.Name,
    body: [
      h('header', { class: 'head' }, h('h1', {}, alloc.Name), statusMark(format.allocState(alloc)),
        live ? h('div', { class: 'tools' }, allowedButton('ALLOC_LIFECYCLE', alloc.Namespace, 'Restart', restart), allowedButton('ALLOC_LIFECYCLE', alloc.Namespace, 'Stop', stop)) : null),
      facts([['Job', link(paths.job(alloc.JobID, alloc.Namespace), alloc.JobID)], ['Node', link(paths.node(alloc.NodeID), alloc.NodeName)], ['Version', alloc.Job?.Version],
        ['Created', time(alloc.CreateTime)], ['ID', h('code', {}, alloc.ID)],
        alloc.NextAllocation ? ['Replaced by', link(paths.alloc(alloc.NextAllocation), h('code', {}, format.shortId(alloc.NextAllocation)))] : null,
        alloc.PreviousAllocation ? ['Replaces', link(paths.alloc(alloc.PreviousAllocation), h('code', {}, format.shortId(alloc.PreviousAllocation)))] : null]),
      alloc.ClientDescription && alloc.ClientStatus !== 'running' ? h('p', { class: 'soft' }, alloc.ClientDescription) : null,
      tabs('Parts of the allocation', tab, [
        ['', 'Overview', paths.alloc(id)],
        ['logs', 'Logs', paths.alloc(id, 'logs'), isAllowed('READ_LOGS', alloc.Namespace)],
        ['fs', 'Files', paths.alloc(id, 'fs'), isAllowed('READ_FS', alloc.Namespace)],
        live && ['exec', 'Terminal', paths.alloc(id, 'exec'), Object.keys(alloc.TaskStates || {}).some((task) => canExec(alloc, task))],
      ]),
      (TABS[tab] || overviewTab)(alloc, route, state),
    ],
  };
}

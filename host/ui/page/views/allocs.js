// SPDX-License-Identifier: Apache-2.0
// Lists of allocations, and the page of one allocation.
import { h, redraw } from '../view.js';
import { call, poll, read } from '../api.js';
import * as format from '../format.js';
import {
  link, perform, addressLink, allowedButton, openDialog, choice, emptyState, facts, gauge, statusMark, moreButton, namespaceSelect, searchField, table, tabs, time, paths, placeholder,
} from '../components.js';
import { logsTab } from './logs.js';
import { filesTab } from './files.js';

const PAGE_SIZE = 100;
const TOPICS = ['Allocation'];

// Allocations that a filter expression names, in pages; without: what is not shown.
export function allocTable(state, ns, filter, without = {}) {
  const path = `/v1/allocations?namespace=${encodeURIComponent(ns)}&reverse=true&per_page=${(state.pages || 1) * PAGE_SIZE}${without.job ? '&resources=true' : ''}${filter ? `&filter=${filter}` : ''}`;
  const res = read(path, TOPICS, `allocs ${without.job}${without.node}`);
  const rows = res.data || [];
  const view = placeholder(res) || (rows.length ? [table('Allocations', [
    ['Allocation', (alloc) => link(paths.alloc(alloc.ID), h('code', {}, format.shortId(alloc.ID)))],
    ['Status', (alloc) => statusMark(format.allocState(alloc))],
    without.job ? ['Group', (alloc) => alloc.TaskGroup] : ['Job', (alloc) => link(paths.job(alloc.JobID, alloc.Namespace), alloc.JobID), 'name'],
    ['Index', (alloc) => alloc.Name.match(/\[(\d+)\]$/)?.[1] ?? '', 'wide'],
    ...(without.node ? [] : [['Node', (alloc) => link(paths.node(alloc.NodeID), alloc.NodeName || format.shortId(alloc.NodeID)), 'wide']]),
    ['Version', (alloc) => alloc.JobVersion, 'wide num'],
    ['Restarts', (alloc) => Object.values(alloc.TaskStates || {}).reduce((n, t) => n + (t.Restarts || 0), 0), 'wide num'],
    ['Since', (alloc) => time(alloc.CreateTime, ''), 'num'],
  ], rows, (alloc) => alloc.ID), moreButton(res, rows.length, () => ((state.pages = (state.pages || 1) + 1), redraw()))]
    : without.node ? emptyState('Nothing runs here', 'What is placed on this node appears at once.')
      : emptyState('No allocations', 'They appear as soon as the job has a place to run.'));
  return { data: res.data, view };
}

const quoted = (text) => JSON.stringify(text);

export function allocsView(route, state) {
  const { q = '', show = '', ns = '*' } = route.query;
  const word = quoted(`(?i)${q.replace(/[.*+?^${}()|[\]\\]/g, '\\$&')}`);
  const filter = [show && `ClientStatus == ${quoted(show)}`, q && `(Name matches ${word} or ID matches ${word} or NodeName matches ${word})`].filter(Boolean).join(' and ');
  return {
    title: 'Allocations',
    body: [
      h('header', { class: 'head' }, h('h1', {}, 'Allocations'), h('div', { class: 'tools' }, searchField(route, 'Filter allocations'), namespaceSelect(route))),
      choice('Which allocations', show, [['', 'All'], ['running', 'Running'], ['pending', 'Pending'], ['failed', 'Failed'], ['complete', 'Complete'], ['lost', 'Lost']], (id) => route.setQuery({ show: id })),
      allocTable(state, ns, encodeURIComponent(filter)).view,
    ],
  };
}

// ---- one allocation -----------------------------------------------------------------------------

const taskResources = (alloc, task) => alloc.AllocatedResources?.Tasks?.[task] || {};
// Returns true if a group has checks that its node runs.
export const hasNomadChecks = (group) => [group, ...(group?.Tasks || [])].some((p) => p?.Services?.some((service) => service.Provider === 'nomad' && service.Checks?.length));
const memoryUsed = (u) => u?.MemoryStats?.RSS || u?.MemoryStats?.Usage || 0;

function taskEvents(taskState) {
  const list = [...(taskState.Events || [])].reverse();
  return h('ol', { class: 'events' }, list.map((e, i) => h('li', { key: `${e.Time}${i}` },
    time(e.Time), ' ', h('b', {}, e.Type), ' ', h('span', {}, e.DisplayMessage))));
}

function taskSection(alloc, name, taskState, usage) {
  const want = taskResources(alloc, name);
  const restart = () => perform(`${name} is restarted`, () => call('PUT', `/v1/client/allocation/${alloc.ID}/restart`, { TaskName: name }));
  const word = taskState.State === 'dead' ? (taskState.Failed ? 'failed' : 'complete') : taskState.State;
  return h('section', { key: name, class: 'task' },
    h('header', {}, h('h3', {}, name), statusMark([format.tone(word), word]),
      taskState.Restarts ? h('span', { class: 'soft' }, `${format.plural(taskState.Restarts, 'restart')}, last ${format.age(taskState.LastRestart)} ago`) : null,
      h('div', { class: 'tools' }, link(paths.alloc(alloc.ID, `logs?task=${encodeURIComponent(name)}`), 'Logs'),
        taskState.State === 'running' ? [link(paths.alloc(alloc.ID, `exec?task=${encodeURIComponent(name)}`), 'Terminal'), allowedButton('ALLOC_LIFECYCLE', alloc.Namespace, 'Restart', restart)] : null)),
    taskState.State === 'dead' ? null : h('div', { class: 'usage' },
      h('span', {}, 'CPU'), gauge(usage?.CpuStats?.TotalTicks || 0, want.Cpu?.CpuShares, `${format.mhz(usage?.CpuStats?.TotalTicks || 0)} of ${format.mhz(want.Cpu?.CpuShares || 0)}`),
      h('span', {}, 'Memory'), gauge(memoryUsed(usage), (want.Memory?.MemoryMB || 0) * 1048576, `${format.bytes(memoryUsed(usage))} of ${format.bytes((want.Memory?.MemoryMB || 0) * 1048576)}`)),
    taskEvents(taskState));
}

function overviewTab(alloc) {
  const states = Object.entries(alloc.TaskStates || {});
  const live = alloc.ClientStatus === 'running' ? poll(`/v1/client/allocation/${alloc.ID}/stats`, 3000).data : null;
  const ports = alloc.AllocatedResources?.Shared?.Ports || [];
  const group = alloc.Job?.TaskGroups?.find((g) => g.Name === alloc.TaskGroup);
  const checks = hasNomadChecks(group) && live ? Object.values(poll(`/v1/client/allocation/${alloc.ID}/checks`, 10000).data || {}) : [];
  return [
    ports.length ? [h('h2', { key: 'ph' }, 'Ports'), table('Ports', [
      ['Label', (p) => p.Label],
      ['Address', (p) => addressLink(p.HostIP, p.Value)],
      ['In the task', (p) => p.To || p.Value, 'num'],
    ], ports, (p) => p.Label)] : null,
    h('h2', {}, 'Tasks'),
    states.length ? states.map(([name, taskState]) => taskSection(alloc, name, taskState, live?.Tasks?.[name]?.ResourceUsage))
      : emptyState('No task has started yet', 'The first events appear within seconds. If they do not, check ', link(paths.node(alloc.NodeID), 'the node'), '.'),
    checks.length ? [h('h2', { key: 'ch' }, 'Checks'), table('Checks', [
      ['Service', (c) => link(paths.service(c.Service, alloc.Namespace), c.Service)],
      ['Check', (c) => statusMark([format.tone(c.Status), c.Check])],
      ['Output', (c) => format.plainText(c.Output), 'text'],
      ['Checked', (c) => time(c.Timestamp * 1e9), 'num wide'],
    ], checks, (c) => c.ID)] : null,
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
      tabs('Parts of the allocation', tab, [['', 'Overview'], ['logs', 'Logs'], ['fs', 'Files'], live && ['exec', 'Terminal']]
        .map((t) => t && [t[0], t[1], paths.alloc(id, t[0])])),
      (TABS[tab] || overviewTab)(alloc, route, state),
    ],
  };
}

// SPDX-License-Identifier: Apache-2.0
// The page of one allocation.
import { h, redraw } from '../view.js';
import { call, poll, read } from '../api.js';
import * as format from '../format.js';
import {
  addressLink, allowedButton, allowedLink, deniedButton, emptyState, facts, isAllowed, link, openDialog, paths, perform, placeholder, statusMark, table, tabs, time,
} from '../components.js';
import { usageChart } from '../chart.js';
import { logsTab } from './logs.js';
import { filesTab } from './files.js';

const STATS_MS = 2000;

const taskResources = (alloc, task) => alloc.AllocatedResources?.Tasks?.[task] || {};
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
  const checks = format.hasNomadChecks(group) && stats?.data ? Object.values(poll(`/v1/client/allocation/${alloc.ID}/checks`, 10000).data || {}) : [];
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
  const res = read(`/v1/allocation/${id}`, ['Allocation']);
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

// SPDX-License-Identifier: Apache-2.0
// The page of one allocation.
import { h } from '../view.js';
import { call, poll, read } from '../api.js';
import * as format from '../format.js';
import {
  addressLink, allowedButton, allowedLink, deniedButton, emptyState, facts, isAllowed, link, openDialog, paths, perform, placeholder, statusMark, table, tabs, time,
} from '../components.js';
import { usageChart } from '../chart.js';
import { logsTab } from './logs.js';
import { filesTab } from './files.js';
import { terminalTab } from './terminal.js';

const STATS_MS = 2000;
const ENDED_STATS_MS = 10000;

const taskResources = (alloc, task) => alloc.AllocatedResources?.Tasks?.[task] || {};
const canExec = (alloc, task) => isAllowed('ALLOC_EXEC', alloc.Namespace, { alloc_id: alloc.ID, task });

function taskCharts(alloc, task, isRunning, stats) {
  const reserved = taskResources(alloc, task);
  const { ResourceUsage: now, Timestamp, History: history } = stats.data?.Tasks?.[task] || {};
  if (!isRunning && !history) return null;
  const current = isRunning && now && { Time: Timestamp / 1e9, CPU: now.CpuStats.TotalTicks, Memory: now.MemoryStats.RSS || now.MemoryStats.Usage };
  const usage = { history, current, error: stats.error };
  return h('div', { class: 'charts' },
    usageChart('CPU', usage, reserved.Cpu?.CpuShares || 0), usageChart('Memory', usage, (reserved.Memory?.MemoryMB || 0) * 1048576));
}

function taskEvents(taskState) {
  const list = [...(taskState.Events || [])].reverse();
  return h('ol', { class: 'events' }, list.map((e, i) => h('li', { key: `${e.Time}${i}` },
    time(e.Time), ' ', h('b', {}, e.Type), ' ', h('span', {}, e.DisplayMessage))));
}

// Returns the status of a task. The stored state is only the last report if its node is missing.
function taskStatus(alloc, { State, Failed }) {
  if (State === 'dead') return Failed ? 'failed' : 'complete';
  return ['lost', 'unknown'].includes(alloc.ClientStatus) ? alloc.ClientStatus : State;
}

function taskSection(alloc, name, taskState, stats) {
  const restart = () => perform(`${name} is restarted`, () => call('PUT', `/v1/client/allocation/${alloc.ID}/restart`, { TaskName: name }));
  const word = taskStatus(alloc, taskState);
  return h('section', { key: name, class: 'task' },
    h('header', {}, h('h3', {}, name), statusMark([format.tone(word), word]),
      taskState.Restarts ? h('span', { class: 'soft' }, `${format.plural(taskState.Restarts, 'restart')}, last ${format.age(taskState.LastRestart)} ago`) : null,
      h('div', { class: 'tools' }, allowedLink('READ_LOGS', alloc.Namespace, paths.alloc(alloc.ID, `logs?task=${encodeURIComponent(name)}`), 'Logs'),
        word === 'running' ? [
          canExec(alloc, name) ? link(paths.alloc(alloc.ID, `exec?task=${encodeURIComponent(name)}`), 'Terminal') : deniedButton('Terminal'),
          allowedButton('ALLOC_LIFECYCLE', alloc.Namespace, 'Restart', restart)] : null)),
    stats && taskCharts(alloc, name, taskState.State === 'running', stats),
    taskEvents(taskState));
}

function overviewTab(alloc) {
  const states = Object.entries(alloc.TaskStates || {});
  const isRunning = alloc.ClientStatus === 'running';
  const stats = states.length && alloc.ClientStatus !== 'lost' ? poll(`/v1/client/allocation/${alloc.ID}/stats?history=true`, isRunning ? STATS_MS : ENDED_STATS_MS) : null;
  const ports = alloc.AllocatedResources?.Shared?.Ports || [];
  const group = alloc.Job?.TaskGroups?.find((g) => g.Name === alloc.TaskGroup);
  const results = format.hasNomadChecks(group) && isRunning ? poll(`/v1/client/allocation/${alloc.ID}/checks`, 10000) : {};
  const checks = results.error ? [] : Object.values(results.data || {});
  return [
    ports.length ? [h('h2', { key: 'ph' }, 'Ports'), table('Ports', [
      ['Label', (p) => p.Label],
      ['Address', (p) => addressLink(p.HostIP, p.Value)],
      ['In the task', (p) => p.To || p.Value, 'num'],
    ], ports, (p) => p.Label)] : null,
    h('h2', {}, 'Tasks'),
    states.length ? states.map(([name, taskState]) => taskSection(alloc, name, taskState, stats))
      : alloc.ClientStatus !== 'pending' ? emptyState('No task has reported a start', 'The node has sent no state of the tasks.')
        : emptyState('No task has started yet', 'The first events appear within seconds. If they do not, check ', link(paths.node(alloc.NodeID), 'the node'), '.'),
    results.error ? [h('h2', { key: 'ch' }, 'Checks'), h('p', { class: 'soft' }, `The checks cannot be read: ${results.error.message}`)] : null,
    checks.length ? [h('h2', { key: 'ch' }, 'Checks'), table('Checks', [
      ['Service', (c) => link(paths.service(c.Service, alloc.Namespace), c.Service)],
      ['Check', (c) => statusMark([format.tone(c.Status), c.Check])],
      ['Output', (c) => format.plainText(c.Output), 'text'],
      ['Checked', (c) => time(c.Timestamp * 1e9), 'num wide'],
    ], format.attentionFirst(checks, (c) => [format.tone(c.Status)]), (c) => c.ID)] : null,
  ];
}

const TABS = { '': overviewTab, logs: logsTab, fs: filesTab, exec: terminalTab };

const describeStop = (alloc) => (['system', 'sysbatch'].includes(alloc.Job?.Type)
  ? `The scheduler does not replace it until the ${alloc.Job.Type} job is evaluated again, for example with “nomad job eval”.`
  : 'The scheduler replaces it if the job still needs it.');

export function allocView(route, state) {
  const { id, tab = '' } = route.params;
  const res = read(`/v1/allocation/${id}`, ['Allocation']);
  const wait = placeholder(res, `allocation ${format.shortId(id)}`);
  if (wait) return { title: 'Allocation', body: wait };
  const alloc = res.data;
  const stop = async () => {
    if (await openDialog({ title: 'Stop this allocation?', text: describeStop(alloc), verb: 'Stop', tone: 'bad' }))
      perform('The allocation stops', () => call('PUT', `/v1/allocation/${id}/stop`));
  };
  const listed =
      read(`/v1/allocations?namespace=${encodeURIComponent(alloc.Namespace)}&prefix=${
               alloc.ID}&health=true&task_states=false`,
           [ 'Allocation' ]);
  const live = alloc.ClientStatus === 'running' && alloc.DesiredStatus === 'run';
  const restart = () => perform('The allocation restarts', () => call('PUT', `/v1/client/allocation/${id}/restart`, {}));
  return {
    title: alloc.Name,
    body: [
      h('header', { class: 'head' }, h('h1', {}, alloc.Name), statusMark(format.allocState({ ...alloc, Unready: listed.data?.[0]?.Unready })),
        live ? h('div', { class: 'tools' }, allowedButton('ALLOC_LIFECYCLE', alloc.Namespace, 'Restart', restart), allowedButton('ALLOC_LIFECYCLE', alloc.Namespace, 'Stop', stop)) : null),
      facts([['Job', link(paths.job(alloc.JobID, alloc.Namespace), alloc.JobID)], ['Node', link(paths.node(alloc.NodeID), alloc.NodeName)], ['Version', alloc.Job?.Version],
        ['Created', time(alloc.CreateTime)], ['ID', h('code', {}, alloc.ID)],
        alloc.NextAllocation ? ['Replaced by', link(paths.alloc(alloc.NextAllocation), h('code', {}, format.shortId(alloc.NextAllocation)))] : null,
        alloc.PreviousAllocation ? ['Replaces', link(paths.alloc(alloc.PreviousAllocation), h('code', {}, format.shortId(alloc.PreviousAllocation)))] : null]),
      alloc.ClientDescription && !['running', 'lost'].includes(alloc.ClientStatus) ? h('p', { class: 'soft' }, alloc.ClientDescription) : null,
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

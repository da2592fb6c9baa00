// SPDX-License-Identifier: Apache-2.0
// Lists of allocations.
import { h, isFirstPaint, redraw } from '../view.js';
import { read } from '../api.js';
import * as format from '../format.js';
import { choice, emptyState, link, moreButton, namespaceSelect, paths, placeholder, searchField, statusMark, table, time, tokenScope } from '../components.js';

const PAGE_SIZE = 100;
const ROW_HEIGHT_MIN_PX = 32;
const TOPICS = ['Allocation'];

// A filter for the allocations that can need attention; needsAttention() decides.
const ATTENTION_FILTER =
    'DesiredStatus == "run" and NextAllocation == "" and ClientStatus != "complete" and ' +
    '(ClientStatus != "running" or Unready == true or DeploymentStatus is not nil and DeploymentStatus.Healthy is not nil and DeploymentStatus.Healthy == false)';

const needsAttention = (alloc) => alloc.DesiredStatus === 'run' && !alloc.NextAllocation && format.needsAttention(format.allocState(alloc));

// Returns { data, view } for the allocations that match a filter: first those that need attention, then
// the others, the newest first. `without` names the column that the page makes unnecessary.
export function allocTable(state, ns, filter, without = {}) {
  const readList = (name, filters) => {
    const expression = filters.filter(Boolean).map((part) => `(${part})`).join(' and ');
    const query =
        `namespace=${encodeURIComponent(ns)}&health=true&reverse=true&per_page=${
            (state.pages || 1) * PAGE_SIZE}${without.job ? '&resources=true' : ''}`;
    return read(`/v1/allocations?${query}${expression ? `&filter=${encodeURIComponent(expression)}` : ''}`, TOPICS, `${name} ${without.job || without.node ? `${ns} ${filter}` : ''}`);
  };
  const res = readList('allocs', [filter]);
  // The list of the whole cluster is probably long, so its second request does not wait for the first one.
  const isLong = res.data ? res.more : !res.error && !without.job && !without.node;
  const candidates = isLong ? readList('attention allocs', [filter, ATTENTION_FILTER]) : res;
  const urgent = format.attentionFirst((candidates.data || []).filter(needsAttention), format.allocState);
  const urgentIds = new Set(urgent.map((alloc) => alloc.ID));
  // The other allocations follow only after the last one that needs attention.
  const rows = candidates.more && urgent.length ? urgent : [...urgent, ...(res.data || []).filter((alloc) => !urgentIds.has(alloc.ID))];
  const wait = placeholder(res) || (!candidates.error && placeholder(candidates));
  const shown = !wait && isFirstPaint(state) ? rows.slice(0, Math.ceil(innerHeight / ROW_HEIGHT_MIN_PX)) : rows;
  const view = wait || (rows.length ? [table('Allocations', [
    ['Allocation', (alloc) => link(paths.alloc(alloc.ID), h('code', {}, format.shortId(alloc.ID)))],
    ['Status', (alloc) => statusMark(format.allocState(alloc))],
    ...(without.job ? [] : [['Job', (alloc) => link(paths.job(alloc.JobID, alloc.Namespace), alloc.JobID), 'name']]),
    ['Group', (alloc) => alloc.TaskGroup, without.job ? '' : 'wide'],
    ['Index', (alloc) => alloc.Name.match(/\[(\d+)\]$/)?.[1] ?? '', 'wide'],
    ...(without.node ? [] : [['Node', (alloc) => link(paths.node(alloc.NodeID), alloc.NodeName || format.shortId(alloc.NodeID)), 'wide']]),
    ['Version', (alloc) => alloc.JobVersion, 'wide num'],
    ['Restarts', (alloc) => Object.values(alloc.TaskStates || {}).reduce((n, t) => n + (t.Restarts || 0), 0), 'wide num'],
    ['Age', (alloc) => time(alloc.CreateTime, ''), 'num'],
  ], shown, (alloc) => alloc.ID), shown.length < rows.length ? null : moreButton(res, () => ((state.pages = (state.pages || 1) + 1), redraw()))]
    : emptyState(`No allocations${without.job ? '' : tokenScope()}`,
      `Allocations appear when the scheduler places ${without.node ? 'them on this' : 'a job on a'} node.`));
  return { data: rows, view };
}

export function allocsView(route, state) {
  const { q = '', show = '', ns = '*' } = route.query;
  const word = format.searchPattern(q);
  const filter = [show && `ClientStatus == ${format.filterText(show)}`, q && `(Name matches ${word} or ID matches ${word} or NodeName matches ${word})`].filter(Boolean).join(' and ');
  return {
    title: 'Allocations',
    body: [
      h('header', { class: 'head' }, h('h1', {}, 'Allocations'), h('div', { class: 'tools' }, searchField(route, 'Filter allocations'), namespaceSelect(route))),
      choice('Which allocations', show, [['', 'All'], ['running', 'Running'], ['pending', 'Pending'], ['failed', 'Failed'], ['complete', 'Complete'], ['lost', 'Lost']], (id) => route.setQuery({ show: id })),
      allocTable(state, ns, filter).view,
    ],
  };
}

// SPDX-License-Identifier: Apache-2.0
// Shows each node as a box with its allocations, whose widths are their reserved memory.
import { h, redraw } from '../view.js';
import { read } from '../api.js';
import * as format from '../format.js';
import { link, emptyState, statusMark, moreButton, paths, placeholder, tokenScope } from '../components.js';

const KINDS = {
  memory: { all: (n) => n.NodeResources?.Memory?.MemoryMB || 0, one: (t) => t.Memory?.MemoryMB || 0, text: (n) => format.bytes(n * 1048576) },
  cpu: { all: (n) => n.NodeResources?.Cpu?.CpuShares || 0, one: (t) => t.Cpu?.CpuShares || 0, text: format.mhz },
};

const ACTIVE_FILTER = '(ClientStatus == "running" or ClientStatus == "pending" or ClientStatus == "unknown")';

const NODES_PER_PAGE = 30; // They fill a large screen. Only the allocations of the shown nodes are read.

const readAllocs = (nodes, page) => {
  const filter = `${ACTIVE_FILTER} and NodeID matches "^(${nodes.map((n) => format.shortId(n.ID)).join('|')})"`;
  return read(
      `/v1/allocations?namespace=*&resources=true&task_states=false&health=true&filter=${
          encodeURIComponent(filter)}`,
      [ 'Allocation' ], `topology ${page}`);
};

const reservedAmount = (x, one) => Object.values(x.AllocatedResources?.Tasks || {}).reduce((sum, t) => sum + one(t), 0);

function nodeBox(n, allocs) {
  const { memory, cpu } = KINDS;
  const parts = allocs.map((x) => [x, reservedAmount(x, memory.one)]);
  const used = parts.reduce((sum, [, size]) => sum + size, 0);
  const ticks = allocs.reduce((sum, x) => sum + reservedAmount(x, cpu.one), 0);
  return h('li', { key: n.ID, class: 'box' },
    h('header', {}, link(paths.node(n.ID), n.Name), format.nodeState(n)[0] === 'good' ? h('span', { class: 'soft' }, format.plural(allocs.length, 'allocation')) : statusMark(format.nodeState(n))),
    h('div', { class: 'fill' },
      parts.map(([x, size]) => h('a', {
        key: x.ID, href: paths.alloc(x.ID), class: format.allocState(x)[0], style: { 'flex-grow': size || 1 }, title: `${x.Name}: ${memory.text(size)}, ${x.ClientStatus}`,
      })),
      h('i', { style: { 'flex-grow': Math.max(0, memory.all(n) - used) } })),
    h('footer', {}, h('span', {}, 'Memory'), h('span', { class: 'num' }, `${memory.text(used)} of ${memory.text(memory.all(n))}`)),
    h('div', { class: 'bar' }, h('i', { style: { width: `${Math.min(100, (100 * ticks) / (cpu.all(n) || 1))}%` } })),
    h('footer', {}, h('span', {}, 'CPU'), h('span', { class: 'num' }, `${cpu.text(ticks)} of ${cpu.text(cpu.all(n))}`)));
}

export function topologyView(route, state) {
  const nodes = read('/v1/nodes?resources=true', ['Node']);
  const byName = [...(nodes.data || [])].sort((x, y) => (x.Datacenter + x.Name < y.Datacenter + y.Name ? -1 : 1));
  const all = format.attentionFirst(byName, format.nodeState);
  const by = {};
  const rows = [];
  let wait = placeholder(nodes);
  for (let page = 0; page < (state.pages || 1) && rows.length < all.length; page++) {
    const list = all.slice(rows.length, rows.length + NODES_PER_PAGE);
    const allocs = readAllocs(list, page);
    if (!allocs.data) {
      wait ||= page ? null : placeholder(allocs); // Earlier pages stay visible meanwhile.
      break;
    }
    for (const x of allocs.data) (by[x.NodeID] ||= []).push(x);
    rows.push(...list);
  }
  const sections = new Map();
  for (const node of rows) {
    const title = format.needsAttention(format.nodeState(node)) ? 'Need attention' : node.Datacenter;
    sections.set(title, [...(sections.get(title) || []), node]);
  }
  return {
    title: 'Topology',
    body: [
      h('header', { class: 'head' }, h('h1', {}, 'Topology'), h('span', { class: 'soft' }, `Resources reserved on each node by the allocations${tokenScope()}`)),
      wait || (nodes.data.length
        ? [[...sections].map(([dc, list]) => h('section', { key: dc }, h('h2', {}, dc), h('ul', { class: 'boxes' }, list.map((n) => nodeBox(n, by[n.ID] || []))))),
          moreButton({ more: rows.length < all.length }, () => ((state.pages = (state.pages || 1) + 1), redraw()))]
        : emptyState('There are no nodes', 'Start an agent with ', h('code', {}, 'client { enabled = true }'), ' that knows these servers.')),
    ],
  };
}

// SPDX-License-Identifier: Apache-2.0
// The list of nodes, and the page of one node.
import { h } from '../view.js';
import { call, poll, read } from '../api.js';
import * as format from '../format.js';
import { link, perform, allowedButton, openDialog, emptyState, facts, gauge, statusMark, searchField, table, tabs, time, paths, placeholder } from '../components.js';
import { allocTable } from './allocs.js';

const SHOWN = 500; // rows; a filter finds the others

export function nodesView(route) {
  const res = read('/v1/nodes?resources=true', ['Node']);
  const word = (route.query.q || '').toLowerCase();
  const rows = (res.data || []).filter((node) => [node.Name, node.ID, node.Datacenter, node.NodePool, node.NodeClass, node.Address].some((t) => t?.toLowerCase().includes(word)));
  return {
    title: 'Nodes',
    body: [
      h('header', { class: 'head' }, h('h1', {}, 'Nodes'), h('div', { class: 'tools' }, searchField(route, 'Filter nodes'))),
      placeholder(res) || (rows.length ? table('Nodes', [
        ['Name', (node) => link(paths.node(node.ID), node.Name), 'name'],
        ['Status', (node) => statusMark(format.nodeState(node))],
        ['Address', (node) => h('code', {}, node.Address), 'wide'],
        ['Datacenter', (node) => node.Datacenter, 'wide'],
        ['Pool', (node) => node.NodePool, 'wide'],
        ['CPU', (node) => format.mhz(node.NodeResources?.Cpu?.CpuShares || 0), 'num'],
        ['Memory', (node) => format.bytes((node.NodeResources?.Memory?.MemoryMB || 0) * 1048576), 'num'],
      ], rows.slice(0, SHOWN), (node) => node.ID)
        : word ? emptyState('No node matches', 'Names, addresses, datacenters, pools and classes are looked at.')
          : emptyState('There are no nodes', 'Start an agent with ', h('code', {}, 'client { enabled = true }'), ' that knows these servers.')),
      rows.length > SHOWN ? h('p', { class: 'soft' }, `The first ${SHOWN} of ${format.plural(rows.length, 'node')}: the filter finds the others.`) : null,
    ],
  };
}

async function drainNode(node) {
  const v = await openDialog({
    title: `Drain ${node.Name}?`, text: 'Its allocations move to other nodes, and the node becomes ineligible for new ones.', verb: 'Drain',
    fields: {
      minutes: { label: 'Deadline in minutes', type: 'number', value: 60, min: 0, hint: 'Remaining allocations are stopped at the deadline. 0 means no deadline.' },
      system: { type: 'checkbox', label: 'Leave system jobs running' },
    },
  });
  if (v) perform(`${node.Name} is being drained`, () => call('PUT', `/v1/node/${node.ID}/drain`,
    { DrainSpec: { Deadline: v.minutes * 60e9, IgnoreSystemJobs: v.system } }));
}

const markEligible = (node) => perform(`${node.Name} is eligible`, () => (node.DrainStrategy
  ? call('PUT', `/v1/node/${node.ID}/drain`, { DrainSpec: null, MarkEligible: true })
  : call('PUT', `/v1/node/${node.ID}/eligibility`, { NodeID: node.ID, Eligibility: 'eligible' })));

const markIneligible = (node) => perform(`${node.Name} is ineligible`, () => call('PUT', `/v1/node/${node.ID}/eligibility`, { NodeID: node.ID, Eligibility: 'ineligible' }));

function usageSection(node) {
  const state = node.Status === 'ready' ? poll(`/v1/client/stats?node_id=${node.ID}`, 5000).data : null;
  const cpu = node.NodeResources?.Cpu?.CpuShares || 0;
  const disk = state?.AllocDirStats;
  return h('div', { class: 'usage' },
    h('span', {}, 'CPU'), gauge(state?.CPUTicksConsumed || 0, cpu, `${format.mhz(state?.CPUTicksConsumed || 0)} of ${format.mhz(cpu)}`),
    h('span', {}, 'Memory'), gauge(state?.Memory?.Used || 0, state?.Memory?.Total, `${format.bytes(state?.Memory?.Used || 0)} of ${format.bytes(state?.Memory?.Total || 0)}`),
    h('span', {}, 'Disk'), gauge(disk?.Used || 0, disk?.Size, `${format.bytes(disk?.Used || 0)} of ${format.bytes(disk?.Size || 0)}`));
}

const overviewTab = (node, route, state) => [
  usageSection(node),
  h('h2', {}, 'Allocations'), allocTable(state, '*', encodeURIComponent(`NodeID == "${node.ID}"`), { node: true }).view,
  h('h2', {}, 'Events'),
  h('ol', { class: 'events' }, [...(node.Events || [])].reverse().map((e, i) => h('li', { key: i }, time(e.Timestamp), ' ', h('b', {}, e.Subsystem), ' ', h('span', {}, e.Message)))),
];

const driversTab = (node) => table('Drivers', [
  ['Driver', ([name]) => name],
  ['State', ([, d]) => statusMark(d.Healthy ? ['good', 'healthy'] : d.Detected ? ['bad', 'unhealthy'] : ['off', 'not detected'])],
  ['Description', ([, d]) => d.HealthDescription, 'text'],
], Object.entries(node.Drivers || {}).sort(), ([name]) => name);

function attributesTab(node, route) {
  const word = (route.query.q || '').toLowerCase();
  const all = [...Object.entries(node.Attributes || {}), ...Object.entries(node.Meta || {}).map(([k, v]) => [`meta.${k}`, v])];
  const rows = all.filter(([k, v]) => `${k} ${v}`.toLowerCase().includes(word)).sort();
  return [h('div', { class: 'tools row' }, searchField(route, 'Filter attributes')), table('Attributes', [
    ['Attribute', ([k]) => h('code', {}, k)], ['Value', ([, v]) => h('code', {}, v), 'text'],
  ], rows, ([k]) => k, 'pairs')];
}

export function nodeView(route, state) {
  const { id, tab = '' } = route.params;
  const res = read(`/v1/node/${id}`, ['Node']);
  const wait = placeholder(res, `node ${format.shortId(id)}`);
  if (wait) return { title: 'Node', body: wait };
  const node = res.data;
  const open = node.SchedulingEligibility === 'eligible';
  return {
    title: node.Name,
    body: [
      h('header', { class: 'head' }, h('h1', {}, node.Name), statusMark(format.nodeState({ ...node, Drain: !!node.DrainStrategy })),
        h('div', { class: 'tools' }, open ? [allowedButton('NODE_WRITE', '', 'Drain', () => drainNode(node)), allowedButton('NODE_WRITE', '', 'Mark ineligible', () => markIneligible(node))]
          : allowedButton('NODE_WRITE', '', node.DrainStrategy ? 'Cancel drain' : 'Mark eligible', () => markEligible(node), 'main'))),
      facts([['Address', h('code', {}, node.HTTPAddr)], ['Datacenter', node.Datacenter], ['Pool', node.NodePool], ['Class', node.NodeClass],
        ['Nomad version', node.Attributes?.['nomad.version']], ['Revision', node.Attributes?.['nomad.revision']], ['System', [node.Attributes?.['os.name'], node.Attributes?.['os.version']].filter(Boolean).join(' ')], ['ID', h('code', {}, node.ID)]]),
      tabs('Parts of the node', tab, [['', 'Overview'], ['drivers', 'Drivers'], ['attributes', 'Attributes']]
        .map(([t, text]) => [t, text, paths.node(id) + (t ? `/${t}` : '')])),
      ({ '': overviewTab, drivers: driversTab, attributes: attributesTab }[tab] || overviewTab)(node, route, state),
    ],
  };
}

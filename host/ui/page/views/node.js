// SPDX-License-Identifier: Apache-2.0
// The page of one node.
import { h } from '../view.js';
import { call, read } from '../api.js';
import * as format from '../format.js';
import { allowedButton, facts, hostLink, openDialog, paths, perform, placeholder, searchField, statusMark, table, tabs, time } from '../components.js';
import { usageChart } from '../chart.js';
import { allocTable } from './allocs.js';
import { cpuCapacity, memoryCapacity, pollStats } from './nodes.js';

const STATS_MS = 2000;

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
  if (node.Status !== 'ready') return h('p', { class: 'soft' }, 'The use of resources is unknown, because the node is not ready.');
  const res = pollStats(node, STATS_MS);
  const { CPUTicksConsumed: cpu, Memory: memory, AllocDirStats: disk } = res.data || {};
  const common = { key: node.ID, res };
  return h('div', { class: 'charts' },
    usageChart({ ...common, name: 'CPU', value: cpu, limit: cpuCapacity(node), formatValue: format.mhz }),
    usageChart({ ...common, name: 'Memory', value: memory?.Used, limit: memory?.Total || memoryCapacity(node), formatValue: format.bytes }),
    usageChart({ ...common, name: 'Disk', value: disk?.Used, limit: disk?.Size || 0, formatValue: format.bytes }));
}

const overviewTab = (node, route, state) => [
  usageSection(node),
  h('h2', {}, 'Allocations'), allocTable(state, '*', `NodeID == "${node.ID}"`, { node: true }).view,
  h('h2', {}, 'Events'),
  h('ol', { class: 'events' }, [...(node.Events || [])].reverse().map((e, i) => h('li', { key: i }, time(e.Timestamp), ' ', h('b', {}, e.Subsystem), ' ', h('span', {}, e.Message)))),
];

const driverState = ([, driver]) => (driver.Healthy ? ['good', 'healthy'] : driver.Detected ? ['bad', 'unhealthy'] : ['off', 'not detected']);

const driversTab = (node) => table('Drivers', [
  ['Driver', ([name]) => name],
  ['State', (entry) => statusMark(driverState(entry))],
  ['Description', ([, d]) => d.HealthDescription, 'text'],
], format.attentionFirst(Object.entries(node.Drivers || {}).sort(), driverState), ([name]) => name);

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
      facts([['Address', hostLink(node.HTTPAddr, node.TLSEnabled ? 'https' : 'http', '/ui/')],
        ['Datacenter', node.Datacenter], ['Node pool', node.NodePool], ['Class', node.NodeClass],
        ['Nomad version', node.Attributes?.['nomad.version']], ['Revision', node.Attributes?.['nomad.revision']], ['System', [node.Attributes?.['os.name'], node.Attributes?.['os.version']].filter(Boolean).join(' ')], ['ID', h('code', {}, node.ID)]]),
      tabs('Parts of the node', tab, [['', 'Overview'], ['drivers', 'Drivers'], ['attributes', 'Attributes']]
        .map(([t, text]) => [t, text, paths.node(id) + (t ? `/${t}` : '')])),
      ({ '': overviewTab, drivers: driversTab, attributes: attributesTab }[tab] || overviewTab)(node, route, state),
    ],
  };
}

// SPDX-License-Identifier: Apache-2.0
// The page of one node.
import { h } from '../view.js';
import { call, poll, read } from '../api.js';
import * as format from '../format.js';
import { allowedButton, facts, hostLink, openDialog, paths, perform, placeholder, searchField, statusMark, table, tabs, time, tokenScope } from '../components.js';
import { usageChart } from '../chart.js';
import { allocTable } from './allocs.js';
import { cpuCapacity, memoryCapacity } from './nodes.js';
import { pluginsTab } from './plugins.js';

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
  const { data, error } = poll(`/v1/client/stats?node_id=${node.ID}&history=true`, STATS_MS);
  const current = data && { Time: data.Timestamp / 1e9, CPU: data.CPUTicksConsumed, Memory: data.Memory?.Used, Disk: data.AllocDirStats?.Used };
  const usage = { history: data?.History, current, error };
  return h('div', { class: 'charts' }, usageChart('CPU', usage, cpuCapacity(node)), usageChart('Memory', usage, data?.Memory?.Total || memoryCapacity(node)),
    usageChart('Disk', usage, data?.AllocDirStats?.Size || 0));
}

const overviewTab = (node, route, state) => [
  usageSection(node),
  h('h2', {}, `Allocations${tokenScope()}`), allocTable(state, '*', `NodeID == "${node.ID}"`, { node: true }).view,
  h('h2', {}, 'Events'),
  h('ol', { class: 'events' }, [...(node.Events || [])].reverse().map((e, i) => h('li', { key: i }, time(e.Timestamp), ' ', h('b', {}, e.Subsystem), ' ', h('span', {}, e.Message)))),
];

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
        h('div', { class: 'tools' }, node.DrainStrategy ? null : allowedButton('NODE_WRITE', '', 'Drain', () => drainNode(node)),
          open ? allowedButton('NODE_WRITE', '', 'Mark ineligible', () => markIneligible(node))
            : allowedButton('NODE_WRITE', '', node.DrainStrategy ? 'Cancel drain' : 'Mark eligible', () => markEligible(node), 'main'))),
      facts([['Address', hostLink(node.HTTPAddr, node.TLSEnabled ? 'https' : 'http', '/ui/')],
        ['Datacenter', node.Datacenter], ['Node pool', node.NodePool], ['Class', node.NodeClass],
        ['Nomad version', node.Attributes?.['nomad.version']], ['Revision', node.Attributes?.['nomad.revision']], ['System', [node.Attributes?.['os.name'], node.Attributes?.['os.version']].filter(Boolean).join(' ')], ['ID', h('code', {}, node.ID)]]),
      tabs('Parts of the node', tab, [['', 'Overview'], ['plugins', 'Plugins'], ['attributes', 'Attributes']]
        .map(([t, text]) => [t, text, paths.node(id) + (t ? `/${t}` : '')])),
      ({ '': overviewTab, plugins: pluginsTab, attributes: attributesTab }[tab] || overviewTab)(node, route, state),
    ],
  };
}

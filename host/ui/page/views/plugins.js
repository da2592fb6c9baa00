// SPDX-License-Identifier: Apache-2.0
// The plugins of all kinds on nodes and servers, with their health and its reason.
import { h } from '../view.js';
import { poll, read, session } from '../api.js';
import * as format from '../format.js';
import { choice, emptyState, link, paginate, paths, placeholder, searchField, statusMark, table } from '../components.js';

const PLUGINS_MS = 10000;
const AGENTS_PER_PAGE = 25; // Each agent needs a request.

function pluginState({ State, Health }) {
  if (State === 'unused') return ['off', State];
  if (Health === 'undetected') return ['off', 'not detected'];
  return Health === 'unknown' ? [format.tone(State), State] : [format.tone(Health), Health];
}

// Returns { name, href, res, plugins } for a node. If the node cannot be asked, the servers still know its drivers.
function readNode(node) {
  const res = node.Status === 'ready' ? poll(`/v1/agent/plugins?node_id=${node.ID}`, PLUGINS_MS) : { error: new Error(`The node is ${node.Status}.`) };
  const drivers = Object.entries(node.Drivers || {}).map(([Name, driver]) =>
    ({ Name, Kind: 'driver', Description: driver.HealthDescription, Health: (driver.Healthy && 'healthy') || (driver.Detected ? 'unhealthy' : 'undetected') }));
  const isExcluded = (plugin) => plugin.Kind === 'driver' && plugin.Health === 'healthy' && !node.Drivers?.[plugin.Name];
  const plugins = res.data?.map((plugin) => (isExcluded(plugin) ? { ...plugin, Health: 'not offered', Description: 'check driver.allowlist and driver.denylist' } : plugin));
  return { name: node.Name, href: `${paths.node(node.ID)}/plugins`, res, plugins: res.error ? node.Status === 'ready' && drivers : plugins };
}

function readServer(member) {
  const res = poll(`/v1/agent/plugins?server_id=${encodeURIComponent(member.Tags.id)}`, PLUGINS_MS);
  return { name: member.Name, href: '/ui/servers', res, plugins: !res.error && res.data };
}

// Returns one row for each plugin and result, with the agents that report this result.
function groupPlugins(agents) {
  const rows = new Map();
  for (const agent of agents) {
    for (const plugin of agent.plugins || []) {
      const state = pluginState(plugin);
      const key = [state[0] === 'off', plugin.Kind, plugin.Name, plugin.Version, state, plugin.Description, plugin.Restarts].join(' ');
      rows.set(key, { ...plugin, key, state, agents: [...(rows.get(key)?.agents || []), agent] });
    }
  }
  return format.attentionFirst([...rows.keys()].sort().map((key) => rows.get(key)), (row) => row.state);
}

const agentsCell = (agents, total) => (agents.length === total && total > 2 ? `all ${total}`
  : h('span', { class: 'agents' }, agents.map(({ name, href }) => link(href, name))));

function pluginList(agents, route, withAgents) {
  const { show = '', q = '' } = route.query;
  const rows = groupPlugins(agents).filter((row) => (q ? `${row.Kind} ${row.Name}`.includes(q.toLowerCase()) : show || row.State !== 'unused'));
  const failed = agents.filter(({ res }) => res.error && res.error.status !== 403);
  const loading = agents.find(({ res }) => !res.data && !res.error);
  return [
    agents.some(({ res }) => res.error?.status === 403) ? h('p', { class: 'notice' }, 'Your token shows only drivers. The other kinds need the right agent:read.') : null,
    failed.length ? h('div', { class: 'notice wait' }, failed.map(({ name, res }) => h('p', {}, h('strong', {}, `${name} does not report its plugins. `), res.error.message))) : null,
    choice('Which plugins', show, [['', 'Loaded'], ['all', 'All installed']], (id) => route.setQuery({ show: id })),
    rows.length ? table('Plugins', [
      ['Plugin', (row) => row.Name, 'name'],
      ['Kind', (row) => row.Kind, withAgents ? 'wide' : ''],
      ['Health', (row) => [statusMark(row.state), row.Restarts ? `, ${format.plural(row.Restarts, 'restart')}` : null,
        h('small', { class: 'reason' }, row.Description.toLowerCase() === row.Health ? '' : row.Description)]],
      ...(withAgents ? [['Agents', (row) => agentsCell(row.agents, agents.length)]] : []),
      ['Version', (row) => row.Version, 'wide num'],
    ], rows, (row) => row.key) : (loading && placeholder(loading.res)) || emptyState('No plugin matches', 'A plugin is loaded when a setting or a job needs it.'),
  ];
}

export const pluginsTab = (node, route) => pluginList([readNode(node)], route, false);

export function pluginsView(route) {
  const nodes = read('/v1/nodes?resources=true', ['Node']);
  const members = poll('/v1/agent/members', PLUGINS_MS).data;
  const region = session.region || members?.ServerRegion;
  const names = new Set(nodes.data?.map((node) => `${node.Name}.${region}`)); // A server can be a node, too.
  const servers = (members?.Members || []).filter((member) => member.Tags.region === region && member.Status !== 'left' && !names.has(member.Name));
  const { rows, pager } = paginate(route, [...servers, ...[...(nodes.data || [])].sort((a, b) => a.Name.localeCompare(b.Name))], AGENTS_PER_PAGE);
  return {
    title: 'Plugins',
    body: [
      h('header', { class: 'head' }, h('h1', {}, 'Plugins'), h('div', { class: 'tools' }, searchField(route, 'Filter plugins'))),
      pager && h('p', { class: 'soft note' }, `Each page shows the plugins of ${AGENTS_PER_PAGE} agents.`),
      placeholder(nodes) || pluginList(rows.map((row) => (row.Tags ? readServer(row) : readNode(row))), route, true), pager,
    ],
  };
}

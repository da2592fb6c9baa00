// SPDX-License-Identifier: Apache-2.0
// Host volumes, CSI volumes and CSI plugins: their lists, the page of a volume, and the dialogs that
// create and delete volumes.
import { h } from '../view.js';
import { call, get, getOptional, poll, read, session } from '../api.js';
import * as format from '../format.js';
import {
  allowedButton, command, emptyState, errorNotice, facts, link, namespaceOptions, namespaceSelect, openDialog, paths, placeholder, searchField, statusMark, table, time, tokenScope,
} from '../components.js';

const POLL_MS = 4000; // Events of volumes need rights that few tokens have.
const SIZE_UNITS = { kb: 1e3, mb: 1e6, gb: 1e9, tb: 1e12, kib: 2 ** 10, mib: 2 ** 20, gib: 2 ** 30, tib: 2 ** 40 };
const HOST_ACCESS_MODES = ['single-node-writer', 'single-node-reader-only', 'single-node-single-writer', 'single-node-multi-writer'];
const CSI_ACCESS_MODES = ['single-node-writer', 'single-node-reader-only', 'multi-node-reader-only', 'multi-node-single-writer', 'multi-node-multi-writer'];
const PAIRS_HINT = 'One key=value on each line.';

const volumePath = (kind, volume) => `/ui/storage/volumes/${kind}/${encodeURIComponent(volume.ID)}@${encodeURIComponent(volume.Namespace || 'default')}`;
const volumeUrl = (kind, id, ns, rest = '') => `/v1/volume/${kind === 'csi' ? 'csi' : 'host'}/${encodeURIComponent(id)}${rest}?namespace=${encodeURIComponent(ns)}`;

// Returns the name by which jobs request a volume. The member Name of a CSI volume is any text.
const volumeName = (kind, volume) => (kind === 'csi' ? volume.ID : volume.Name);

// Returns the nodes that are not ready. Volumes and plugins keep the last report of such a node.
const readUnreadyNodes = () => read(`/v1/nodes?filter=${encodeURIComponent('Status != ready')}`, ['Node']).data || [];

// Returns a CSI volume or plugin whose counts omit the instances on nodes that are not ready.
function withPresentCounts(item, pluginId) {
  const unready = readUnreadyNodes();
  const plugin = unready.length && poll(`/v1/plugin/csi/${encodeURIComponent(pluginId)}`, POLL_MS).data;
  const count = (part) => plugin[`${part}Healthy`] - unready.filter((node) => plugin[part]?.[node.ID]?.Healthy).length;
  return plugin ? { ...item, NodesHealthy: count('Nodes'), ControllersHealthy: count('Controllers') } : item;
}

function hostState(volume) {
  const node = readUnreadyNodes().find(({ ID }) => ID === volume.NodeID);
  return node ? ['bad', `node ${node.Status}`] : [{ ready: 'good', pending: 'wait' }[volume.State] || 'bad', volume.State || 'unknown'];
}

function csiState(volume) {
  const { Schedulable, NodesHealthy, ControllerRequired, ControllersHealthy } = withPresentCounts(volume, volume.PluginID);
  return Schedulable && NodesHealthy && (ControllersHealthy || !ControllerRequired) ? ['good', 'ready'] : ['bad', 'plugin unhealthy'];
}

// Only jobs set the expected number, so it is 0 for a plugin of the agents.
const healthState = (healthy, expected) => [healthy < expected || !healthy ? 'bad' : 'good', `${healthy}${expected ? ` of ${expected}` : ''} healthy`];
const isPluginHealthy = (plugin) => plugin.NodesHealthy >= (plugin.NodesExpected || 1)
  && plugin.ControllersHealthy >= (plugin.ControllersExpected || Number(plugin.ControllerRequired));
const nodeLink = (id) => link(paths.node(id), h('code', {}, format.shortId(id)));

// ---- creating and deleting ----------------------------------------------------------------------

// Returns the bytes of a size such as "10 GiB", or 0 for an empty text.
function parseSize(text, label) {
  if (!text.trim()) return 0;
  const [, number, unit = ''] = /^(\d+(?:\.\d+)?) *([a-z]+)$/.exec(text.trim().toLowerCase()) || [];
  if (!Object.hasOwn(SIZE_UNITS, unit)) throw new Error(`${label}: “${text}” is not a size. Write a number and a unit, such as 10 GiB.`);
  return Math.round(number * SIZE_UNITS[unit]);
}

// Returns the object for lines of key=value. An error does not quote the line, which can be a secret.
function parsePairs(text, label) {
  return Object.fromEntries(text.split('\n').flatMap((line, i) => {
    const at = line.indexOf('=');
    if (line.trim() && at < 1) throw new Error(`${label}: line ${i + 1} has no key. Write key=value.`);
    return line.trim() ? [[line.slice(0, at).trim(), line.slice(at + 1).trim()]] : [];
  }));
}

const toOptions = (values) => values.map((value) => [value, value]);

// Returns the fields that both kinds of volumes have, around the fields of one kind.
async function volumeFields(need, ns, accessModes, ownFields) {
  return {
    name: { label: 'Name', required: true },
    ns: { label: 'Namespace', ...await namespaceOptions(need, ns) },
    ...ownFields,
    access: { label: 'Access mode', value: accessModes[0], options: toOptions(accessModes) },
    attachment: { label: 'Attachment mode', value: 'file-system', options: toOptions(['file-system', 'block-device']) },
    min: { label: 'Minimum capacity', hint: 'Optional, for example 10 GiB.' },
    max: { label: 'Maximum capacity' },
    parameters: { label: 'Parameters', rows: 2, hint: PAIRS_HINT },
  };
}

const commonMembers = (values) => ({
  Name: values.name.trim(), Namespace: values.ns, PluginID: values.plugin.trim(), Parameters: parsePairs(values.parameters, 'Parameters'),
  RequestedCapabilities: [{ AccessMode: values.access, AttachmentMode: values.attachment }],
});

async function createHostVolume(route, ns) {
  const nodes = (await getOptional('/v1/nodes', [])).filter((node) => node.Status === 'ready');
  const fields = await volumeFields('HOST_VOLUME_CREATE', ns, HOST_ACCESS_MODES, {
    plugin: { label: 'Plugin', value: 'mkdir', required: true, hint: 'mkdir creates a folder on the node.' },
    node: { label: 'Node', value: '', options: [['', 'Any node'], ...nodes.map((node) => [node.ID, node.Name])] },
  });
  const submit = async (values) => {
    const minimum = parseSize(values.min, 'Minimum capacity');
    const { Volume } = await call('PUT', volumeUrl('dynamic', 'create', values.ns), { Volume: {
      ...commonMembers(values), NodeID: values.node,
      RequestedCapacityMinBytes: minimum, RequestedCapacityMaxBytes: parseSize(values.max, 'Maximum capacity') || minimum, // The servers require a maximum.
    } });
    route.navigate(volumePath('dynamic', Volume));
  };
  await openDialog({ title: 'New host volume', verb: 'Create', done: 'The volume is created', fields, submit });
}

async function createCsiVolume(route, ns, plugins) {
  const fields = await volumeFields('CSI_WRITE', ns, CSI_ACCESS_MODES, {
    plugin: { label: 'Plugin', value: plugins[0]?.ID, required: true, options: plugins.length ? toOptions(plugins.map((plugin) => plugin.ID)) : null },
  });
  fields.secrets = { label: 'Secrets', rows: 2, hint: PAIRS_HINT };
  const submit = async (values) => {
    const volume = {
      ...commonMembers(values), ID: values.name.trim(), Secrets: parsePairs(values.secrets, 'Secrets'),
      RequestedCapacityMin: parseSize(values.min, 'Minimum capacity'), RequestedCapacityMax: parseSize(values.max, 'Maximum capacity'),
    };
    // The same request would change an existing volume.
    const others = await get(`/v1/volumes?type=csi&namespace=${encodeURIComponent(values.ns)}`);
    if (others.some((other) => other.ID === volume.ID)) throw new Error('A volume with this name exists already.');
    await call('PUT', volumeUrl('csi', volume.ID, values.ns, '/create'), { Volumes: [volume] });
    route.navigate(volumePath('csi', volume));
  };
  await openDialog({ title: 'New CSI volume', verb: 'Create', done: 'The volume is created', fields, submit });
}

async function deleteVolume(route, kind, volume) {
  const submit = async (values) => {
    const secrets = Object.entries(parsePairs(values.secrets || '', 'Secrets')).map((pair) => pair.join('=')).join(',');
    await call('DELETE', volumeUrl(kind, volume.ID, volume.Namespace, kind === 'csi' && !values.keep ? '/delete' : ''), undefined, secrets ? { 'X-Nomad-CSI-Secrets': secrets } : {});
    route.navigate('/ui/storage');
  };
  await openDialog({
    title: `Delete ${volumeName(kind, volume)}?`, text: 'The plugin deletes the data of the volume. You cannot undo this.', verb: 'Delete', tone: 'bad', done: `${volumeName(kind, volume)} is deleted`, submit,
    fields: kind === 'csi' ? {
      keep: { type: 'checkbox', label: 'Only deregister the volume, and keep its data' },
      secrets: { label: 'Secrets', rows: 2, hint: `Only if the plugin needs them. ${PAIRS_HINT}` },
    } : {},
  });
}

// ---- lists --------------------------------------------------------------------------------------

const hostTable = (volumes) => table('Host volumes', [
  ['Name', (volume) => link(volumePath('dynamic', volume), volume.Name), 'name'],
  ['Status', (volume) => statusMark(hostState(volume))],
  ['Namespace', (volume) => volume.Namespace, 'wide'],
  ['Node', (volume) => nodeLink(volume.NodeID), 'wide'],
  ['Plugin', (volume) => volume.PluginID || '–', 'wide'],
  ['Capacity', (volume) => (volume.CapacityBytes ? format.bytes(volume.CapacityBytes) : '–'), 'num'],
], format.attentionFirst(volumes, hostState), (volume) => volume.ID);

const describeClaims = (volume) => [[volume.CurrentWriters, 'writer'], [volume.CurrentReaders, 'reader']]
  .filter(([count]) => count).map(([count, noun]) => format.plural(count, noun)).join(', ') || 'none';

const csiTable = (volumes) => table('CSI volumes', [
  ['Name', (volume) => link(volumePath('csi', volume), volumeName('csi', volume)), 'name'],
  ['Status', (volume) => statusMark(csiState(volume))],
  ['Namespace', (volume) => volume.Namespace, 'wide'],
  ['Plugin', (volume) => volume.PluginID, 'wide'],
  ['Claims', describeClaims, 'num'],
], format.attentionFirst(volumes, csiState), (volume) => `${volume.Namespace}/${volume.ID}`);

const pluginTable = (plugins) => table('CSI plugins', [
  ['Plugin', (plugin) => plugin.ID, 'name'],
  ['Nodes', (plugin) => statusMark(healthState(plugin.NodesHealthy, plugin.NodesExpected))],
  ['Controllers', (plugin) => (plugin.ControllerRequired ? statusMark(healthState(plugin.ControllersHealthy, plugin.ControllersExpected)) : 'not required'), 'wide'],
  ['Remedy', (plugin) => (isPluginHealthy(plugin) ? '' : [command('plugin status', plugin.ID), ' prints the reason.']), 'text'],
], format.attentionFirst(plugins.map((plugin) => withPresentCounts(plugin, plugin.ID)), (plugin) => [isPluginHealthy(plugin) ? 'good' : 'bad']), (plugin) => plugin.ID);

// Returns one of the lists. Each needs a right of its own, so an error does not hide the others.
function listSection(title, res, word, renderTable) {
  const rows = (res.data || []).filter((item) => [item.Name, item.ID, item.PluginID].join(' ').toLowerCase().includes(word));
  const note = (text) => h('p', { class: 'soft' }, text);
  const error = res.error && (res.error.status === 403 && session.token ? note('Your token cannot list these.') : errorNotice(res.error));
  return h('section', {}, h('h2', {}, title), error || (rows.length ? renderTable(rows) : note(`None${tokenScope()}.`)));
}

export function storageView(route) {
  const { ns = '*', q = '' } = route.query;
  const lists = [`/v1/volumes?type=host&namespace=${encodeURIComponent(ns)}`, `/v1/volumes?type=csi&namespace=${encodeURIComponent(ns)}`, '/v1/plugins?type=csi']
    .map((path) => poll(path, POLL_MS));
  const [host, csi, plugins] = lists;
  const word = q.toLowerCase();
  const missing = lists.find((res) => res.data === undefined && !res.error) || (lists.every((res) => res.error) && host);
  return {
    title: 'Storage',
    body: [
      h('header', { class: 'head' }, h('h1', {}, 'Storage'), h('div', { class: 'tools' }, searchField(route, 'Filter volumes'), namespaceSelect(route))),
      h('div', { class: 'tools row' }, allowedButton('HOST_VOLUME_CREATE', ns, 'New host volume', () => createHostVolume(route, ns)),
        plugins.data?.length || plugins.error ? allowedButton('CSI_WRITE', ns, 'New CSI volume', () => createCsiVolume(route, ns, plugins.data || [])) : null),
      (missing && placeholder(missing)) || (lists.every((res) => res.data?.length === 0)
        ? emptyState(`No volumes${tokenScope()}`, 'A host volume is a folder on one node. A CSI volume needs a storage plugin that runs as a job.')
        : [listSection('Host volumes', host, word, hostTable), listSection('CSI volumes', csi, word, csiTable), listSection('CSI plugins', plugins, word, pluginTable)]),
    ],
  };
}

// ---- one volume ---------------------------------------------------------------------------------

const describePairs = (pairs) => Object.entries(pairs || {}).map((pair) => pair.join('=')).join(', ');
const describeSize = (size) => (size ? format.bytes(size) : '');

const volumeFacts = (volume) => facts([
  ['Name', volume.Name],
  ['Namespace', volume.Namespace],
  ['Plugin', volume.PluginID || '–'],
  volume.NodeID && ['Node', nodeLink(volume.NodeID)],
  ['Node pool', volume.NodePool],
  volume.HostPath && ['Path', h('code', {}, volume.HostPath)],
  volume.ExternalID && ['External ID', h('code', {}, volume.ExternalID)],
  ['Capacity', describeSize(volume.CapacityBytes ?? volume.Capacity)],
  ['Minimum capacity', describeSize(volume.RequestedCapacityMinBytes ?? volume.RequestedCapacityMin)],
  ['Maximum capacity', describeSize(volume.RequestedCapacityMaxBytes ?? volume.RequestedCapacityMax)],
  ['Capabilities', (volume.RequestedCapabilities || []).map((mode) => `${mode.AccessMode}, ${mode.AttachmentMode}`).join('; ')],
  ['Parameters', describePairs(volume.Parameters)],
  ['Topology', (volume.Topologies || []).map((topology) => describePairs(topology?.Segments)).join('; ')],
  volume.ModifyTime && ['Changed', time(volume.ModifyTime)],
  ['ID', h('code', {}, volume.ID)],
]);

export function volumeView(route) {
  const { kind, id, ns } = route.params;
  const res = poll(volumeUrl(kind, id, ns), POLL_MS, ['Allocation']);
  const pending = placeholder(res, `volume ${id}`);
  if (pending) return { title: id, body: pending };
  const volume = res.data;
  return {
    title: volumeName(kind, volume),
    body: [
      h('header', { class: 'head' }, h('h1', {}, volumeName(kind, volume)), statusMark(kind === 'csi' ? csiState(volume) : hostState(volume)),
        h('div', { class: 'tools' }, allowedButton(kind === 'csi' ? 'CSI_WRITE' : 'HOST_VOLUME_DELETE', ns, 'Delete', () => deleteVolume(route, kind, volume)))),
      volumeFacts(volume),
      h('h2', {}, 'Allocations'),
      volume.Allocations?.length ? table('Allocations', [
        ['Allocation', (alloc) => link(paths.alloc(alloc.ID), h('code', {}, format.shortId(alloc.ID)))],
        ['Status', (alloc) => statusMark(format.allocState(alloc))],
        ['Job', (alloc) => link(paths.job(alloc.JobID, alloc.Namespace), alloc.JobID), 'name'],
        ['Node', (alloc) => link(paths.node(alloc.NodeID), alloc.NodeName || format.shortId(alloc.NodeID)), 'wide'],
      ], volume.Allocations, (alloc) => alloc.ID) : h('p', { class: 'soft' }, 'No allocation uses this volume.'),
    ],
  };
}

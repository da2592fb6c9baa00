// SPDX-License-Identifier: Apache-2.0
// Volumes: folders that nodes keep, disks of storage plugins, and whether those plugins are well.
import { h } from '../view.js';
import { poll, read } from '../api.js';
import * as format from '../format.js';
import { link, emptyState, facts, statusMark, namespaceSelect, searchField, table, time, paths, placeholder } from '../components.js';

const at = (kind, v) => `/ui/storage/volumes/${kind}/${encodeURIComponent(v.ID)}@${encodeURIComponent(v.Namespace || 'default')}`;
const of = (have, all) => statusMark([have < all || !all ? 'bad' : 'good', `${have} of ${all} healthy`]);
const users = (v) => [[v.CurrentWriters, 'writer'], [v.CurrentReaders, 'reader']].filter(([n]) => n).map(([n, what]) => format.plural(n, what)).join(', ') || 'none';

const plugins = (list) => table('Storage plugins', [
  ['Plugin', (p) => p.ID, 'name'],
  ['On nodes', (p) => of(p.NodesHealthy, p.NodesExpected)],
  ['Controllers', (p) => (p.ControllerRequired ? of(p.ControllersHealthy, p.ControllersExpected) : h('span', { class: 'soft' }, 'needs none')), 'wide'],
  ['What helps', (p) => (p.NodesHealthy < p.NodesExpected || p.ControllersHealthy < p.ControllersExpected
    ? [h('code', {}, `nomad plugin status ${p.ID}`), ' says why'] : ''), 'text'],
], list, (p) => p.ID);

export function storageView(r) {
  const ns = encodeURIComponent(r.query.ns || '*');
  const asked = [`/v1/volumes?type=host&namespace=${ns}`, `/v1/volumes?type=csi&namespace=${ns}`, '/v1/plugins?type=csi']
    .map((path) => poll(path, 4000)); // events of volumes need rights that few have
  const word = (r.query.q || '').toLowerCase();
  const [host, csi] = asked.map((x) => (x.data || []).filter((v) => `${v.Name} ${v.ID} ${v.PluginID}`.toLowerCase().includes(word)));
  const none = !asked.some((x) => x.data?.length);
  const wait = placeholder(asked.find((x) => x.error || x.data === undefined) || asked[0]);
  return {
    title: 'Storage',
    body: [
      h('header', { class: 'head' }, h('h1', {}, 'Storage'), h('div', { class: 'tools' }, searchField(r, 'Filter volumes'), namespaceSelect(r))),
      wait || (none ? emptyState('No volumes', h('code', {}, 'nomad volume create'), ' makes one on a node, or with a storage plugin.') : [
        h('h2', {}, 'Folders of nodes'),
        host.length ? table('Folders of nodes', [
          ['Name', (v) => link(at('dynamic', v), v.Name), 'name'],
          ['Status', (v) => statusMark([v.State === 'ready' ? 'good' : format.tone(v.State === 'pending' ? 'pending' : 'failed'), v.State || 'unknown'])],
          ['Node', (v) => link(paths.node(v.NodeID), h('code', {}, format.shortId(v.NodeID))), 'wide'],
          ['Made by', (v) => v.PluginID || 'hand', 'wide'],
          ['Size', (v) => (v.CapacityBytes ? format.bytes(v.CapacityBytes) : '–'), 'num'],
        ], host, (v) => v.ID) : h('p', { class: 'soft' }, 'None.'),
        h('h2', {}, 'Volumes of storage plugins'),
        csi.length ? table('Volumes of storage plugins', [
          ['Name', (v) => link(at('csi', v), v.Name || v.ID), 'name'],
          ['Status', (v) => statusMark(v.Schedulable ? ['good', 'ready'] : ['bad', 'its plugin is not healthy'])],
          ['Plugin', (v) => v.PluginID, 'wide'],
          ['In use by', users, 'num'],
        ], csi, (v) => `${v.Namespace}/${v.ID}`) : h('p', { class: 'soft' }, 'None.'),
        asked[2].data?.length ? [h('h2', { key: 'ph' }, 'Storage plugins'), plugins(asked[2].data)] : null,
      ]),
    ],
  };
}

export function volumeView(r) {
  const { kind, id, ns } = r.params;
  const res = read(`/v1/volume/${kind === 'csi' ? 'csi' : 'host'}/${encodeURIComponent(id)}?namespace=${encodeURIComponent(ns || 'default')}`, ['Allocation']);
  const wait = placeholder(res, `volume ${id}`);
  if (wait) return { title: id, body: wait };
  const v = res.data;
  const modes = (v.RequestedCapabilities || []).map((c) => `${c.AccessMode}, ${c.AttachmentMode}`).join('; ');
  return {
    title: v.Name,
    body: [
      h('header', { class: 'head' }, h('h1', {}, v.Name), statusMark(kind === 'csi' ? (v.Schedulable ? ['good', 'ready'] : ['bad', 'its plugin is not healthy']) : [format.tone(v.State), v.State])),
      facts([['Namespace', v.Namespace], ['Plugin', v.PluginID || '–'], v.NodeID ? ['Node', link(paths.node(v.NodeID), h('code', {}, format.shortId(v.NodeID)))] : null,
        v.HostPath ? ['Folder', h('code', {}, v.HostPath)] : null, v.ExternalID ? ['There called', h('code', {}, v.ExternalID)] : null,
        ['Size', format.bytes(v.CapacityBytes ?? v.Capacity ?? 0)], ['May be used as', modes || '–'], v.ModifyTime ? ['Changed', time(v.ModifyTime)] : null]),
      h('h2', {}, 'Allocations'),
      v.Allocations?.length ? table('Allocations', [
        ['Allocation', (x) => link(paths.alloc(x.ID), h('code', {}, format.shortId(x.ID)))],
        ['Status', (x) => statusMark([format.tone(x.ClientStatus), x.ClientStatus])],
        ['Job', (x) => link(paths.job(x.JobID, x.Namespace), x.JobID), 'name'],
        ['Node', (x) => link(paths.node(x.NodeID), x.NodeName || format.shortId(x.NodeID)), 'wide'],
      ], v.Allocations, (x) => x.ID) : h('p', { class: 'soft' }, 'No allocation uses it.'),
    ],
  };
}

// SPDX-License-Identifier: Apache-2.0
// The lists of servers and evaluations.
import { h, redraw } from '../view.js';
import { poll, read, session } from '../api.js';
import * as format from '../format.js';
import { link, choice, emptyState, facts, statusMark, moreButton, namespaceSelect, table, time, paths, placeholder, tokenScope } from '../components.js';
import { evalTable } from './job.js';

// Returns the report of autopilot about the region, or undefined. With an unhealthy server, its status is 429.
function readHealth() {
  const { data, error } = poll('/v1/operator/autopilot/health', 10000);
  return error?.status === 429 && error.message[0] === '{' ? JSON.parse(error.message) : data;
}

const describeTolerance = (count) => (count > 0 ? `The region tolerates the failure of ${format.plural(count, 'server')}.`
  : 'If a server fails, the region can stop scheduling until it is back. Three healthy servers tolerate one failure.');

export function serversView() {
  const res = poll('/v1/agent/members', 10000);
  const leader = poll('/v1/status/leader', 10000).data || '';
  const health = readHealth();
  const wait = placeholder(res);
  const rows = format.attentionFirst(res.data?.Members || [], (m) => [format.tone(m.Status)]);
  const role = ({ Addr, Status, Tags }) => {
    if (Tags.region !== (session.region || res.data.ServerRegion)) return `in the region ${Tags.region}`;
    if (Status !== 'alive' || !leader) return '–';
    return leader.replace(/[[\]]/g, '') === `${Tags.rpc_addr || Addr}:${Tags.port}` ? h('b', {}, 'leader') : 'follower';
  };
  return {
    title: 'Servers',
    body: [
      h('header', { class: 'head' }, h('h1', {}, 'Servers')),
      wait || [
        health && h('p', { class: 'soft note' }, describeTolerance(health.FailureTolerance)),
        table('Servers', [
          ['Name', (m) => m.Name, 'name'],
          ['Status', (m) => statusMark([format.tone(m.Status), m.Status])],
          ['Role', role],
          ['Health', (m) => {
            const s = health?.Servers?.find((x) => x.Name === m.Name);
            return s ? statusMark(s.Healthy ? ['good', 'healthy'] : ['bad', 'unhealthy']) : '–';
          }, 'wide'],
          ['Address', (m) => h('code', {}, `${m.Addr}:${m.Port}`), 'wide'],
          ['Nomad version', (m) => m.Tags.build, 'wide'],
          ['Revision', (m) => m.Tags.revision, 'wide'],
          ['Datacenter', (m) => m.Tags.dc, 'wide'],
        ], rows, (m) => m.Name)],
    ],
  };
}

// Returns the details of one evaluation.
function evaluationSection(route, id) {
  const res = read(`/v1/evaluation/${encodeURIComponent(id)}`, ['Evaluation']);
  const wait = placeholder(res, `evaluation ${format.shortId(id)}`);
  if (wait) return wait;
  const e = res.data;
  const failed = Object.entries(e.FailedTGAllocs || {});
  return h('section', { 'aria-label': 'Evaluation' },
    h('header', { class: 'row' }, h('h2', {}, `Evaluation ${format.shortId(id)}`), statusMark([format.tone(e.Status), e.Status]), h('button', { class: 'quiet', type: 'button', onclick: () => route.setQuery({ currentEval: '' }) }, 'Close')),
    facts([['Job', e.JobID ? link(paths.job(e.JobID, e.Namespace), e.JobID) : ''], ['Trigger', format.describeTrigger(e)], ['Priority', e.Priority], ['Created', time(e.CreateTime)],
      e.NodeID ? ['Node', link(paths.node(e.NodeID), format.shortId(e.NodeID))] : null, e.BlockedEval ? ['Blocked evaluation', link(`/ui/evaluations?currentEval=${e.BlockedEval}`, format.shortId(e.BlockedEval))] : null,
      e.PreviousEval ? ['Previous evaluation', link(`/ui/evaluations?currentEval=${e.PreviousEval}`, format.shortId(e.PreviousEval))] : null]),
    failed.map(([group, m]) => h('div', { key: group, class: 'notice wait' }, h('strong', {}, `${group} ${e.Status === 'blocked' ? 'waits for a node' : 'found no node in this evaluation'}. `), format.placementFailures(m).join('; '), '.')),
    e.StatusDescription ? h('p', { class: 'soft' }, e.StatusDescription) : null);
}

const PAGE_SIZE = 100;

export function evaluationsView(route, s) {
  const { show = '', ns = '*' } = route.query;
  const res = read(`/v1/evaluations?namespace=${encodeURIComponent(ns)}&reverse=true&per_page=${(s.pages || 1) * PAGE_SIZE}${show ? `&status=${show}` : ''}`, ['Evaluation'], 'evals');
  return {
    title: 'Evaluations',
    body: [
      h('header', { class: 'head' }, h('h1', {}, 'Evaluations'), h('div', { class: 'tools' }, namespaceSelect(route))),
      route.query.currentEval ? evaluationSection(route, route.query.currentEval) : null,
      choice('Which evaluations', show, [['', 'All'], ['blocked', 'Blocked'], ['pending', 'Pending'], ['failed', 'Failed']], (id) => route.setQuery({ show: id })),
      placeholder(res) || (res.data.length ? [evalTable(res.data, true), moreButton(res, () => ((s.pages = (s.pages || 1) + 1), redraw()))]
        : emptyState(show === 'blocked' ? `No evaluation${tokenScope()} is blocked` : `No evaluations${tokenScope()}`, 'The servers create an evaluation when a job or a node changes.')),
    ],
  };
}

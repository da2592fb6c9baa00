// SPDX-License-Identifier: Apache-2.0
// The intentions of the cluster's own service mesh: which service can connect to which.
import { h } from '../view.js';
import { call, get, poll, invalidate } from '../api.js';
import { link, perform, allowedButton, openDialog, emptyState, statusMark, namespaceOptions, namespaceSelect, searchField, table, paths, placeholder, tokenScope } from '../components.js';

const TOPIC = 'Intention'; // the event stream has no such topic, so the list is polled
const encode = encodeURIComponent;
const source = (x) => `${x.SourceNamespace}/${x.Source}`;
const destination = (x) => `${x.Namespace}/${x.Destination}`;
const serviceLink = (ns, name) => (name === '*' ? `${ns}/*` : link(paths.service(name, ns), `${ns}/${name}`));

// Splits "namespace/service". A service without a namespace is in `own`.
function splitServiceName(text, own) {
  const at = text.indexOf('/');
  return at < 0 ? [own, text] : [text.slice(0, at) || own, text.slice(at + 1)];
}

async function saveIntention(values) {
  const [SourceNamespace, Source] = splitServiceName(values.source.trim(), values.ns);
  const [ns, Destination] = splitServiceName(values.destination.trim(), values.ns);
  const body = { SourceNamespace, Source, Destination, Action: values.action, Description: values.description };
  const others = values.replace ? [] : await get(`/v1/intentions?namespace=${encode(ns)}`);
  const old = others.find((x) => source(x) === source(body) && x.Destination === Destination);
  if (old) throw new Error(`An intention to ${old.Action} these connections exists already.`);
  await call('PUT', `/v1/intention?namespace=${encode(ns)}`, body);
}

async function createIntention(preferred) {
  const hint = 'A service, namespace/service, or * for all services of the namespace.';
  await openDialog({
    title: 'New intention',
    verb: 'Save', done: 'The intention is saved.', submit: saveIntention,
    fields: {
      ns: { label: 'Namespace', ...await namespaceOptions('WRITE_INTENTION', preferred) },
      source: { label: 'Source', required: true, hint },
      destination: { label: 'Destination', required: true },
      action: { label: 'Action', value: 'allow', options: [['allow', 'Allow'], ['deny', 'Deny']] },
      description: { label: 'Description' },
      replace: { label: 'Replace an existing intention', type: 'checkbox' },
    },
  });
}

async function deleteIntention(x) {
  const text = `Other intentions or the default then decide about connections from ${source(x)} to ${destination(x)}.`;
  if (!await openDialog({ title: 'Delete this intention?', text, verb: 'Delete', tone: 'bad' })) return;
  const query = `namespace=${encode(x.Namespace)}&destination=${encode(x.Destination)}&source_namespace=${encode(x.SourceNamespace)}&source=${encode(x.Source)}`;
  await perform('The intention is deleted.', () => call('DELETE', `/v1/intention?${query}`));
  invalidate(TOPIC);
}

export function intentionsView(route) {
  const ns = route.query.ns || '*';
  const res = poll(`/v1/intentions?namespace=${encode(ns)}`, 10000, [TOPIC]);
  const word = (route.query.q || '').toLowerCase();
  const all = res.data || [];
  const rows = all.filter((x) => `${source(x)} ${destination(x)} ${x.Description}`.toLowerCase().includes(word));
  return {
    title: 'Intentions',
    body: [
      h('header', { class: 'head' }, h('h1', {}, 'Intentions'),
        h('div', { class: 'tools' }, searchField(route, 'Filter intentions'), namespaceSelect(route), allowedButton('WRITE_INTENTION', ns, 'New intention', () => createIntention(ns)))),
      placeholder(res) || (rows.length ? table('Intentions', [
        ['Source', (x) => serviceLink(x.SourceNamespace, x.Source), 'name'],
        ['Destination', (x) => serviceLink(x.Namespace, x.Destination)],
        ['Action', (x) => statusMark([x.Action === 'allow' ? 'good' : 'bad', x.Action])],
        ['Description', (x) => x.Description, 'wide'],
        ['Change', (x) => allowedButton('WRITE_INTENTION', x.Namespace, 'Delete', () => deleteIntention(x))],
      ], rows, (x) => `${source(x)} ${destination(x)}`)
        : all.length ? emptyState('No intention matches', 'The filter searches sources, destinations and descriptions.')
          : emptyState(`No intentions${tokenScope()}`, 'Without intentions, each service of the mesh accepts connections from the services of its own namespace.')),
    ],
  };
}

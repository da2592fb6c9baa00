// SPDX-License-Identifier: Apache-2.0
// The lists of ACL tokens, policies and roles, and the dialogs that change them. A secret ID is shown
// only once, after its token is created.
import { h } from '../view.js';
import { call, get, poll, read } from '../api.js';
import * as format from '../format.js';
import {
  allowedButton, button, deniedNotice, emptyState, isAllowed, openDialog, paginate, perform, placeholder, searchField, showToast, statusMark, table, tabs, time,
} from '../components.js';
import { aclDisabledView } from './access.js';

const POLL_MS = 10000; // The page does not subscribe to events of these objects, which contain secrets.
const PAGE_SIZE = 100;

const EXAMPLE_RULES = `namespace "default" {
  policy       = "read"
  capabilities = ["read-logs"]
}

node {
  policy = "read"
}
`;

const policyUrl = (name) => `/v1/acl/policy/${encodeURIComponent(name)}`;
const names = (links) => (links || []).map((item) => item.Name);
const reportError = (error) => showToast(error.message, 'bad');

// Returns the field that selects policies. It includes selected policies that do not exist.
const policyField = (policies, selected) => ({
  label: 'Policies', value: selected, hint: 'There are no policies yet.',
  choices: [...new Set([...names(policies), ...selected])].map((name) => [name, name]),
});

const confirmDeletion = (name, text, url) =>
  openDialog({ title: `Delete ${name}?`, text, verb: 'Delete', tone: 'bad', done: `${name} is deleted`, submit: () => call('DELETE', url) });

// Creates a token or a role, or replaces `old`. The API has no check-and-set for them, so the page
// compares the index itself. Otherwise, an open dialog would restore rights that were revoked meanwhile.
async function saveObject(kind, old, body) {
  if (!old) return call('PUT', `/v1/acl/${kind}`, body);
  const url = `/v1/acl/${kind}/${old.AccessorID || old.ID}`;
  if ((await get(url)).ModifyIndex !== old.ModifyIndex) throw new Error(`Another client changed the ${kind} after you opened it. Open the ${kind} again.`);
  return call('PUT', url, body);
}

// ---- tokens -------------------------------------------------------------------------------------

const tokenName = (token) => token.Name || format.shortId(token.AccessorID);

function showSecret(token) {
  const copy = () => perform('The secret ID is copied', () => navigator.clipboard.writeText(token.SecretID));
  return openDialog({
    title: `Secret ID of ${tokenName(token)}`, verb: 'Done', cancel: false,
    text: ['Store the secret ID safely. This page does not show it again.', h('code', { class: 'secret' }, token.SecretID),
      navigator.clipboard ? button('Copy', copy) : null], // Browsers offer the clipboard only with HTTPS and on localhost.
  });
}

// Returns a lifetime such as "1d12h" as a duration of the API, which has no unit for days.
function parseLifetime(text) {
  const compact = text.replace(/\s/g, '');
  if (!/^(?:\d+(?:\.\d+)?[dhms])*$/.test(compact))
    throw new Error(`Lifetime: “${text}” is not a duration. Write a number and one of the units s, m, h and d, such as 8h.`);
  return compact.replace(/([\d.]+)d/g, (_, days) => `${days * 24}h`) || undefined;
}

// Creates a token, or edits the token of a row.
async function editToken(row) {
  const [policies, roles, old] = await Promise.all([get('/v1/acl/policies'), get('/v1/acl/roles'), row && get(`/v1/acl/token/${row.AccessorID}`)]);
  let saving;
  const submit = async (values) => {
    const token = { ...old, Name: values.name.trim(), Type: values.type, Policies: values.policies, Roles: values.roles.map((ID) => ({ ID })) };
    if (token.Type === 'management') token.Policies = token.Roles = null; // The servers reject them.
    if (!old) Object.assign(token, { Global: values.global, ExpirationTTL: parseLifetime(values.ttl) });
    await (saving = saveObject('token', old, token));
  };
  await openDialog({
    title: old ? `Edit ${tokenName(old)}` : 'New token', verb: 'Save', done: 'The token is saved', submit,
    fields: {
      name: { label: 'Name', value: old?.Name },
      type: { label: 'Type', value: old?.Type || 'client', options: [['client', 'Client: the rights of its policies and roles'], ['management', 'Management: full access, without policies and roles']] },
      policies: policyField(policies, old?.Policies || []),
      roles: { label: 'Roles', value: (old?.Roles || []).map((role) => role.ID), choices: roles.map((role) => [role.ID, role.Name]), hint: 'There are no roles yet.' },
      ...(old ? {} : {
        ttl: { label: 'Lifetime', hint: 'For example 30m, 8h or 1d. Without a lifetime, the token does not expire.' },
        global: { label: 'Valid in all regions', type: 'checkbox' },
      }),
    },
  });
  const saved = await saving?.catch(() => null); // A canceled dialog does not cancel its request.
  if (saved && !old) await showSecret(saved);
}

const isOwnToken = (token) => read('/v1/acl/token/self').data?.AccessorID === token.AccessorID;

function tokenExpiry(token) {
  const end = format.parseTime(token.ExpirationTime);
  if (!end) return 'never';
  return end < Date.now() ? statusMark(['off', 'expired']) : time(token.ExpirationTime);
}

const TOKENS = {
  title: 'Tokens', noun: 'token', url: '/v1/acl/tokens', name: tokenName, key: (token) => token.AccessorID, edit: editToken,
  words: (token) => [token.Name, token.AccessorID, ...(token.Policies || []), ...names(token.Roles)],
  columns: [
    ['Name', (token) => [tokenName(token), isOwnToken(token) ? h('span', { class: 'soft' }, ' (your token)') : null], 'name'],
    ['Rights', (token) => (token.Type === 'management' ? 'full access' : [...(token.Policies || []), ...names(token.Roles).map((name) => `role ${name}`)].join(', ')), 'text'],
    ['Accessor ID', (token) => h('code', {}, token.AccessorID), 'wide'],
    ['Scope', (token) => (token.Global ? 'global' : 'local'), 'wide'],
    ['Created', (token) => time(token.CreateTime), 'num wide'],
    ['Expires', tokenExpiry, 'num wide'],
  ],
  remove: (token) => confirmDeletion(tokenName(token),
    isOwnToken(token) ? 'You are logged in with this token. You lose your access at once.' : 'Requests with this token are rejected at once.', `/v1/acl/token/${token.AccessorID}`),
};

// ---- policies -----------------------------------------------------------------------------------

// Creates a policy, or edits the policy of a row. The API has no check-and-set for policies, so the
// page compares the index itself before it writes.
async function editPolicy(row) {
  const old = row && await get(policyUrl(row.Name));
  const submit = async (values) => {
    const name = old ? old.Name : values.name.trim();
    const stored = (await get('/v1/acl/policies')).find((policy) => policy.Name === name);
    if (stored?.ModifyIndex !== old?.ModifyIndex)
      throw new Error(old ? 'Another client changed the policy after you opened it. Copy your rules, and open the policy again.' : 'A policy with this name exists already.');
    await call('PUT', policyUrl(name), { Name: name, Description: values.description, Rules: values.rules, JobACL: old?.JobACL });
  };
  await openDialog({
    title: old ? `Edit ${old.Name}` : 'New policy', verb: 'Save', done: 'The policy is saved', wide: true, submit,
    fields: {
      ...(old ? {} : { name: { label: 'Name', required: true } }),
      description: { label: 'Description', value: old?.Description },
      rules: { label: 'Rules', rows: 14, value: old ? old.Rules : EXAMPLE_RULES },
    },
  });
}

async function showPolicy(row) {
  const { Name, Rules } = await get(policyUrl(row.Name));
  await openDialog({ title: `Rules of ${Name}`, text: h('code', { class: 'source' }, Rules), verb: 'Close', cancel: false, wide: true });
}

const POLICIES = {
  title: 'Policies', noun: 'policy', url: '/v1/acl/policies', name: (policy) => policy.Name, key: (policy) => policy.Name, edit: editPolicy,
  words: (policy) => [policy.Name, policy.Description],
  columns: [
    ['Name', (policy) => button(policy.Name, () => showPolicy(policy).catch(reportError), 'link'), 'name'],
    ['Description', (policy) => policy.Description, 'text'],
    ['Workload', ({ JobACL: scope }) => [scope?.Namespace, scope?.JobID, scope?.Group, scope?.Task].filter(Boolean).join(' / ') || '–', 'wide'],
  ],
  remove: (policy) => confirmDeletion(policy.Name, 'Tokens and roles lose the rights of this policy at once.', policyUrl(policy.Name)),
};

// ---- roles --------------------------------------------------------------------------------------

// Creates a role, or edits the role of a row.
async function editRole(row) {
  const [policies, old] = await Promise.all([get('/v1/acl/policies'), row && get(`/v1/acl/role/${row.ID}`)]);
  const submit = (values) => saveObject('role', old,
    { ID: old?.ID, Name: values.name.trim(), Description: values.description, Policies: values.policies.map((Name) => ({ Name })) });
  await openDialog({
    title: old ? `Edit ${old.Name}` : 'New role', verb: 'Save', done: 'The role is saved', submit,
    fields: {
      name: { label: 'Name', value: old?.Name, required: true },
      description: { label: 'Description', value: old?.Description },
      policies: policyField(policies, names(old?.Policies)),
    },
  });
}

const ROLES = {
  title: 'Roles', noun: 'role', url: '/v1/acl/roles', name: (role) => role.Name, key: (role) => role.ID, edit: editRole,
  words: (role) => [role.Name, role.Description, ...names(role.Policies)],
  columns: [
    ['Name', (role) => role.Name, 'name'],
    ['Policies', (role) => names(role.Policies).join(', '), 'text'],
    ['Description', (role) => role.Description, 'text wide'],
  ],
  remove: (role) => confirmDeletion(role.Name, 'Tokens lose the rights of this role at once.', `/v1/acl/role/${role.ID}`),
};

// ---- the page -----------------------------------------------------------------------------------

const KINDS = { tokens: TOKENS, policies: POLICIES, roles: ROLES };

function objectList(kind, route) {
  const isManager = isAllowed('MANAGEMENT');
  if (kind === TOKENS && !isManager) return deniedNotice('list tokens', 'a management token');
  const res = poll(kind.url, POLL_MS);
  const pending = placeholder(res);
  if (pending) return pending;
  const word = (route.query.q || '').toLowerCase();
  const found = res.data.filter((item) => kind.words(item).join(' ').toLowerCase().includes(word)).sort((a, b) => kind.name(a).localeCompare(kind.name(b)));
  const { rows, pager } = paginate(route, found, PAGE_SIZE);
  const rowButton = (item, text, onclick) => allowedButton('MANAGEMENT', '', text, onclick, 'quiet', { 'aria-label': `${text} ${kind.name(item)}` });
  const buttons = (item) => [rowButton(item, 'Edit', () => kind.edit(item).catch(reportError)), rowButton(item, 'Delete', () => kind.remove(item))];
  return [
    isManager ? null : h('p', { class: 'soft note' }, `The list contains only the ${kind.title.toLowerCase()} of your token.`),
    rows.length ? table(kind.title, [...kind.columns, ['Change', buttons, 'num']], rows, kind.key)
      : emptyState(word ? `No ${kind.noun} matches` : `No ${kind.title.toLowerCase()}`, 'A policy grants rights, and a role is a set of policies. A token has policies and roles.'),
    pager,
  ];
}

export function administrationView(route) {
  const agent = read('/v1/agent/self');
  if (agent.data === undefined && !agent.error) return { title: 'Access control', body: placeholder(agent) };
  if (agent.data?.config?.ACL?.Enabled === false) return aclDisabledView();
  const { tab = 'tokens' } = route.params;
  const kind = KINDS[tab];
  return {
    title: kind.title,
    body: [
      h('header', { class: 'head' }, h('h1', {}, 'Access control'), h('div', { class: 'tools' }, searchField(route, `Filter ${tab}`),
        allowedButton('MANAGEMENT', '', `New ${kind.noun}`, () => kind.edit().catch(reportError)))),
      tabs('Kinds of objects', tab, Object.entries(KINDS).map(([id, { title }]) => [id, title, `/ui/administration/${id}`])),
      objectList(kind, route),
    ],
  };
}

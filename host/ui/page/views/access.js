// SPDX-License-Identifier: Apache-2.0
// The login page. The browser keeps the token until the last tab of this page is closed.
import { h, redraw } from '../view.js';
import { call, read, send, session } from '../api.js';
import { button, facts, showToast, time, errorNotice } from '../components.js';

// Returns the address that required the login, or ''.
const returnPath = (query) => (query.back?.startsWith('/ui/') ? query.back : '');

// Sends a step of a login without the old token, which can have expired.
const callLogin = (path, body) => call('POST', path, body, { 'X-Nomad-Token': '' });

async function logIn(state, route, get) {
  state.error = null;
  state.busy = true;
  redraw();
  try {
    const secret = await get();
    const t = await (await send('GET', '/v1/acl/token/self', undefined, { headers: { 'X-Nomad-Token': secret } })).json();
    session.token = secret;
    showToast(`Logged in as ${t.Name || t.AccessorID}`);
    if (returnPath(route.query)) route.navigate(returnPath(route.query));
  } catch (e) {
    state.error = e;
  }
  state.busy = false;
  redraw();
}

const logInWithJwt = (state, route, method) => logIn(state, route, async () => (await callLogin('/v1/acl/login', { AuthMethodName: method, LoginToken: state.jwt.trim() })).SecretID);

// Logs in with the one-time token from a link of `nomad ui -authenticate`.
export async function exchangeOneTimeToken(ott) {
  const { Token } = await callLogin('/v1/acl/token/onetime/exchange', { OneTimeSecretID: ott });
  session.token = Token.SecretID;
}

// An OIDC provider redirects the browser to this path with a code. The nonce stays in this tab, so
// that a code of another user is rejected.
const REDIRECT_PATH = '/ui/settings/tokens';
const PENDING_LOGIN_KEY = 'nomad-sign-in';

async function startProviderLogin(state, route, method) {
  const nonce = [...crypto.getRandomValues(new Uint8Array(32))].map((n) => n.toString(16).padStart(2, '0')).join('');
  const start = { AuthMethodName: method, ClientNonce: nonce, RedirectURI: location.origin + REDIRECT_PATH };
  state.busy = true;
  state.error = null;
  redraw();
  try {
    const { AuthURL } = await callLogin('/v1/acl/oidc/auth-url', start);
    sessionStorage.setItem(PENDING_LOGIN_KEY, JSON.stringify({ start, back: returnPath(route.query) }));
    location.assign(AuthURL);
  } catch (e) {
    state.error = e;
  }
  state.busy = false;
  redraw();
}

export const hasPendingLogin = () => !!sessionStorage.getItem(PENDING_LOGIN_KEY);

// Completes the login at a provider. Returns the address that required the login, or ''.
export async function completeProviderLogin(query) {
  const { start, back: asked } = JSON.parse(sessionStorage.getItem(PENDING_LOGIN_KEY));
  sessionStorage.removeItem(PENDING_LOGIN_KEY);
  if (!query.get('code')) throw new Error(`The provider refused: ${query.get('error_description') || query.get('error')}`);
  const token = await callLogin('/v1/acl/oidc/complete-auth', { ...start, State: query.get('state'), Code: query.get('code'), Iss: query.get('iss') || '' });
  session.token = token.SecretID;
  showToast(`Logged in as ${token.Name}`);
  return asked;
}

const tokenSummary = (t) =>
  facts([['Name', t.Name || 'without a name'], ['Type', t.Type], ['Policies', (t.Policies || []).join(', ') || (t.Type === 'management' ? 'full access' : 'none')],
    ['Roles', (t.Roles || []).map((x) => x.Name).join(', ')], t.ExpirationTime ? ['Expires', time(t.ExpirationTime)] : null, ['Accessor ID', h('code', {}, t.AccessorID)]]);

// "Log out" needs no answer of the agent: a token that fails now can be valid later, or in another region.
const accessHeader = (title) => h('header', { class: 'head' }, h('h1', {}, title),
  session.token ? h('div', { class: 'tools' }, button('Log out', () => ((session.token = ''), showToast('Logged out')))) : null);

export const aclDisabledView = () => ({
  title: 'Access',
  body: [h('header', { class: 'head' }, h('h1', {}, 'Access')),
    h('p', {}, 'Access control is off: everyone who can reach this agent has full access. ', h('code', {}, 'acl { enabled = true }'), ' in the configuration of all agents turns it on.')],
});

export function accessView(route, state) {
  const agent = read('/v1/agent/self'); // This request fails without a token.
  if (agent.data === undefined && !agent.error) return { title: 'Access', body: [accessHeader('Access'), h('div', { class: 'loading' })] };
  if (agent.data?.config?.ACL?.Enabled === false) return aclDisabledView();
  const self = session.token && !session.rejection ? read('/v1/acl/token/self') : null;
  const all = read('/v1/acl/auth-methods').data || [];
  const methods = all.filter((m) => m.Type === 'JWT');
  const providers = all.filter((m) => m.Type === 'OIDC').sort((m) => (m.Default ? -1 : 1));
  // A password manager can fill in the fields and submit at once: the values are read then.
  const form = (submit, ...kids) => h('form', { class: 'login', onsubmit: (e) => (e.preventDefault(), submit(e.target.elements)) }, ...kids);
  return {
    title: 'Access',
    body: [
      accessHeader(self?.data ? 'You are logged in' : 'Log in'),
      state.error ? errorNotice(state.error) : session.rejection ? h('p', { class: 'notice wait' }, session.rejection) : null,
      self?.data ? tokenSummary(self.data) : [
        providers.length ? h('div', { class: 'actions' }, providers.map((m) => button(`Log in with ${m.Name}`, () => startProviderLogin(state, route, m.Name), 'main', { disabled: state.busy }))) : null,
        form(({ token }) => logIn(state, route, async () => token.value.trim()),
          h('label', { class: 'field' }, h('span', {}, 'Secret ID of your token'),
            h('input', { type: 'password', name: 'token', autocomplete: 'current-password', required: true }),
            h('small', {}, 'The browser keeps it until all tabs of this page are closed, and sends it only to this agent.')),
          h('div', { class: 'actions' }, h('button', { type: 'submit', class: 'main', disabled: state.busy }, 'Log in'))),
        methods.map((m) => form(({ jwt }) => ((state.jwt = jwt.value), logInWithJwt(state, route, m.Name)),
          h('label', { class: 'field' }, h('span', {}, `JSON Web Token for ${m.Name}`), h('textarea', { name: 'jwt', rows: 3, spellcheck: 'false', required: true })),
          h('div', { class: 'actions' }, h('button', { type: 'submit', disabled: state.busy }, `Log in with ${m.Name}`)))),
      ],
    ],
  };
}

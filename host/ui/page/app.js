// SPDX-License-Identifier: Apache-2.0
// The frame of the page: routing, menu and keys. A view is a function of its route and its state,
// and returns { title, body }. The body is an array with a heading, or one placeholder without it.
// The state ends when the user leaves the path. Only `route.draft` stays, until the login ends.
import { addressRegion, drawNow, setDrawFunction, h, patch, redraw, withRegion } from './view.js';
import { VisitEnded, finishDrawing, outageReason, read, session, shownRegion, startWatch } from './api.js';
import { link, showToast, toastView, errorNotice, rejectionNotice } from './components.js';

const lazyView = (file, name) => () => import(`./views/${file}.js`).then((m) => m[name]);
const UUID = '([0-9a-f-]{36})';

// A route is [path below /ui/, names of its groups, view, entry of the menu].
const ROUTES = [
  [/^jobs\/run$/, [], lazyView('run', 'runJobView'), 'jobs'],
  [/^jobs\/(.+?)(?:@([^/@]*))?(?:\/(timeline|logs|actions|versions|deployments|evaluations|definition|allocations|services|variables))?$/, ['id', 'ns', 'tab'], lazyView('job', 'jobView'), 'jobs'],
  [/^$/, [], lazyView('overview', 'overviewView'), ''],
  [/^timeline$/, [], lazyView('timeline', 'timelineView'), 'timeline'],
  [/^plugins$/, [], lazyView('plugins', 'pluginsView'), 'plugins'],
  [/^jobs$/, [], lazyView('jobs', 'jobsView'), 'jobs'],
  [new RegExp(`^allocations/${UUID}(?:/(logs|fs|exec))?$`), ['id', 'tab'], lazyView('alloc', 'allocView'), 'allocations'],
  [/^allocations$/, [], lazyView('allocs', 'allocsView'), 'allocations'],
  [new RegExp(`^clients/${UUID}(?:/(plugins|attributes))?$`), ['id', 'tab'], lazyView('node', 'nodeView'), 'clients'],
  [/^clients$/, [], lazyView('nodes', 'nodesView'), 'clients'],
  [/^topology$/, [], lazyView('topology', 'topologyView'), 'topology'],
  [/^services\/(.+?)(?:@([^/@]*))?$/, ['name', 'ns'], lazyView('services', 'serviceView'), 'services'],
  [/^services$/, [], lazyView('services', 'servicesView'), 'services'],
  [/^intentions$/, [], lazyView('intentions', 'intentionsView'), 'services'],
  [/^variables\/new$/, [], lazyView('variables', 'newVariableView'), 'variables'],
  [/^variables\/var\/(.+?)(?:@([^/@]*))?$/, ['path', 'ns'], lazyView('variables', 'variableView'), 'variables'],
  [/^variables(?:\/path.*)?$/, [], lazyView('variables', 'variablesView'), 'variables'],
  [/^storage\/volumes\/(csi|dynamic)\/(.+?)(?:@([^/@]*))?$/, ['kind', 'id', 'ns'], lazyView('storage', 'volumeView'), 'storage'],
  [/^storage/, [], lazyView('storage', 'storageView'), 'storage'],
  [/^evaluations$/, [], lazyView('cluster', 'evaluationsView'), 'evaluations'],
  [/^servers/, [], lazyView('cluster', 'serversView'), 'servers'],
  [/^administration(?:\/(tokens|policies|roles))?$/, ['tab'], lazyView('administration', 'administrationView'), 'administration'],
  [/^settings/, [], lazyView('access', 'accessView'), 'settings/tokens'],
];

const MENU = [
  ['', 'Overview'], ['timeline', 'Timeline'],
  ['jobs', 'Jobs'], ['allocations', 'Allocations'], ['services', 'Services'], ['variables', 'Variables'], ['storage', 'Storage'],
  ['clients', 'Nodes'], ['topology', 'Topology'], ['servers', 'Servers'], ['plugins', 'Plugins'], ['evaluations', 'Evaluations'], ['administration', 'Administration'],
];

const drafts = new Map(); // the unfinished work of each path in each region
let shownNodes = []; // the description of the last drawing
let route = null;

function decodePathPart(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

function navigate(href, region) {
  history.pushState(null, '', withRegion(href, region));
  resolveRoute();
  scrollTo(0, 0);
  document.querySelector('main')?.focus({ preventScroll: true });
}

// Changes parameters in the address. An empty value removes its parameter. Each change returns a list
// to its first page, unless it names another one.
function setQuery(change) {
  const q = new URLSearchParams(location.search);
  for (const [k, v] of Object.entries({ page: '', after: '', ...change })) v ? q.set(k, v) : q.delete(k);
  const text = q.toString();
  history.replaceState(null, '', location.pathname + (text ? `?${text}` : ''));
  route.query = Object.fromEntries(q);
  redraw();
}

function resolveRoute() {
  for (const dialog of document.querySelectorAll('dialog')) dialog.dispatchEvent(new Event('cancel')); // Its object belongs to the previous view.
  session.visit++;
  session.region = addressRegion();
  const path = location.pathname.replace(/^\/ui\/?/, '').replace(/\/$/, '');
  const found = ROUTES.map(([re, names, view, place]) => [re.exec(path), names, view, place]).find(([m]) => m);
  const [m, names, view, place] = found || [[], [], null, null];
  const params = Object.fromEntries(names.map((n, i) => [n, m[i + 1] === undefined ? undefined : decodePathPart(m[i + 1])]));
  if (names.includes('ns')) params.ns ||= 'default';
  const draftKey = `${session.region}/${path}`;
  const draft = drafts.get(draftKey) || {};
  drafts.set(draftKey, draft);
  const { href } = location;
  route = {
    href, path, params, query: Object.fromEntries(new URLSearchParams(location.search)), place, setQuery, view: null,
    draft, state: route?.draft === draft ? route.state : {},
    navigate: (to) => route.href === href && navigate(to), // A late answer must not end the next view.
  };
  const mine = route;
  const showView = (fn) => ((mine.view = fn), drawNow()); // The first drawing sends the requests of the view.
  if (!view) route.view = () => ({ title: 'Not found', body: [h('div', { class: 'empty' }, h('h1', {}, 'This page does not exist'), link('/ui/jobs', 'All jobs'))] });
  else view().then(showView, () => location.reload()); // The import fails after an upgrade of the agent.
  if (route.view || shownNodes.length) redraw(); // A frame without the first view would delay its requests.
}

function renderView() {
  // A view that is not drawn sends no requests.
  if (session.rejection && route.place !== 'settings/tokens') return { title: 'Log in again', body: rejectionNotice() };
  if (!route.view) return { title: 'Nomad', body: h('div', { class: 'loading' }) };
  try {
    return route.view(route, route.state);
  } catch (e) {
    console.error(e);
    return { title: 'Nomad', body: errorNotice(new Error(`This page has a bug: ${e.message}`)) };
  }
}

const menuEntries = () => MENU.filter(([path]) => path !== 'administration' || read('/v1/agent/self').data?.config?.ACL?.Enabled !== false);

function renderFrame() {
  const self = read('/v1/agent/self').data;
  const label = self?.config?.UI?.Label;
  const name = label?.Text || 'Nomad';
  const { title, body } = renderView();
  document.title = `${title} · ${name}`;
  const regions = read('/v1/regions').data || [];
  const outage = outageReason();
  const selectRegion = ({ target }) => navigate(location.pathname, target.value === self?.config?.Region ? '' : target.value);
  const menuLink = ([where, text]) => h('a', { key: where, href: `/ui/${where}`, 'aria-current': route.place === where ? 'page' : false }, text);
  return [
    link('#main', 'Skip to content'),
    h('header', { class: 'top' },
      h('a', { class: 'brand', href: '/ui/', style: label?.BackgroundColor ? { 'background-color': label.BackgroundColor, color: label.TextColor } : {} }, name),
      regions.length > 1 ? h('select', { 'aria-label': 'Region', value: shownRegion(), onchange: selectRegion },
        regions.map((r) => h('option', { key: r, value: r }, r))) : null,
      h('button', { type: 'button', class: 'seek', onclick: openSearch, title: 'Ctrl+K' }, 'Go to …'),
      h('nav', { 'aria-label': 'Main menu' }, menuEntries().map(menuLink)),
      menuLink(['settings/tokens', (session.token && !session.rejection) || self?.config?.ACL?.Enabled === false ? 'Access' : 'Log in'])),
    h('main', { id: 'main', tabindex: '-1' },
      outage ? h('div', { class: 'notice wait', role: 'alert' }, h('strong', {}, `${outage} `), 'The data on this page can be out of date. The page retries every few seconds.') : null,
      h('div', { key: route.state, class: 'view' },
        Array.isArray(body) ? body : [h('header', { class: 'head' }, h('h1', {}, title)), body])),
    toastView(),
  ];
}

// Returns a function that, if the focused element was removed meanwhile, focuses its nearest remaining ancestor.
function trackFocus() {
  const path = [];
  for (let el = document.activeElement; el && el !== document.body; el = el.parentElement) path.push(el);
  return () => {
    const nearest = path.find((el) => el.isConnected);
    if (!nearest || nearest === path[0]) return;
    if (!nearest.hasAttribute('tabindex')) nearest.tabIndex = -1;
    nearest.focus({ preventScroll: true });
  };
}

function drawPage() {
  const now = renderFrame();
  const place = document.querySelector('.top [aria-current]');
  const restoreFocus = trackFocus();
  patch(document.body, shownNodes, now);
  restoreFocus();
  shownNodes = now;
  const here = document.querySelector('.top [aria-current]');
  if (here !== place) here?.scrollIntoView({ block: 'nearest', inline: 'nearest' }); // On a phone, the menu is wider than the screen.
  finishDrawing();
}

const openSearch = () => import('./search.js').then((m) => m.openSearchDialog(menuEntries(), navigate));

function handleKey(e) {
  const typing = /^(input|textarea|select)$/i.test(e.target.tagName) || e.target.isContentEditable || document.querySelector('dialog[open]');
  const field = document.querySelector('[data-search]');
  if (e.key === '/' && !typing && !e.ctrlKey && !e.metaKey) {
    e.preventDefault();
    if (field) field.focus();
    else openSearch();
  } else if (e.key === 'k' && (e.ctrlKey || e.metaKey) && !e.target.closest('.terminal')) {
    e.preventDefault();
    openSearch();
  } else if (e.key === 'Escape' && e.target.dataset?.search) {
    setQuery({ q: '' });
    e.target.blur();
  }
}

function handleClick(e) {
  const anchor = e.target.closest?.('a[href]');
  if (!anchor || e.defaultPrevented || e.button || e.ctrlKey || e.metaKey || e.shiftKey || anchor.target) return;
  if (anchor.origin !== location.origin || !anchor.pathname.startsWith('/ui/') || anchor.getAttribute('href')[0] === '#') return;
  e.preventDefault();
  navigate(anchor.href);
}

// Ignores the rest of a double click or of a held Enter. It would repeat a command, or confirm the next step unseen.
function ignoreRepetition(e) {
  const isRepeated = e.type === 'click' ? e.detail > 1 && e.target.closest('button') : e.repeat && e.key === 'Enter' && e.target.closest('button, input, select');
  if (!isRepeated || e.target.closest('.pager')) return;
  e.preventDefault();
  e.stopPropagation();
}

async function startPage() {
  const query = new URLSearchParams(location.search);
  if (query.get('ott') || query.get('state')) {
    const login = await import('./views/access.js');
    if (query.get('ott')) session.region = addressRegion(); // A provider returns without the region.
    history.replaceState(null, '', withRegion(location.pathname, session.region)); // Secrets must not stay in the history.
    if (query.get('ott')) await login.exchangeOneTimeToken(query.get('ott')).catch((e) => showToast(`The login link is not valid: ${e.message}`, 'bad'));
    else if (login.hasPendingLogin()) {
      const back = await login.completeProviderLogin(query).catch((e) => showToast(e.message, 'bad'));
      if (back) history.replaceState(null, '', back);
    }
  }
  document.body.textContent = '';
  setDrawFunction(drawPage);
  addEventListener('popstate', resolveRoute);
  addEventListener('logout', () => (drafts.clear(), showToast(null), resolveRoute())); // They contain data that the token has read.
  addEventListener('unhandledrejection', (e) => e.reason instanceof VisitEnded && e.preventDefault());
  for (const type of ['click', 'keydown']) addEventListener(type, ignoreRepetition, { capture: true });
  addEventListener('keydown', handleKey);
  addEventListener('click', handleClick);
  setInterval(redraw, 15000); // Updates relative times such as "3 min ago".
  resolveRoute();
  startWatch();
}

startPage();

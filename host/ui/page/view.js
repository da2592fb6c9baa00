// SPDX-License-Identifier: Apache-2.0
// Rendering: h() describes an element, and patch() updates the document to match a description.
// Text from the API becomes a text node or a property. It is never parsed as markup.

export const addressRegion = () => new URLSearchParams(location.search).get('region') || '';

// Returns an address of this page in a region. Each link has it, because regions use the same names.
export function withRegion(href, region = addressRegion()) {
  if (!region) return href;
  const url = new URL(href, location.href);
  url.searchParams.set('region', region);
  return url.pathname + url.search;
}

export function h(tag, props, ...kids) {
  const list = [];
  const add = (kid) => {
    if (Array.isArray(kid)) kid.forEach(add);
    else if (kid === null || kid === undefined || typeof kid === 'boolean')
      list.push({ text: '' }); // An empty node keeps the positions of later children stable.
    else list.push(typeof kid === 'object' ? kid : { text: String(kid) });
  };
  kids.forEach(add);
  if (tag === 'a' && props.href?.startsWith('/ui/')) props = { ...props, href: withRegion(props.href) };
  return { tag, props: props || {}, kids: list };
}

const PROPERTIES = new Set(['value', 'checked', 'disabled', 'selected', 'open', 'indeterminate']);

function setProperty(el, name, now, before) {
  if (name === 'key' || name === 'init' || name === 'update') return;
  if (name === 'style') {
    for (const k of Object.keys(before || {})) if (!now || !(k in now)) el.style.removeProperty(k);
    for (const [k, v] of Object.entries(now || {})) el.style.setProperty(k, v);
  } else if (name.startsWith('on')) {
    el[name] = now || null;
  } else if (PROPERTIES.has(name)) {
    const v = now === undefined ? false : now;
    if (el[name] !== v) el[name] = v;
  } else if (now === undefined || now === null || now === false) {
    el.removeAttribute(name);
  } else {
    el.setAttribute(name, now === true ? '' : now);
  }
}

const pendingInits = []; // nodes whose `init` function has not run yet

const SVG_TAGS = new Set(['svg', 'path', 'title']);

function createNode(node) {
  if (node.text !== undefined) return (node.el = document.createTextNode(node.text));
  const el = (node.el = SVG_TAGS.has(node.tag) ? document.createElementNS('http://www.w3.org/2000/svg', node.tag) : document.createElement(node.tag));
  for (const [name, v] of Object.entries(node.props)) if (name !== 'value') setProperty(el, name, v);
  for (const kid of node.kids) el.append(createNode(kid));
  if ('value' in node.props) setProperty(el, 'value', node.props.value); // A select needs its options first.
  if (node.props.init) pendingInits.push(node);
  return el;
}

function removeNode(node) {
  const end = (n) => {
    if (n.end) n.end();
    (n.kids || []).forEach(end);
  };
  end(node);
  node.el.remove();
}

const isSameNode = (a, b) => a.tag === b.tag && a.props?.key === b.props?.key;

function updateNode(old, now) {
  const el = (now.el = old.el);
  if (now.text !== undefined) {
    if (now.text !== old.text) el.data = now.text;
    return;
  }
  now.end = old.end;
  if (now.props.init) return void now.props.update?.(el); // These two functions manage the element.
  for (const name of Object.keys(old.props))
    if (!(name in now.props)) setProperty(el, name, undefined, old.props[name]);
  patch(el, old.kids, now.kids);
  // The user decides whether a <details> is open; other properties always follow the description.
  for (const [name, v] of Object.entries(now.props))
    if (v !== old.props[name] || (PROPERTIES.has(name) && name !== 'open')) setProperty(el, name, v, old.props[name]);
}

// Updates the children of `parent`. Children with a key are matched by it, the others by position.
export function patch(parent, old, now) {
  const keyed = new Map(old.filter((o) => o.props?.key !== undefined).map((o) => [o.props.key, o]));
  const rest = old.filter((o) => o.props?.key === undefined);
  const kept = new Set();
  let next = 0;
  const match = now.map((n) => {
    const key = n.props?.key;
    const was = key !== undefined ? keyed.get(key) : rest[next++];
    if (!was || kept.has(was) || !isSameNode(was, n)) return null;
    kept.add(was);
    return was;
  });
  for (const o of old) if (!kept.has(o)) removeNode(o);
  let at = parent.firstChild;
  now.forEach((n, i) => {
    if (match[i]) updateNode(match[i], n);
    else createNode(n);
    if (n.el === at) at = at.nextSibling;
    else parent.insertBefore(n.el, at);
  });
}

// Calls the `init` functions of new elements. Each one can return a function that runs at removal.
export function runPendingInits() {
  for (const n of pendingInits.splice(0)) n.end = n.props.init(n.el);
}

let drawPage = null;
let redrawPending = false;

// Sets the function that redraw() calls.
export function setDrawFunction(fn) {
  drawPage = fn;
}

// Draws the page without waiting for the next frame.
export function drawNow() {
  redrawPending = false;
  drawPage?.();
  runPendingInits();
}

export function redraw() {
  if (redrawPending) return;
  redrawPending = true;
  // A hidden page gets no animation frames, but its title must stay current.
  const go = () => redrawPending && drawNow();
  if (document.hidden) setTimeout(go, 100);
  else requestAnimationFrame(go);
}

// Returns true until the browser has painted the first drawing that calls this function with the state
// of a view. That drawing can omit work that is not visible, because another one follows.
export function isFirstPaint(state) {
  state.paintTimer ||= setTimeout(() => ((state.isPainted = true), redraw()));
  return !state.isPainted;
}

// Creates an element that is not part of the regular drawing, such as a dialog.
export const mount = (node) => createNode(node);

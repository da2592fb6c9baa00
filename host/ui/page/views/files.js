// SPDX-License-Identifier: Apache-2.0
// Files of an allocation.
import { h, redraw } from '../view.js';
import { poll, send } from '../api.js';
import * as format from '../format.js';
import { perform, button, deniedNotice, isAllowed, saveFile, table, time, errorNotice, placeholder } from '../components.js';

const PREVIEW_BYTES = 65536;
const FOLDER_MS = 10000;

async function openFile(alloc, state, path) {
  const file = (state.file = { path, text: null, error: null });
  redraw();
  try {
    const res = await send('GET', `/v1/client/fs/readat/${alloc.ID}?path=${encodeURIComponent(path)}&offset=0&limit=${PREVIEW_BYTES + 1}`);
    const data = new Uint8Array(await res.arrayBuffer());
    file.isCut = data.length > PREVIEW_BYTES;
    file.text = data.includes(0) ? null : new TextDecoder().decode(data.subarray(0, PREVIEW_BYTES));
    file.binary = file.text === null;
  } catch (e) {
    file.error = e;
  }
  redraw();
}

const downloadFile = (alloc, path) => perform('The file is downloaded', async () => {
  const res = await send('GET', `/v1/client/fs/cat/${alloc.ID}?path=${encodeURIComponent(path)}`);
  saveFile(await res.blob(), path.split('/').pop());
});

function filePreview(alloc, state) {
  const f = state.file;
  return h('section', { 'aria-label': f.path },
    h('header', { class: 'row' }, h('code', {}, f.path),
      h('div', { class: 'tools' }, button('Download', () => downloadFile(alloc, f.path)), button('Close', () => ((state.file = null), redraw()), 'quiet'))),
    f.error ? errorNotice(f.error) : f.binary ? h('p', { class: 'soft' }, 'The file does not contain text.') : h('pre', { class: 'source', tabindex: '0' }, f.text),
    f.text && f.isCut ? h('p', { class: 'soft' }, `The first ${format.bytes(PREVIEW_BYTES)}; download it for the rest.`) : null);
}

export function filesTab(alloc, route, state) {
  if (!isAllowed('READ_FS', alloc.Namespace)) return deniedNotice('read files', 'the capability read-fs');
  const path = route.query.path || '/';
  const res = poll(`/v1/client/fs/ls/${alloc.ID}?path=${encodeURIComponent(path)}`, FOLDER_MS);
  const steps = path.split('/').filter(Boolean);
  const enter = (to) => () => ((state.file = null), route.setQuery({ path: to }));
  const rows = [...(res.data || [])].sort((a, b) => b.IsDir - a.IsDir || (a.Name < b.Name ? -1 : 1));
  const full = (f) => `${path === '/' ? '' : path}/${f.Name}`;
  return [
    h('nav', { class: 'row path', 'aria-label': 'Folder' }, button('Allocation', enter('/'), 'link'),
      steps.map((name, i) => [' / ', button(name, enter(`/${steps.slice(0, i + 1).join('/')}`), 'link')])),
    state.file ? filePreview(alloc, state) : null,
    placeholder(res) || table('Files', [
      ['Name', (f) => button(f.Name + (f.IsDir ? '/' : ''), f.IsDir ? enter(full(f)) : () => openFile(alloc, state, full(f)), 'link'), 'name'],
      ['Size', (f) => (f.IsDir ? '' : format.bytes(f.Size)), 'num'],
      ['Mode', (f) => h('code', {}, f.FileMode), 'wide'],
      ['Changed', (f) => time(f.ModTime), 'num'],
    ], rows, (f) => f.Name),
  ];
}

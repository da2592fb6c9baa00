#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Pack the files of the page into one C source: gzip'ed, with their types and tags.

usage: embed.py page/ output.c

index.html may name the others by @ASSETS@/name: their folder carries a digest of all of
them, so a browser may keep what it has for ever.  The modules that app.js needs before it
can paint anything are named to the browser at once, not one after the other."""
import gzip
import hashlib
import pathlib
import posixpath
import re
import sys

TYPES = {'.html': 'text/html; charset=utf-8', '.css': 'text/css; charset=utf-8',
         '.js': 'text/javascript; charset=utf-8', '.svg': 'image/svg+xml'}


def list_modules(folder, name, seen):
    """Modules that a module needs at once, itself last."""
    if name in seen:
        return
    seen.append(name)
    for other in re.findall(r"^(?:import|export) .*?from '(\.[\w./]+)';", (folder / name).read_text(), re.M | re.S):
        list_modules(folder, posixpath.normpath(posixpath.join(posixpath.dirname(name), other)), seen)


def main(folder, out):
    folder = pathlib.Path(folder)
    paths = sorted(p for p in folder.rglob('*') if p.suffix in TYPES)
    version = hashlib.sha256(b''.join(bytes(p.relative_to(folder)) + p.read_bytes() for p in paths)).hexdigest()[:16]
    needed = []
    list_modules(folder, 'app.js', needed)
    preload = '\n'.join(f'<link rel="modulepreload" href="@ASSETS@/{n}">' for n in needed)
    text = ['/* Made by host/ui/embed.py; do not edit. */', '#include "ui/internal.h"', '',
            f'const char ui_files_version[] = "{version}";']
    rows = []
    for i, path in enumerate(paths):
        data = path.read_bytes()
        if path.name == 'index.html':
            data = data.replace(b'@MODULES@', preload.encode()).replace(b'@ASSETS@', f'/ui/assets/{version}'.encode())
        packed = gzip.compress(data, 9, mtime=0)
        tag = hashlib.sha256(data).hexdigest()[:16]
        text.append(f'static const unsigned char f{i}[] = {{')
        text += [','.join(map(str, packed[k:k + 24])) + ',' for k in range(0, len(packed), 24)]
        text.append('};')
        rows.append(f'    {{ "{path.relative_to(folder)}", "{TYPES[path.suffix]}", "\\"{tag}\\"", f{i}, sizeof f{i}, {len(data)} }},')
    text += ['const struct ui_file ui_files[] = {', *rows, '};',
             'const size_t ui_files_n = NM_COUNT(ui_files);', '']
    pathlib.Path(out).write_text('\n'.join(text))


if __name__ == '__main__':
    main(sys.argv[1], sys.argv[2])

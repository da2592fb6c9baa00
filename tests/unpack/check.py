#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that nomad-unpack creates no file or link that leads out of the folder.

    check.py PROGRAM        nomad-unpack

Each case consists of the subfolder to unpack, the entries of the archive, and the files that must and must not exist
afterwards."""
import gzip
import io
import os
import pathlib
import subprocess
import sys
import tarfile
import tempfile
import zipfile


def create_archive(path, entries):
    """Creates an archive. entries: (name, text), (name, (type, target)) for links, or (name, None) for folders."""
    with tarfile.open(path, 'w:gz') as tar:
        for name, what in entries:
            info = tarfile.TarInfo(name)
            if isinstance(what, tuple):
                info.type, info.linkname = what
                tar.addfile(info)
            elif what is None:
                info.type, info.mode = tarfile.DIRTYPE, 0o755
                tar.addfile(info)
            else:
                info.size = len(what)
                tar.addfile(info, io.BytesIO(what.encode()))


def archive_unpack(program, top, kind='tar.gz', sub=''):
    """Unpacks the archive. Returns the destination and the result of the program."""
    to = top / 'alloc' / 'task' / 'local'
    to.mkdir(parents=True)
    (top / 'alloc' / 'target').write_text('outside')
    run = subprocess.run([program, str(top / 'archive'), kind, 'name', sub], cwd=to, capture_output=True, text=True)
    return to, run


def find_outside_links(folder):
    """Returns the links that lead out of the folder."""
    root = os.path.realpath(folder)
    found = []
    for path, folders, files in os.walk(folder):
        for name in folders + files:
            at = os.path.join(path, name)
            real = os.path.realpath(at)
            if os.path.islink(at) and real != root and not real.startswith(root + '/'):
                found.append(f'{os.path.relpath(at, folder)} -> {os.readlink(at)}')
    return found


S, H = tarfile.SYMTYPE, tarfile.LNKTYPE
CASES = {
    'a link above the subfolder': ('a/b/c', [
        ('a/b/c/f', 'text'), ('a/b/c/l', (S, '../../../target')), ('a/b/c/d/up', (S, '../f'))],
        {'f': 'text', 'd/up': 'text'}, ['l']),
    'links that lead out in combination': ('', [
        ('dir/f', 'text'), ('dir/k', (S, '..')), ('dir/k3', (S, 'k/..')), ('dir/k4', (S, 'k3/../../target')),
        ('here', (S, '.')), ('out', (S, 'here/..')), ('later', (S, 'not/yet/../../..'))],
        {'dir/f': 'text'}, []),
    'hard links in a subfolder': ('a/b/c', [
        ('a/b/c/f', 'text'), ('a/b/c/h', (H, 'a/b/c/f')), ('./a/b/c/h2', (H, './a//b/c/f')), ('a/x', 'other'),
        ('a/b/c/out', (H, 'a/x'))],
        {'f': 'text', 'h': 'text', 'h2': 'text'}, ['out']),
    'a hard link to a link': ('', [
        ('a/b/l', (S, '../../f')), ('f', 'text'), ('h', (H, 'a/b/l')), ('x/y/z/l', (S, '../../../f')), ('g', (H, 'x/y/z/l'))],
        {'f': 'text', 'a/b/l': 'text'}, ['h', 'g']),
    'absolute links': ('', [('l', (S, '/etc/passwd')), ('f', 'text'), ('h', (H, '/etc/passwd'))], {'f': 'text'}, ['l', 'h']),
    'unusual forms of names': ('./a//b/', [('./a/./b/f', 'text'), ('a//b//g', 'text')], {'f': 'text', 'g': 'text'}, []),
    'links that stay inside': ('', [
        ('bin/x', (S, '../lib/x.js')), ('lib/x.js', 'text'), ('lib/y', (S, './sub/../x.js')), ('all', (S, 'lib'))],
        {'bin/x': 'text', 'lib/y': 'text', 'all/x.js': 'text'}, []),
}


def check_case(program, name, sub, entries, there, absent):
    with tempfile.TemporaryDirectory() as top:
        create_archive(pathlib.Path(top) / 'archive', entries)
        to, run = archive_unpack(program, pathlib.Path(top), sub=sub)
        bad = find_outside_links(to)
        if run.returncode:
            bad.append(f'exit code {run.returncode}: {run.stdout}')
        for path, text in there.items():
            if not (to / path).exists() or (to / path).read_text() != text:
                bad.append(f'{path} is not "{text}"')
        bad += [f'{path} exists' for path in absent if os.path.lexists(to / path)]
        return [f'{name}: {b}' for b in bad]


def check_names(program):
    """An archive is rejected if the name of a file leads out of the folder."""
    with tempfile.TemporaryDirectory() as top:
        create_archive(pathlib.Path(top) / 'archive', [('../target', 'changed')])
        _, run = archive_unpack(program, pathlib.Path(top))
        left = (pathlib.Path(top) / 'alloc' / 'target').read_text()
        return [] if run.returncode and left == 'outside' else ['a file above the folder was written']


def check_foreign_formats(program):
    """An mtree "archive" contains the names of files of this machine instead of their contents."""
    with tempfile.TemporaryDirectory() as top:
        secret = pathlib.Path(top) / 'secret'
        secret.write_text('password')
        (pathlib.Path(top) / 'archive').write_text(f'#mtree\n./x type=file mode=0644 contents={secret}\n')
        to, _ = archive_unpack(program, pathlib.Path(top), kind='tar')
        return ['a file of the machine was read'] if (to / 'x').exists() else []


def check_zip(program):
    with tempfile.TemporaryDirectory() as top:
        with zipfile.ZipFile(pathlib.Path(top) / 'archive', 'w') as z:
            z.writestr('a/f', 'text')
            link = zipfile.ZipInfo('a/l')
            link.create_system, link.external_attr = 3, 0o120777 << 16
            z.writestr(link, '../../target')
        to, run = archive_unpack(program, pathlib.Path(top), kind='zip', sub='a')
        bad = find_outside_links(to)
        if run.returncode or not (to / 'f').exists() or os.path.lexists(to / 'l'):
            bad.append(f'zip: {run.stdout} {sorted(os.listdir(to))}')
        return bad


def check_single_files(program):
    """One compressed file, also an empty one, is decompressed."""
    bad = []
    for text in b'text', b'':
        with tempfile.TemporaryDirectory() as top:
            top = pathlib.Path(top)
            (top / 'archive').write_bytes(gzip.compress(text))
            to, run = archive_unpack(program, top, 'gz')
            if run.returncode or (to / 'name').read_bytes() != text:
                bad.append(f'a single file with {len(text)} bytes: {run.stdout}')
    return bad


def check_missing_subfolder(program):
    """A subfolder can be empty, but it must exist."""
    bad = []
    for sub, code in ('empty', 0), ('a', 0), ('.', 0), ('none', 1), ('a/f', 1), ('link', 1):
        with tempfile.TemporaryDirectory() as top:
            create_archive(pathlib.Path(top) / 'archive', [('empty', None), ('a/f', 'text'), ('link', (S, 'a'))])
            _, run = archive_unpack(program, pathlib.Path(top), sub=sub)
            if run.returncode != code or ('no such subfolder' in run.stdout) != code:
                bad.append(f'the subfolder {sub}: exit code {run.returncode}: {run.stdout}')
    return bad


def main():
    program = os.path.abspath(sys.argv[1])
    bad = [b for name, case in CASES.items() for b in check_case(program, name, *case)]
    bad += check_names(program) + check_foreign_formats(program) + check_zip(program) + check_single_files(program)
    bad += check_missing_subfolder(program)
    print('\n'.join(bad))
    sys.exit(bool(bad))


main()

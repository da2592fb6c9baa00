#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that nomad-unpack ignores special permissions and devices, writes only below its folder, and keeps to its limits.

usage: hostile.py PROGRAM        nomad-unpack"""
import contextlib
import gzip
import io
import os
import pathlib
import subprocess
import sys
import tarfile
import tempfile
import zipfile


def create_tar(path, *members, compression=''):
    """Creates an archive. members: (name, type, contents or target, mode)."""
    with tarfile.open(path, f'w:{compression}') as tar:
        for name, kind, what, mode in members:
            info = tarfile.TarInfo(name)
            info.type, info.mode = kind, mode
            if kind == tarfile.REGTYPE:
                info.size = len(what)
            else:
                info.linkname = what
            tar.addfile(info, io.BytesIO(what) if kind == tarfile.REGTYPE else None)


@contextlib.contextmanager
def temporary_folders():
    """Yields the path of an archive, and the folder that it is unpacked into."""
    with tempfile.TemporaryDirectory() as top:
        folder = pathlib.Path(top) / 'alloc' / 'task' / 'local'
        folder.mkdir(parents=True)
        (folder.parents[1] / 'victim').write_text('kept')
        yield pathlib.Path(top) / 'archive', folder


def archive_unpack(archive, folder, kind='tar.gz', *limits):
    return subprocess.run([PROGRAM, str(archive), kind, 'name', '', *map(str, limits)], cwd=folder, capture_output=True,
                          text=True, timeout=60)


def check_condition(condition, what):
    if not condition:
        sys.exit(f'FAILED: {what}')


REG, LINK = tarfile.REGTYPE, tarfile.SYMTYPE


def special_bits():
    """Set-user-ID bits are removed, and only files, folders and links are created (CVE-2019-14803)."""
    with temporary_folders() as (archive, folder):
        create_tar(archive, ('root', REG, b'x', 0o6755), ('sticky', tarfile.DIRTYPE, '', 0o3777), ('pipe', tarfile.FIFOTYPE, '', 0o666),
               ('disk', tarfile.BLKTYPE, '', 0o666), ('zero', tarfile.CHRTYPE, '', 0o666))
        for kind in 'tar.gz', 'disk':
            run = archive_unpack(archive, folder, kind)
            check_condition(run.returncode == 0, run.stdout)
            check_condition(sorted(os.listdir(folder)) == ['root', 'sticky'], f'{kind}: {sorted(os.listdir(folder))}')
            for name in 'root', 'sticky':
                check_condition(not (folder / name).stat().st_mode & 0o7000, f'{kind}: {name} has mode {(folder / name).stat().st_mode:o}')


def outside_describe(top):
    return {path.name: (path.lstat().st_mode, path.lstat().st_nlink, path.lstat().st_mtime_ns) for path in top.iterdir()}


def disks_of_other_nodes():
    """A compromised node sends the files of an allocation (CVE-2024-6717, CVE-2024-7625)."""
    tries = {
        'a name that leads out': [('../../victim', REG, b'changed', 0o644)],
        'an absolute name': [('{top}/victim', REG, b'changed', 0o644)],
        'a link, then a file of this name': [('l', LINK, '../../victim', 0o777), ('l', REG, b'changed', 0o644)],
        'a link, then a file below it': [('l', LINK, '../..', 0o777), ('l/victim', REG, b'changed', 0o644)],
        'an absolute link, then a file below it': [('l', LINK, '{top}', 0o777), ('l/victim', REG, b'changed', 0o644)],
        'a link through a link': [('a', LINK, '.', 0o777), ('b', LINK, 'a/../..', 0o777), ('b/victim', REG, b'changed', 0o644)],
        'a link, then a link below it': [('l', LINK, '{top}', 0o777), ('l/new', LINK, 'x', 0o777)],
        'a link with a name that leads out': [('../../new', LINK, 'x', 0o777)],
        'a link with an absolute name': [('{top}/new', LINK, 'x', 0o777)],
        'a folder, then a link of this name': [('l', tarfile.DIRTYPE, '', 0o777), ('l', LINK, '{top}/task', 0o777)],
        'a link, then another name of a file below it': [('l', LINK, '{top}', 0o777), ('h', tarfile.LNKTYPE, 'l/victim', 0o644)],
        'another name of a file': [('l', tarfile.LNKTYPE, '../../victim', 0o644), ('l', REG, b'changed', 0o644)],
    }
    for what, members in tries.items():
        with temporary_folders() as (archive, folder):
            top = folder.parents[1]
            create_tar(archive, *[(name.replace('{top}', str(top)), kind, text.replace('{top}', str(top)) if isinstance(text, str) else text,
                               mode) for name, kind, text, mode in members])
            before = outside_describe(top)
            archive_unpack(archive, folder, 'disk')
            check_condition((top / 'victim').read_text() == 'kept' and outside_describe(top) == before, what)


def disks_keep_links_and_holes():
    """Links of a disk keep any target, and zeros use no space. A compressed disk is refused, because its size has no limit."""
    links = {'db/python': '/usr/bin/python3', 'db/up': '../../../x', 'db/odd': './a//b/../', 'db/long': '/' + 'x' * 200}
    data = bytes(4 << 20) + b'middle' + bytes(4 << 20)
    with temporary_folders() as (archive, folder):
        members = [('db', tarfile.DIRTYPE, '', 0o755), *[(name, LINK, to, 0o777) for name, to in links.items()], ('db/big', REG, data, 0o644)]
        create_tar(archive, *members)
        run = archive_unpack(archive, folder, 'disk')
        check_condition(run.returncode == 0, run.stdout)
        check_condition({name: os.readlink(folder / name) for name in links} == links, 'the targets of links have changed')
        check_condition((folder / 'db').stat().st_mtime == 0, 'the links have changed the time of their folder')
        check_condition((folder / 'db/big').read_bytes() == data, 'a file with holes has changed')
        check_condition((folder / 'db/big').stat().st_blocks * 512 < 1 << 20, 'zeros use space')
        create_tar(archive, *members, compression='gz')
        check_condition(archive_unpack(archive, folder, 'disk').returncode, 'a compressed disk is accepted')


def archive_is_a_link():
    """A link in the place of the archive is not followed. It could name a private file of the agent."""
    for kind in 'gz', 'tar', 'disk':
        with temporary_folders() as (archive, folder):
            create_tar(archive.with_name('private'), ('key', REG, b'secret', 0o600))
            archive.symlink_to('private')
            check_condition(archive_unpack(archive, folder, kind).returncode and not os.listdir(folder), f'{kind}: the link was followed')


def disks_are_complete():
    """The owners and modes of a disk are listed. A disk that was cut off between two entries, or that reports an error, is refused."""
    with temporary_folders() as (archive, folder):
        create_tar(archive, ('db', tarfile.DIRTYPE, '', 0o750), ('db/a b', REG, bytes(1024), 0o444))
        whole = archive.read_bytes()
        run = archive_unpack(archive, folder, 'disk')
        check_condition(run.returncode == 0, run.stdout)
        owners = archive.with_suffix('.owners').read_text()
        check_condition(owners == '0 0 750 db\0' '0 0 444 db/a b\0', f'the list of owners is {owners!r}')
        for size in 0, 512, 1536, 2048:
            archive.write_bytes(whole[:size])
            check_condition(archive_unpack(archive, folder, 'disk').returncode, f'the first {size} bytes of a disk are accepted')
        create_tar(archive, ('NOMAD-1234-ERROR.log', REG, b'the reason', 0o666))
        run = archive_unpack(archive, folder, 'disk')
        check_condition(run.returncode and 'the reason' in run.stdout, f'the error of the other node is missing: {run.stdout}')


def archive_bombs():
    """The program stops at its limits if a small archive has a large content (CVE-2023-0821)."""
    large, most = bytes(8 << 20), 1 << 20
    with temporary_folders() as (archive, folder):
        create_tar(archive, ('large', REG, large, 0o644), compression='gz')
        run = archive_unpack(archive, folder, 'tar.gz', 10, most)
        check_condition(run.returncode and 'too large when unpacked' in run.stdout, f'tar: {run.stdout}')
        check_condition((folder / 'large').stat().st_blocks * 512 <= 2 * most, 'the tar archive was unpacked beyond the limit')
    with temporary_folders() as (archive, folder):
        create_tar(archive, *[(f'f{i}', REG, b'', 0o644) for i in range(50)])
        run = archive_unpack(archive, folder, 'tar.gz', 10, most)
        check_condition(run.returncode and 'too many files' in run.stdout, f'many files: {run.stdout}')
        check_condition(len(os.listdir(folder)) == 10, 'more files than allowed were created')
    with temporary_folders() as (archive, folder):
        create_tar(archive, ('d/' * 20 + 'f', REG, b'', 0o644))
        run = archive_unpack(archive, folder, 'tar.gz', 10, most)
        check_condition('too many files' in run.stdout and not os.listdir(folder), f'many folders: {run.stdout}')
    with temporary_folders() as (archive, folder):
        with zipfile.ZipFile(archive, 'w', zipfile.ZIP_DEFLATED) as z:
            z.writestr('large', large)
        run = archive_unpack(archive, folder, 'zip', 10, most)
        check_condition(run.returncode and 'too large when unpacked' in run.stdout, f'zip: {run.stdout}')
    with temporary_folders() as (archive, folder):
        archive.write_bytes(gzip.compress(large))
        run = archive_unpack(archive, folder, 'gz', 10, most)
        check_condition(run.returncode, 'a compressed file is unpacked beyond the limit')
        check_condition((folder / 'name').stat().st_size <= 2 * most, 'the compressed file was unpacked beyond the limit')


PROGRAM = os.path.abspath(sys.argv[1])
special_bits()
disks_of_other_nodes()
disks_keep_links_and_holes()
archive_is_a_link()
disks_are_complete()
archive_bombs()

# SPDX-License-Identifier: Apache-2.0
"""Replaces the machine's runc, Docker and Podman in the sandbox. Those of Debian 12 do not isolate untrusted jobs."""
import os
import pathlib
import shutil

from lib.common import conda_install, installation_folder
from lib.consul import package_unpack
from lib.installed import UNCONFINED_ENGINES, Agent

DOCKER_PACKAGES = {'docker.io': ['dockerd', 'docker-proxy'], 'containerd': ['containerd', 'containerd-shim-runc-v2']}  # of Debian 13


def program_replace(name, target):
    """Engines search their helpers in fixed folders, so the link gets the path of the machine's program."""
    link = pathlib.Path(shutil.which(name) or f'/usr/bin/{name}')
    link.unlink(missing_ok=True)
    link.symlink_to(target)


def programs_find():
    """Installs the programs once, and returns their paths by name."""
    folder = conda_install('podman=5', 'runc>=1.4', 'conmon')
    programs = {name: folder / name for name in ('podman', 'runc', 'conmon')}
    for package, names in DOCKER_PACKAGES.items():
        with installation_folder(package) as home:
            if not (home / 'root').exists():
                package_unpack(home, package, 'trixie')
        programs |= {name: next(home.glob(f'root/usr/*bin/{name}')) for name in names}
    return programs


def engines_upgrade():
    """Applies to engines that start later. For runc, it also applies to running engines."""
    programs = programs_find()
    Agent.engine_config = UNCONFINED_ENGINES
    for name, path in programs.items():
        program_replace(name, path)
    os.makedirs('/usr/lib/podman', exist_ok=True)
    pathlib.Path('/usr/lib/podman/netavark').unlink(missing_ok=True)
    os.symlink(programs['podman'].parents[1] / 'lib/podman/netavark', '/usr/lib/podman/netavark')

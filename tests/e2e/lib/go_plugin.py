# SPDX-License-Identifier: Apache-2.0
"""Builds the task driver of go_driver/, which uses the libraries that drivers for Nomad use. Needs Go and a module proxy."""
import functools
import os
import shutil
import subprocess

from lib import ROOT, Failure, installation_folder


@functools.cache
def driver_build():
    """Builds the driver with the message definitions of the bridge, and returns its path. Other tests can use the program at the same
    time: a new one replaces the file at once."""
    go = shutil.which('go') or shutil.which('go', path='/usr/local/go/bin:/usr/lib/go/bin')
    if not go:
        raise Failure("Go is not installed: install Debian's package golang-go, or another version from 1.19")
    with installation_folder('go_driver') as source:
        shutil.copytree(ROOT / 'tests/e2e/drivers/go_driver', source, dirs_exist_ok=True)
        shutil.copy(ROOT / 'plugins/driver-goplugin/nomad.proto', source / 'driver.proto')
        out = source.with_name('nomad-driver-script')
        subprocess.run([go, 'build', '-o', out.with_suffix('.part'), '.'], cwd=source, check=True,
                       env={**os.environ, 'GOFLAGS': '-mod=readonly', 'CGO_ENABLED': '0'})
        out.with_suffix('.part').rename(out)
    return str(out)

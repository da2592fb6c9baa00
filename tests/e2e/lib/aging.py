# SPDX-License-Identifier: Apache-2.0
"""Changes the Raft index of a snapshot. A cluster that restores the result continues with this index, as if it had run for years."""
import gzip
import hashlib
import io
import json
import struct
import tarfile

AGED_INDEX = 5_000_000_000  # does not fit into 32 bits
MAGIC = b'NMSNAP1\n'  # host/fsm/snapshot/snapshot.c describes the format of the state.
END_RECORD_SIZE = 17


def _crc32c(data):
    crc = 0xffffffff
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82f63b78 * (crc & 1)
    return crc ^ 0xffffffff


def snapshot_set_index(archive, index):
    """Returns a copy of the archive of a snapshot, with another index."""
    with tarfile.open(fileobj=io.BytesIO(archive)) as old:
        meta, state = json.load(old.extractfile('meta.json')), old.extractfile('state.bin').read()
    if state.startswith(MAGIC):  # Nomad reads the index only from meta.json.
        state = MAGIC + struct.pack('<Q', index) + state[len(MAGIC) + 8:]
        state = state[:-4] + struct.pack('<I', _crc32c(state[:-END_RECORD_SIZE]))
    return snapshot_pack(meta | {'Index': index}, state)


def snapshot_pack(meta, state):
    """Returns an archive with correct checksums."""
    files = {'meta.json': json.dumps(meta).encode(), 'state.bin': state}
    files['SHA256SUMS'] = ''.join(f'{hashlib.sha256(data).hexdigest()}  {name}\n' for name, data in files.items()).encode()
    result = io.BytesIO()
    with tarfile.open(fileobj=result, mode='w', format=tarfile.USTAR_FORMAT) as new:
        for name, data in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(data)
            new.addfile(member, io.BytesIO(data))
        size = result.tell() + 2 * tarfile.BLOCKSIZE  # Nomad rejects padding after the two final blocks.
    return gzip.compress(result.getvalue()[:size])

"""scantest.py - looks for a value in every file of data directories and file:// buckets, as a thief would.

It knows no format but zstd's frames and the seal's chunks, so it also searches freed pages, torn tails,
temporary files and kinds of files that are added later.  840_seal.t shows that it finds a value in each kind.

SPDX-License-Identifier: Apache-2.0
"""

import base64
import ctypes
import hmac
import os
import re
from pathlib import Path

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

FRAME, SEAL = b"\x28\xb5\x2f\xfd", b"t4seal1\n"
HEADER, DATA, TAG = 64, 16384, 16  # see plugins/seal/README.md
ZSTD = ctypes.CDLL("libzstd.so.1")
ZSTD.ZSTD_createDStream.restype = ctypes.c_void_p
ZSTD.ZSTD_decompressStream.restype = ctypes.c_ssize_t  # errors are negative


class Window(ctypes.Structure):
    _fields_ = [("start", ctypes.c_void_p), ("size", ctypes.c_size_t), ("at", ctypes.c_size_t)]


def unpack(data, at):
    """The content of the frame at this offset, as far as it is intact."""
    stream, room, parts = ctypes.c_void_p(ZSTD.ZSTD_createDStream()), ctypes.create_string_buffer(1 << 17), []
    source = Window(ctypes.cast(data, ctypes.c_void_p), len(data), at)
    while True:
        target = Window(ctypes.addressof(room), len(room), 0)
        left = ZSTD.ZSTD_decompressStream(stream, ctypes.byref(target), ctypes.byref(source))
        parts.append(ctypes.string_at(room, target.at))
        if left <= 0 or (source.at == source.size and target.at == 0):
            ZSTD.ZSTD_freeDStream(stream)
            return b"".join(parts)


def secrets(key_files):
    words = [word for path in key_files for word in re.findall(r"[^\s,]+", re.sub("#.*", "", Path(path).read_text()))]
    texts = [word.split(":")[-1] for word in words]
    return [bytes.fromhex(text) if len(text) == 64 else base64.b64decode(text) for text in texts]


def unseal(data, known):
    """GCM is a counter mode, so neither the object's name nor a correct tag is needed to read it."""
    for secret in known:
        derived = hmac.digest(secret, data[24:40], "sha512")
        if derived[32:40] == data[40:48]:
            return b"".join(
                Cipher(algorithms.AES(derived[:32]), modes.CTR((number << 32 | 2).to_bytes(16, "big"))).decryptor().update(
                    data[at + HEADER:at + HEADER + DATA]) for number, at in enumerate(range(0, len(data), HEADER + DATA + TAG)))
    return b""


def holds(data, marker, known, depth=3):
    """`depth` is how many layers of seals and frames it removes."""
    if marker in data:
        return True
    if depth == 0:
        return False
    if data.startswith(SEAL):
        return holds(unseal(data, known), marker, known, depth - 1)
    at = data.find(FRAME)
    while at >= 0 and not holds(unpack(data, at), marker, known, depth - 1):
        at = data.find(FRAME, at + 1)
    return at >= 0


def contents(folders, most=-1):
    """Servers may be running, so a file may vanish.  A folder must exist: a typo would look clean."""
    for folder in map(str, folders):
        assert os.path.exists(folder), folder
        paths = [os.path.join(above, name) for above, _, names in os.walk(folder) for name in names]
        for path in filter(os.path.isfile, sorted(paths) or [folder]):
            try:
                with open(path, "rb") as file:
                    yield path, file.read(most)
            except FileNotFoundError:
                pass


def find(marker, *folders, keys=()):
    """The files that hold `marker`: in plain text, packed, or sealed with a key of the key files `keys`.

    Put the marker into a value.  Sorted files and the engine store a key in pieces."""
    known = secrets(keys)
    return [path for path, data in contents(folders) if holds(data, marker, known)]


def sealed_with(*folders):
    """{key ID, or None if they are not sealed: files}.  It leaves out a directory store's own files."""
    found = {}
    for path, data in contents(folders, HEADER):
        if data and not os.path.basename(path).startswith("."):
            found.setdefault(data[8:24].rstrip(b"\0").decode() if data.startswith(SEAL) else None, []).append(path)
    return found

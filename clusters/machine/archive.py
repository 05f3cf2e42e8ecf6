"""Sends Python code over stdin to a container or a machine on which Crosswind is not installed."""

from __future__ import annotations

import io
import struct
import zipfile
from collections.abc import Mapping, Sequence
from importlib.util import MAGIC_NUMBER, cache_from_source, find_spec
from pathlib import Path

from crosswind.clusters.errors import ClusterError

# {package: the files that the shaper needs of it}
SHAPER_SOURCES: Mapping[str, Sequence[str]] = {
    "crosswind": ("_log.py",),
    "crosswind.clusters": ("errors.py", "machine/pipe.py", "netns/ends.py", "netns/shaper/*.py"),
    "pyroute2": ("[!_]*.py", "*/**/*.py"),
}
# Reads a ZIP archive of this size from stdin, and not a byte more, and runs a module in it.
# conda's Python 3.9 has no os.memfd_create, although the C library has it.
RECEIVE = """\
memfd_create = getattr(os, "memfd_create", None) or __import__("ctypes").CDLL(None).memfd_create
archive, left = memfd_create(b"crosswind", 1), {size}  # MFD_CLOEXEC
while left:
    left -= os.write(archive, os.read(0, left)) or sys.exit()
sys.path.insert(0, "/proc/self/fd/%d" % archive)
runpy.run_module("{module}", run_name="__main__")
"""


def archive(
    sources: Mapping[str, Sequence[str]], *, compressed: bool = False, bytecode: bool = False
) -> bytes:
    """Return a ZIP archive of Python packages. Raises ClusterError.

    sources: {package name: glob patterns of the files to include}. A missing __init__.py is added as an empty file
    bytecode: whether to add what Python has cached. The same version then need not compile, and others ignore it
    """
    files = {}
    for package, patterns in sources.items():
        spec = find_spec(package)
        if spec is None or spec.origin is None:
            raise ClusterError(f"network faults need {package}: pip install {package}")
        root = Path(spec.origin).parent
        for pattern in patterns:
            for file in root.glob(pattern):
                name = Path(*package.split("."), file.relative_to(root))
                files[name] = file.read_bytes()
                if bytecode and (compiled := _cached_bytecode(file)):
                    files[name.with_suffix(".pyc")] = compiled

    # Each folder needs an __init__.py. The last parent of a path is left out, because it is the archive's root.
    folders = [parent for name in files for parent in list(name.parents)[:-1]]
    empty_inits = {folder / "__init__.py": b"" for folder in folders}
    compression = zipfile.ZIP_DEFLATED if compressed else zipfile.ZIP_STORED
    data = io.BytesIO()
    with zipfile.ZipFile(data, "w", compression, compresslevel=1) as packed:
        for name, source in (empty_inits | files).items():
            packed.writestr(name.as_posix(), source)
    return data.getvalue()


def _cached_bytecode(source: Path) -> bytes | None:
    """Return a source's .pyc if it is up to date. It is marked as unchecked (PEP 552), since a ZIP changes dates."""
    try:
        cached = Path(cache_from_source(str(source))).read_bytes()
    except OSError:
        return None
    status = source.stat()
    header = MAGIC_NUMBER + struct.pack("<III", 0, int(status.st_mtime) % 2**32, status.st_size)
    if not cached.startswith(header):
        return None
    return MAGIC_NUMBER + struct.pack("<I8x", 1) + cached.removeprefix(header)

"""Sends Python code over stdin to a container or a machine on which Crosswind is not installed."""

from __future__ import annotations

import io
import zipfile
from collections.abc import Mapping, Sequence
from importlib.util import find_spec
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


def archive(sources: Mapping[str, Sequence[str]], *, compressed: bool = False) -> bytes:
    """Return a ZIP archive of Python packages. Raises ClusterError.

    sources: {package name: glob patterns of the files to include}. A missing __init__.py is added as an empty file
    """
    files = {}
    for package, patterns in sources.items():
        spec = find_spec(package)
        if spec is None or spec.origin is None:
            raise ClusterError(f"network faults need {package}: pip install {package}")
        root = Path(spec.origin).parent
        for pattern in patterns:
            for file in root.glob(pattern):
                files[Path(*package.split("."), file.relative_to(root))] = file.read_bytes()

    # Each folder needs an __init__.py. The last parent of a path is left out, because it is the archive's root.
    folders = [parent for name in files for parent in list(name.parents)[:-1]]
    empty_inits = {folder / "__init__.py": b"" for folder in folders}
    compression = zipfile.ZIP_DEFLATED if compressed else zipfile.ZIP_STORED
    data = io.BytesIO()
    with zipfile.ZipFile(data, "w", compression, compresslevel=1) as packed:
        for name, source in (empty_inits | files).items():
            packed.writestr(name.as_posix(), source)
    return data.getvalue()

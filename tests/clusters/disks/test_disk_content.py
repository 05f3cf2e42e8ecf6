"""A file's bytes across a power failure."""

import os
import tempfile

from crosswind.clusters.disks.content import Content


def test_a_preallocated_file_that_is_cut_gets_its_bytes_back_and_its_hole_takes_no_memory():
    content, size_bytes = Content(tempfile.TemporaryFile(buffering=0)), (8 << 20) + 100  # noqa: SIM115
    content.resize(size_bytes)
    content.write(0, b"head" * 3000)
    content.write(2 << 20, b"middle")
    content.sync()
    before = os.pread(content.fd, 2 * size_bytes, 0)
    content.resize(10)
    assert sum(map(len, {id(page): page for page in content.undo.values()}.values())) < 5 << 20
    content.write(4 << 20, b"new")
    content.lose_power(None)
    assert os.pread(content.fd, 2 * size_bytes, 0) == before

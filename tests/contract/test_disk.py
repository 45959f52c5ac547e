"""A node's own memory."""

import errno
import fcntl
import os
import stat
import subprocess
import sys
from contextlib import closing

import pytest

from peerupgrade.adapters.disk import FileDisk
from peerupgrade.adapters.memory import MemoryDisk
from peerupgrade.core.messages.effects import PersistedState
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.errors import ConfigError, DataError

MEMORY = PersistedState(
    "t", ("p", "o"), "t", 3, ClusterRecord("g", 4, 5, acting=parse_version("1.0")), 6
)


@pytest.fixture(params=["file", "memory"])
def disk(request, tmp_path):
    if request.param == "memory":
        yield MemoryDisk()
    else:
        disk = FileDisk(tmp_path / "state" / "a")
        yield disk
        disk.close()


def test_is_empty_at_first(disk):
    assert disk.load() == PersistedState()


def test_has_the_last_saved_state(disk):
    disk.save(PersistedState("first"))
    disk.save(MEMORY)
    assert disk.load() == MEMORY


def test_a_full_disk_keeps_the_old_state():
    disk = MemoryDisk()
    disk.save(MEMORY)
    disk.full = True
    with pytest.raises(OSError, match="No space left"):
        disk.save(PersistedState())
    assert disk.load() == MEMORY


class TestFile:
    def test_survives_the_process(self, tmp_path):
        disk = FileDisk(tmp_path / "a")
        disk.save(MEMORY)
        disk.close()
        again = FileDisk(tmp_path / "a")
        assert again.load() == MEMORY
        again.close()

    def test_only_the_owner_may_read(self, tmp_path):
        directory = tmp_path / "a"
        directory.mkdir(mode=0o755)
        disk = FileDisk(directory)
        disk.save(MEMORY)
        disk.close()
        assert stat.S_IMODE(directory.stat().st_mode) == 0o700
        assert [path.name for path in directory.iterdir()] == ["state"]
        assert stat.S_IMODE((directory / "state").stat().st_mode) == 0o600

    def test_belongs_to_one_process(self, tmp_path):
        disk = FileDisk(tmp_path / "a")
        with pytest.raises(ConfigError, match="in use by another process: stop that process"):
            FileDisk(tmp_path / "a")
        disk.close()
        FileDisk(tmp_path / "a").close()

    def test_a_killed_process_gives_it_back(self, tmp_path):
        program = f"""
import time
from pathlib import Path
from peerupgrade.adapters.disk import FileDisk
disk = FileDisk(Path({str(tmp_path / "a")!r}))
print("ready", flush=True)
time.sleep(60)
"""
        with subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE) as process:
            assert process.stdout.readline() == b"ready\n"
            with pytest.raises(ConfigError):
                FileDisk(tmp_path / "a")
            process.kill()
        FileDisk(tmp_path / "a").close()

    @pytest.mark.parametrize(
        ("damage", "said"),
        [
            (lambda data: data[:-1], "is truncated"),
            (lambda data: data[: len(data) // 2], "is truncated"),
            (
                lambda data: data[:40].replace(b"PEER", b"PEAR") + data[40:],
                "not the persisted state",
            ),
            (lambda data: bytes(len(data)), "the persisted state is damaged"),
            (lambda data: b"", "is truncated"),
        ],
    )
    def test_damage_is_reported_with_the_file_name(self, tmp_path, damage, said):
        disk = FileDisk(tmp_path / "a")
        disk.save(MEMORY)
        path = tmp_path / "a" / "state"
        path.write_bytes(damage(path.read_bytes()))
        with pytest.raises(DataError, match=f"/a/state.*{said}"):
            disk.load()
        disk.close()

    @pytest.mark.parametrize("saves", [2, 3, 4])
    def test_a_save_that_a_crash_cut_off_leaves_the_one_before(self, tmp_path, saves):
        disk, path = FileDisk(tmp_path / "a"), tmp_path / "a" / "state"
        for number in range(saves - 1):
            disk.save(PersistedState(f"t{number}"))
        before = path.read_bytes()
        disk.save(MEMORY)
        after = path.read_bytes()
        changed = [at for at, byte in enumerate(after) if byte != before[at]]
        for end in changed[1::7]:
            path.write_bytes(after[:end] + before[end:])
            assert disk.load() in (PersistedState(f"t{saves - 2}"), MEMORY)
        path.write_bytes(after[: changed[-1]] + b"?" + after[changed[-1] + 1 :])
        assert disk.load() == PersistedState(f"t{saves - 2}")
        disk.close()

    def test_an_unreadable_file_is_no_empty_state(self, tmp_path):
        disk = FileDisk(tmp_path / "a")
        (tmp_path / "a" / "state").mkdir()
        with pytest.raises(DataError, match="cannot be read"):
            disk.load()
        disk.close()

    def test_a_growing_state_has_room(self, tmp_path):
        disk = FileDisk(tmp_path / "a")
        for size in (10, 100, 3_000, 5_000, 20_000, 100, 70_000, 1):
            disk.save(PersistedState("t" * size))
            assert disk.load() == PersistedState("t" * size)
        disk.close()

    def test_a_file_where_the_directory_should_be(self, tmp_path):
        (tmp_path / "a").write_text("")
        with pytest.raises(ConfigError, match="cannot be used"):
            FileDisk(tmp_path / "a")

    @pytest.mark.parametrize("call", ["pwrite", "fsync", "replace"])
    @pytest.mark.parametrize("first", [True, False])
    def test_a_failed_save_keeps_the_old_state(self, tmp_path, monkeypatch, call, first):
        disk = FileDisk(tmp_path / "a")
        disk.save(MEMORY)
        if first:
            disk.close()
            disk = FileDisk(tmp_path / "a")

        number = errno.EIO if call == "replace" else errno.ENOSPC

        def fail(*_):
            raise OSError(number, os.strerror(number))

        with monkeypatch.context() as patch:
            patch.setattr(*((type(tmp_path), call) if call == "replace" else (os, call)), fail)
            if first or call == "pwrite":
                with pytest.raises(OSError, match=f"{os.strerror(number)} .{tmp_path / 'a'}"):
                    disk.save(PersistedState())
                assert disk.load() == MEMORY
        disk.save(PersistedState("after"))
        assert disk.load() == PersistedState("after")
        disk.close()

    @pytest.mark.parametrize("saves", [1, 2, 3])
    def test_without_room_for_a_new_file_the_old_one_goes_on(self, tmp_path, monkeypatch, saves):
        def fail(*_):
            raise OSError(errno.ENOSPC, "No space left on device")

        for process in ("first", "second", "third"):
            disk = FileDisk(tmp_path)
            for number in range(saves):
                disk.save(PersistedState(f"{process} {number}"))
                assert disk.load() == PersistedState(f"{process} {number}")
            disk.close()
            monkeypatch.setattr("peerupgrade.adapters.disk.open_draft", fail)

    def test_a_write_that_ends_in_the_middle_is_a_failure(self, tmp_path, monkeypatch):
        disk, pwrite = FileDisk(tmp_path / "a"), os.pwrite
        disk.save(MEMORY)
        with monkeypatch.context() as patch:
            patch.setattr(os, "pwrite", lambda fd, data, at: pwrite(fd, data[:-1], at))
            with pytest.raises(OSError, match="No space left"):
                disk.save(PersistedState("b"))
        assert disk.load() == MEMORY
        disk.close()

    def test_a_new_file_is_written_then_its_name_then_the_directory(self, tmp_path, monkeypatch):
        disk = FileDisk(tmp_path / "a")
        done = []
        fsync, replace = os.fsync, type(tmp_path).replace

        def kind(fd):
            return "directory" if stat.S_ISDIR(os.fstat(fd).st_mode) else "file"

        monkeypatch.setattr(os, "fsync", lambda fd: (done.append(f"fsync {kind(fd)}"), fsync(fd)))
        monkeypatch.setattr(
            type(tmp_path), "replace", lambda *args: (done.append("rename"), replace(*args))
        )
        disk.save(MEMORY)
        assert done == ["fsync file", "rename", "fsync directory"]
        disk.close()

    def test_every_second_save_is_a_single_synced_write(self, tmp_path, monkeypatch):
        disk = FileDisk(tmp_path / "a")
        disk.save(MEMORY)
        done, pwrite = [], os.pwrite

        def write(fd, data, at):
            done.append(bool(fcntl.fcntl(fd, fcntl.F_GETFL) & os.O_DSYNC))
            return pwrite(fd, data, at)

        monkeypatch.setattr(os, "pwrite", write)
        monkeypatch.setattr(os, "fsync", lambda _fd: done.append("fsync"))
        disk.save(PersistedState("b"))
        disk.save(PersistedState("c"))
        assert done == [True, True]
        assert disk.load() == PersistedState("c")
        disk.close()

    def test_a_file_that_goes_on_is_as_durable_as_a_new_one(self, tmp_path, monkeypatch):
        with closing(FileDisk(tmp_path)) as disk:
            disk.save(MEMORY)
        done = []

        def fail(*_):
            raise OSError(errno.ENOSPC, "No space left on device")

        def write(fd, data, _at):
            done.append(fcntl.fcntl(fd, fcntl.F_GETFL) & os.O_DSYNC)
            return len(data)

        monkeypatch.setattr("peerupgrade.adapters.disk.open_draft", fail)
        monkeypatch.setattr(os, "pwrite", write)
        monkeypatch.setattr(os, "fsync", done.append)
        with closing(FileDisk(tmp_path)) as disk:
            disk.save(MEMORY)
            assert done == [disk.fileno(), os.O_DSYNC]

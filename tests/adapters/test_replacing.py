"""Replacing a file keeps its owner, follows no link, and survives a crash."""

import os
from contextlib import closing

import pytest

from peerupgrade.adapters.disk import FileDisk
from peerupgrade.adapters.replacing import replace_text
from peerupgrade.core.messages.effects import PersistedState


def save(directory):
    with closing(FileDisk(directory)) as disk:
        disk.save(PersistedState())


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file away")
def test_the_state_keeps_its_owner_and_root_is_warned_about_new_files(tmp_path, caplog):
    save(tmp_path)
    assert not caplog.text
    for path in (tmp_path, tmp_path / "state"):
        os.chown(path, 10001, 10002)
    save(tmp_path)
    status = (tmp_path / "state").stat()
    assert (status.st_uid, status.st_gid) == (10001, 10002)
    assert f"chown -R 10001:10002 {tmp_path}" in caplog.text


def test_a_link_in_the_place_of_the_draft_is_not_followed(tmp_path):
    (tmp_path / "other").write_text("untouched")
    (tmp_path / "state.new").symlink_to("other")
    save(tmp_path)
    assert (tmp_path / "other").read_bytes() == b"untouched"


def test_a_durable_text_is_on_the_disk_before_it_replaces_the_old_one(tmp_path, monkeypatch):
    path, seen = tmp_path / "file", []
    path.write_text("old")
    monkeypatch.setattr(
        os, "fsync", lambda fd: seen.append((os.fstat(fd).st_size, path.read_text()))
    )
    replace_text(path, "newer", durable=True)
    assert (seen, path.read_text()) == ([(5, "old")], "newer")

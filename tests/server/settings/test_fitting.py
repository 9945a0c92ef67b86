"""Defaults that follow the machine: the memory budget and its shares, and regions that grow."""

import os
from pathlib import Path
from typing import Any

import pytest

from flaredb.engine.ballast import FileSystem
from flaredb.model.errors import ConfigError
from flaredb.model.limits import GIB, MIB
from flaredb.server.settings import fitting
from flaredb.server.settings.fitting import load_fitted_settings
from flaredb.server.settings.memory import budget_of_each, default_budget_bytes


@pytest.fixture(autouse=True)
def machine_of_16_gib(monkeypatch: pytest.MonkeyPatch) -> None:
    real, facts = os.sysconf, {"SC_PHYS_PAGES": 4 * MIB, "SC_PAGE_SIZE": 4096}
    monkeypatch.setattr(os, "sysconf", lambda name: facts.get(name) or real(name))


@pytest.mark.parametrize(
    ("groups", "files", "budget"),
    [
        (None, {}, 4 * GIB),
        ("0::/", {"memory.max": "max"}, 4 * GIB),
        ("0::/", {"memory.max": 2 * GIB}, GIB),
        ("0::/a/b", {"a/b/memory.max": "max", "a/memory.max": GIB}, GIB // 2),
        ("0::/a", {"a/memory.max": 4 * GIB, "a/memory.high": 2 * GIB}, GIB),
        ("4:memory:/a\n0::/", {"memory/a/memory.limit_in_bytes": 2**63 - 4096}, 4 * GIB),
        ("4:memory:/a\n3:cpu:/b", {"memory/a/memory.limit_in_bytes": 3 * GIB}, 3 * GIB // 2),
        ("4:memory:/docker/hidden", {"memory/memory.limit_in_bytes": 2 * GIB}, GIB),
        ("0::/", {"memory.max": 300 * MIB}, 256 * MIB),
    ],
)
def test_the_budget_follows_machine_and_cgroup(
    tmp_path: Path, groups: str | None, files: dict[str, Any], budget: int
) -> None:
    texts = {f"sys/fs/cgroup/{name}": text for name, text in files.items()}
    for name, text in (texts | ({"proc/self/cgroup": groups} if groups else {})).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")
    assert default_budget_bytes(tmp_path) == budget


@pytest.mark.parametrize("budget", [GIB, 4 * GIB, 64 * GIB])
def test_the_shares_fit_the_budget(budget: int) -> None:
    settings = load_fitted_settings(None, {"memory-usage-limit": budget})
    core, rocks = settings.core, settings.rocksdb
    engine_bytes = rocks.block_cache_size_bytes + 3 * rocks.write_buffer_size_bytes
    queues_bytes = core.log_caches_bytes_max + core.answers_bytes_max + 2 * core.raftstore.max_waiting_writes_size_bytes
    assert rocks.block_cache_size_bytes > budget // 4
    assert budget // 12 < engine_bytes + queues_bytes < budget - 64 * MIB


def test_what_is_set_stays(tmp_path: Path) -> None:
    path = tmp_path / "store.toml"
    path.write_text('[rocksdb]\nblock-cache-size = "2GiB"\n[raftstore]\nmax-waiting-writes-size = "256MiB"\n')
    settings = load_fitted_settings(path, {"memory-usage-limit": "256MiB", "profile": "tikv"})
    assert settings.rocksdb.block_cache_size_bytes == 2 * GIB
    assert settings.raftstore.max_waiting_writes_size_bytes == 256 * MIB
    assert settings.server.max_answers_size_bytes == GIB
    assert settings.rocksdb.write_buffer_size_bytes == 16 * MIB


@pytest.mark.parametrize(
    ("flags", "ulimit", "files"),
    [
        ({"memory-usage-limit": "8GiB"}, 524_288, 32_768),
        ({"memory-usage-limit": "8GiB"}, 20_000, 5_000),
        ({"memory-usage-limit": "8GiB"}, 1_024, 512),
        ({"memory-usage-limit": "256MiB"}, 524_288, 1_024),
        ({"memory-usage-limit": "8GiB", "rocksdb": {"max-open-files": 512}}, 524_288, 512),
    ],
)
def test_a_large_store_keeps_its_tables_open(monkeypatch, flags, ulimit, files) -> None:
    monkeypatch.setattr("resource.getrlimit", lambda _: (1_024, ulimit))
    assert load_fitted_settings(None, flags).rocksdb.max_open_files == files


def test_stores_of_a_machine_share_the_budget() -> None:
    assert budget_of_each(3 * GIB, 4) == 768 * MIB
    assert budget_of_each(0, 2) == max(default_budget_bytes() // 2 // MIB * MIB, 256 * MIB)
    with pytest.raises(ConfigError, match="memory-usage-limit = 1GiB must be at least 2GiB"):
        budget_of_each(GIB, 8)
    with pytest.raises(ConfigError, match="at least 256MiB"):
        load_fitted_settings(None, {"memory-usage-limit": "100MiB"})


@pytest.mark.parametrize(
    ("name", "flags"),
    [
        ("memory-usage-limit", {"memory-usage-limit": "99999PiB"}),
        ("rocksdb.block-cache-size", {"rocksdb": {"block-cache-size": "99999PiB"}}),
        ("rocksdb.write-buffer-size", {"rocksdb": {"write-buffer-size": 2**64}}),
        ("rocksdb.max-background-jobs", {"rocksdb": {"max-background-jobs": 2**31}}),
    ],
)
def test_a_number_too_large_for_the_engine_is_refused_by_name(name, flags) -> None:
    with pytest.raises(ConfigError, match=f"^{name} = .* is not allowed"):
        load_fitted_settings(None, flags)


@pytest.mark.parametrize(
    ("given", "sizes_mib"),
    [
        ({}, [1024, 2048, 2048, 2048, 2048]),
        ({"region-max-size": "48MiB"}, [32] * 5),
        ({"region-max-size": "6GiB"}, [4096] * 5),
        ({"region-max-size": "48MiB", "region-split-size-limit": "256MiB"}, [32, 64, 128, 256, 256]),
        ({"region-split-size": "32MiB"}, [32] * 5),
        ({"region-max-keys": 500_000}, [1024] * 5),
        ({"region-split-size": 0}, [0] * 5),
        ({"region-split-size-limit": "100MiB"}, [100] * 5),
        ({"region-split-size": "8MiB", "region-split-size-limit": "1GiB"}, [8, 16, 32, 64, 1024]),
    ],
)
def test_regions_grow_unless_their_size_is_set(monkeypatch, given: dict[str, Any], sizes_mib: list[int]) -> None:
    limits = sizes_on_disk(monkeypatch, 1024 * GIB, given)
    grown = [limits.grown(regions) for regions in (3, 4, 8, 12, 100_000)]
    assert [each.region_split_size_bytes // MIB for each in grown] == sizes_mib
    assert [each.max_size_bytes for each in grown] == [size * MIB * 3 // 2 for size in sizes_mib]


def sizes_on_disk(monkeypatch, capacity_bytes, given):
    monkeypatch.setattr(fitting, "file_system", lambda _path: FileSystem(capacity_bytes, 0, 0))
    return load_fitted_settings(None, {"coprocessor": given}).coprocessor


@pytest.mark.parametrize(
    ("disk_mib", "given", "first_mib", "last_mib"),
    [
        (100, {}, 32, 32),
        (8_192, {}, 256, 256),
        (49_152, {}, 1_024, 1_536),
        (0, {}, 1_024, 2_048),
        (8_192, {"region-split-keys": 1_000}, 256, 256),
        (8_192, {"region-split-size-limit": "4GiB"}, 256, 4_096),
        (100, {"region-split-size": "1GiB"}, 1_024, 1_024),
        (100, {"region-max-size": "96MiB"}, 64, 64),
        (8_192, {"region-max-size": 0}, 256, 256),
    ],
)
def test_a_small_disk_has_small_regions_unless_their_size_is_set(monkeypatch, disk_mib, given, first_mib, last_mib):
    limits = sizes_on_disk(monkeypatch, disk_mib * MIB, given)
    assert [limits.grown(count).region_split_size_bytes // MIB for count in (1, 1_000)] == [first_mib, last_mib]


def test_a_limit_of_keys_that_is_set_alone_holds(monkeypatch):
    limits = sizes_on_disk(monkeypatch, 1024 * GIB, {"region-max-keys": 600_000}).grown(1_000)
    assert (limits.split_keys, limits.max_keys) == (400_000, 600_000)


@pytest.mark.parametrize(
    ("budget", "given", "size_mib"),
    [("256MiB", {}, 64), ("8GiB", {}, 256), ("8GiB", {"max-answer-size": "1MiB"}, 1)],
)
def test_much_memory_allows_larger_answers(budget, given, size_mib):
    settings = load_fitted_settings(None, {"memory-usage-limit": budget, "server": given})
    assert settings.server.max_answer_size_bytes == size_mib * MIB

"""What a store measures of its thread and of its machine, from files like the kernel's."""

import os

import pytest

from flaredb.server.store.cpu_meter import CpuMeter, cores_quota

TICKS = os.sysconf("SC_CLK_TCK")


class Machine:
    def __init__(self, root, monkeypatch, allowed=(0, 1, 2, 3), files=None):
        monkeypatch.setattr(os, "sched_getaffinity", lambda _pid: set(allowed), raising=False)
        self.root = root
        self.now_s = self.thread_s = self.polled_s = 0.0
        self.write({"proc/stat": stat(0, 0, 0, 0), **(files or {})})
        self.meter = CpuMeter(lambda: self.polled_s, root, lambda: self.now_s, lambda: self.thread_s)

    def write(self, files):
        for name, text in files.items():
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            (self.root / name).write_text(text)

    def after_10_s(self, thread_s, idle_s, files=None):
        self.now_s += 10
        self.thread_s += thread_s
        self.write({"proc/stat": stat(*idle_s), **(files or {})})
        return self.meter.read()


def stat(*idle_s):
    cores = "".join(f"cpu{core} 5 5 5 {seconds * TICKS} 0 5 5 5 0 0\n" for core, seconds in enumerate(idle_s))
    return f"cpu  1 2 3 4 5 6 7 8 0 0\n{cores}intr 1 2 3\n"


def test_a_full_core_is_told_from_a_full_machine_and_from_polling(tmp_path, monkeypatch):
    machine = Machine(tmp_path, monkeypatch)
    cpu = machine.after_10_s(9, (1, 10, 10, 9))
    assert (cpu.load, cpu.idle_cores, cpu.used_cores, cpu.is_saturated) == (0.9, 3, 1, True)
    machine.polled_s += 5
    assert not machine.after_10_s(9, (2, 20, 20, 18)).is_saturated
    cpu = machine.after_10_s(5, (2, 20, 20, 18))
    assert (cpu.load, cpu.idle_cores, cpu.is_saturated) == (0.5, 0, True)
    assert not machine.after_10_s(1, (2, 20, 20, 18)).is_saturated


def test_only_the_cores_that_the_process_may_use_count(tmp_path, monkeypatch):
    found = [Machine(tmp_path, monkeypatch, cores).after_10_s(1, (0, 5, 10, 10)) for cores in ((0, 1), (0, 1), (2,))]
    assert [cpu.idle_cores for cpu in found] == [0.5, 0.5, 1]
    assert found[0].cores_id == found[1].cores_id != found[2].cores_id


@pytest.mark.parametrize(
    ("group", "quota", "used"),
    [
        ("0::/pod/store", {"pod/cpu.max": "50000 100000\n"}, lambda s: {"pod/cpu.stat": f"usage_usec {s * 10**6}\n"}),
        (
            "4:cpu,cpuacct:/docker/abc",
            {"cpu/cpu.cfs_quota_us": "50000\n", "cpu/cpu.cfs_period_us": "100000\n", "cpu/cpu.stat": ""},
            lambda s: {"cpu/cpuacct.usage": f"{s * 10**9}\n"},
        ),
        (
            "2:cpuacct:/store\n1:cpu:/store",
            {"cpu/store/cpu.cfs_quota_us": "50000\n", "cpu/store/cpu.cfs_period_us": "100000\n"},
            lambda s: {"cpuacct/store/cpuacct.usage": f"{s * 10**9}\n"},
        ),
    ],
)
def test_a_containers_quota_is_its_machine(tmp_path, monkeypatch, group, quota, used):
    def mounted(files):
        return {f"sys/fs/cgroup/{name}": text for name, text in files.items()}

    machine = Machine(tmp_path, monkeypatch, files={"proc/self/cgroup": group, **mounted(quota | used(0))})
    cpu = machine.after_10_s(4.5, (5, 10, 10, 10), mounted(used(5)))
    assert (cpu.idle_cores, cpu.used_cores, cpu.is_saturated) == (0, 0.5, True)
    assert (cores_quota(tmp_path), cores_quota(tmp_path / "nothing")) == (0.5, 4)


@pytest.mark.parametrize("text", ["", "cpu0 x\n", "cpu0 a b c d e f\n"])
def test_without_the_kernels_files_the_load_average_counts(tmp_path, monkeypatch, text):
    monkeypatch.setattr(os, "getloadavg", lambda: (1.5, 0, 0))
    monkeypatch.setattr(os, "cpu_count", lambda: 8)
    cpu = Machine(tmp_path, monkeypatch).after_10_s(1, (), {"proc/stat": text})
    assert (cpu.idle_cores, cpu.used_cores) == (6.5, 1.5)

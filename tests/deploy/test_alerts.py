"""Each alert fires for its fault, and for nothing else. Prometheus's own tool evaluates the rules."""

import json
import shutil
import subprocess

import pytest

from tests.deploy.test_monitoring import MONITORING, SELECTOR, alerts
from tests.patience import HANG_S

needs_promtool = pytest.mark.skipif(shutil.which("promtool") is None, reason="promtool is not installed")

MINUTES = 45
DAY_S = 86_400
ROLE = 'service_member_role{service="PD"}'
AVAILABLE = 'tikv_store_size_bytes{type="available"}'
FAST_SYNCS = 'tikv_raftstore_append_log_duration_seconds_bucket{le="0.01"}'
LOOP, POLL = 'tikv_thread_cpu_seconds_total{name="main"}', "flaredb_idle_poll_seconds_total"
CPU, QUOTA = "process_cpu_seconds_total", "tikv_server_cpu_cores_quota"
LOSS, WINDOW = 'flaredb_backup_loss_seconds{data="database"}', "flaredb_backup_window_seconds"
BACKED_UP = "flaredb_backup_timestamp_seconds"

# A value is a constant, or "start+growth in a minute". Each of these series is 0 in a healthy cluster.
OF_STORES = {
    "Unavailable": ("tikv_raftstore_leader_missing", 1),
    "ReplicaDamaged": ('flaredb_replica_checks_total{result="rebuilt"}', "0+1"),
    "StoresDisagree": ("flaredb_raft_messages_refused_total", "0+1"),
    "DiskFull": ("flaredb_disk_full", 1),
    "DiskStalled": ("flaredb_disk_stalled", 1),
    "RegionsStuck": ("flaredb_stuck_replicas", 1),
    "Refusing": ('flaredb_busy_total{full="writes"}', "0+1"),
    "Overloaded": ("flaredb_overload_refusals_total", "0+1"),
    "Restarting": ("process_start_time_seconds", "0+60"),
    "ClocksDiffer": ("flaredb_leases_suspended", 1),
}
OF_PD = {
    "Unhealthy": ("flaredb_cluster_health", 1),
    "StoreLost": ('pd_cluster_status{type="store_disconnected_count"}', 1),
    "StoreDown": ('pd_cluster_status{type="store_down_count"}', 1),
    "ReplicasMissing": ('pd_regions_status{type="miss-peer-region-count"}', 1),
    "ReplicasDown": ('pd_regions_status{type="down-peer-region-count"}', 1),
    "StoreCannotMakeRoom": ('flaredb_low_space_stores{state="blocked"}', 1),
    "PdDiskFull": ("flaredb_pd_disk_full", 1),
    "MoveStalled": ("flaredb_stalled_moves", 1),
    "ReplicaStranded": ("flaredb_stranded_replicas", 1),
    "ClockWrong": ("flaredb_wrong_clocks", 1),
    "ContinuousBackupLocked": ('flaredb_late_holds{work="backup",cause="lock"}', 1),
    "GarbageCollectionLate": ('flaredb_late_holds{work="gc",cause="lock"}', 1),
    "BackupFails": ("flaredb_backup_failed", 1),
}
STORE = {name: 0 for name, _ in OF_STORES.values()} | {
    "up": 1,
    AVAILABLE: 500,
    'tikv_store_size_bytes{type="capacity"}': 1_000,
    "flaredb_disk_reserve_bytes": 50,
    'flaredb_replica_checks_total{result="equal"}': "0+1",
    "flaredb_certificate_expires_seconds": 90 * DAY_S,
    **{FAST_SYNCS.replace("0.01", bound): "0+100" for bound in ("0.01", "1", "+Inf")},
    LOOP: "0+20",
    POLL: 0,
    CPU: "0+29",
    QUOTA: 4,
}
LEADER = {name: 0 for name, _ in OF_PD.values()} | {"up": 1, ROLE: 1, LOSS: 3, WINDOW: DAY_S, BACKED_UP: 1}
LEADER |= {'flaredb_damaged_stores{state="damaged"}': 0, "flaredb_damage_timestamp_seconds": 0}
STORES, PDS = ("tikv1", "tikv2", "tikv3"), ("pd1", "pd2", "pd3")
HEALTHY = dict.fromkeys(STORES, STORE) | {"pd1": LEADER, "pd2": {"up": 1, ROLE: 0}, "pd3": {"up": 1, ROLE: 0}}


def changed(instance, series):
    return HEALTHY | {instance: HEALTHY[instance] | series}


def silent(*instances, up=0):
    """After a minute, these targets' series go stale."""
    stale = {at: {name: f"{value}x1 stale" for name, value in HEALTHY[at].items()} for at in instances}
    return HEALTHY | {at: series | {"up": f"1x1 {up}x{MINUTES}"} for at, series in stale.items()}


def on_machines(*faults):
    """Machine a has six stores, the first of which have these faults. Machines b and c have two each."""
    stores = {f"{name}/tikv{at}": STORE for name, size in zip("abc", (6, 2, 2), strict=True) for at in range(size)}
    return {at: HEALTHY[at] for at in PDS} | stores | {f"a/tikv{at}": STORE | fault for at, fault in enumerate(faults)}


SHARED = {AVAILABLE: 60, FAST_SYNCS: "0+90", "flaredb_disk_stalled": 1, "flaredb_certificate_expires_seconds": DAY_S}
ONCE = {
    "the largest machine is down": (on_machines(*[{"up": 0}] * 6), "MachineDown"),
    "one store of a machine is down": (on_machines({"up": 0}), "ProcessDown"),
    "what stores share": (on_machines(*[SHARED] * 6), "DiskLow DiskFull DiskSlow DiskStalled CertificateEnds"),
    "one disk of a machine": (on_machines({AVAILABLE: 150}), "DiskLow"),
}
CASES = {
    **ONCE,
    "healthy": (HEALTHY, ""),
    **{name: (changed("tikv1", dict([fault])), name) for name, fault in OF_STORES.items()},
    **{name: (changed("pd1", dict([fault])), name) for name, fault in OF_PD.items()},
    "a damaged store": (changed("pd1", {'flaredb_damaged_stores{state="damaged"}': 1}), "ReplicaDamaged"),
    "damage has just healed": (changed("pd1", {"flaredb_damage_timestamp_seconds": 60}), "ReplicaDamaged"),
    "a disk below a fifth": (changed("tikv1", {AVAILABLE: 150}), "DiskLow"),
    "a disk near its reserve": (changed("tikv1", {"flaredb_disk_reserve_bytes": 400}), "DiskLow"),
    "a disk below a tenth": (changed("tikv1", {AVAILABLE: 90}), "DiskLow DiskFull"),
    "slow syncs": (changed("tikv1", {FAST_SYNCS: "0+90"}), "DiskSlow"),
    "a full core": (changed("tikv1", {LOOP: "0+58", CPU: "0+70"}), "StoreSaturated"),
    "a full core without a known quota": (changed("tikv1", {LOOP: "0+58", QUOTA: "_"}), "StoreSaturated"),
    "a full quota": (changed("tikv1", {QUOTA: 0.5}), "StoreSaturated"),
    "idle polling fills the core": (changed("tikv1", {LOOP: "0+59", CPU: "0+60", POLL: "0+30"}), ""),
    "idle polling fills the quota": (changed("tikv1", {QUOTA: 0.5, POLL: "0+10"}), ""),
    "a certificate": (changed("tikv1", {"flaredb_certificate_expires_seconds": 20 * DAY_S}), "CertificateEnds"),
    "no leader": (changed("pd1", {ROLE: 0, "flaredb_cluster_health": "_"}), "NoPdLeader Unhealthy"),
    "a scrape that does not ask for the verdict": (changed("pd1", {"flaredb_cluster_health": "_"}), "Unhealthy"),
    "changing leaders": (changed("pd2", {ROLE: " ".join(["0x1 1x1"] * 12)}), "PdLeaderMoves"),
    "no backup": (changed("pd1", {LOSS: 7_200, WINDOW: 0, BACKED_UP: 0}), "NoBackup"),
    "only full backups": (changed("pd1", {LOSS: 7_200, WINDOW: 0}), ""),
    "a late log": (changed("pd1", {LOSS: 100}), "ContinuousBackupBehind"),
    "a machine is down": (silent("tikv3", "pd3"), "ProcessDown"),
    "most stores are down": (silent("tikv1", "tikv2"), "ProcessDown StoresUnreachable"),
    "all stores are down": (silent(*STORES), "ProcessDown StoresUnreachable"),
    "all of PD is down": (silent(*PDS), "ProcessDown NoPdLeader Unhealthy"),
    "everything is down": (silent(*PDS, *STORES), "ProcessDown NoPdLeader StoresUnreachable Unhealthy"),
    "another program at a store's address": (silent("tikv1", up=1), "MetricsMissing"),
    "another program at PD's address": (silent("pd2", up=1), "MetricsMissing"),
    "no series at all": ({}, "NoPdLeader StoresUnreachable Unhealthy"),
}
AFTER_DAYS = {
    "an old backup": (HEALTHY, "BackupOld"),
    "regular backups": (changed("pd1", {BACKED_UP: "1+7200"}), ""),
}
"""In these a step takes two hours, because the tool's clock starts at 0."""


def test_every_rule_has_a_case_and_its_series():
    fired = {f"FlareDB{name}" for _, names in (CASES | AFTER_DAYS).values() for name in names.split()}
    assert fired == set(alerts())
    used = {match[1] for expression in alerts().values() for match in SELECTOR.finditer(expression)}
    assert used <= {name.partition("{")[0] for name in STORE | LEADER}


def series_of(instance, name, value):
    metric, _, labels = name.rstrip("}").partition("{")
    values = value if " " in str(value) else f"{value}x{MINUTES}"
    machine, _, job = instance[:-1].rpartition("/")
    labels = f'machine="{machine}",{labels}' if machine else labels
    return {"series": f'{metric}{{job="{job}",instance="{instance}",{labels}}}', "values": values}


@needs_promtool
@pytest.mark.thorough
@pytest.mark.parametrize("case", CASES | AFTER_DAYS)
def test_exactly_these_alerts_fire(tmp_path, case):
    cluster, names = (CASES | AFTER_DAYS)[case]
    step = 120 if case in AFTER_DAYS else 1
    how = "count" if case in ONCE else "group"
    expected = {
        how + ' by (alertname) (ALERTS{alertstate="firing"})': [f'alertname="FlareDB{n}"' for n in names.split()]
    }
    if {"NoPdLeader", "StoresUnreachable"} & {*names.split()}:
        expected['group(ALERTS{alertstate="firing",severity="critical"})'] = [""]
    checks = [
        {
            "expr": expression,
            "eval_time": f"{step * MINUTES}m",
            "exp_samples": [{"labels": f"{{{labels}}}", "value": 1} for labels in samples],
        }
        for expression, samples in expected.items()
    ]
    series = [series_of(instance, *each) for instance, its in cluster.items() for each in its.items()]
    test = {"interval": f"{step}m", "input_series": series, "promql_expr_test": checks}
    whole = {"rule_files": [str(MONITORING / "alerts.yml")], "evaluation_interval": f"{step}m", "tests": [test]}
    (tmp_path / "test.yml").write_text(json.dumps(whole), encoding="utf-8")
    command = ["promtool", "test", "rules", tmp_path / "test.yml"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=HANG_S, check=False)
    assert done.returncode == 0, done.stdout + done.stderr

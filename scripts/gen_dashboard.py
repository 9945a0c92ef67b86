"""Makes deploy/monitoring/dashboard.json, a dashboard for Grafana. With --check it only says whether the file is right.

Metrics of stores have the label job="tikv", those of PD job="pd", as in deploy/monitoring/prometheus.yml.
"""

import json
import sys
from pathlib import Path
from typing import Any

TARGET = Path(__file__).resolve().parents[1] / "deploy" / "monitoring" / "dashboard.json"
HEIGHT, WIDTH, COLUMNS = 7, 6, 24
SOURCE = {"type": "prometheus", "uid": "${source}"}


def rate(metric: str, by: str = "") -> str:
    """Increase per second, added up by these labels."""
    return f"sum by ({by}) (rate({metric}[$__rate_interval]))"


def slowest(histogram: str, by: str) -> str:
    """The time within which 99 % are done."""
    return f"histogram_quantile(0.99, {rate(histogram + '_bucket', f'le, {by}')})"


def by_machine(how: str, expression: str) -> dict[str, str]:
    """A line for each value of the label that the variable "by" names. A target without that label has its own."""
    named = f'label_replace({expression}, "line", "$1", "instance", "(.*)")'
    return {"{{line}}": f'{how} by (line) (label_replace({named}, "line", "$1", "$by", "(.+)"))'}


Panel = tuple[str, str, str, dict[str, str]]
"""title, unit, what it means, and expressions by legend."""

ROWS: dict[str, list[Panel]] = {
    "Cluster": [
        ("Stores", "short", "By state.", {"{{type}}": 'pd_cluster_status{type=~"store_.*_count"} > 0'}),
        (
            "Regions",
            "short",
            "All regions, and those that have reported a leader.",
            {"{{type}}": 'pd_cluster_status{type=~"region_count|leader_count"}'},
        ),
        (
            "Regions to repair",
            "short",
            "Replicas that are missing, down, or behind. PD repairs them by itself if there are enough stores.",
            {"{{type}}": "pd_regions_status"},
        ),
        (
            "PD's leader",
            "short",
            "1 if this member is the leader.",
            {"{{instance}}": 'service_member_role{service="PD"}'},
        ),
        (
            "Moves",
            "short",
            "Operators of PD: repairs, balance, and manual changes.",
            {"{{type}} {{event}}": "sum by (type, event) (increase(pd_schedule_operators_count[$__rate_interval]))"},
        ),
        (
            "Leaders",
            "short",
            "Regions that are led there.",
            by_machine("sum", 'tikv_raftstore_region_count{type="leader"}'),
        ),
        ("Replicas", "short", "", by_machine("sum", 'tikv_raftstore_region_count{type="region"}')),
        (
            "Replicas without a leader",
            "short",
            "Their keys cannot be read or written.",
            by_machine("sum", "tikv_raftstore_leader_missing"),
        ),
    ],
    "Requests": [
        ("Requests", "reqps", "By type.", {"{{type}}": rate("tikv_grpc_msg_duration_seconds_count", "type")}),
        (
            "99 % are answered within",
            "s",
            "Time in the store, without the network.",
            {"{{type}}": slowest("tikv_grpc_msg_duration_seconds", "type")},
        ),
        (
            "Refused",
            "reqps",
            "By the queue that is full. Clients retry later, but calls that an overload has kept out have failed.",
            {
                "{{full}} {{machine}}{{instance}}": rate("flaredb_busy_total", "full, $by"),
                "overload {{machine}}{{instance}}": rate("flaredb_overload_refusals_total", "$by"),
            },
        ),
        (
            "Keys",
            "ops",
            "Read and written, in all regions.",
            {"{{direction}}": rate("flaredb_region_keys_total", "direction")},
        ),
    ],
    "Machines": [
        (
            "CPU of the thread that serves",
            "percentunit",
            "Of a machine's busiest store. At 100 % it is at its limit: move leaders away, or run more stores.",
            by_machine("max", rate('tikv_thread_cpu_seconds_total{name="main"}', "machine, instance")),
        ),
        ("Memory", "bytes", "", by_machine("sum", 'process_resident_memory_bytes{job=~"pd|tikv"}')),
        (
            "Free disk space",
            "percentunit",
            "Of a machine's fullest disk. RocksDB needs room to compact; a store takes no new data below its reserve.",
            by_machine(
                "min",
                'tikv_store_size_bytes{type="available"} / ignoring (type) tikv_store_size_bytes{type="capacity"}',
            ),
        ),
        ("Data", "bytes", "On disk, with the log.", by_machine("sum", 'tikv_store_size_bytes{type="used"}')),
    ],
    "Disks and replication": [
        (
            "99 % of syncs take",
            "s",
            "Of a machine's slowest store. Writes wait for them.",
            by_machine("max", slowest("tikv_raftstore_append_log_duration_seconds", "machine, instance")),
        ),
        (
            "99 % of steps take",
            "s",
            "Of a machine's slowest store. All its requests wait meanwhile.",
            by_machine("max", slowest("tikv_raftstore_raft_process_duration_secs", "machine, instance")),
        ),
        (
            "Waiting to be compacted",
            "bytes",
            "Beyond storage.flow-control the store refuses writes.",
            by_machine("max", 'flaredb_engine_stats{type="pending_compaction_bytes"}'),
        ),
        (
            "Between stores",
            "Bps",
            "Raft messages and snapshots.",
            {
                "{{direction}}": rate("flaredb_peer_link_bytes_total", "direction"),
                "snapshots {{type}}": rate("tikv_snapshot_limit_transport_bytes_total", "type"),
            },
        ),
        (
            "Snapshots",
            "short",
            "Being sent, received and applied now.",
            {"{{type}}": "sum by (type) (tikv_raftstore_snapshot_traffic_total)"},
        ),
        (
            "Leases suspended",
            "short",
            "1: clocks differ too much, so each read asks a majority.",
            by_machine("max", "flaredb_leases_suspended"),
        ),
        (
            "A disaster would lose",
            "s",
            "Seconds of writes that no backup contains.",
            {"{{data}}": "max by (data) (flaredb_backup_loss_seconds)"},
        ),
    ],
}


def panel(number: int, place: tuple[int, int], content: Panel) -> dict[str, Any]:
    """A graph at column and line ``place``."""
    title, unit, meaning, lines = content
    return {
        "id": number,
        "type": "timeseries",
        "title": title,
        "description": meaning,
        "datasource": SOURCE,
        "gridPos": {"x": place[0], "y": place[1], "w": WIDTH, "h": HEIGHT},
        "fieldConfig": {"defaults": {"unit": unit, "min": 0, "custom": {"fillOpacity": 8}}, "overrides": []},
        "options": {"legend": {"displayMode": "list", "placement": "bottom"}, "tooltip": {"mode": "multi"}},
        "targets": [
            {"refId": chr(ord("A") + index), "datasource": SOURCE, "expr": expression, "legendFormat": legend}
            for index, (legend, expression) in enumerate(lines.items())
        ],
    }


def dashboard() -> dict[str, Any]:
    """The whole dashboard, as Grafana imports it."""
    panels: list[dict[str, Any]] = []
    y = 0
    for name, row in ROWS.items():
        panels.append(
            {"id": len(panels) + 1, "type": "row", "title": name, "gridPos": {"x": 0, "y": y, "w": COLUMNS, "h": 1}}
        )
        y += 1
        for index, content in enumerate(row):
            line, column = divmod(index, COLUMNS // WIDTH)
            panels.append(panel(len(panels) + 1, (column * WIDTH, y + line * HEIGHT), content))
        y += HEIGHT * -(-len(row) // (COLUMNS // WIDTH))
    source = {"name": "source", "label": "Source", "type": "datasource", "query": "prometheus"}
    options = [{"text": label, "value": label, "selected": label == "machine"} for label in ("machine", "instance")]
    by = {"name": "by", "label": "A line for each", "type": "custom", "query": "machine,instance"}
    return {
        "uid": "flaredb",
        "title": "FlareDB",
        "schemaVersion": 37,
        "refresh": "30s",
        "time": {"from": "now-1h", "to": "now"},
        "templating": {"list": [source, {**by, "current": options[0], "options": options}]},
        "panels": panels,
    }


def main() -> int:
    """Write the file, or with --check compare it."""
    text = json.dumps(dashboard(), indent=1) + "\n"
    if "--check" in sys.argv[1:]:
        if TARGET.read_text(encoding="utf-8") == text:
            return 0
        print(f"{TARGET.name} is not what scripts/gen_dashboard.py makes: run `make docs`")
        return 1
    TARGET.write_text(text, encoding="utf-8")
    return 0


if __name__ == "__main__":
    sys.exit(main())

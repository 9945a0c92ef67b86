"""What the specification names exists."""

import ast
import re

from flaredb.model.cluster import StoreMeta
from flaredb.model.region import Region
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.cluster.stores import StoreRecord
from flaredb.wire.pd_states import MoveRecord
from flaredb.wire.services import PD_METHODS
from tests.tidy.sources import ROOT
from tests.tidy.tasks import SPECS, linked_tests, read_tasks, rows_in


def read(name):
    return (SPECS / name).read_text(encoding="utf-8")


def test_every_task_has_code_and_a_test():
    tasks = read_tasks()
    assert [task.name for task in tasks if task.name != "none"] == [f"T{number:03}" for number in range(1, 30)]
    script = (ROOT / "scripts" / "verify-multiraft.sh").read_text(encoding="utf-8")
    assert {task.story for task in tasks} == set(re.findall(r'" story (\w+)', script))
    for task in tasks:
        files = re.findall(r"\[(.+?)\]\((.+?)\)", task.code)
        assert len(files) == len(task.code.split(",")), task.name
        assert all(target.endswith(text) and (SPECS / target).is_file() for text, target in files), task.name
        assert len(linked_tests(task.tests)) == len(task.tests.split(",")), task.name


def test_the_tests_of_the_tasks_exist_and_run_by_default():
    named = [test.split("::") for test in linked_tests(read("tasks.md"))]
    modules = {file: ast.parse((ROOT / file).read_bytes()) for file in dict(named)}
    for file, name in named:
        found = [node for node in modules[file].body if getattr(node, "name", "") == name]
        assert found, f"{file} has no {name}"
        assert not {"pytest.mark.nightly", "pytest.mark.soak"} & set(map(ast.unparse, found[0].decorator_list)), name


def test_every_acceptance_scenario_has_a_test_of_the_table():
    scenarios = [linked_tests(row[-1]) for row in rows_in(read("spec.md")) if row[0] != "given"]
    assert scenarios
    assert all(scenarios)
    assert {test for tests in scenarios for test in tests} <= set(linked_tests(read("tasks.md")))


def test_requirements_are_numbered_in_order():
    numbers = list(map(int, re.findall(r"^- R(\d+)\.", read("spec.md"), re.MULTILINE)))
    assert numbers == list(range(1, numbers[-1] + 1))


def test_the_data_model_names_fields_that_exist():
    named = {row[0]: set(row[1].split(", ")) for row in rows_in(read("data-model.md"))}
    for kind in (Region, StoreMeta, RegionRecord, StoreRecord, MoveRecord):
        assert named[kind.__name__.removesuffix("Meta")] <= kind.__annotations__.keys()


def test_the_contract_of_pd_names_the_calls_of_the_stories():
    named = {word for row in rows_in(read("contracts/pd.md")) for word in re.findall(r"\w+", row[0])}
    calls = {"PutStore", "ScanRegions", "AskBatchSplit", "ReportBatchSplit", "StoreHeartbeat", "RegionHeartbeat"}
    assert calls <= named & PD_METHODS.keys()

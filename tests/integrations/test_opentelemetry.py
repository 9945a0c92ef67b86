"""Spans of the client's calls, as a program's own SDK gets them."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

import flaredb
from flaredb import aio
from flaredb.local.ports import PortPicker
from flaredb.recipes import Queue
from flaredb.testing import Cluster
from tests.client.tables.issues import declare, issue
from tests.patience import HANG_S
from tests.promises.kinds import Page, hit, pages_of

pytest.importorskip("opentelemetry.sdk")

from opentelemetry import context
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.sdk.trace.sampling import ALWAYS_OFF
from opentelemetry.trace import SpanKind, StatusCode

from flaredb.integrations.opentelemetry import FlareDBInstrumentor


class Traces:
    """An SDK that keeps its spans in memory."""

    def __init__(self) -> None:
        self.exporter = InMemorySpanExporter()
        self.provider = TracerProvider(shutdown_on_exit=False)
        self.provider.add_span_processor(SimpleSpanProcessor(self.exporter))
        self.tracer = self.provider.get_tracer("a program")

    def take(self) -> list[ReadableSpan]:
        """The spans that have ended since the last call."""
        spans = self.exporter.get_finished_spans()
        self.exporter.clear()
        return [*spans]

    def take_names(self) -> list[str]:
        return [span.name for span in self.take()]


@pytest.fixture
def traces() -> Iterator[Traces]:
    made = Traces()
    FlareDBInstrumentor().instrument(tracer_provider=made.provider)
    try:
        yield made
    finally:
        FlareDBInstrumentor().uninstrument()


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(stores=1, split_keys=["m"]) as running:
        yield running


@pytest.mark.process
def test_a_call_is_a_span_of_the_caller(cluster: Cluster, traces: Traces) -> None:
    with cluster.connect() as db:
        with traces.tracer.start_as_current_span("a request"):
            db.put(b"a", b"1")
        put, request = traces.take()
        assert (put.name, put.kind, request.name) == ("put", SpanKind.CLIENT, "a request")
        assert put.parent is not None
        assert put.parent.span_id == request.context.span_id
        assert put.attributes is not None
        assert put.attributes["db.system.name"] == "flaredb"
        assert put.attributes["flaredb.requests"] >= 1
        assert len(put.attributes["flaredb.regions"]) == len(put.attributes["flaredb.stores"]) == 1

        db.put_many({b"b": b"2", b"z": b"3"})
        (many,) = traces.take()
        assert many.attributes is not None
        assert (many.name, len(many.attributes["flaredb.regions"])) == ("put_many", 2)

        assert [key for key, _ in db.scan()] == [b"a", b"b", b"z"]
        assert set(traces.take_names()) == {"scan"}
        with flaredb.Database(db).transaction() as txn:
            txn.put(b"t", b"1")
        assert traces.take_names() == ["put", "commit", "transaction"]
        with flaredb.Database(db).snapshot() as snapshot:
            snapshot.get(b"t")
        assert traces.take_names() == ["open_snapshot", "get", "close_snapshot"]
        assert db.watch(prefix=b"w").next(timeout=0.1) is None
        assert traces.take_names() == ["watch"]


@pytest.mark.process
async def test_asyncio_calls_are_spans(cluster: Cluster, traces: Traces) -> None:
    async with aio.connect(cluster.address) as db:
        await db.increment(b"count")
        assert traces.take_names() == ["increment"]
        async for _ in db.scan():
            pass
        assert set(traces.take_names()) == {"scan"}
    FlareDBInstrumentor().uninstrument()
    async with aio.connect(cluster.address) as db:
        await db.get(b"count")
    assert traces.take() == []


def test_a_failed_call_says_why(traces: Traces) -> None:
    with flaredb.connect(f"127.0.0.1:{PortPicker().pick()}") as db, pytest.raises(flaredb.errors.ConnectionError):
        db.get(b"k")
    (span,) = traces.take()
    assert span.attributes is not None
    assert (span.status.status_code, span.attributes["error.type"]) == (StatusCode.ERROR, "ConnectionError")
    assert span.attributes["flaredb.backoff_ms"] > 0


@pytest.mark.thorough
def test_calls_that_are_not_sampled_are_left_alone() -> None:
    FlareDBInstrumentor().instrument(tracer_provider=TracerProvider(sampler=ALWAYS_OFF, shutdown_on_exit=False))
    try:
        with flaredb.connect(f"127.0.0.1:{PortPicker().pick()}") as db, pytest.raises(flaredb.errors.ConnectionError):
            db.get(b"k")
    finally:
        FlareDBInstrumentor().uninstrument()


@pytest.mark.process
async def test_the_calls_of_a_database_have_their_names(cluster, traces):
    with flaredb.open(cluster.url) as db:
        db.put(b"n", b"1"), db.increment(b"n"), db.count()
    async with aio.open(cluster.url) as db:
        await db.get_many([b"n"])
    assert traces.take_names() == ["put", "increment", "count", "get_many"]


@pytest.mark.process
async def test_the_calls_of_a_directory_have_their_names(tmp_path, traces):
    with flaredb.open(tmp_path / "db") as db:
        db.increment(b"n")
        db.view("v/", codec="json").get_and_set("k", 1)
        with db.transaction() as txn:
            txn.put(b"n", b"2")
        async with aio.open(tmp_path / "db") as other:
            await other.increment(b"n")
    spans = traces.take()
    assert [span.name for span in spans] == ["increment", "get_and_set", "put", "commit", "transaction", "increment"]
    assert all(span.attributes["flaredb.requests"] for span in spans if span.name != "put")


@pytest.mark.process
def test_a_synchronous_transaction_has_its_calls_and_conflicts(cluster, traces):
    with flaredb.open(cluster.url, timeout=HANG_S) as db, ThreadPoolExecutor(1) as thread:
        table, queue, rivals = pages_of(db), Queue(db, b"jobs/"), [Page(1, "/", 7)]
        table.put(Page(1, "/"))

        def work(txn):
            (page,) = table.within(txn).scan()
            if rivals:
                thread.submit(table.put, rivals.pop()).result()
            thread.submit(table.within(txn).put, hit(page)).result()
            queue.put(b"job", txn=txn)

        traces.take()
        db.view("", "json").run_transaction(work)
    *spans, txn = traces.take()
    assert [span.name for span in spans if span.parent] == ["scan", "put", "Queue.put", "commit"] * 2
    assert {span.parent.span_id for span in spans if span.parent} == {txn.context.span_id}
    assert txn.attributes["flaredb.attempts"] == 2
    assert [(event.name, event.attributes["db.collection.name"]) for event in txn.events] == [("conflict", "pages")]


@pytest.mark.process
def test_queries_name_their_index_and_suppressed_calls_have_no_span(cluster: Cluster, traces: Traces) -> None:
    with flaredb.open(cluster.url, timeout=HANG_S) as db:
        issues = declare(db)
        token = context.attach(context.set_value(context._SUPPRESS_INSTRUMENTATION_KEY, True))
        try:
            with db.transaction() as txn:
                issues.within(txn).put(issue(1))
            with db.snapshot() as moment:
                assert len(list(issues.within(moment).scan())) == 1
        finally:
            context.detach(token)
        assert traces.take() == []
        assert issues.index("slug").page(prefixes=["s1"]).records == list(issues.index("by_state").scan())
        assert issues.count() == 1
        named = {(span.name, span.attributes.get("flaredb.index")) for span in traces.take()}
        assert named == {("page", "slug"), ("scan", "by_state"), ("count", None)}

"""Takes the reports of damaged stores (model/damage.py)."""

from dataclasses import replace

from flaredb.model.damage import REPORT_DAMAGE, DamageReport
from flaredb.pd.cluster.messages import PdError, ReportDamage
from flaredb.security.rights import Right
from flaredb.server.grpc.call import Route, Status
from flaredb.server.grpc.coroutines import CallFailed, Coroutines
from flaredb.server.grpc.stream import Stream
from flaredb.server.pd.loop import PdLoop
from flaredb.wire.records import StateCorrupted, dump_record, load_record


def damage_routes(loop: PdLoop, coroutines: Coroutines) -> dict[str, Route]:
    """The route by its path."""

    async def report(data: bytes, _stream: Stream) -> bytes:
        try:
            damage = load_record(data, DamageReport)
            if damage.cluster_id != loop.cluster_id:
                raise CallFailed(Status.FAILED_PRECONDITION, "the store belongs to another cluster")
            return dump_record(await loop.call(ReportDamage(damage)))
        except (StateCorrupted, PdError) as error:
            raise CallFailed(Status.INVALID_ARGUMENT, str(error)) from error

    return {REPORT_DAMAGE: replace(coroutines.unary(report, None), needed=Right.STORE | Right.PD)}

"""What a command does, once it is decided."""

from flaredb.model.commands import Operation
from flaredb.support.lazy_dataclasses import dataclass
from flaredb.txn.answers import WriteAnswer


@dataclass(slots=True)
class Decision:
    """Operations and answer of one command."""

    operations: list[Operation]
    """Plain puts and deletes, to be applied together. Empty: the answer rests on the rows alone, as a read's does."""

    answer: WriteAnswer

    blocks_reads_from: int = 0
    """Until the operations are applied, reads of the command's keys at this timestamp or later must wait; 0: none.

    An asynchronous or one-phase commit has chosen its timestamp above every read so far. Later reads must see it.
    """

    reads_at: int = 0
    """It has read other keys at this timestamp, so later commits must lie above it; 0: none."""

    @property
    def required_ts(self) -> int:
        """The timestamp that PD must have reached. A commit may be one above that, but a read may not.

        See docs/design/pd.md#signatures.
        """
        return max(self.blocks_reads_from - 1, self.reads_at)

"""Notes an acknowledged fork in a location: ``python -m flaredb.backup.acknowledging PLACE CLUSTER BRANCH TIMESTAMP``.

PD runs this in a process of its own, like trial.py.
"""

import sys

from flaredb.backup.histories import History
from flaredb.backup.storage import open_storage
from flaredb.backup.succession import acknowledge
from flaredb.model.errors import FlareDBError
from flaredb.support.parent import end_with_parent

if __name__ == "__main__":
    end_with_parent()
    cluster_id, branch, ts = map(int, sys.argv[2:])
    try:
        acknowledge(open_storage(sys.argv[1]), History(cluster_id, branch), ts)
    except FlareDBError as error:
        sys.exit(str(error))

"""All mutants, by name."""

from __future__ import annotations

from tests.mutants.elections import ELECTIONS
from tests.mutants.encryption import TLS
from tests.mutants.etcd import ETCD
from tests.mutants.history import HISTORY
from tests.mutants.locks import LOCKS
from tests.mutants.membership import MEMBERSHIP
from tests.mutants.memory import STALE_DIRECTORIES
from tests.mutants.owners import OWNERSHIP
from tests.mutants.parsers import PARSERS
from tests.mutants.reads import READS
from tests.mutants.replication import REPLICATION
from tests.mutants.rights import AUTHORIZATION
from tests.mutants.state import STATE
from tests.mutants.storage import STORAGE
from tests.mutants.writes import WRITES

ALL = (
    *ELECTIONS,
    *REPLICATION,
    *MEMBERSHIP,
    *STALE_DIRECTORIES,
    *READS,
    *WRITES,
    *STATE,
    *HISTORY,
    *LOCKS,
    *ETCD,
    *STORAGE,
    *TLS,
    *AUTHORIZATION,
    *OWNERSHIP,
    *PARSERS,
)
MUTANTS = {mutant.name: mutant for mutant in ALL}

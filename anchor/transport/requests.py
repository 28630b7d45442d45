"""What nodes ask each other beside the core's own messages."""

from __future__ import annotations

from anchor.frozen import frozen
from anchor.raft.peer_acks import NOTHING, Remembered


@frozen
class Identification:
    """Who answers at an address. ``cluster_id`` is empty while it is in no cluster.

    It speaks all protocols from the oldest to the newest.
    """

    member_id: str
    incarnation: int
    cluster_id: str
    address: str
    http_address: str
    version: str
    oldest_protocol: int = 1
    newest_protocol: int = 1
    # What it goes by: the encoded configuration in force, or empty bytes.
    configuration: bytes = b""
    configuration_index: int = 0
    configuration_committed: bool = False
    founders: tuple[str, ...] = ()  # while it is in no cluster: with whom it would found one
    remembered: Remembered = NOTHING  # of the disk of whoever asks
    election_timeout_ms: int = 0  # 0: it does not say
    # Whom it has heard since it was started, and how many ms ago; older versions do not say.
    heard: tuple[tuple[str, int], ...] = ()


@frozen
class JoinRequest:
    """Let this member in. ``incarnation`` 0: the leader learns it by dialing ``address``.

    ``forwarded`` marks one that was passed on to the leader already: it goes no further.
    ``replace`` lets it take the place of a member of its id whose data directory is gone;
    ``replace_lost`` does so only where nothing can be lost by it.
    """

    member_id: str
    address: str
    http_address: str
    incarnation: int = 0
    voter: bool = True
    forwarded: bool = False
    replace: bool = False
    replace_lost: bool = False


@frozen
class JoinResponse:
    """``error_code`` is empty when the joiner is in the configuration.

    ``promoted``: it is what it asked to be, a voter or a learner for good.
    """

    error_code: str = ""
    error_detail: str = ""
    cluster_id: str = ""
    leader_id: str = ""
    leader_address: str = ""
    promoted: bool = False


@frozen
class RemoveRequest:
    """Remove this member. ``forwarded`` as in a JoinRequest."""

    member_id: str
    forwarded: bool = False


@frozen
class RemoveResponse:
    """``error_code`` is empty when the member is out."""

    error_code: str = ""
    error_detail: str = ""


@frozen
class CompareDigest:
    """What is your digest at this applied index? The second round tells the majority's.

    ``held_by`` are the incarnations of disks that have that entry, the sender's among them.
    """

    sender: str
    applied_index: int
    majority_digest: bytes = b""
    held_by: tuple[int, ...] = ()


@frozen
class ForwardRequest:
    """A member's question to the leader: batches to propose, or else a read index."""

    sender: str
    number: int
    batches: tuple[bytes, ...] = ()
    judged_by: int = 0  # the version of the access records, as the sender knew them
    read_index: bool = False
    lease: bool = False  # with read_index: answer from the lease, without a round
    renewals: bool = False  # with one batch of KeepAlive commands: respond with their TTLs


@frozen
class ForwardResponse:
    """``error_code`` is empty when done; otherwise nothing was proposed, or no index is known."""

    number: int
    error_code: str = ""
    leader_id: str = ""
    term: int = 0
    read_index: int = 0
    ttls_ms: tuple[int, ...] = ()  # for renewals; 0 for an unknown session

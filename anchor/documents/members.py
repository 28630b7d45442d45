"""The documents of ``/members`` and ``/leader``."""

from typing import Annotated, Literal, NotRequired, ReadOnly, TypedDict

from anchor.documents.common import Keywords

type Role = Annotated[
    Literal["leader", "follower", "pre_candidate", "candidate", "learner", "joining", "removed"],
    Keywords(description="A member's role. It is a candidate or pre-candidate during an election."),
]
PeerAddress = Annotated[str, Keywords(description="The peer address.")]
ClientAddress = Annotated[str, Keywords(description="The client address.")]


class Leader(TypedDict):
    """The leader that a node knows."""

    leader_id: str
    http_address: str
    term: int


class Member(TypedDict):
    """A member. Only the leader knows the progress of the others."""

    id: str
    address: PeerAddress
    http_address: ClientAddress
    next_address: NotRequired[str]
    """The peer address at which it is going to be restarted."""
    voter: bool
    becomes_voter: bool
    """Whether it is a learner only until it has caught up."""
    role: Role
    connected: bool
    match_index: int | None
    """The last entry that is durable on it."""
    lag: int | None
    """How many entries it lacks."""
    caught_up: bool | None


class Members(TypedDict):
    """A node's configuration."""

    node_id: str
    """The node that responded."""
    cluster_id: str
    leader_id: str | None
    term: int
    configuration_index: int
    """The log entry that holds this configuration."""
    committed: bool
    """Whether that entry is committed."""
    voters: list[str]
    voters_outgoing: list[str]
    """The old voters, during a change of several at once."""
    learners: list[str]
    vacancies: NotRequired[list[str]]
    """Voters that were removed automatically and not replaced."""
    members: list[Member]


class ListedMember(TypedDict):
    """What ``Client.members`` returns for a member, from ``/status`` or else from ``/members``."""

    id: str
    role: Role
    connected: bool
    match_index: int | None
    lag: ReadOnly[NotRequired[int | None]]
    address: str
    http_address: str

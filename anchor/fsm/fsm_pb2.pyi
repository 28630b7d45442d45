from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Batch(_message.Message):
    __slots__ = ("commands", "origin", "number", "clock_ms", "revisions_by_clock", "keeps_no_past", "limits_grace", "authors", "wall_us", "unique_etags", "fast_digest")
    COMMANDS_FIELD_NUMBER: _ClassVar[int]
    ORIGIN_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    CLOCK_MS_FIELD_NUMBER: _ClassVar[int]
    REVISIONS_BY_CLOCK_FIELD_NUMBER: _ClassVar[int]
    KEEPS_NO_PAST_FIELD_NUMBER: _ClassVar[int]
    LIMITS_GRACE_FIELD_NUMBER: _ClassVar[int]
    AUTHORS_FIELD_NUMBER: _ClassVar[int]
    WALL_US_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_ETAGS_FIELD_NUMBER: _ClassVar[int]
    FAST_DIGEST_FIELD_NUMBER: _ClassVar[int]
    commands: _containers.RepeatedCompositeFieldContainer[Command]
    origin: int
    number: int
    clock_ms: int
    revisions_by_clock: int
    keeps_no_past: bool
    limits_grace: bool
    authors: bytes
    wall_us: int
    unique_etags: bool
    fast_digest: bool
    def __init__(self, commands: _Optional[_Iterable[_Union[Command, _Mapping]]] = ..., origin: _Optional[int] = ..., number: _Optional[int] = ..., clock_ms: _Optional[int] = ..., revisions_by_clock: _Optional[int] = ..., keeps_no_past: _Optional[bool] = ..., limits_grace: _Optional[bool] = ..., authors: _Optional[bytes] = ..., wall_us: _Optional[int] = ..., unique_etags: _Optional[bool] = ..., fast_digest: _Optional[bool] = ...) -> None: ...

class Command(_message.Message):
    __slots__ = ("put", "delete", "open_session", "keep_alive", "close_session", "transaction", "compact", "leap", "set_access", "condition", "in_session", "by_key", "ttl_ms", "session")
    PUT_FIELD_NUMBER: _ClassVar[int]
    DELETE_FIELD_NUMBER: _ClassVar[int]
    OPEN_SESSION_FIELD_NUMBER: _ClassVar[int]
    KEEP_ALIVE_FIELD_NUMBER: _ClassVar[int]
    CLOSE_SESSION_FIELD_NUMBER: _ClassVar[int]
    TRANSACTION_FIELD_NUMBER: _ClassVar[int]
    COMPACT_FIELD_NUMBER: _ClassVar[int]
    LEAP_FIELD_NUMBER: _ClassVar[int]
    SET_ACCESS_FIELD_NUMBER: _ClassVar[int]
    CONDITION_FIELD_NUMBER: _ClassVar[int]
    IN_SESSION_FIELD_NUMBER: _ClassVar[int]
    BY_KEY_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    put: Put
    delete: Delete
    open_session: OpenSession
    keep_alive: KeepAlive
    close_session: CloseSession
    transaction: Transaction
    compact: Compact
    leap: Leap
    set_access: SetAccess
    condition: Condition
    in_session: bytes
    by_key: ByKey
    ttl_ms: int
    session: bytes
    def __init__(self, put: _Optional[_Union[Put, _Mapping]] = ..., delete: _Optional[_Union[Delete, _Mapping]] = ..., open_session: _Optional[_Union[OpenSession, _Mapping]] = ..., keep_alive: _Optional[_Union[KeepAlive, _Mapping]] = ..., close_session: _Optional[_Union[CloseSession, _Mapping]] = ..., transaction: _Optional[_Union[Transaction, _Mapping]] = ..., compact: _Optional[_Union[Compact, _Mapping]] = ..., leap: _Optional[_Union[Leap, _Mapping]] = ..., set_access: _Optional[_Union[SetAccess, _Mapping]] = ..., condition: _Optional[_Union[Condition, _Mapping]] = ..., in_session: _Optional[bytes] = ..., by_key: _Optional[_Union[ByKey, _Mapping]] = ..., ttl_ms: _Optional[int] = ..., session: _Optional[bytes] = ...) -> None: ...

class Put(_message.Message):
    __slots__ = ("key", "value")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    value: bytes
    def __init__(self, key: _Optional[bytes] = ..., value: _Optional[bytes] = ...) -> None: ...

class Delete(_message.Message):
    __slots__ = ("key",)
    KEY_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    def __init__(self, key: _Optional[bytes] = ...) -> None: ...

class OpenSession(_message.Message):
    __slots__ = ("ttl_ms", "token", "max_sessions", "number", "owner", "client")
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    MAX_SESSIONS_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    CLIENT_FIELD_NUMBER: _ClassVar[int]
    ttl_ms: int
    token: int
    max_sessions: int
    number: int
    owner: bytes
    client: str
    def __init__(self, ttl_ms: _Optional[int] = ..., token: _Optional[int] = ..., max_sessions: _Optional[int] = ..., number: _Optional[int] = ..., owner: _Optional[bytes] = ..., client: _Optional[str] = ...) -> None: ...

class KeepAlive(_message.Message):
    __slots__ = ("session", "token")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    session: int
    token: int
    def __init__(self, session: _Optional[int] = ..., token: _Optional[int] = ...) -> None: ...

class CloseSession(_message.Message):
    __slots__ = ("session", "token")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    session: int
    token: int
    def __init__(self, session: _Optional[int] = ..., token: _Optional[int] = ...) -> None: ...

class Condition(_message.Message):
    __slots__ = ("mod_indexes", "absent", "present")
    MOD_INDEXES_FIELD_NUMBER: _ClassVar[int]
    ABSENT_FIELD_NUMBER: _ClassVar[int]
    PRESENT_FIELD_NUMBER: _ClassVar[int]
    mod_indexes: _containers.RepeatedScalarFieldContainer[int]
    absent: bool
    present: bool
    def __init__(self, mod_indexes: _Optional[_Iterable[int]] = ..., absent: _Optional[bool] = ..., present: _Optional[bool] = ...) -> None: ...

class ByKey(_message.Message):
    __slots__ = ("digest", "fingerprint", "other_digest")
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    FINGERPRINT_FIELD_NUMBER: _ClassVar[int]
    OTHER_DIGEST_FIELD_NUMBER: _ClassVar[int]
    digest: bytes
    fingerprint: int
    other_digest: bytes
    def __init__(self, digest: _Optional[bytes] = ..., fingerprint: _Optional[int] = ..., other_digest: _Optional[bytes] = ...) -> None: ...

class Transaction(_message.Message):
    __slots__ = ("comparisons", "success", "failure")
    COMPARISONS_FIELD_NUMBER: _ClassVar[int]
    SUCCESS_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    comparisons: _containers.RepeatedCompositeFieldContainer[Comparison]
    success: _containers.RepeatedCompositeFieldContainer[Operation]
    failure: _containers.RepeatedCompositeFieldContainer[Operation]
    def __init__(self, comparisons: _Optional[_Iterable[_Union[Comparison, _Mapping]]] = ..., success: _Optional[_Iterable[_Union[Operation, _Mapping]]] = ..., failure: _Optional[_Iterable[_Union[Operation, _Mapping]]] = ...) -> None: ...

class Comparison(_message.Message):
    __slots__ = ("relation", "target", "key", "range_end", "value", "number")
    class Relation(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        EQUAL: _ClassVar[Comparison.Relation]
        GREATER: _ClassVar[Comparison.Relation]
        LESS: _ClassVar[Comparison.Relation]
        NOT_EQUAL: _ClassVar[Comparison.Relation]
    EQUAL: Comparison.Relation
    GREATER: Comparison.Relation
    LESS: Comparison.Relation
    NOT_EQUAL: Comparison.Relation
    class Target(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        VERSION: _ClassVar[Comparison.Target]
        CREATE_REVISION: _ClassVar[Comparison.Target]
        MOD_REVISION: _ClassVar[Comparison.Target]
        VALUE: _ClassVar[Comparison.Target]
        LEASE: _ClassVar[Comparison.Target]
        MOD_INDEX: _ClassVar[Comparison.Target]
    VERSION: Comparison.Target
    CREATE_REVISION: Comparison.Target
    MOD_REVISION: Comparison.Target
    VALUE: Comparison.Target
    LEASE: Comparison.Target
    MOD_INDEX: Comparison.Target
    RELATION_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    RANGE_END_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    relation: Comparison.Relation
    target: Comparison.Target
    key: bytes
    range_end: bytes
    value: bytes
    number: int
    def __init__(self, relation: _Optional[_Union[Comparison.Relation, str]] = ..., target: _Optional[_Union[Comparison.Target, str]] = ..., key: _Optional[bytes] = ..., range_end: _Optional[bytes] = ..., value: _Optional[bytes] = ..., number: _Optional[int] = ...) -> None: ...

class Operation(_message.Message):
    __slots__ = ("store", "delete_range", "range", "transaction")
    STORE_FIELD_NUMBER: _ClassVar[int]
    DELETE_RANGE_FIELD_NUMBER: _ClassVar[int]
    RANGE_FIELD_NUMBER: _ClassVar[int]
    TRANSACTION_FIELD_NUMBER: _ClassVar[int]
    store: Store
    delete_range: DeleteRange
    range: Range
    transaction: Transaction
    def __init__(self, store: _Optional[_Union[Store, _Mapping]] = ..., delete_range: _Optional[_Union[DeleteRange, _Mapping]] = ..., range: _Optional[_Union[Range, _Mapping]] = ..., transaction: _Optional[_Union[Transaction, _Mapping]] = ...) -> None: ...

class Store(_message.Message):
    __slots__ = ("key", "value", "keeps_value", "ttl_ms", "session", "keeps_ends")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    KEEPS_VALUE_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    KEEPS_ENDS_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    value: bytes
    keeps_value: bool
    ttl_ms: int
    session: bytes
    keeps_ends: bool
    def __init__(self, key: _Optional[bytes] = ..., value: _Optional[bytes] = ..., keeps_value: _Optional[bool] = ..., ttl_ms: _Optional[int] = ..., session: _Optional[bytes] = ..., keeps_ends: _Optional[bool] = ...) -> None: ...

class DeleteRange(_message.Message):
    __slots__ = ("key", "range_end", "limit")
    KEY_FIELD_NUMBER: _ClassVar[int]
    RANGE_END_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    range_end: bytes
    limit: int
    def __init__(self, key: _Optional[bytes] = ..., range_end: _Optional[bytes] = ..., limit: _Optional[int] = ...) -> None: ...

class Range(_message.Message):
    __slots__ = ("key", "range_end", "revision")
    KEY_FIELD_NUMBER: _ClassVar[int]
    RANGE_END_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    range_end: bytes
    revision: int
    def __init__(self, key: _Optional[bytes] = ..., range_end: _Optional[bytes] = ..., revision: _Optional[int] = ...) -> None: ...

class Compact(_message.Message):
    __slots__ = ("revision", "kept_ms", "kept_revisions", "kept_bytes")
    REVISION_FIELD_NUMBER: _ClassVar[int]
    KEPT_MS_FIELD_NUMBER: _ClassVar[int]
    KEPT_REVISIONS_FIELD_NUMBER: _ClassVar[int]
    KEPT_BYTES_FIELD_NUMBER: _ClassVar[int]
    revision: int
    kept_ms: int
    kept_revisions: int
    kept_bytes: int
    def __init__(self, revision: _Optional[int] = ..., kept_ms: _Optional[int] = ..., kept_revisions: _Optional[int] = ..., kept_bytes: _Optional[int] = ...) -> None: ...

class Leap(_message.Message):
    __slots__ = ("by_clock",)
    BY_CLOCK_FIELD_NUMBER: _ClassVar[int]
    by_clock: int
    def __init__(self, by_clock: _Optional[int] = ...) -> None: ...

class SetAccess(_message.Message):
    __slots__ = ("version", "changes")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    CHANGES_FIELD_NUMBER: _ClassVar[int]
    version: int
    changes: _containers.RepeatedCompositeFieldContainer[AccessRecord]
    def __init__(self, version: _Optional[int] = ..., changes: _Optional[_Iterable[_Union[AccessRecord, _Mapping]]] = ...) -> None: ...

class AccessRecord(_message.Message):
    __slots__ = ("name", "record")
    NAME_FIELD_NUMBER: _ClassVar[int]
    RECORD_FIELD_NUMBER: _ClassVar[int]
    name: bytes
    record: bytes
    def __init__(self, name: _Optional[bytes] = ..., record: _Optional[bytes] = ...) -> None: ...

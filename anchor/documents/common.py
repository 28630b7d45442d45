"""The parts that several documents share."""

from collections.abc import Callable
from typing import Annotated, Literal, NotRequired, TypedDict


class Keywords:
    """Adds keywords of JSON Schema to a type in ``Annotated``. Only the generator reads them."""

    def __init__(self, **keywords: object) -> None:
        self._keywords = keywords

    def __get_pydantic_json_schema__(
        self, schema: object, convert: Callable[[object], dict[str, object]]
    ) -> dict[str, object]:
        return convert(schema) | self._keywords


Timestamp = Annotated[str, Keywords(format="date-time")]
MemberError = Literal["unreachable", "unsupported", "failed"]
Api = Literal["http", "grpc", "etcd-json"]
type Encoding = Annotated[
    Literal["utf-8", "base64"],
    Keywords(description="How bytes are written as text. The default is `utf-8`."),
]


class KeyFields(TypedDict):
    """A key as text."""

    key: str
    key_encoding: NotRequired[Encoding]


class PrefixFields(TypedDict):
    """A prefix as text."""

    prefix: str
    prefix_encoding: NotRequired[Encoding]


class MissingMember(TypedDict):
    """A member whose data is not included."""

    id: str
    error: MemberError
    """``unsupported`` means that the member is up, but runs an older version."""
    detail: str


Missing = Annotated[
    list[MissingMember], Keywords(description="The members whose data is not included.")
]

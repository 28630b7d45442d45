"""Hypothesis strategies for tiny single-key histories: valid, nearly valid, and arbitrary."""

from __future__ import annotations

from math import inf

from hypothesis import strategies as st

from tests.support.linearizability.generator import Register
from tests.support.linearizability.history import Kind, Operation, Outcome

MAX_OPERATIONS = 6
DISTANCE = 10  # between the instants at which two operations take effect
REACHES = st.integers(1, 3 * DISTANCE)  # from that instant to the start or the end
ETAGS = st.integers(1, MAX_OPERATIONS)


@st.composite
def valid_histories(draw: st.DrawFn) -> list[Operation]:
    """Draw a register's history in which some write responses are lost.

    In some histories no response has an ETag, so there are no conditions either.
    """
    register = Register()
    with_etags = draw(st.sampled_from([True, True, True, False]))
    history: list[Operation] = []
    for number in range(draw(st.integers(1, MAX_OPERATIONS))):
        kind = draw(st.sampled_from(Kind))
        observed = [operation.etag for operation in history if operation.etag is not None]
        conditions = [None] if kind is Kind.GET or not with_etags else [None, 0, *observed]
        request = Operation(
            f"client{number}",
            kind,
            "key",
            began=number * DISTANCE - draw(REACHES),
            value=f"v{number}" if kind is Kind.PUT else None,
            expected=draw(st.sampled_from(conditions)),
        )
        if kind is not Kind.GET and draw(st.sampled_from([False, False, True])):
            history.append(request)
            if draw(st.booleans()):
                register.apply(request)
        else:
            completed = register.apply(request)._replace(ended=number * DISTANCE + draw(REACHES))
            history.append(completed if with_etags else completed._replace(etag=None))
    return history


@st.composite
def nearly_valid_histories(draw: st.DrawFn) -> list[Operation]:
    """Draw a valid history and change one operation's result or time."""
    history = draw(valid_histories())
    index = draw(st.integers(0, len(history) - 1))
    operation = history[index]
    if operation.outcome is Outcome.UNKNOWN:
        return history
    if draw(st.booleans()):
        shift = draw(st.integers(-30, 30))
        changed = operation._replace(began=operation.began + shift, ended=operation.ended + shift)
    elif operation.kind is Kind.GET:
        # A read of an absent key has no ETag.
        observed = [(o.value, o.etag) for o in history if o.value is not None]
        value, etag = draw(st.sampled_from([*observed, (None, None)]))
        changed = operation._replace(value=value, etag=etag)
    else:
        outcome = draw(st.sampled_from([Outcome.DONE, Outcome.REJECTED]))
        changed = operation._replace(outcome=outcome, etag=draw(st.none() | ETAGS))
    history[index] = changed
    return history


@st.composite
def any_histories(draw: st.DrawFn) -> list[Operation]:
    """Draw operations with arbitrary results."""
    history = []
    for number in range(draw(st.integers(1, MAX_OPERATIONS))):
        kind, began = draw(st.sampled_from(Kind)), draw(st.integers(0, 20))
        outcome = Outcome.DONE if kind is Kind.GET else draw(st.sampled_from(Outcome))
        value = f"v{number}" if kind is Kind.PUT else None
        etag = None if outcome is Outcome.UNKNOWN else draw(st.none() | ETAGS)
        if kind is Kind.GET and etag is not None:
            value = f"v{draw(st.integers(0, MAX_OPERATIONS - 1))}"
        history.append(
            Operation(
                f"client{number}",
                kind,
                "key",
                began,
                inf if outcome is Outcome.UNKNOWN else began + draw(st.integers(1, 20)),
                outcome,
                value,
                etag,
                None if kind is Kind.GET else draw(st.none() | st.integers(0, 3)),
            )
        )
    return history

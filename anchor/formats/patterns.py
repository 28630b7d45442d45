"""A building block for regular expressions that run on whole files."""


def repeated(pattern: str) -> str:
    """Return a pattern for any number of matches of ``pattern``, which never backtracks.

    ``re`` keeps about 100 bytes for each repetition of a group, until an atomic group ends.
    """
    return f"(?>(?:(?>(?:{pattern}){{1,1000}}))*)"

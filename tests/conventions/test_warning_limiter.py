"""Recurring warnings are limited by subject, in bounded memory."""

from anchor.conventions.warning_limiter import MAX_SUBJECTS, WarningLimiter


def test_a_suppressed_warning_does_not_extend_the_interval():
    limiter = WarningLimiter(10)
    assert [now for now in range(25) if limiter.allow(now)] == [0, 10, 20]


def test_the_subject_with_the_oldest_warning_is_evicted():
    limiter = WarningLimiter(10)
    assert limiter.allow(0, "repeated")
    assert all(limiter.allow(5, str(number)) for number in range(1, MAX_SUBJECTS))
    assert limiter.allow(10, "repeated")
    assert limiter.allow(10, "new")
    assert [each for each in ("repeated", "2", "1") if limiter.allow(11, each)] == ["1"]

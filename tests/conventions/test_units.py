"""Formatting of sizes and durations."""

import pytest

from anchor.conventions import units


@pytest.mark.parametrize(
    ("formatter", "texts"),
    [
        (
            units.format_size,
            {0: "0 B", 1023: "1023 B", 1536: "1.5 KiB", 1 << 20: "1.0 MiB",
             250 << 30: "250.0 GiB", 1 << 60: "1048576.0 TiB"},
        ),
        (
            units.format_short_size,
            {0: "0 B", 999: "999 B", 1000: "1.0 KiB", 1 << 20: "1.0 MiB", 250 << 30: "250 GiB"},
        ),
        (units.format_latency, {0.3512: "0.351 ms", 120.4: "120 ms", 2500: "2.5 s"}),
        (
            units.format_short_latency,
            {0.351: "0.35 ms", 4.21: "4.2 ms", 120.4: "120 ms", 2500: "2.5 s", 400_000: "6 min"},
        ),
        (
            units.format_duration,
            {-1: "0.0 ms", 0.0004: "0.4 ms", 0.25: "250 ms", 1: "1.0 s", 90: "90 s",
             120: "2.0 min", 12_600: "3.5 h", 86_400: "24 h", 9e5: "10 days"},
        ),
        (
            units.format_short_duration,
            {-1: "0 s", 12.9: "12 s", 240: "4 min", 7200: "2 h", 9e5: "10 days"},
        ),
        (units.format_flag_duration, {150: "150ms", 1000: "1s", 1500: "1.5s"}),
    ],
)  # fmt: skip
def test_a_number_is_formatted_with_a_suitable_unit(formatter, texts):
    assert {number: formatter(number) for number in texts} == texts

"""The options of the diagnostics. They are flags only, and reach ``RunSubcommand.options``."""

from __future__ import annotations

from anchor.bench import plan
from anchor.cli.config import value_types
from anchor.cli.config.options import Option

_GROUP = "Diagnostics"

# For ``du``.
DU_OPTIONS: tuple[Option, ...] = (
    Option("separator", "TEXT", str, _GROUP, "what ends a sub-prefix (default /)"),
    Option("limit", "N", value_types.integer(1, 1000), _GROUP,
           "how many sub-prefixes and keys to list (default 20)"),
)  # fmt: skip

# For ``top``.
TOP_OPTIONS: tuple[Option, ...] = (
    Option("once", "", value_types.boolean, _GROUP, "print the last minute and exit", "switch"),
    Option("by", "ORDER", value_types.one_of("requests", "bytes"), _GROUP,
           "rank by requests (default) or bytes"),
    Option("seconds", "N", value_types.integer(5, 60), _GROUP,
           "the period, 5 to 60 (default 60, live 10)"),
    Option("limit", "N", value_types.integer(1, 100), _GROUP, "rows per table (default 10)"),
)  # fmt: skip

# For ``slow``.
SLOW_OPTIONS: tuple[Option, ...] = (
    Option("limit", "N", value_types.integer(1, 1000), _GROUP,
           "how many requests to list (default 20)"),
)  # fmt: skip

# For ``doctor``.
DOCTOR_OPTIONS: tuple[Option, ...] = (
    Option("bundle", "FILE", value_types.directory, _GROUP,
           "also write a support archive without values or secrets"),
)  # fmt: skip

# For ``bench``.
BENCH_OPTIONS: tuple[Option, ...] = (
    Option("duration", "TIME",
           value_types.milliseconds(int(1000 * plan.MIN_DURATION_SECONDS),
                                    1000 * plan.MAX_DURATION_SECONDS, 1000),
           _GROUP, "how long to write, and then to read (default 3s)"),
    Option("clients", "N", value_types.integer(1, plan.MAX_CLIENTS), _GROUP,
           "concurrent connections, spread over the endpoints (default 16)"),
    Option("value-bytes", "SIZE", value_types.byte_count(0, plan.MAX_VALUE_BYTES), _GROUP,
           "size of each value (default 100)"),
    Option("max-bytes", "SIZE", value_types.byte_count(1, plan.HIGHEST_MAX_BYTES), _GROUP,
           "stop writing after this much (default 16MiB, or less to spare the history)"),
    Option("prefix", "PREFIX", str, _GROUP,
           "where to create the test's own prefix (default: where you may write)"),
)  # fmt: skip

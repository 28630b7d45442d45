"""Keep a pydantic model current with the keys below some prefixes, of which the last one wins.

    pip install pydantic
    python examples/live_settings.py localhost:8001,localhost:8002 common/ app/

Meanwhile, from another terminal:

    ./anchor.pyz put common/workers 8
    ./anchor.pyz put app/database/host db1
    ./anchor.pyz put app/features '["search", "export"]'

After an invalid change, and while the cluster is unreachable, the last valid settings stay.
"""

import contextlib
import signal
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))  # to run it from a checkout

from pydantic import BaseModel, PositiveInt

from anchor.client import Client


class Database(BaseModel):
    """The keys below ``database/``."""

    host: str = "localhost"
    port: int = 5432


class Settings(BaseModel, frozen=True):
    """The application's settings."""

    workers: PositiveInt = 1
    features: list[str] = []
    database: Database = Database()


def show(settings: Settings) -> None:
    """Print the settings."""
    print(settings.model_dump_json(), flush=True)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    with (
        contextlib.suppress(KeyboardInterrupt),
        Client(sys.argv[1]) as client,
        client.config(
            sys.argv[2:],
            parse=Settings.model_validate,
            on_change=lambda update: show(update.current.value),
            on_error=lambda error: print(f"keeping the settings: {error}", flush=True),
        ) as live,
    ):
        show(live.value)
        signal.pause()  # An application would read live.value for each request.

"""Feed pydantic-settings from the keys below a prefix, and validate each change.

    pip install pydantic-settings
    python examples/live_settings.py localhost:8001,localhost:8002 app/ [CACHE_FILE]

Meanwhile, from another terminal:

    ./anchor.pyz put app/workers 8
    ./anchor.pyz put app/database/host db1
    ./anchor.pyz put app/features '["search", "export"]'

Environment variables such as APP_WORKERS override the keys, and the keys override the defaults.
After an invalid change, and while the cluster is unreachable, the last valid settings stay.
The program also starts with them: from the history, from a surviving node, or from the cache.
"""

import contextvars
import signal
import sys
import threading
from collections.abc import Mapping
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))  # to run it from a checkout

from pydantic import BaseModel, PositiveInt
from pydantic_settings import (
    BaseSettings,
    EnvSettingsSource,
    PydanticBaseSettingsSource,
    SettingsConfigDict,
)

from anchor.client import Client, ClientError, InvalidConfig

_keys: contextvars.ContextVar[Mapping[str, bytes]] = contextvars.ContextVar("keys")


class AnchorSource(EnvSettingsSource):
    """Parses keys like environment variables: lists are JSON, and ``a/b`` is a nested field."""

    def __init__(self, settings_cls: type[BaseSettings], keys: Mapping[str, bytes]) -> None:
        super().__init__(settings_cls, env_prefix="", env_nested_delimiter="/")
        self.env_vars = {
            key.lower(): value.decode()
            for key, value in keys.items()
            if key.lower().partition("/")[0] in settings_cls.model_fields  # others may be binary
        }


class Database(BaseModel):
    """The keys below ``database/``."""

    host: str = "localhost"
    port: int = 5432


class Settings(BaseSettings):
    """The application's settings."""

    model_config = SettingsConfigDict(env_prefix="APP_", frozen=True)

    workers: PositiveInt = 1
    features: list[str] = []
    database: Database = Database()

    @classmethod
    def settings_customise_sources(
        cls,
        settings_cls: type[BaseSettings],
        init_settings: PydanticBaseSettingsSource,
        env_settings: PydanticBaseSettingsSource,
        dotenv_settings: PydanticBaseSettingsSource,
        file_secret_settings: PydanticBaseSettingsSource,
    ) -> tuple[PydanticBaseSettingsSource, ...]:
        anchor = AnchorSource(settings_cls, _keys.get({}))
        return init_settings, env_settings, dotenv_settings, file_secret_settings, anchor


def settings_from(keys: Mapping[str, bytes]) -> Settings:
    """Build the settings from these keys and the other sources. Raises ValueError."""
    token = _keys.set(keys)
    try:
        return Settings()
    finally:
        _keys.reset(token)


class LiveSettings:
    """Keeps the newest valid settings in ``current``. Raises ClientError if it finds none."""

    def __init__(self, client: Client, prefix: str, cache: str | None = None) -> None:
        self._lock = threading.Lock()
        with self._lock:  # makes an early change wait for the first settings
            self.config = client.config(
                prefix,
                validate=settings_from,
                cache=cache,
                consistency="stale",
                on_change=self._reload,
                on_error=report,
            )
            self._load()

    def _reload(self, _update: object) -> None:
        with self._lock:
            self._load()

    def _load(self) -> None:
        self.current = settings_from(self.config.snapshot())
        print(self.current.model_dump_json(), flush=True)


def report(error: ClientError) -> None:
    """Report why the settings are not the newest."""
    if isinstance(error, InvalidConfig):
        print(f"ignoring invalid settings: {error.__cause__}", flush=True)
    else:
        print(f"keeping the current settings: {error}", file=sys.stderr, flush=True)


def main(endpoints: str, prefix: str, cache: str | None = None) -> None:
    """Print the settings whenever they change, until interrupted."""
    with Client(endpoints) as client:
        settings = LiveSettings(client, prefix, cache)
        with settings.config:
            signal.pause()  # an application would read settings.current for each request


if __name__ == "__main__":
    if len(sys.argv) not in {3, 4}:
        sys.exit(__doc__)
    try:
        main(*sys.argv[1:])
    except (ClientError, ValueError) as failure:
        sys.exit(f"cannot load the settings: {failure}")
    except KeyboardInterrupt:
        sys.exit(0)

"""Decides which keys an application sees: the options of ``config`` that check or replace them.

A configuration starts with the first of these that is available and valid:

1. the newest keys, which with ``stale`` may be those of a survivor that is not behind the cache;
2. the last valid keys in the history, as far back as ``fallback`` allows;
3. the cache, unless the cluster denies access.

Each snapshot is merged, decrypted, validated and parsed, then cached in its stored form, and only
then visible, so a restart never goes back.
"""

from __future__ import annotations

import contextlib
import inspect
import logging
import math
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from anchor.client.config import fallback
from anchor.client.config.follower import Follower, read_tree
from anchor.client.config.layers import Layers
from anchor.client.config.mirror import secrets_of, tree_of
from anchor.client.config.parsing import NestingError, invalid_fields, nested
from anchor.client.config.snapshot import EMPTY, ConfigSnapshot, TreeBuilder, key_like
from anchor.client.core.backoff import Delays
from anchor.client.core.callbacks import check_callable
from anchor.client.errors import ClientError, DecryptionError, InvalidConfig, NoLeader
from anchor.conventions.text import is_encrypted, printable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from os import PathLike

    from anchor.client.config.layers import Prefixes
    from anchor.client.config.mirror import Mirror, Rejection
    from anchor.client.config.snapshot import Tree
    from anchor.client.core.operations import Operations

RETRY_SECONDS = (1.0, 60.0)
"""The first and the longest pause before a failed validation or write is repeated."""

_log = logging.getLogger("anchor.client")
_STARTS_WITH = "the configuration %r starts with %s: %s"


def _secrets[K: (str, bytes)](snapshot: ConfigSnapshot[K]) -> set[K]:
    return {name for name, value in snapshot.items() if is_encrypted(value)}


def _reject_if_false(result: object) -> Awaitable[None] | None:
    """Raise ValueError if ``validate`` has returned False, or will once it is awaited."""

    async def later(pending: Awaitable[object]) -> None:
        _reject_if_false(await pending)

    if result is False:
        raise ValueError("validate returned False; to accept the keys, return nothing")
    return later(result) if inspect.isawaitable(result) else None


class Decryptor:
    """Decrypts snapshots, and looks only at the keys that have changed since the previous one."""

    def __init__(self, identity: str | PathLike[str] | None) -> None:
        self._identity = Path(identity).absolute() if identity else None
        self._last: tuple[Tree, dict[bytes, bytes]] = EMPTY, {}  # a tree and its plain texts

    async def decrypted[K: (str, bytes)](
        self, mirror: Mirror[K], stored: ConfigSnapshot[K]
    ) -> ConfigSnapshot[K]:
        """Return the merged keys with their plain texts. Raises DecryptionError."""
        tree = await mirror.layers.merged(tree_of(stored), mirror.runtime.pause)
        secrets = self._last[1].copy()
        for part in tree.changes_since(self._last[0]):
            for name, value in part.items():
                secrets.pop(name, None)
                if value and is_encrypted(value):
                    from anchor.client.encryption import decrypt_fully  # noqa: PLC0415 - rare

                    key = [*mirror.layers.tags][mirror.layers.rank_of(tree_of(stored), name)] + name
                    work = partial(decrypt_fully, key, value, self._identity)
                    secrets[name] = await mirror.runtime.run_blocking(work)
            await mirror.runtime.pause()
        self._last = tree, secrets
        if not secrets:
            return ConfigSnapshot(mirror.prefix, tree, stored.revision)
        builder = TreeBuilder(tree)
        for name, plain in secrets.items():
            builder.put(name, (plain, stored.revision, False))
        return ConfigSnapshot(mirror.prefix, builder.tree, stored.revision, frozenset(secrets))


class Guard[K: (str, bytes)]:
    """Call ``load``, and then ``run`` if ``has_checks``. A fault of the cache is only a warning."""

    def __init__(  # noqa: PLR0913 - the options of ``config``
        self,
        prefix: Prefixes[K],
        decryptor: Decryptor | None = None,
        *,
        validate: Callable[[ConfigSnapshot[K]], object] | None = None,
        parse: Callable[[dict[str, Any]], object] | None = None,
        cache: str | PathLike[str] | None = None,
        consistency: str | None = None,
        report: str | None = None,
    ) -> None:
        """Without a ``decryptor``, the keys of a single prefix are passed on as they are stored."""
        check_callable(validate, "validate")
        check_callable(parse, "parse")
        if inspect.iscoroutinefunction(parse):
            raise TypeError("parse must be a plain function, not async def")
        if consistency not in {None, "linearizable", "lease", "stale"}:
            raise ValueError(f"consistency must be linearizable, lease or stale: {consistency!r}")
        self.layers: Layers[K] = Layers(prefix)
        self.prefix: K = self.layers.label
        if parse is not None and any(each[-1:] not in b"/" for each in self.layers.tags):
            raise ValueError(f"with parse, each prefix must end with a slash: {self.prefix!r}")
        self.has_checks = decryptor is not None
        self.reporter = None
        if report is not None:
            from anchor.client.config.report import Reporter  # noqa: PLC0415 - slow to import

            self.reporter = Reporter(report, self.layers)
        self._parse = parse
        self._decryptor = decryptor
        self._validate: Callable[[ConfigSnapshot[K]], object] | None = validate
        self._consistency = consistency
        self._unsaved: ConfigSnapshot[K] | None = None  # after a failed write of the cache
        self._cache = None
        if cache is not None:
            self._cache = fallback.CacheFile(Path(cache).absolute(), [*self.layers.tags], "keys")

    def reader(self, operations: Operations[Any]) -> Operations[Any]:
        """Return the operations for reads from a quorum."""
        return operations.with_consistency("lease") if self._consistency == "lease" else operations

    async def load(self, operations: Operations[Any], mirror: Mirror[K]) -> None:
        """Make the first snapshot visible. Raises ClientError."""
        cached = await self._read_cache(mirror)
        delivered = 0 if cached is None else cached.revision
        oldest: float | None = delivered or None
        visible, rejection = mirror.visible, None
        if cached is not None:
            visible, rejection = await self._check(mirror, cached)
        if rejection:
            _log.warning(
                "neither the cache of %r nor older keys are used: %s", self.prefix, rejection
            )
            cached, oldest = None, math.inf
        operations = self.reader(operations)
        try:
            if cached is not None and self._consistency != "stale":
                await fallback.current_revision(operations)
            source = await self._load_newest(operations, mirror, delivered)
            await self._accept_first(source, mirror, oldest)
        except ClientError as error:
            if self._cache is None or cached is None or fallback.is_denied(error):
                if self.reporter and isinstance(error, InvalidConfig | DecryptionError):
                    await self.reporter.record_start(operations, mirror.snapshot, 0, error)
                raise
            _log.warning(_STARTS_WITH, self.prefix, self._cache.describe(delivered), error)
            if isinstance(error, InvalidConfig | DecryptionError):
                mirror.record_check(mirror.snapshot, visible, error)
            else:
                mirror.start_unconfirmed(cached.revision, tree_of(cached), error)
                mirror.record_check(cached, visible, None)
        if self.reporter and not mirror.is_unconfirmed:
            accepted = mirror.visible.revision
            await self.reporter.record_start(operations, mirror.checked, accepted, mirror.rejection)

    async def run(self, operations: Operations[Any], mirror: Mirror[K]) -> None:
        """Check the newest snapshot whenever the keys change, until the runtime stops.

        Rejected keys are checked again, because the identity or another file may arrive late.
        A failed write of the cache is repeated too, or a later start would take older keys.
        """
        delays = Delays(*RETRY_SECONDS)
        while True:
            await mirror.runtime.wait_until(
                lambda: tree_of(mirror.snapshot) is not tree_of(mirror.checked),
                delays.next() if mirror.rejection or self._unsaved is not None else math.inf,
            )
            snapshot = mirror.snapshot
            if is_new := tree_of(snapshot) is not tree_of(mirror.checked):
                delays.reset()
            elif self._unsaved is not None:
                await self._save(mirror, self._unsaved)
            if not (is_new or mirror.rejection):
                continue
            visible, rejection = await self._check(mirror, snapshot)
            if rejection is None:
                await self._save(mirror, snapshot)
                mirror.record_check(snapshot, visible, None)
            elif is_new:  # A rejection is reported once.
                await self._locate(operations, rejection, snapshot, mirror.visible.revision)
                mirror.record_check(snapshot, mirror.visible, rejection)

    async def _load_newest(
        self, operations: Operations[Any], mirror: Mirror[K], delivered: int
    ) -> Operations[Any]:
        """Load the keys of a quorum or a survivor, and return the operations that read there."""
        allows_stale = self._consistency == "stale"
        if allows_stale and (revision := await fallback.survivor_revision(operations)):
            if revision < delivered:
                raise fallback.behind_error(revision, delivered)
            operations = operations.with_consistency("stale")
            tree, _ = await read_tree(operations, self.layers, revision)
            reason = NoLeader(fallback.FROM_SURVIVOR.format(revision))
            mirror.start_unconfirmed(revision, tree, reason)
        else:
            await Follower(operations, mirror).load()
        return operations

    async def _accept_first(
        self, operations: Operations[Any], mirror: Mirror[K], oldest: float | None
    ) -> None:
        """Make the newest keys visible, or their fallback in the history."""
        valid = newest = mirror.snapshot
        visible, rejection = await self._check(mirror, newest)

        async def read_valid(revision: int) -> tuple[ConfigSnapshot[K], ConfigSnapshot[K]] | None:
            tree, _ = await read_tree(operations, self.layers, revision)
            keys = ConfigSnapshot(self.prefix, tree, revision)
            used, needed = (self.layers.split(each).keys() for each in (tree, tree_of(newest)))
            if not (used and used >= needed):
                return None  # The program would run on its defaults, or on another prefix alone.
            if isinstance(rejection, DecryptionError) and not _secrets(newest) <= _secrets(keys):
                return None  # The program would start without its password.
            plain, failure = await self._check(mirror, keys)
            return None if failure else (keys, plain)

        if rejection:
            found = await fallback.search_history(
                operations, [*self.layers.tags], newest.revision, oldest, read_valid
            )
            if found is None:
                cached = 0 if oldest in {None, math.inf} else int(oldest or 0)
                await self._locate(operations, rejection, newest, cached)
                raise rejection
            (valid, visible), description = found
            await self._locate(operations, rejection, newest, valid.revision)
            _log.warning(_STARTS_WITH, self.prefix, description, rejection)
        await self._save(mirror, valid)
        mirror.record_check(newest, visible, rejection)

    async def _check(
        self, mirror: Mirror[K], stored: ConfigSnapshot[K]
    ) -> tuple[ConfigSnapshot[K], Rejection | None]:
        """Return what readers may see, and the reason if that is still the previous snapshot."""
        try:
            plain = await self._decryptor.decrypted(mirror, stored) if self._decryptor else stored
        except DecryptionError as error:
            error.revision = stored.revision
            return mirror.visible, error
        tree, secrets, values = tree_of(plain), secrets_of(plain), []
        failure: BaseException | None = None
        if (validate := self._validate) is not None:
            failure = await mirror.runtime.call(
                lambda keys: _reject_if_false(validate(keys)), plain
            )
        if failure is None and (parse := self._parse) is not None:
            rank = partial(self.layers.rank_of, tree_of(stored))
            try:
                fields = await mirror.runtime.run_blocking(partial(nested, tree, rank))
                failure = await mirror.runtime.call(lambda each: values.append(parse(each)), fields)
            except (NestingError, RecursionError) as error:
                failure = error
        if failure is None:
            return ConfigSnapshot(self.prefix, tree, stored.revision, secrets, *values), None
        if isinstance(failure, KeyboardInterrupt):
            raise failure
        has_secrets = bool(secrets) and not isinstance(failure, NestingError)
        names = invalid_fields(failure, tree)
        rejection = InvalidConfig(stored.revision, failure, has_secrets=has_secrets, fields=names)
        return mirror.visible, rejection

    async def _locate(
        self,
        operations: Operations[Any],
        rejection: Rejection,
        stored: ConfigSnapshot[K],
        accepted: int,
    ) -> None:
        """Point a rejection to the prefixes' writes. Later revisions may be of other keys."""
        last = max((record[1] for _, record in tree_of(stored).records()), default=0)
        if last < stored.revision:  # Only the history has the revision of a deletion.
            call = operations.page_reads(None, fallback.RESPONSE_SECONDS)
            with contextlib.suppress(ClientError):
                if change := await fallback.last_change(call, self.layers.tags, stored.revision):
                    last = change.revision
        if accepted >= stored.revision:  # It is from before a restore.
            accepted = 0
        rejection.revision = last if last > accepted else stored.revision
        if isinstance(rejection, InvalidConfig):
            rejection.accepted_revision = accepted
            since = f" --since {accepted}" if accepted else ""
            names = (printable(key_like("", each)) or "''" for each in self.layers.tags)
            commands = " and ".join(f"`anchor.pyz log {name}{since}`" for name in names)
            rejection._name_writes(commands)  # noqa: SLF001 - not for applications

    async def _read_cache(self, mirror: Mirror[K]) -> ConfigSnapshot[K] | None:
        if self._cache is None:
            return None
        try:
            values, fields = await mirror.runtime.run_blocking(self._cache.read)
            revision = fallback.revision_in(fields)
        except FileNotFoundError:
            return None
        except (OSError, fallback.CacheError) as error:
            _log.warning("the cache %s is ignored: %s", self._cache.path, error)
            return None
        builder = TreeBuilder(EMPTY)
        for name, value in values.items():
            builder.put(name, (value, revision, False))
        return ConfigSnapshot(self.prefix, builder.tree, revision)

    async def _save(self, mirror: Mirror[K], snapshot: ConfigSnapshot[K]) -> None:
        if self._cache is None:
            return
        raw = ConfigSnapshot(b"", tree_of(snapshot), snapshot.revision)
        try:
            await mirror.runtime.run_blocking(
                partial(self._cache.write, raw, revision=raw.revision)
            )
        except (OSError, fallback.CacheError) as error:
            if self._unsaved is None:
                _log.warning("the cache %s is not up to date: %s", self._cache.path, error)
            self._unsaved = snapshot
        else:
            self._unsaved = None

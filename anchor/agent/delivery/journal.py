"""The durable record of a change to a destination, which lets ``sync`` continue after a kill.

A change has three steps, and each is recorded in a hidden file beside the destination:

1. ``install`` saves the files that it will replace, and then replaces them. If ``sync`` dies before
   the next step, the content may be incomplete or unchecked, so the next start puts them back.
2. ``owe_reload`` records that the content is good to load. From here on, a start runs the command.
3. ``confirm`` drops the saved files. Only the names of a directory's files remain on record.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import json
import os
from dataclasses import asdict, dataclass, field, replace
from typing import TYPE_CHECKING

from anchor.agent.delivery.files import OWN_PREFIX, PRIVATE, Destination, File, explained
from anchor.agent.delivery.target import DeliveryError
from anchor.system import fsync
from anchor.system.file_status import exists, is_dir

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from anchor.agent.delivery.files import Content

_MAX_SHRINK_BYTES = 64 << 20  # The old content is loaded, to compare it and to restore it.


@dataclass(frozen=True)
class _State:
    names: list[str] = field(default_factory=list)
    """The files of a directory that held keys when it was last confirmed."""
    previous: dict[str, File | None] = field(default_factory=dict)
    """The confirmed state of each file that has changed since."""
    is_installing: bool = False
    is_reload_owed: bool = False


class Journal:
    """Changes a destination. Use it within ``opened``. Raises OSError and DeliveryError."""

    def __init__(self, destination: Destination) -> None:
        self.destination = destination
        path = destination.real_path
        name = f"{OWN_PREFIX}{path.name}.state"
        # A volume may be all that is writable, and all that outlasts a container.
        is_inside = is_dir(path) and (
            exists(path / name) or path.is_mount() or not os.access(path.parent, os.W_OK)
        )
        self.directory = path if is_inside else path.parent
        self._file = Destination(self.directory / name, PRIVATE, is_directory=False)
        self._state = _State()

    @contextlib.contextmanager
    def opened(self) -> Iterator[None]:
        """Exclude any other ``sync``, and take back an installation that was interrupted."""
        with contextlib.ExitStack() as stack:
            with explained(self.destination.path):
                self.destination.check_type()
                stack.enter_context(_locked(self._file.path.with_suffix(".lock")))
                self._file.remove_temporary_files(self.directory)
                for directory in {self.directory, self.destination.real_path}:
                    self.destination.remove_temporary_files(directory)
                self._load()
                if self._state.is_installing:
                    self.restore()
            yield

    @property
    def is_reload_owed(self) -> bool:
        """Whether the program has yet to load the destination, which is complete and checked."""
        return self._state.is_reload_owed and not self._state.is_installing

    @property
    def has_content(self) -> bool:
        """Whether there is a confirmed content."""
        if self.destination.is_directory:
            return bool(self._state.names) or any(self._state.previous.values())
        if "" in self._state.previous:
            return self._state.previous[""] is not None
        return os.path.isfile(self.destination.path)  # noqa: PTH113 - it never raises

    def is_confirmed(self, content: Content) -> bool:
        """Return whether the destination has this content, and no step is left.

        Raises OSError for a file that is too large to be the right one.
        """
        path = self.destination.path
        is_replaced = isinstance(content, bytes) and exists(path)
        if is_replaced and path.stat().st_size > len(content) + _MAX_SHRINK_BYTES:
            reason = f"it would shrink by more than {_MAX_SHRINK_BYTES >> 20} MiB"
            raise OSError(errno.EFBIG, f"{reason}; correct the path, or remove the file", str(path))
        is_pending = self._state.is_installing or self._state.is_reload_owed
        return not is_pending and not self.destination.differences(self._files_for(content))

    def install(self, content: Content, *, is_final: bool) -> None:
        """Write the content. ``is_final`` says that neither a check nor a command follows."""
        files = self._files_for(content)
        if self.destination.is_directory or not is_final:  # One rename needs no record.
            previous = self.destination.differences(files) | self._state.previous
            self._save(replace(self._state, previous=previous, is_installing=True))
        self.destination.write(files)

    def owe_reload(self) -> None:
        """Record that the installed content is complete and has passed the check."""
        self._save(replace(self._state, is_installing=False, is_reload_owed=True))

    def confirm(self, content: Content | None = None) -> None:
        """Record that the program has this content, or else whatever is installed."""
        names = list(content) if isinstance(content, dict) else []
        if content is None and self.destination.is_directory:
            names = [name for name in self._files_for({}) if self.destination.read(name)]
        self._save(_State(sorted(names)))

    def restore(self) -> None:
        """Put the confirmed content back. A reload that was owed remains so."""
        if self._state.previous:
            self.destination.write(self._state.previous)
        self._save(replace(self._state, previous={}, is_installing=False))

    def read(self) -> Content:
        """Return the confirmed content, which must be installed."""
        names = self._state.names if self.destination.is_directory else [""]
        found = {name: file.data for name in names if (file := self.destination.read(name))}
        return found if self.destination.is_directory else found.get("", b"")

    def rewrite(self) -> None:
        """Write the record and the confirmed content again, to find out whether that works."""
        self._save(replace(self._state, is_installing=True))
        self.restore()
        self.destination.replace(self.destination.files_of(self.read()))

    def _files_for(self, content: Content) -> dict[str, File | None]:
        deleted: dict[str, File | None] = dict.fromkeys([*self._state.names, *self._state.previous])
        return deleted | self.destination.files_of(content)

    def _save(self, state: _State) -> None:
        if state == self._state:
            return
        if state == _State():
            self._file.path.unlink(missing_ok=True)
            fsync.sync_directory(self.directory)
        else:
            text = json.dumps(asdict(state), default=bytes.hex)
            self._file.write(self._file.files_of(text.encode()))
        self._state = state

    def _load(self) -> None:
        if (file := self._file.read("")) is None:
            return
        if file.user not in {os.geteuid(), 0}:
            reason = f"belongs to user {file.user}; run sync as that user, or remove the file"
            raise DeliveryError(f"{self._file.path} {reason}")
        try:
            fields = json.loads(file.data)
            previous = {
                name: saved and File(bytes.fromhex(saved[0]), *saved[1:])
                for name, saved in fields["previous"].items()
            }
            self._state = _State(**fields | {"previous": previous})
        except ValueError, LookupError, TypeError, AttributeError:
            reason = "is damaged; remove it, and reload the program yourself"
            raise DeliveryError(f"{self._file.path} {reason}") from None


@contextlib.contextmanager
def _locked(path: Path) -> Iterator[None]:
    """Hold the lock of a file that exists only meanwhile."""
    while True:
        with os.fdopen(os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, PRIVATE)) as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                reason = f"another sync writes this destination, and holds {path}"
                raise DeliveryError(f"{reason}; stop it, or choose another path") from None
            if os.fstat(file.fileno()).st_nlink:  # or else its last holder has just removed it
                try:
                    yield
                finally:
                    with contextlib.suppress(OSError):
                        path.unlink()
                return

"""Writes, lists and watches one collection in the background, and records what it observes."""

from __future__ import annotations

import random
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http import HTTPStatus
from typing import TYPE_CHECKING, Self

from tests.compatibility.control_plane import lists
from tests.compatibility.control_plane.history import (
    ADDED,
    DELETED,
    MODIFIED,
    Change,
    History,
    Segment,
)
from tests.support.etcd.control_plane_api import ApiError, name_of, revision_of
from tests.support.waiting import eventually

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.compatibility.control_plane.history import State
    from tests.compatibility.control_plane.objects import Collection
    from tests.support.etcd.components import ControlPlane
    from tests.support.etcd.control_plane_api import Api

WRITE_PAUSE_SECONDS = 0.15
LIST_PAUSE_SECONDS = 1.0
MIN_OBJECTS = 2 * lists.PAGE_SIZE + 1


class Workload:
    """A writer, a reader and a watcher, which run from entering the context until ``finish``."""

    def __init__(self, plane: ControlPlane, collection: Collection) -> None:
        self.collection = collection
        self.history = History()
        self._errors: list[ApiError] = []
        self._plane = plane
        self._names: list[str] = []  # the objects that exist and may be written
        self._last_revision = 0  # of an acknowledged write
        self._list_rounds = 0
        self._watch_api = plane.connect()
        self._stop_requests, self._stop_watch = threading.Event(), threading.Event()
        self._threads = ThreadPoolExecutor()

    def __enter__(self) -> Self:
        self._start_segment(self._plane.api)
        connect, stop = self._plane.connect, self._stop_requests
        self._writer = self._repeat(self._write, connect(), WRITE_PAUSE_SECONDS, stop)
        self._reader = self._repeat(self._list, connect(), LIST_PAUSE_SECONDS, stop)
        self._watcher = self._repeat(self._watch, self._watch_api, 0.1, self._stop_watch)
        return self

    def __exit__(self, *_: object) -> None:
        self._stop_requests.set()
        self._stop_watch.set()
        eventually("the watcher stops", lambda: self._watch_api.interrupt() or self._watcher.done())
        self._threads.shutdown()

    def progress(self, writes: int) -> Callable[[], bool]:
        """Return a test for whether this many more writes, and every kind of list, succeeded."""
        min_writes, min_rounds = len(self.history.acknowledged) + writes, self._list_rounds + 1

        def is_reached() -> bool:
            for thread in (self._writer, self._reader, self._watcher):
                assert not thread.done(), thread.result()
            return len(self.history.acknowledged) >= min_writes and self._list_rounds >= min_rounds

        return is_reached

    def finish(self) -> None:
        """Stop writing and listing, and wait until the watcher has received a final write."""
        self._stop_requests.set()
        self._writer.result()
        self._reader.result()
        self._send(self._plane.api, ADDED, "last")
        eventually(
            f"the watch of {self.collection.path} reaches the last write",
            lambda: self.history.segments[-1].end >= self._last_revision,
        )
        history = self.history
        print(
            f"{self.collection.path}: {len(history.acknowledged)} writes, {len(history.failed)} "
            f"failed writes, {len(history.listings)} lists, {len(history.segments) - 1} watch gaps"
        )

    def stored(self) -> State:
        """Read each object that was ever written. Unlike a list, that bypasses the watch cache."""
        state = {}
        for name in {write.name for write in self.history.acknowledged} | set(self.history.failed):
            try:
                state[name] = revision_of(self._plane.api.get(f"{self.collection.path}/{name}"))
            except ApiError as error:
                if error.code != HTTPStatus.NOT_FOUND:
                    raise
        return state

    def take_errors(self) -> list[ApiError]:
        """Return the errors of the requests that have failed since the last call."""
        return [self._errors.pop(0) for _ in range(len(self._errors))]

    def _repeat(self, step: Callable[[Api], None], api: Api, pause: float, stop: threading.Event):
        def run() -> None:
            with closing(api):
                while not stop.wait(pause):
                    try:
                        step(api)
                    except ApiError as error:
                        # A client must expect 410 whenever a compaction overtakes it.
                        if error.code != HTTPStatus.GONE and not stop.is_set():
                            self._errors.append(error)

        return self._threads.submit(run)

    def _write(self, api: Api) -> None:
        if len(self._names) < MIN_OBJECTS:
            number = len(self.history.acknowledged) + len(self.history.failed)
            self._send(api, ADDED, f"object-{number}")
        else:
            name = self._names.pop(random.randrange(len(self._names)))
            self._send(api, random.choice([MODIFIED, MODIFIED, DELETED]), name)

    def _send(self, api: Api, kind: str, name: str) -> None:
        path, revision = self.collection.path, 0
        self.history.failed[name] = kind
        if kind == ADDED:
            revision = revision_of(api.create(path, self.collection.new(name)))
        elif kind == MODIFIED:
            change = {"metadata": {"labels": {"write": str(len(self.history.acknowledged))}}}
            revision = revision_of(api.patch(f"{path}/{name}", change))
        else:
            api.request("DELETE", f"{path}/{name}")
        del self.history.failed[name]
        self.history.acknowledged.append(Change(kind, name, revision))
        if revision:
            self._names.append(name)
            self._last_revision = revision

    def _list(self, api: Api) -> None:
        path, listings = self.collection.path, self.history.listings
        methods = [lists.consistent_list, lists.paged_list]
        if self.collection.is_cached:
            methods.append(lists.streaming_list)
        for method in methods:
            min_revision = self._last_revision
            listings.append(method(api, path)._replace(min_revision=min_revision))
        listings.append(lists.list_not_older_than(api, path, listings[-1].revision))
        listings.append(lists.list_exactly_at(api, path, listings[-len(methods) - 1].revision))
        self._list_rounds += 1

    def _watch(self, api: Api) -> None:
        segment = self.history.segments[-1]
        try:
            for kind, item in api.watch(self.collection.path, resourceVersion=segment.end):
                if kind != "BOOKMARK":
                    segment.events.append(Change(kind, name_of(item), revision_of(item)))
                segment.end = revision_of(item)
        except ApiError as error:
            if error.code != HTTPStatus.GONE:
                raise
            self._start_segment(api)

    def _start_segment(self, api: Api) -> None:
        start = lists.consistent_list(api, self.collection.path)
        self.history.segments.append(Segment(start, end=start.revision))


def wait_for_progress(workloads: list[Workload], writes: int) -> None:
    """Wait until each workload has made this many more writes, and every kind of list."""
    for workload, is_reached in [(each, each.progress(writes)) for each in workloads]:
        try:
            eventually(f"requests for {workload.collection.path} succeed", is_reached)
        except AssertionError as error:
            error.add_note(f"last errors: {workload.take_errors()[-3:]}")
            raise

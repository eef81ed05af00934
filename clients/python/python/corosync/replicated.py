"""Replicated state machines, a replicated map, and locks with fencing tokens.

Every process that opens a name is a replica or a contender. Opening does not wait: a thread connects to the local daemon, and
connects again when that restarts. A process can open a name once, and share the object between its threads and tasks. `Map` and
`Lock` work together with those of the Rust client.

**State lives in memory**, and is gone when the last replica ends. This project's daemon is required, with a quorum provider.

All constructors take these options:

``instance``
    The daemon's ``system.ipc_instance``. The default is ``$COROSYNC_INSTANCE``, if that is set.
``timeout``
    How long a call may wait, in seconds; ``math.inf`` is possible. After that it raises `Unavailable` or `OutcomeUnknown`.

A name has 1 to 100 bytes, and an encoded command at most 1,000,000; otherwise the code is `ErrorCode.INVALID_PARAM`. After
`ErrorCode.FAILED_OPERATION`, for example because the state machine has raised an exception, all calls of the object fail.
"""

from __future__ import annotations

import atexit
import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Generic, Protocol, Self, TypeAlias, TypeVar

from . import _native
from ._common import Error
from ._native import Call
from ._native import Guard as Guard
from ._native import Watch as Watch

Command = TypeVar("Command", contravariant=True)
Output = TypeVar("Output", covariant=True)
T = TypeVar("T")


class Unavailable(Error):
    """The call has timed out, and had no effect. The text says what it has waited for."""


class OutcomeUnknown(Error):
    """The call has timed out after its command was sent. That is applied once or never, and not after a later command."""


class Locked(Error):
    """Another request holds the lock, or is ahead in the queue."""


class StateLost(Error):
    """The other replicas have gone on from an empty or older state. Close this one, and open the name again."""


class StateMachine(Protocol[Command, Output]):
    """What `Replicated` replicates.

    The methods run on the replica's thread, and must neither wait for its calls nor close it. An exception is printed, and ends
    the replica. A command that raises one does so in all replicas, so report a bad command through the output.
    """

    def apply(self, command: Command, /) -> Output:
        """Applies a committed command. The new state and the output must depend only on the state and the command.

        Commands and outputs travel as JSON, so a tuple arrives as a list.
        """

    def snapshot(self) -> bytes:
        """The whole state, for a replica that joins."""

    def restore(self, snapshot: bytes, /) -> None:
        """Replaces the whole state by that of a snapshot."""


Machine = TypeVar("Machine", bound=StateMachine[Any, Any], covariant=True)


class _Handle:
    """It is open until `close`, the end of a ``with`` block, or the end of the program."""

    def __init__(self, native: _native.Replicated | _native.Map | _native.Lock) -> None:
        self._handle = native
        _open.add(self)

    def waits_for(self) -> str | None:
        """Why calls wait at present, in words. ``None``: nothing is missing."""
        return self._handle.waits_for()

    def close(self) -> None:
        """Leaves the group, and ends all calls, guards and watches. It waits up to a second for the daemon."""
        self._handle.close()
        _open.discard(self)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.close()


class Replicated(_Handle, Generic[Machine]):
    """A replica of a `StateMachine`. Commands and reads are linearizable, and each command is applied at most once."""

    def __init__(self, name: str, machine: Machine, *, instance: str | None = None, timeout: float = 10.0) -> None:
        """``machine`` is the initial state if there are no replicas. From now on, use it only through `apply` and `read`."""
        self._replica = _native.Replicated(name, machine, instance, timeout)
        super().__init__(self._replica)

    def apply(self: Replicated[StateMachine[Command, T]], command: Command) -> Call[T]:
        """Applies a command on all replicas, and returns its output. `TypeError`: JSON cannot encode it."""
        return self._replica.apply(command)

    def read(self, read: Callable[[Machine], T]) -> Call[T]:
        """Calls ``read`` on a state that has every command that was complete before, and returns or raises what that does.

        It runs on the replica's thread. It must not change the state, and should return a copy of anything mutable.
        """
        return self._replica.read(read)

    def force(self) -> Call[None]:
        """Stops waiting for absent nodes and replicas, and goes on from the newest state here. **This can lose writes.**"""
        return self._replica.force()


@dataclass(frozen=True, slots=True)
class Reset:
    """All watched keys. It comes first, and also stands for changes that a state transfer or a slow reader has skipped."""

    items: dict[bytes, bytes]


@dataclass(frozen=True, slots=True)
class Put:
    """A key was set."""

    key: bytes
    value: bytes


@dataclass(frozen=True, slots=True)
class Delete:
    """A key was deleted."""

    key: bytes


Change: TypeAlias = Reset | Put | Delete


class Map(_Handle):
    """A replica of a map from bytes to bytes. All calls are linearizable."""

    def __init__(self, name: str, *, instance: str | None = None, timeout: float = 10.0) -> None:
        self._map = _native.Map(name, instance, timeout)
        super().__init__(self._map)

    def get(self, key: bytes) -> Call[bytes | None]:
        """The value of a key."""
        return self._map.get(key)

    def items(self, prefix: bytes = b"") -> Call[dict[bytes, bytes]]:
        """All keys that begin with ``prefix``, sorted, with their values."""
        return self._map.items(prefix)

    def put(self, key: bytes, value: bytes) -> Call[None]:
        """Sets a key to a value."""
        return self._map.put(key, value)

    def delete(self, key: bytes) -> Call[bool]:
        """Deletes a key. Returns whether it has existed."""
        return self._map.delete(key)

    def compare_and_set(self, key: bytes, expected: bytes | None, new: bytes | None) -> Call[bool]:
        """Sets a key to ``new`` if its value is ``expected``, and returns whether it was. ``None`` stands for an absent key."""
        return self._map.compare_and_set(key, expected, new)

    def watch(self, prefix: bytes = b"") -> Call[Watch]:
        """Watches the keys that begin with ``prefix``. A replica without quorum gets no changes."""
        return self._map.watch(prefix)

    def force(self) -> Call[None]:
        """See `Replicated.force`."""
        return self._map.force()


class Lock(_Handle):
    """A lock that has one holder in the cluster. It also elects a leader: the holder.

    Requests are served in order. After a membership change or the death of a holder, the next one gets the lock only after 3 s.
    The lease is renewed without the interpreter, so busy Python code does not lose it. ``with Lock(name)`` only opens the lock.
    """

    def __init__(self, name: str, *, instance: str | None = None, timeout: float = 10.0) -> None:
        self._lock = _native.Lock(name, instance, timeout)
        super().__init__(self._lock)

    def acquire(self, timeout: float = math.inf) -> Call[Guard]:
        """Waits for the lock. After ``timeout`` seconds it raises `Locked` or `Unavailable`. A cancelled task leaves the queue."""
        return self._lock.acquire(timeout)

    def try_acquire(self) -> Call[Guard]:
        """Raises `Locked` if another request is ahead, and `Unavailable` without quorum."""
        return self._lock.try_acquire()


_open: set[_Handle] = set()


@atexit.register
def _close_all() -> None:
    """No state machine may run while the interpreter shuts down. Also, the next holder of a lock need not wait for a lease."""
    for handle in list(_open):
        handle.close()

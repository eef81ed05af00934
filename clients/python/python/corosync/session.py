"""Locks, leader elections and a service registry. They need this project's daemon.

    with Lock("backup") as lock:          # or: async with
        write(data, fencing_token=lock.token)

Nothing outlives its process. Names belong to the user that runs the program: the lock "backup" of root is another one
than that of www-data. A name has 1 to 255 bytes of UTF-8 without control characters, and a value up to 1,024.

A lock or a leadership is lost if the daemon ends, or if the process is frozen or the node has no quorum for the timeout
of its `Session`. No exception interrupts the block then: ask `is_held`, or wait for `lost`.
"""

from __future__ import annotations

import math
import os
from contextlib import closing
from dataclasses import dataclass
from typing import NamedTuple, Self

from . import _native
from ._common import Error
from ._native import Call, Watch


class Claim(NamedTuple):
    """A holder, a leader or a registry entry."""

    name: str
    value: str
    node: int
    pid: int
    token: int | None


@dataclass(frozen=True)
class Unknown:
    """What a watch yields while this node cannot tell, for example without its daemon or without quorum.

    The last value may be outdated. The watch goes on.
    """

    reason: str

    def __bool__(self) -> bool:
        # `if leader:` would take it for a leader, or for none.
        raise TypeError(f"the value is unknown, so check isinstance(value, Unknown) first: {self.reason}")


class Unavailable(Error):
    """This node cannot grant or list at present, for example without quorum. The message says why, and what to do."""


class Session:
    """A session with the local daemon, for all threads and tasks. It connects when it is first used, also after a fork.

    ``timeout``: how long this process delays others if it is frozen or its node is lost, 1 to 60 seconds.
    ``owner``: the user whose names are meant. Any user may read those of another one, but only root may claim them.
    ``instance``: the daemon's ``system.ipc_instance``; by default ``$COROSYNC_INSTANCE``.
    """

    def __init__(self, timeout: float = 10, *, owner: str | None = None, instance: str | None = None) -> None:
        self._options = (timeout, owner, instance)
        self._by_process: dict[int, _native.Session] = {}

    def _open(self) -> _native.Session:
        if os.getpid() not in self._by_process:
            self._by_process.setdefault(os.getpid(), _native.Session(*self._options))
        return self._by_process[os.getpid()]

    def leader(self, election: str) -> Call[Claim | None]:
        """The leader of an election, if it has one. Raises `Unavailable` or `Disconnected` if this node cannot tell."""
        return self._open().leader(election)

    def watch_leader(self, election: str) -> Watch[Claim | None | Unknown]:
        """The same now, and after each change."""
        return self._open().watch_leader(election)

    def entries(self, name: str, *, prefix: bool = False) -> Call[list[Claim]]:
        """The registry entries with this name, or with ``prefix`` those whose names begin so. Raises like `leader`."""
        return self._open().entries(name, prefix)

    def watch_entries(self, name: str, *, prefix: bool = False) -> Watch[list[Claim] | Unknown]:
        """The same now, and after each change. A slow reader gets only the latest list."""
        return self._open().watch_entries(name, prefix)


_DEFAULT = Session()

# As with threading.Lock, only release() releases: `Lock("x").acquire()` must outlast its object.
_GUARDS: set[_native.Guard] = set()


class _Claimant:
    _kind = "lock"

    def __init__(self, name: str, value: str = "", *, session: Session = _DEFAULT) -> None:
        self.name = name
        self.value = value
        self.holder: Claim | None = None
        """Who had it when `acquire` last returned False, unless that was another user of this object."""
        self._session = session
        self._guard: _native.Guard | None = None
        self._turns_by_process: dict[int, _native.Turns] = {}

    @property
    def token(self) -> int:
        """The fencing token: below 2**53, and higher than that of each earlier holder. An `Entry` has 0."""
        return self._acquired().token()

    def locked(self) -> bool:
        """Whether this object is acquired and not released, even if it is lost."""
        return self._guard is not None

    def is_held(self) -> bool:
        """Whether it is acquired and not lost. A loss shows a tenth of the timeout, or 1 s, before the next holder begins."""
        guard = self._guard
        return guard is not None and guard.is_held()

    def lost(self) -> Call[None]:
        """Completes when it is lost or released."""
        return self._acquired().lost()

    def _acquired(self) -> _native.Guard:
        if self._guard is None:
            raise RuntimeError(f"the {self._kind} {self.name!r} is not acquired")
        return self._guard

    def _claim(self, blocking: bool, timeout: float) -> closing[Call[_native.Guard | Claim | None]]:
        if not blocking and timeout != -1:
            raise ValueError("can't specify a timeout for a non-blocking call")
        wait = 0 if not blocking else math.inf if timeout == -1 else timeout
        turns = self._turns_by_process.setdefault(os.getpid(), _native.Turns())
        # After Ctrl-C, the traceback would keep the call, and with it a place in the queue.
        return closing(self._session._open().claim(turns, self._kind, self.name, self.value, wait))

    def _take(self, result: _native.Guard | Claim | None) -> bool:
        if not isinstance(result, _native.Guard):
            self.holder = result
            return False
        self._guard = result
        _GUARDS.add(result)
        return True

    def _acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        with self._claim(blocking, timeout) as call:
            return self._take(call.wait())

    async def _acquire_async(self, blocking: bool = True, timeout: float = -1) -> bool:
        with self._claim(blocking, timeout) as call:
            return self._take(await call)

    def _release(self) -> Call[None]:
        guard = self._acquired()
        self._guard = None
        _GUARDS.discard(guard)
        return guard.release()

    async def __aenter__(self) -> Self:
        await self._acquire_async()
        return self

    async def __aexit__(self, *_exception: object) -> None:
        await self._release()


class Lock(_Claimant):
    """A lock for the whole cluster, with the methods of `threading.Lock`. First come, first served; not reentrant."""

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        """Waits for it, also without quorum. Returns False if another one still has it after ``timeout`` seconds.

        Raises `Unavailable` if something else is in the way then, and `Disconnected` if the daemon has never answered
        this session or is not back in time. An error leaves no claim behind.

        `ErrorCode.INVALID_PARAM`: the name, the value or an option of the session is not valid. `ErrorCode.ACCESS`: the
        user lacks the right ``use``. `ErrorCode.NO_RESOURCES`: it has too many sessions or claims.
        `ErrorCode.FAILED_OPERATION`: there is no quorum provider, or its lease is off.
        """
        return self._acquire(blocking, timeout)

    def release(self) -> None:
        """Releases it, and waits up to a second for the ring to order that. Raises `RuntimeError` if it is not acquired."""
        self._release().wait()

    def __enter__(self) -> Self:
        self._acquire()
        return self

    def __exit__(self, *_exception: object) -> None:
        self.release()


class AsyncLock(_Claimant):
    """The same lock with the methods of `asyncio.Lock`."""

    async def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        """As `Lock.acquire`. A task that is cancelled leaves the queue."""
        return await self._acquire_async(blocking, timeout)

    def release(self) -> None:
        """Releases it without waiting. Raises `RuntimeError` if it is not acquired."""
        self._release().close()


class Election(Lock):
    """A candidacy: ``with`` and ``async with`` wait until it leads. `Session.leader` then shows its value."""

    _kind = "election"


class Entry(Lock):
    """An entry of the registry for the time of a ``with`` or ``async with`` block. Several may have one name.

    It registers again by itself, for example after a restart of the daemon. `is_held` is false meanwhile, and `lost`
    completes only with the release.
    """

    _kind = "entry"

"""What all services have in common."""

from __future__ import annotations

from enum import IntEnum
from typing import TYPE_CHECKING, Generic, NamedTuple, Self, TypeVar

if TYPE_CHECKING:
    from . import _native
    from ._native import Call

Event = TypeVar("Event")


class ErrorCode(IntEnum):
    """corosync's error codes, ``cs_error_t``: `NOT_EXIST` is ``CS_ERR_NOT_EXIST``."""

    LIBRARY = 2
    VERSION = 3
    INIT = 4
    TIMEOUT = 5
    TRY_AGAIN = 6
    INVALID_PARAM = 7
    NO_MEMORY = 8
    BAD_HANDLE = 9
    BUSY = 10
    ACCESS = 11
    NOT_EXIST = 12
    NAME_TOO_LONG = 13
    EXIST = 14
    NO_SPACE = 15
    INTERRUPT = 16
    NAME_NOT_FOUND = 17
    NO_RESOURCES = 18
    NOT_SUPPORTED = 19
    BAD_OPERATION = 20
    FAILED_OPERATION = 21
    MESSAGE_ERROR = 22
    QUEUE_FULL = 23
    QUEUE_NOT_AVAILABLE = 24
    BAD_FLAGS = 25
    TOO_BIG = 26
    NO_SECTIONS = 27
    CONTEXT_NOT_FOUND = 28
    TOO_MANY_GROUPS = 30
    SECURITY = 100


class Error(Exception):
    """A call has failed. The documentation of the call explains its codes.

    These codes are possible for every call:

    - `ErrorCode.ACCESS`: the program's user may not do this (``uidgid`` in the daemon's configuration).
    - `ErrorCode.BAD_HANDLE`: the connection is not open, or belongs to the parent process.
    - `ErrorCode.LIBRARY`: a system call failed, or the daemon sent invalid data.
    """

    code: ErrorCode

    def __init__(self, code: int, text: str) -> None:
        super().__init__(code, text)
        self.code = ErrorCode(code)

    def __str__(self) -> str:
        return str(self.args[1])


class Disconnected(Error):
    """There is no connection to the daemon: it is not running, not ready, or has exited.

    The daemon also disconnects a client that does not read its events, or whose user has lost a right. Everything that
    belongs to the connection has ended, such as memberships of groups, and a call that was under way may or may not
    have been carried out. Open the client again, and treat earlier data as outdated::

        client = cpg.Client(within=math.inf)
        while True:
            with contextlib.suppress(corosync.Disconnected):
                async with client:
                    await client.join(b"example")
                    async for event in client:
                        ...
    """


class RingId(NamedTuple):
    """Names one ring. A later ring of a node has a higher ``seq``."""

    nodeid: int
    """The node that has proposed the ring."""
    seq: int


class Connection(Generic[Event]):
    """A connection to one service of the local daemon.

    It is open in a ``with`` or ``async with`` block, and may be opened again afterwards. Loops over it return its events:
    ``async for`` in tasks, ``for`` in threads. They end when the client is closed, and raise `Disconnected` when the
    daemon has exited.
    """

    def __init__(self, native: _native.Connection[Event]) -> None:
        self._native = native

    def open(self) -> Call[None]:
        """Connects to the daemon. Blocks of ``with`` and ``async with`` do this."""
        return self._native.open()

    def close(self) -> None:
        """Ends the connection, and with it all loops and calls that use it. It does not wait."""
        self._native.close()

    async def __aenter__(self) -> Self:
        await self.open()
        return self

    async def __aexit__(self, *_exception: object) -> None:
        self.close()

    def __enter__(self) -> Self:
        self.open().wait()
        return self

    def __exit__(self, *_exception: object) -> None:
        self.close()

    def __aiter__(self) -> Self:
        return self

    def __anext__(self) -> Call[Event]:
        return self._native.next()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Event:
        try:
            return self._native.next().wait()
        except StopAsyncIteration:
            raise StopIteration from None

    def try_next(self) -> Call[Event | None]:
        """The next event if the daemon has already sent one, and otherwise ``None``. It does not wait for one.

        `ErrorCode.BUSY`: a loop over this client waits for its events.
        """
        return self._native.try_next()

    def dispatch(self, timeout: float | None = None) -> Event | None:
        """Waits on this thread for the next event, for at most ``timeout`` seconds.

        ``None``: no event came in this time, or the client was closed.
        """
        try:
            return self._native.next().wait(timeout)
        except (StopAsyncIteration, TimeoutError):
            return None

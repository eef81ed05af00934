"""cmap: configuration, state of the daemon, and statistics, as typed values with dotted keys.

The map is local: other nodes do not see what a client writes, and it ends with the daemon.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal, TypeAlias

from . import _native
from ._common import Connection
from ._native import Tracker

if TYPE_CHECKING:
    from ._native import Call

Value: TypeAlias = int | float | str | bytes
"""Texts that are not UTF-8 are decoded with ``surrogateescape``."""

Kind: TypeAlias = Literal["i8", "u8", "i16", "u16", "i32", "u32", "i64", "u64", "flt", "dbl", "str", "bin"]
"""A cmap value type, as ``corosync-cmapctl`` names it."""


@dataclass(frozen=True, slots=True)
class Change:
    """A tracked key was created, set or deleted."""

    key: str
    old: Value | None
    """``None``: the key was created."""
    new: Value | None
    """``None``: the key was deleted."""


Event: TypeAlias = Change


class Client(Connection[Event]):
    """A connection to the cmap service.

    A key has 3 to 255 characters of ``a-z A-Z 0-9 . _ - / :``.
    """

    def __init__(self, instance: str | None = None, *, within: float = 0.0) -> None:
        """``instance`` is the daemon's ``system.ipc_instance``. The default is ``$COROSYNC_INSTANCE``, if that is set.

        ``within``: how long opening waits for a daemon that is not running or not ready, in seconds. ``math.inf`` is
        possible.
        """
        self._cmap = _native.Cmap(instance, within)
        super().__init__(self._cmap)

    def use_stats(self) -> Call[None]:
        """Selects the map of statistics for the rest of this connection.

        `ErrorCode.BUSY`: the client tracks keys.
        """
        return self._cmap.use_stats()

    def get(self, key: str) -> Call[Value | None]:
        """The value of a key, or ``None`` if there is no such key."""
        return self._cmap.get(key)

    def set(self, key: str, value: Value, kind: Kind | None = None) -> Call[None]:
        """Sets a key, and creates it if it does not exist. Values have at most 16,384 bytes.

        Without ``kind``, an ``int`` becomes a ``u32``, and a ``float`` a ``dbl``. A value that does not fit its
        kind raises `OverflowError`, `TypeError` or `ValueError`.

        After an error, the key is unchanged. `ErrorCode.NAME_TOO_LONG`: the name cannot be a key, also because of its
        characters. `ErrorCode.ACCESS`: only the daemon or root may set this key. `ErrorCode.INVALID_PARAM`: the value
        or its type is not valid for this key. `ErrorCode.NO_SPACE`: all clients together would have more than 16,384
        keys or 16 MiB.
        """
        return self._cmap.set(key, value, kind)

    def delete(self, key: str) -> Call[None]:
        """Deletes a key.

        `ErrorCode.NOT_EXIST`: there is no such key. `ErrorCode.ACCESS`: only the daemon may delete this key.
        """
        return self._cmap.delete(key)

    def adjust(self, key: str, step: int) -> Call[None]:
        """Adds ``step``, a signed 32-bit number, to an integer. The result wraps on overflow.

        `ErrorCode.NOT_EXIST`: there is no such key. `ErrorCode.INVALID_PARAM`: the value is not an integer.
        `ErrorCode.ACCESS`: only the daemon may set this key.
        """
        return self._cmap.adjust(key, step)

    def keys(self, prefix: str = "") -> Call[list[str]]:
        """The keys with this prefix, ascending."""
        return self._cmap.keys(prefix)

    def entries(self, prefix: str = "") -> Call[dict[str, Value]]:
        """The keys with this prefix and their values, ascending. The map may change during the call."""
        return self._cmap.entries(prefix)

    def track(self, name: str, *, prefix: bool = False) -> Call[Tracker]:
        """Requests an event for each change of a key, which need not exist. With ``prefix``, of all keys that start so.

        `ErrorCode.NO_RESOURCES`: the connection has 128 trackers, or 8 that match one key. A user without the right
        ``manage`` has 128 on all connections together, and 8 for the statistics.
        """
        return self._cmap.track(name, prefix)

    def untrack(self, tracker: Tracker) -> Call[None]:
        """Stops tracking a key. Events already sent may still arrive."""
        return self._cmap.untrack(tracker)

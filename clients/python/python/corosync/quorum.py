"""Quorum: whether this partition of the cluster may act."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, TypeAlias

from . import _native
from ._common import Connection, RingId

if TYPE_CHECKING:
    from ._native import Call


@dataclass(frozen=True, slots=True)
class Quorum:
    """Quorum or the members have changed."""

    quorate: bool
    """Whether this partition has quorum."""
    ring: RingId
    members: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class NodeList:
    """The members have changed. `Quorum` follows with the result.

    A node that has restarted, or was in another ring meanwhile, is in both ``joined`` and ``left``.
    """

    ring: RingId
    members: tuple[int, ...]
    joined: tuple[int, ...]
    left: tuple[int, ...]


Event: TypeAlias = Quorum | NodeList


class Client(Connection[Event]):
    """A connection to the quorum service."""

    def __init__(self, instance: str | None = None, *, within: float = 0.0) -> None:
        """``instance`` is the daemon's ``system.ipc_instance``. The default is ``$COROSYNC_INSTANCE``, if that is set.

        ``within``: how long opening waits for a daemon that is not running or not ready, in seconds. ``math.inf`` is
        possible.
        """
        self._quorum = _native.Quorum(instance, within)
        super().__init__(self._quorum)

    def quorate(self) -> Call[bool]:
        """Whether this partition has quorum now. The answer can be outdated at once: use `track` to learn of changes."""
        return self._quorum.quorate()

    def has_provider(self) -> Call[bool]:
        """Whether the configuration names a quorum provider. Without one, every node in a ring has quorum."""
        return self._quorum.has_provider()

    def track(self) -> Call[None]:
        """Requests events: the current state at once, and then all changes.

        `ErrorCode.EXIST`: this client is already tracking.
        """
        return self._quorum.track()

    def untrack(self) -> Call[None]:
        """Ends the events."""
        return self._quorum.untrack()

"""Extended virtual synchrony, a service closer to the ring than `cpg`.

A group is only an address here: joins are not announced. Configurations list nodes, not processes, and are delivered
in order with the messages. corosync 3 has no such service.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple, TypeAlias

from . import _native
from ._common import Connection, RingId

if TYPE_CHECKING:
    from ._native import Call


@dataclass(frozen=True, slots=True)
class Deliver:
    """A message to one or more of the client's groups."""

    nodeid: int
    """The sender's node."""
    message: bytes


@dataclass(frozen=True, slots=True)
class Configuration:
    """The nodes that get what follows."""

    is_transitional: bool
    """These members go from the old ring to the next one together. The last messages of the old ring follow."""
    ring: RingId
    """The ring of the messages that follow. In a transitional configuration this is the old one."""
    members: tuple[int, ...]
    joined: tuple[int, ...]
    """Nodes that were not in the previous configuration. Transitional configurations have none."""
    left: tuple[int, ...]
    """Nodes of the previous configuration that are not in this one. Only transitional configurations have them."""


Event: TypeAlias = Deliver | Configuration


class Membership(NamedTuple):
    """This node, and the nodes of the latest configuration."""

    local: int
    members: tuple[int, ...]


class Client(Connection[Event]):
    """A connection to the evs service. Its first event is the current configuration."""

    def __init__(self, instance: str | None = None, *, within: float = 0.0) -> None:
        """``instance`` is the daemon's ``system.ipc_instance``. The default is ``$COROSYNC_INSTANCE``, if that is set.

        ``within``: how long opening waits for a daemon that is not running or not ready, in seconds. ``math.inf`` is
        possible.
        """
        self._evs = _native.Evs(instance, within)
        super().__init__(self._evs)

    def join(self, *groups: bytes) -> Call[None]:
        """Joins groups, whose keys have at most 32 bytes. Messages to them are then events of this client.

        Shorter keys are padded with zeros. A group that is joined twice must be left twice.

        `ErrorCode.TOO_MANY_GROUPS`: more than 50 in one call, or 1,024 in all. None of the groups was joined.
        """
        return self._evs.join(groups)

    def leave(self, *groups: bytes) -> Call[None]:
        """Leaves groups.

        `ErrorCode.NOT_EXIST`: one of the groups was not joined. The groups before it in the list were left.
        """
        return self._evs.leave(groups)

    def multicast(self, message: bytes, *groups: bytes, safe: bool = False) -> Call[None]:
        """Sends a message of up to 1,046,528 bytes to these groups, or without any to all that the client has joined.

        With ``safe``, it is delivered when every node of the configuration holds it.

        A message without any group is dropped.

        `ErrorCode.TOO_BIG`, or `ErrorCode.TOO_MANY_GROUPS` for more than 50: nothing was sent.
        """
        return self._evs.multicast(message, groups, safe)

    def membership(self) -> Call[Membership]:
        """The latest configuration. Use the events if ordering relative to messages matters."""
        return self._evs.membership()

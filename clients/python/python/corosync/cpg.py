"""Closed process groups.

Processes join named groups and send messages to them. All members get the same messages and the same changes of the
membership, in the same order.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from enum import IntEnum
from typing import TYPE_CHECKING, NamedTuple, TypeAlias

from . import _native
from ._common import Connection, RingId

if TYPE_CHECKING:
    from ._native import Call


class Member(NamedTuple):
    """A process in a group."""

    nodeid: int
    pid: int
    """Its ``os.getpid()``. In a container, a user without the right ``manage`` may get the host's process id instead."""


class Reason(IntEnum):
    """Why a process has joined or left a group."""

    UNDEFINED = 0
    JOIN = 1
    LEAVE = 2
    NODE_DOWN = 3
    """The process's node has left the ring."""
    NODE_UP = 4
    """The process's node has joined the ring."""
    PROCESS_DOWN = 5
    """The process has exited, or has closed its connection."""


@dataclass(frozen=True, slots=True)
class Deliver:
    """A message to the group. Members also get their own messages."""

    nodeid: int
    """The sender's node."""
    pid: int
    """The sender's process id, as in `Member`."""
    message: bytes


@dataclass(frozen=True, slots=True)
class ConfigurationChange:
    """Processes have joined or left the group."""

    members: tuple[Member, ...]
    """All members, ascending. At most 128 are listed."""
    joined: Mapping[Member, Reason]
    left: Mapping[Member, Reason]


@dataclass(frozen=True, slots=True)
class TotemConfigurationChange:
    """Nodes have joined or left the ring. The resulting changes of the group come before it."""

    ring: RingId
    members: tuple[int, ...]
    """The nodes of the ring, ascending. At most 128 are listed."""


Event: TypeAlias = Deliver | ConfigurationChange | TotemConfigurationChange


class Client(Connection[Event]):
    """A connection to the cpg service. It can be in one group at a time."""

    def __init__(self, instance: str | None = None, *, within: float = 0.0) -> None:
        """``instance`` is the daemon's ``system.ipc_instance``. The default is ``$COROSYNC_INSTANCE``, if that is set.

        ``within``: how long opening waits for a daemon that is not running or not ready, in seconds. ``math.inf`` is
        possible.
        """
        self._cpg = _native.Cpg(instance, within)
        super().__init__(self._cpg)

    def join(self, group: bytes, *, with_ring: bool = False) -> Call[None]:
        """Joins a group, whose name has at most 128 bytes. Its first event is the change that lists this process.

        ``with_ring`` requests a `TotemConfigurationChange` with the current ring, too.

        `ErrorCode.EXIST`: this process is in the group already, or this client is in a group.
        `ErrorCode.NO_RESOURCES`: this node's processes have 16,384 memberships, or the group has 64 members and the user
        has neither the right ``manage`` nor pacemaker's group.
        """
        return self._cpg.join(group, with_ring)

    def leave(self, group: bytes) -> Call[None]:
        """Leaves the group. Its last event is the change for this leave.

        A process that only closes its connection leaves the group, too, with `Reason.PROCESS_DOWN`.

        `ErrorCode.NOT_EXIST`: this client is in no group.
        """
        return self._cpg.leave(group)

    def multicast(self, message: bytes, *, safe: bool = False, once: bool = False) -> Call[None]:
        """Sends a message of less than 4 GiB to the group.

        All members get it at the same position in the total order. With ``safe``, they get it when every node of the ring holds
        it in memory, so that the crash of a node cannot take it from the others.

        The call ends when the message is queued for the daemon. The message has been sequenced once it comes
        back as an event. If the connection ends before that, the result is unknown. A message above 1,047,552 bytes is
        sent in fragments, which the receivers reassemble; the call then waits until the ring has delivered it, and starts
        again if a process joins the group meanwhile.

        With ``once``, it makes only one attempt at such a message, so that you can read events before the next. No member
        gets the message after `ErrorCode.INTERRUPT` (a process has joined) or `ErrorCode.TRY_AGAIN` (the daemon is busy, or this
        client is far behind with its events).

        `ErrorCode.NOT_EXIST`: a message in fragments from a client in no group. Smaller ones are dropped.
        `ErrorCode.TOO_BIG`: it is too large. A user with neither the right ``manage`` nor pacemaker's group may send 64 MiB.
        """
        return self._cpg.multicast(message, safe, once)

    def members(self, group: bytes) -> Call[tuple[Member, ...]]:
        """The members of any group, at most 384. Members should use its events, which are ordered with the messages."""
        return self._cpg.members(group)

    def groups(self) -> Call[dict[bytes, tuple[Member, ...]]]:
        """All groups of the cluster with their members."""
        return self._cpg.groups()

    def local_node(self) -> Call[int]:
        """The id of this node."""
        return self._cpg.local_node()

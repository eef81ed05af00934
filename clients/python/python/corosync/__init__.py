"""A client library for corosync: locks, leader election, a service registry, process groups, quorum and cmap.

    from corosync import cpg

    async with cpg.Client() as client:
        await client.join(b"example")
        await client.multicast(b"hello")
        async for event in client:
            print(event)

Most programs need only `Lock`, `Election` or `Entry`; see the module `session`. Below these, each service has a
module with a ``Client`` and its events:

=========  =======================================================================================
`cpg`      process groups: membership, and messages that all members get in the same order
`evs`      the ring itself: messages to groups without membership, and every configuration
`quorum`   whether this partition of the cluster may act
`cmap`     configuration and statistics, as keys and values that can be tracked
=========  =======================================================================================

Tasks and threads
    Except for those of locks, every method that asks the daemon returns a `Call`.
    A task of asyncio awaits it; a thread calls ``wait()``:

        with quorum.Client() as client:
            if client.quorate().wait():
                ...

    Clients may be shared by all threads and event loops of a process. Ctrl-C ends a wait.

Waiting
    Calls wait while the membership changes and while the daemon's queues are full. `asyncio.timeout` or
    ``wait(timeout)`` limits that. A call that was given up may still be carried out.

Events
    A client must read its events. Otherwise the daemon first delays its messages, and finally disconnects it.

Errors
    `Error` has the code of corosync's C libraries. `Disconnected` means that a new connection can help.
    A group name that is too long, or a negative time, raises `ValueError` before anything is sent.

After a fork
    The child must open connections of its own. Those of the parent continue there.
"""

from . import cmap, cpg, evs, quorum, session
from ._common import Disconnected, Error, ErrorCode, RingId
from ._native import Call, Watch
from .session import AsyncLock, Claim, Election, Entry, Lock, Session, Unavailable, Unknown

__all__ = [
    "AsyncLock", "Call", "Claim", "Disconnected", "Election", "Entry", "Error", "ErrorCode", "Lock", "RingId", "Session",
    "Unavailable", "Unknown", "Watch", "cmap", "cpg", "evs", "quorum", "session",
]

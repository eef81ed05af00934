"""What the calls need from event loops."""

from __future__ import annotations

import asyncio
from weakref import WeakKeyDictionary

from ._native import LoopBell

_bells: WeakKeyDictionary[asyncio.AbstractEventLoop, LoopBell] = WeakKeyDictionary()


def prepare_sleep() -> tuple[LoopBell, asyncio.Future[None]]:
    """The waker of the running loop, and a future that it completes for a task of this loop."""
    loop = asyncio.get_running_loop()
    bell = _bells.get(loop)
    if bell is None:
        bell = _bells[loop] = LoopBell()
        loop.add_reader(bell.fileno(), bell.answer)
    return bell, loop.create_future()

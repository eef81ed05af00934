"""What the calls need from event loops."""

from __future__ import annotations

import asyncio
from weakref import WeakKeyDictionary

from ._native import LoopNotifier

_notifiers: WeakKeyDictionary[asyncio.AbstractEventLoop, LoopNotifier] = WeakKeyDictionary()


def prepare_sleep() -> tuple[LoopNotifier, asyncio.Future[None]]:
    """The waker of the running loop, and a future that it completes for a task of this loop."""
    loop = asyncio.get_running_loop()
    notifier = _notifiers.get(loop)
    if notifier is None:
        notifier = _notifiers[loop] = LoopNotifier()
        loop.add_reader(notifier.fileno(), notifier.answer)
    return notifier, loop.create_future()

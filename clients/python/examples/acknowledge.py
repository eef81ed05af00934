"""Sends each line of its input to a group, and confirms those that have reached a majority.

The optional argument is the time in milliseconds that storing a message takes.
"""

import asyncio
import os
import sys

from corosync import cpg, quorum


class Periods:
    """Numbers the periods in which this node has had quorum without a gap."""

    def __init__(self, tracker: quorum.Client) -> None:
        self.tracker = tracker
        self.count = 0
        self.is_quorate = False
        # Otherwise one task could find no event while the other has yet to count the last one.
        self.lock = asyncio.Lock()

    async def present(self) -> int | None:
        """The present period, after all quorum events that the daemon has sent. None: there is no quorum."""
        async with self.lock:
            while event := await self.tracker.try_next():
                if isinstance(event, quorum.Quorum):
                    self.count += event.quorate and not self.is_quorate
                    self.is_quorate = event.quorate
            return self.count if self.is_quorate else None


async def send(group: cpg.Client, periods: Periods) -> None:
    while line := await asyncio.to_thread(sys.stdin.readline):
        text = line.rstrip("\n")
        period = await periods.present()
        if period:
            await group.multicast(f"{period} {text}".encode())
        print("sent" if period else "refused", text, flush=True)


async def receive(group: cpg.Client, periods: Periods) -> None:
    delay = int(sys.argv[1]) / 1000 if len(sys.argv) > 1 else 0
    this = (await group.local_node(), os.getpid())
    async for event in group:
        match event:
            case cpg.Deliver(nodeid, pid, message):
                sent_in, text = message.decode().split(" ", 1)
                print("storing", text, flush=True)
                await asyncio.sleep(delay)
                if (nodeid, pid) == this:
                    # Quorum is read now that the message is back. An earlier answer may be outdated.
                    is_confirmed = await periods.present() == int(sent_in)
                    print("confirmed" if is_confirmed else "unknown", text, flush=True)
            case cpg.ConfigurationChange(members):
                print("members", len(members), flush=True)


async def main() -> None:
    async with quorum.Client() as tracker, cpg.Client() as group:
        await tracker.track()
        await group.join(b"acknowledge")
        periods = Periods(tracker)
        await asyncio.gather(send(group, periods), receive(group, periods))


asyncio.run(main())

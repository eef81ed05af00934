"""A lock that one process of the cluster can hold, and only with quorum.

    python lock.py [NAME]        then: lock | unlock | quit

- **One queue.** Requests are messages. All members receive them in the same order, so they agree on the first one, which
  takes the lock. A process that exits, or whose node is lost, leaves the group and the queue.
- **Quorum.** If the network is partitioned, only the quorate side may take the lock. A holder on the other side loses it.
- **Fencing tokens.** A holder may learn too late that it has lost the lock: it was paused, or its last write is still
  on its way. So the protected resource should refuse a write if it has already seen a higher token. Tokens always
  increase: their upper part is the ring's sequence number, and the side that continues has a newer ring than the
  other one.

As in `replicated_map`, members exchange greetings after each membership change. Here a greeting contains the sender's token
and whether it wants the lock.
"""

from __future__ import annotations

import asyncio
import json
import math
import os
import sys
from typing import Any

from commands import commands

import corosync
from corosync import cpg, quorum

Message = dict[str, Any] | str
Member = tuple[int, int]
"""Node id and process id."""


class Lock:
    def __init__(self, me: Member = (0, 0), wants: bool = False) -> None:
        self.me = me
        self.members: set[Member] = set()
        self.greetings: dict[Member, tuple[int | None, bool]] = {}
        """State of the members that have greeted since the last membership change: the token that they hold, and whether
        they want the lock."""
        self.greetings_due = 0
        """Number of this process's greetings that are not delivered yet."""
        self.queue: list[Member] = []
        """The holder, then the waiting members. Complete when all members have greeted."""
        self.ring_seq = 0
        self.token = 0
        """The highest token that any member has reported."""
        self.quorate = False
        self.wants = wants
        self.taking: int | None = None
        """The token of a ``Take`` message that this process has sent and not received yet."""
        self.held: int | None = None

    def handle(self, event: cpg.Event | quorum.Event) -> list[Message]:
        """Handles an event. Returns the messages to send."""
        match event:
            case quorum.Quorum(quorate):
                return self.handle_quorum(quorate)
            case cpg.TotemConfigurationChange(ring):
                self.ring_seq = ring.seq
            case cpg.ConfigurationChange(members):
                self.members = set(members)
                self.greetings, self.queue, self.taking = {}, [], None
                self.greetings_due += 1
                return [{"Greeting": {"token": self.held, "known": self.token, "wants": self.wants}}]
            case cpg.Deliver(nodeid, pid, message):
                return self.handle_message((nodeid, pid), json.loads(message))
        return []

    def handle_message(self, sender: Member, message: Any) -> list[Message]:
        match message:
            case {"Greeting": {"token": token, "known": known, "wants": wants}}:
                if sender == self.me:
                    self.greetings_due = max(self.greetings_due - 1, 0)
                self.token = max(self.token, known)
                self.greetings[sender] = (token, wants)
                self.queue = [member for member in self.queue if member != sender]
                if self.is_complete():
                    print("members", len(self.members), flush=True)
                    self.build_queue()
            case "Request":
                if sender not in self.queue:
                    self.queue.append(sender)
            case "Release":
                self.queue = [member for member in self.queue if member != sender]
            case {"Take": {"token": token}}:
                self.token = max(self.token, token)
                # The sender holds the lock when its message comes back before any membership change or loss of quorum.
                # Each of them would have reset `taking`.
                if sender == self.me and self.taking == token:
                    self.taking, self.held = None, token
                    print("locked", token, flush=True)
        return self.take_if_it_is_my_turn()

    def is_complete(self) -> bool:
        """Whether all members have greeted, and this process has received its own last greeting."""
        return self.greetings_due == 0 and self.greetings.keys() == self.members

    def build_queue(self) -> None:
        """Holders come first. There cannot be two valid ones, because only one side had quorum. But the other holder may
        have detected its loss late; then the higher token is valid."""
        holders = [(token, member) for member, (token, _) in self.greetings.items() if token is not None]
        waiting = sorted(member for member, (token, wants) in self.greetings.items() if token is None and wants)
        first = [max(holders)[1]] if holders else []
        late = [member for member in self.queue if member in self.greetings]
        # Without duplicates, in this order.
        self.queue = list(dict.fromkeys(first + waiting + late))
        if self.queue[:1] != [self.me]:
            self.lose()

    def take_if_it_is_my_turn(self) -> list[Message]:
        may_take = self.queue[:1] == [self.me] and self.wants and self.quorate and self.is_complete()
        if not may_take or self.held is not None or self.taking is not None:
            return []
        self.taking = max(self.token, self.ring_seq << 20) + 1
        return [{"Take": {"token": self.taking}}]

    def handle_quorum(self, quorate: bool) -> list[Message]:
        self.quorate = quorate
        if not quorate:
            self.taking = None
            if self.held is not None:
                self.lose()
                return ["Release"]
        return self.take_if_it_is_my_turn()

    def lose(self) -> None:
        """This process no longer holds the lock. To get it again, it must send a new request."""
        if self.held is not None:
            print("lost", self.held, flush=True)
            self.held, self.wants = None, False

    def handle_command(self, command: list[str]) -> list[Message]:
        match command:
            case ["lock"] if not self.wants:
                self.wants = True
                return ["Request"]
            case ["unlock"] if self.wants:
                self.wants, self.taking, self.held = False, None, None
                print("unlocked", flush=True)
                return ["Release"]
        return []


async def main(name: bytes) -> None:
    lock = Lock()
    client, votes = cpg.Client(within=math.inf), quorum.Client(within=math.inf)
    # Its holder may change the lock's state and send. So messages are sent in the order of the changes, and commands wait
    # while there is no connection.
    turn = asyncio.Lock()

    async def send(messages: list[Message]) -> None:
        for message in messages:
            await client.multicast(json.dumps(message).encode(), safe=True)

    async def follow(events: cpg.Client | quorum.Client) -> None:
        async for event in events:
            async with turn:
                await send(lock.handle(event))

    async def session() -> None:
        nonlocal lock
        async with turn:
            await votes.open()
            await votes.track()
            await client.open()
            await client.join(name, with_ring=True)
            lock = Lock((await client.local_node(), os.getpid()), lock.wants)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(follow(client))
            tasks.create_task(follow(votes))

    async def sessions() -> None:
        while True:
            try:
                await session()
            except* corosync.Disconnected:
                # Without the daemon, this process cannot know which member holds the lock.
                lock.lose()

    async with asyncio.TaskGroup() as tasks:
        follower = tasks.create_task(sessions())
        async for command in commands():
            try:
                async with turn:
                    await send(lock.handle_command(command))
            except corosync.Disconnected:
                # The follower finds out, too, and connects again.
                pass
        follower.cancel()


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1].encode() if len(sys.argv) > 1 else b"lock"))

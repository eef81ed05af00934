"""A bank with tellers on all nodes. Money moves only in the partition with the majority of nodes, and a printed receipt is
final.

    python bank.py [GROUP]        then: transfer NUMBER FROM TO AMOUNT | books | quit

No crash may revoke a receipt. So when may a teller print it?

- Not when the transfer is **sent**: it may never be sequenced.
- Not when it is delivered as **agreed**: this node may be the only one that holds it, and may fail.
- When it is delivered as **safe**, every node of the ring holds it. There is one exception: the ring has just broken up, and
  the remaining nodes receive the transfer as one of its last messages. cpg does not mark such a message, but a membership
  change follows it. So the teller sends a second message after the delivery. If that message comes back before any membership
  change, the ring was complete when the transfer was delivered. Then the receipt is printed.

The books are kept by the majority. After each membership change, the members exchange greetings. A greeting contains the ring
in which the member's books were last opened, and the number of their transfers. The members continue with the newest books.
Any two majorities have a node in common, so no receipt is lost. `replicated_map` explains the greetings.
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
from corosync import cmap, cpg

Message = dict[str, Any]
Member = tuple[int, int]
"""Node id and process id."""


class Teller:
    def __init__(self) -> None:
        self.me: Member = (0, 0)
        self.nodes = 0
        """Number of nodes in the cluster."""
        self.members: set[Member] = set()
        self.greetings: dict[Member, dict[str, int]] = {}
        self.greeted = 0
        """Increases with every greeting of this member, so that no two are equal."""
        self.ring_seq = 0
        # The initial books of every teller. `opened` is the sequence number of the ring in which they were last opened.
        self.books: dict[str, Any] = {
            "opened": 0,
            "transfers": 0,
            "accounts": {"ann": 1000, "bob": 1000, "cem": 1000},
        }
        self.is_open = False
        self.pending: set[int] = set()
        """This teller's transfers that have no receipt yet."""

    def handle(self, event: cpg.Event) -> Message | None:
        """Handles an event. Returns the message to send, if there is one."""
        match event:
            case cpg.TotemConfigurationChange(ring):
                self.ring_seq = ring.seq
            case cpg.ConfigurationChange(members):
                self.members = set(members)
                self.greetings = {who: greeting for who, greeting in self.greetings.items() if who in members}
                self.close()
                self.greeted += 1
                opened, transfers = self.books["opened"], self.books["transfers"]
                return {"Greeting": {"count": self.greeted, "opened": opened, "transfers": transfers}}
            case cpg.Deliver(nodeid, pid, message):
                return self.handle_message((nodeid, pid), json.loads(message))
        return None

    def handle_message(self, sender: Member, message: Message) -> Message | None:
        match message:
            case {"Greeting": greeting}:
                self.greetings[sender] = greeting
                self.close()
                return self.books_if_mine_are_best()
            case {"Books": {"greetings": greetings, "books": books}}:
                if self.greetings == {tuple(member): greeting for member, greeting in greetings}:
                    self.books, self.is_open = books, True
                    print(f"open {len(self.members)} members {books['transfers']} transfers", flush=True)
            case {"Transfer": {"opened": opened, "transfer": transfer}}:
                # All members get the same result here, because they have the same books and the same order.
                done = self.is_open and opened == self.books["opened"] and self.apply(transfer)
                number = transfer["number"]
                if sender != self.me or number not in self.pending:
                    return None
                if done:
                    return {"Delivered": {"number": number}}
                self.pending.remove(number)
                print("refused", number, flush=True)
            case {"Delivered": {"number": number}}:
                # A membership change would have emptied `pending`.
                if sender == self.me and number in self.pending:
                    self.pending.remove(number)
                    print("receipt", number, flush=True)
        return None

    def apply(self, transfer: dict[str, Any]) -> bool:
        """Executes a transfer. ``False``: an account does not exist or has too little money."""
        accounts, source, target = self.books["accounts"], transfer["from"], transfer["to"]
        if accounts.get(source, 0) < transfer["amount"] or target not in accounts:
            return False
        accounts[source] -= transfer["amount"]
        accounts[target] += transfer["amount"]
        self.books["transfers"] += 1
        return True

    def close(self) -> None:
        """Refuses transfers until the members have agreed on the newest books. A pending transfer may be in them or not."""
        self.is_open = False
        for number in sorted(self.pending):
            print("unknown", number, flush=True)
        self.pending = set()

    def books_if_mine_are_best(self) -> Message | None:
        """The books, if all members have greeted, they are on a majority of nodes, and this member is the lowest with the
        newest books."""
        nodes = {nodeid for nodeid, _ in self.members}
        if self.greetings.keys() != self.members or len(nodes) * 2 <= self.nodes:
            return None

        def extent(member: Member) -> tuple[int, int]:
            return self.greetings[member]["opened"], self.greetings[member]["transfers"]

        # Of several members with the newest books, `max` returns the first one.
        if max(sorted(self.members), key=extent) != self.me:
            return None
        books = self.books | {"opened": self.ring_seq}
        return {"Books": {"greetings": sorted(self.greetings.items()), "books": books}}

    def transfer(self, number: int, source: str, target: str, amount: int) -> Message | None:
        if not self.is_open:
            print("refused", number, flush=True)
            return None
        self.pending.add(number)
        transfer = {"number": number, "from": source, "to": target, "amount": amount}
        return {"Transfer": {"opened": self.books["opened"], "transfer": transfer}}


async def count_nodes() -> int:
    async with cmap.Client(within=math.inf) as configuration:
        return sum(key.endswith(".nodeid") for key in await configuration.keys("nodelist.node."))


async def main(group: bytes) -> None:
    teller = Teller()
    client = cpg.Client(within=math.inf)
    # Its holder may change the teller's state and send. So messages are sent in the order of the changes, and commands wait
    # while there is no connection.
    turn = asyncio.Lock()

    async def send(message: Message | None) -> None:
        if message is not None:
            await client.multicast(json.dumps(message).encode(), safe=True)

    async def follow() -> None:
        while True:
            try:
                async with turn:
                    await client.open()
                    teller.nodes = await count_nodes()
                    teller.me = (await client.local_node(), os.getpid())
                    teller.members, teller.greetings = set(), {}
                    await client.join(group, with_ring=True)
                async for event in client:
                    async with turn:
                        await send(teller.handle(event))
            except corosync.Disconnected:
                teller.close()

    async def obey(command: list[str]) -> None:
        match command:
            case ["transfer", number, source, target, amount] if number.isdecimal() and amount.isdecimal():
                await send(teller.transfer(int(number), source, target, int(amount)))
            case ["books"]:
                accounts = (f"{name}={money}" for name, money in sorted(teller.books["accounts"].items()))
                print("books", teller.books["transfers"], *accounts, flush=True)

    async with asyncio.TaskGroup() as tasks:
        follower = tasks.create_task(follow())
        async for command in commands():
            try:
                async with turn:
                    await obey(command)
            except corosync.Disconnected:
                # The follower finds out, too, and connects again.
                pass
        follower.cancel()


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1].encode() if len(sys.argv) > 1 else b"bank"))

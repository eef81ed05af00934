"""A map that is replicated to all members. All members can change it, even while the cluster is partitioned.

    python replicated_map.py [GROUP]        then: set KEY VALUE | delete KEY | get KEY | dump | quit

The replicas stay equal because of three rules:

- **One order.** A write is a message. All members apply the same writes in the same order, with no further coordination.
- **State transfer.** A membership change has the same position in the total order for all members that receive it. Members that
  continue together have equal maps, so one of them, the lowest, sends its map to new members. After a partition, each side
  does this for the other.
- **Concurrent writes** on two sides of a partition have logical timestamps. All members compare them and keep the same write.

A membership change in cpg has no id, and a message may be delivered after a later change than the one it refers to. So each
member sends a greeting with a number after each change. All numbers together identify the membership.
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
from corosync import cpg

Message = dict[str, Any]
Member = tuple[int, int]
"""Node id and process id."""


class Replica:
    def __init__(self) -> None:
        self.me: Member = (0, 0)
        self.members: set[Member] = set()
        self.greetings: dict[Member, int] = {}
        """The number in the last greeting of each current member."""
        self.side: set[Member] = set()
        """Members whose map equals this one."""
        self.covered: set[Member] = set()
        """Members whose maps were sent to all others since the last greeting."""
        self.entries: dict[str, dict[str, Any]] = {}
        """The last write to each key. A deleted key has the value ``None``."""
        self.greeted = 0
        self.counter = 0
        """The counter in the timestamp of this member's last write, which may not be delivered yet."""

    def handle(self, event: cpg.Event) -> Message | None:
        """Handles an event. Returns the message to send, if there is one."""
        match event:
            case cpg.ConfigurationChange(members, joined):
                self.members = set(members)
                self.greetings = {who: number for who, number in self.greetings.items() if who in members}
                self.side = self.side & self.members | {self.me}
                self.covered = set()
                print("members", len(members), flush=True)
                if not joined:
                    # The member that should have sent the map may have left.
                    return self.state_if_it_is_mine()
                self.greeted += 1
                return {"Greeting": self.greeted}
            case cpg.Deliver(nodeid, pid, message):
                return self.handle_message((nodeid, pid), json.loads(message))
        return None

    def handle_message(self, sender: Member, message: Message) -> Message | None:
        match message:
            case {"Write": entry}:
                self.merge(entry)
            case {"Greeting": number}:
                self.greetings[sender] = number
                self.covered = set()
                return self.state_if_it_is_mine()
            case {"State": {"greetings": greetings, "side": side, "entries": entries}}:
                for entry in entries:
                    self.merge(entry)
                if self.greetings == {tuple(member): number for member, number in greetings}:
                    self.covered |= {(nodeid, pid) for nodeid, pid in side}
                    if self.covered == self.members:
                        self.side = set(self.members)
                        print(f"synced {len(self.members)} members {len(self.entries)} keys", flush=True)
        return None

    def state_if_it_is_mine(self) -> Message | None:
        """The map, if all members have greeted, their maps may differ, and this member is the lowest of its side."""
        if self.greetings.keys() != self.members or self.side == self.members or min(self.side) != self.me:
            return None
        greetings, side = sorted(self.greetings.items()), sorted(self.side)
        return {"State": {"greetings": greetings, "side": side, "entries": list(self.entries.values())}}

    def merge(self, entry: dict[str, Any]) -> None:
        known = self.entries.get(entry["key"])
        if known is None or stamp(known) < stamp(entry):
            self.entries[entry["key"]] = entry

    def write(self, key: str, value: str | None) -> Message:
        self.counter = 1 + max(self.counter, *(entry["stamp"]["counter"] for entry in self.entries.values()), 0)
        return {"Write": {"key": key, "value": value, "stamp": {"counter": self.counter, "writer": self.me}}}

    def present(self) -> dict[str, str]:
        """The keys that are not deleted, ascending, with their values."""
        return {key: entry["value"] for key, entry in sorted(self.entries.items()) if entry["value"] is not None}


def stamp(entry: dict[str, Any]) -> tuple[int, list[int]]:
    """Higher than the timestamps of all writes that the writer had received or sent. If two counters are equal, the higher writer
    wins."""
    return entry["stamp"]["counter"], list(entry["stamp"]["writer"])


async def main(group: bytes) -> None:
    replica = Replica()
    client = cpg.Client(within=math.inf)
    # Its holder may change the replica and send. So messages are sent in the order of the changes, and commands wait while
    # there is no connection.
    turn = asyncio.Lock()

    async def send(message: Message | None) -> None:
        if message is not None:
            await client.multicast(json.dumps(message).encode())

    async def follow() -> None:
        while True:
            try:
                async with turn:
                    # The map is kept when the connection ends. The list of members with an equal map is not.
                    await client.open()
                    await client.join(group)
                    replica.me = (await client.local_node(), os.getpid())
                    replica.side = set()
                async for event in client:
                    async with turn:
                        await send(replica.handle(event))
            except corosync.Disconnected:
                print("disconnected", flush=True)

    async def obey(command: list[str]) -> None:
        match command:
            case ["set", key, value]:
                await send(replica.write(key, value))
            case ["delete", key]:
                await send(replica.write(key, None))
            case ["get", key]:
                print("value", key, replica.present().get(key, "-"), flush=True)
            case ["dump"]:
                print("map", *(f"{key}={value}" for key, value in replica.present().items()), flush=True)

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
    asyncio.run(main(sys.argv[1].encode() if len(sys.argv) > 1 else b"map"))

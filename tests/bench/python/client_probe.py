"""The probe of the Python client, for `bench interfaces`. It does what `c/messages.h` does with libcpg.

client_probe.py threads|asyncio messages BYTES COUNT
client_probe.py threads|asyncio members
"""

import asyncio
import sys
import time
from collections.abc import Iterator

from corosync import cpg

WINDOW = 2000


def requests() -> Iterator[int]:
    """The numbers of samples that the benchmark asks for."""
    print("ready", flush=True)
    while count := int(input()):
        yield count


def sample_in_thread(client: cpg.Client, message: bytes | None, count: int) -> int:
    """Sends the message `count` times and receives it back. Without one, asks for the members of a group."""
    start = time.monotonic_ns()
    if message is None:
        client.members(b"members").wait()
    else:
        sent = received = 0
        while received < count:
            if sent < count and sent - received < WINDOW:
                client.multicast(message).wait()
                sent += 1
            else:
                received += isinstance(next(client), cpg.Deliver)
    return time.monotonic_ns() - start


async def sample_in_task(client: cpg.Client, message: bytes | None, count: int) -> int:
    """Like `sample_in_thread`."""
    start = time.monotonic_ns()
    if message is None:
        await client.members(b"members")
    else:
        sent = received = 0
        while received < count:
            if sent < count and sent - received < WINDOW:
                await client.multicast(message)
                sent += 1
            else:
                received += isinstance(await anext(client), cpg.Deliver)
    return time.monotonic_ns() - start


async def main() -> None:
    style, operation, *numbers = sys.argv[1:]
    message, count = None, 0
    if operation == "messages":
        message, count = bytes(int(numbers[0])), int(numbers[1])
    async with cpg.Client() as client:
        await client.join(b"python")
        for wanted in requests():
            if style == "asyncio":
                samples = [await sample_in_task(client, message, count) for _ in range(wanted)]
            else:
                samples = [sample_in_thread(client, message, count) for _ in range(wanted)]
            print("samples", *samples, flush=True)


if __name__ == "__main__":
    asyncio.run(main())

"""A job that runs in one process of the cluster at a time. Start it on every node."""
import asyncio
from corosync import Lock

async def job(token: int) -> None:
    while True:
        print("working with token", token)
        await asyncio.sleep(0.5)

async def main() -> None:
    with Lock("leader") as lock:
        while True:
            with await lock.acquire() as guard:
                async with asyncio.TaskGroup() as tasks:
                    work = tasks.create_task(job(guard.token))
                    await guard.lost()
                    work.cancel()
            print("lost the lock")

asyncio.run(main())

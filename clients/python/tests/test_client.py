"""Tests of the package with the daemon of this machine, which must be a member of a ring.

    python -m unittest discover clients/python/tests
"""

from __future__ import annotations

import asyncio
import gc
import itertools
import os
import signal
import subprocess
import sys
import threading
import unittest
import warnings
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager

import corosync
from corosync import Disconnected, Error, ErrorCode, cmap, cpg, evs, quorum

# Only prevents a test from hanging.
HANG = 60

# Joins and leaves the group in its argument until it is killed.
VISITOR = """
import contextlib, sys, corosync.cpg
while True:
    with corosync.cpg.Client() as client, contextlib.suppress(corosync.Error):
        client.join(sys.argv[1].encode()).wait()
        next(iter(client))
"""

names = itertools.count()


def fresh() -> bytes:
    """A name that no other test uses."""
    return f"test {os.getpid()} {next(names)}".encode()


@asynccontextmanager
async def joined() -> AsyncIterator[cpg.Client]:
    """A member of a new group that has read the change for its own join."""
    async with cpg.Client() as client:
        await client.join(fresh())
        assert isinstance(await anext(client), cpg.ConfigurationChange)
        yield client


class Case(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        limit = asyncio.timeout(HANG)
        await self.enterAsyncContext(limit)

    @contextmanager
    def refused(self, code: ErrorCode) -> Iterator[None]:
        with self.assertRaises(Error) as caught:
            yield
        self.assertEqual(caught.exception.code, code)


class Tasks(Case):
    async def test_a_member_gets_its_join_its_messages_and_its_leave(self) -> None:
        group = fresh()
        async with cpg.Client() as client:
            await client.join(group, with_ring=True)
            me = cpg.Member(await client.local_node(), os.getpid())
            large = os.urandom(3_000_000)
            await client.multicast(b"zero \0 inside", safe=True)
            await client.multicast(large)
            events = [await anext(client) for _ in range(4)]
            changes = [event for event in events if isinstance(event, cpg.ConfigurationChange)]
            rings = [event for event in events if isinstance(event, cpg.TotemConfigurationChange)]
            messages = [event for event in events if isinstance(event, cpg.Deliver)]
            self.assertEqual(changes, [cpg.ConfigurationChange((me,), {me: cpg.Reason.JOIN}, {})])
            self.assertIn(me.nodeid, rings[0].members)
            self.assertEqual(messages, [cpg.Deliver(*me, b"zero \0 inside"), cpg.Deliver(*me, large)])
            self.assertEqual(await client.members(group), (me,))
            self.assertEqual((await client.groups())[group], (me,))
            await client.leave(group)
            self.assertEqual(await anext(client), cpg.ConfigurationChange((), {}, {me: cpg.Reason.LEAVE}))

    async def test_a_task_that_sends_before_it_reads_loses_nothing(self) -> None:
        async with joined() as client:
            for number in range(200):
                await client.multicast(number.to_bytes(4, "little") * 25_000)
            for number in range(200):
                event = await anext(client)
                assert isinstance(event, cpg.Deliver)
                self.assertEqual(event.message[:4], number.to_bytes(4, "little"))

    async def test_a_join_ends_a_single_attempt_at_a_large_message(self) -> None:
        group = fresh()
        async with cpg.Client() as client:
            await client.join(group)

            async def delivered() -> bytes:
                while not isinstance(event := await anext(client), cpg.Deliver):
                    pass
                return event.message

            with subprocess.Popen([sys.executable, "-c", VISITOR, group]) as visitor:
                try:
                    while True:
                        try:
                            await client.multicast(bytes(8_000_000), once=True)
                            await delivered()
                        except Error as error:
                            if error.code != ErrorCode.TRY_AGAIN:
                                self.assertEqual(error.code, ErrorCode.INTERRUPT)
                                break
                finally:
                    visitor.kill()
            await client.multicast(b"next", once=True)
            self.assertEqual(await delivered(), b"next")

    async def test_a_reader_that_gives_up_loses_no_event(self) -> None:
        async with joined() as client:
            for number in range(300):
                await client.multicast(b"%d" % number)
            seen = 0
            while seen < 300:
                try:
                    event = await asyncio.wait_for(anext(client), timeout=0.0001)
                except TimeoutError:
                    continue
                assert isinstance(event, cpg.Deliver)
                self.assertEqual(event.message, b"%d" % seen)
                seen += 1

    async def test_a_loop_over_events_lets_other_tasks_run(self) -> None:
        async with joined() as client:
            stop = asyncio.Event()

            async def flood() -> None:
                while not stop.is_set():
                    await client.multicast(b"x")

            async def read() -> None:
                async for _ in client:
                    if stop.is_set():
                        return

            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(flood())
                tasks.create_task(read())
                for _ in range(1000):
                    await asyncio.sleep(0)
                stop.set()
                # For a reader that has read everything.
                await client.multicast(b"last")

    async def test_tasks_that_read_the_same_client_get_each_event_once(self) -> None:
        async with joined() as client:
            async with asyncio.TaskGroup() as tasks:
                readers = [tasks.create_task(anext(client)) for _ in range(50)]
                for number in range(50):
                    tasks.create_task(client.multicast(b"%d" % number))
            events = [reader.result() for reader in readers]
            seen = [int(event.message) for event in events if isinstance(event, cpg.Deliver)]
            self.assertEqual(sorted(seen), list(range(50)))

    async def test_closing_a_client_ends_its_loops_and_a_new_block_opens_it_again(self) -> None:
        client = cpg.Client()
        for _ in range(2):
            async with client:
                await client.join(fresh())
                await anext(client)
                reader = asyncio.create_task(self.count(client))
                await asyncio.sleep(0)
            self.assertEqual(await reader, 0)
            with self.refused(ErrorCode.BAD_HANDLE):
                await client.local_node()

    async def count(self, client: cpg.Client) -> int:
        return len([event async for event in client])

    async def test_errors_have_the_codes_of_corosync(self) -> None:
        async with joined() as client:
            with self.refused(ErrorCode.EXIST):
                await client.join(fresh())
        with self.refused(ErrorCode.BAD_HANDLE):
            await anext(cpg.Client())
        with self.assertRaises(Disconnected) as caught:
            await cpg.Client("no such instance").open()
        self.assertIn("no such instance", str(caught.exception))
        with self.assertRaises(ValueError):
            await cpg.Client().join(b"x" * 129)
        with self.assertRaises(ValueError):
            cpg.Client(within=-1)

    async def test_the_ring_is_seen_through_evs(self) -> None:
        async with evs.Client() as client:
            configuration = await anext(client)
            assert isinstance(configuration, evs.Configuration)
            membership = await client.membership()
            self.assertEqual(membership.members, configuration.members)
            await client.multicast(b"to no group")
            one, other = fresh(), fresh()
            await client.join(one, other)
            await client.multicast(b"once", one, other, safe=True)
            await client.leave(other)
            await client.multicast(b"not for this client", other)
            await client.multicast(b"joined")
            messages = [await anext(client), await anext(client)]
            self.assertEqual(
                messages, [evs.Deliver(membership.local, b"once"), evs.Deliver(membership.local, b"joined")]
            )

    async def test_quorum_is_asked_for_and_tracked(self) -> None:
        async with quorum.Client() as client:
            self.assertTrue(await client.quorate())
            await client.track()
            events = [await anext(client), await anext(client)]
            state = next(event for event in events if isinstance(event, quorum.Quorum))
            nodes = next(event for event in events if isinstance(event, quorum.NodeList))
            self.assertTrue(state.quorate)
            self.assertEqual((state.ring, state.members), (nodes.ring, nodes.members))
            await client.untrack()

    async def test_the_map_keeps_types_and_reports_changes(self) -> None:
        async with cmap.Client() as client:
            self.assertIsNone(await client.get("python.nothing"))
            tracker = await client.track("python.", prefix=True)
            values: list[tuple[cmap.Value, cmap.Kind | None]] = [
                (7, None), (-7, "i8"), (2**64 - 1, "u64"), (0.5, None), ("text \udcff", None), (b"\0\1", None),
            ]  # fmt: skip
            old = None
            for value, kind in values:
                await client.set("python.key", value, kind)
                self.assertEqual(await client.get("python.key"), value)
                self.assertEqual(await anext(client), cmap.Change("python.key", old, value))
                old = value
            await client.untrack(tracker)
            await client.set("python.key", 41)
            await client.adjust("python.key", 1)
            self.assertEqual(await client.entries("python."), {"python.key": 42})
            await client.delete("python.key")
            self.assertEqual(await client.keys("python."), [])
            with self.refused(ErrorCode.NOT_EXIST):
                await client.delete("python.key")
            with self.assertRaises(OverflowError):
                await client.set("python.key", -1)
            with self.assertRaises(ValueError):
                await client.set("python.key", "x" * 16_385)
        async with cmap.Client() as client:
            await client.use_stats()
            self.assertIn("stats.ipcs.global.active", await client.entries("stats.ipcs."))

    async def test_a_call_that_nothing_waits_for_is_reported(self) -> None:
        async with quorum.Client() as client:
            with self.assertRaises(TypeError), warnings.catch_warnings():
                warnings.simplefilter("ignore")
                if client.quorate():  # type: ignore[truthy-bool]
                    self.fail("a call is not an answer")
            with self.assertWarnsRegex(RuntimeWarning, "await"):
                client.quorate()  # type: ignore[unused-awaitable]
                gc.collect()
            call = client.quorate()
            await call
            with self.assertRaises(RuntimeError):
                await call


class Threads(unittest.TestCase):
    def test_threads_share_a_client_and_every_event_is_read_once(self) -> None:
        with cpg.Client(within=HANG) as client:
            client.join(fresh()).wait()
            next(client)
            senders, each = 4, 250

            def send(first: int) -> None:
                for number in range(first, first + each):
                    client.multicast(b"%d" % number).wait()

            threads = [threading.Thread(target=send, args=(sender * each,)) for sender in range(senders)]
            for thread in threads:
                thread.start()
            seen: list[int] = []
            while len(seen) < senders * each:
                event = client.dispatch(HANG)
                assert isinstance(event, cpg.Deliver)
                seen.append(int(event.message))
            for thread in threads:
                thread.join()
            self.assertEqual(sorted(seen), list(range(senders * each)))
            self.assertIsNone(client.dispatch(0))

    def test_closing_a_client_ends_the_loop_of_another_thread(self) -> None:
        with cpg.Client() as client:
            client.join(fresh()).wait()
            started = threading.Event()
            seen: list[cpg.Event] = []

            def read() -> None:
                for event in client:
                    seen.append(event)
                    started.set()

            thread = threading.Thread(target=read)
            thread.start()
            self.assertTrue(started.wait(HANG))
        thread.join(HANG)
        self.assertFalse(thread.is_alive())
        self.assertEqual(len(seen), 1)

    def test_a_signal_ends_a_wait(self) -> None:
        class Alarm(Exception):
            pass

        def ring(*_: object) -> None:
            raise Alarm

        previous = signal.signal(signal.SIGALRM, ring)
        try:
            with cpg.Client() as client, self.assertRaises(Alarm):
                signal.setitimer(signal.ITIMER_REAL, 0.05)
                client.dispatch(HANG)
        finally:
            signal.signal(signal.SIGALRM, previous)

    def test_a_forked_child_opens_its_own_connection_and_leaves_that_of_the_parent_alone(self) -> None:
        group = fresh()
        with cpg.Client() as client:
            client.join(group).wait()
            next(client)
            with warnings.catch_warnings():
                # Python warns because the process has threads. This is what the test is about.
                warnings.simplefilter("ignore", DeprecationWarning)
                child = os.fork()
            if child == 0:
                status = 1
                try:
                    with client:
                        client.join(group).wait()
                        status = 0
                finally:
                    os._exit(status)
            joined = client.dispatch(HANG)
            assert isinstance(joined, cpg.ConfigurationChange)
            self.assertEqual([member.pid for member in joined.joined], [child])
            self.assertIsInstance(client.dispatch(HANG), cpg.ConfigurationChange)
            self.assertEqual(os.waitpid(child, 0)[1], 0)

    def test_a_program_ends_although_its_calls_do_not(self) -> None:
        program = """if True:
            import threading
            from corosync import cpg
            client = cpg.Client()
            client.open().wait()
            threading.Thread(target=client.dispatch, daemon=True).start()
            waiting = cpg.Client("no such instance", within=1000).open()
            try:
                waiting.wait(0.01)
            except TimeoutError:
                print("done")
        """
        ended = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=HANG)
        self.assertEqual((ended.returncode, ended.stdout, ended.stderr), (0, "done\n", ""))


if __name__ == "__main__":
    print(corosync.__name__, "on", sys.version)
    unittest.main()

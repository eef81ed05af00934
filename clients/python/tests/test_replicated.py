"""Tests of replicated state and locks with the daemon of this machine. All nodes of its cluster must run."""

from __future__ import annotations

import asyncio
import subprocess
import sys
import unittest
from typing import assert_type
from unittest import mock

from corosync import Error, ErrorCode, Lock, Locked, Map, Replicated, Unavailable
from corosync.replicated import Delete, Put, Reset
from test_client import HANG, Case, fresh


class Names:
    def __init__(self) -> None:
        self.names: list[str] = []

    def apply(self, name: str) -> int:
        self.names.append(name.lower())
        return len(self.names)

    def snapshot(self) -> bytes:
        return " ".join(self.names).encode()

    def restore(self, snapshot: bytes) -> None:
        self.names = snapshot.decode().split()


class Tasks(Case):
    async def test_another_process_gets_the_state_and_adds_to_it(self) -> None:
        name = fresh().decode()
        program = f"""if True:
            from test_replicated import *
            print(Replicated({name!r}, Names(), timeout=HANG).apply("c").wait())
        """
        with Replicated(name, Names(), timeout=HANG) as names:
            self.assertEqual(assert_type(await names.apply("a"), int), 1)
            self.assertEqual(await names.apply("b"), 2)
            self.assertEqual(python(program), (0, "3\n", ""))
            self.assertEqual(await names.read(lambda state: state.names.copy()), ["a", "b", "c"])

    async def test_an_exception_ends_the_replica_only_if_it_may_have_changed_the_state(self) -> None:
        with Replicated(fresh().decode(), Names(), timeout=HANG) as names:
            with self.assertRaises(IndexError):
                await names.read(lambda state: state.names[0])
            with self.assertRaises(TypeError):
                await names.apply(b"no JSON")  # type: ignore[arg-type]
            self.assertEqual(await names.apply("a"), 1)
            with mock.patch("sys.unraisablehook") as printed, self.refused(ErrorCode.FAILED_OPERATION):
                await names.apply(7)  # type: ignore[arg-type]
            self.assertIs(printed.call_args.args[0].exc_type, AttributeError)

    async def test_a_watch_sees_each_change_until_the_map_is_closed(self) -> None:
        name = fresh().decode()
        with Map(name, timeout=HANG) as shared:
            await shared.put(b"a1", b"x")
            watch = await shared.watch(b"a")
            self.assertFalse(await shared.compare_and_set(b"a1", None, b"y"))
            self.assertTrue(await shared.compare_and_set(b"a1", b"x", b"y"))
            await shared.put(b"b", b"")
            self.assertEqual(await shared.items(), {b"a1": b"y", b"b": b""})
            self.assertEqual((await shared.delete(b"a1"), await shared.get(b"a1"), await shared.get(b"b")), (True, None, b""))
            changes = [next(watch), await anext(watch), await anext(watch)]
            self.assertEqual(changes, [Reset({b"a1": b"x"}), Put(b"a1", b"y"), Delete(b"a1")])
        self.assertEqual((list(watch), [change async for change in watch]), ([], []))
        with self.refused(ErrorCode.BAD_HANDLE):
            await shared.get(b"b")
        # The watch does not keep the name open.
        with Map(name, timeout=HANG) as again:
            self.assertEqual(await again.items(), {})

    async def test_a_lock_passes_on_with_a_greater_token_and_skips_a_cancelled_task(self) -> None:
        with Lock(fresh().decode(), timeout=HANG) as lock:
            with await lock.acquire() as first:
                cancelled, waiting = asyncio.create_task(lock.acquire()), asyncio.create_task(lock.acquire())
                for refused in lock.try_acquire(), lock.acquire(0.2):
                    with self.assertRaises((Locked, Unavailable)):
                        await refused
                cancelled.cancel()
                self.assertTrue(first.is_held() and not waiting.done())
            await first.lost()
            second = await waiting
            self.assertTrue(second.token > first.token and not first.is_held())
        self.assertFalse(second.is_held())


class Threads(unittest.TestCase):
    def test_errors_say_what_is_wrong(self) -> None:
        with Map("any", instance="absent", timeout=0.1) as shared:
            with self.assertRaisesRegex(Unavailable, "waiting for the local daemon"):
                shared.put(b"a", b"b").wait()
        with self.assertRaisesRegex(Error, "1 to 100 bytes"):
            Lock("")

    def test_a_program_ends_while_its_state_machine_is_busy(self) -> None:
        program = """if True:
            import threading, time
            from test_replicated import *
            busy = threading.Event()
            class Slow(Names):
                def apply(self, name):
                    busy.set()
                    for _ in range(2000):
                        time.sleep(0.001)
                    print("done")
                    return 0
            call = Replicated(fresh().decode(), Slow(), timeout=HANG).apply("a")
            try:
                call.wait(0)
            except TimeoutError:
                busy.wait()
        """
        self.assertEqual(python(program), (0, "done\n", ""))


def python(program: str) -> tuple[int, str, str]:
    directory = __file__.rpartition("/")[0]
    ended = subprocess.run([sys.executable, "-c", program], cwd=directory, capture_output=True, text=True, timeout=HANG)
    return ended.returncode, ended.stdout, ended.stderr

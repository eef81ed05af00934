"""Tests of locks, elections and the registry with the daemon of this machine, which must have quorum."""

from __future__ import annotations

import asyncio
import gc
import os
import time
import unittest
import uuid
from concurrent.futures import ThreadPoolExecutor

from corosync import AsyncLock, Disconnected, Election, Entry, Error, ErrorCode, Lock, Session


def fresh() -> str:
    return f"tëst/{uuid.uuid4()}"


class Threads(unittest.TestCase):
    def test_with_locks_and_a_refusal_names_the_holder(self) -> None:
        other = Lock(fresh(), session=Session())
        with Lock(other.name) as lock:
            token = lock.token
            self.assertTrue(lock.locked() and lock.is_held())
            self.assertFalse(lock.acquire(blocking=False))
            self.assertFalse(other.acquire(blocking=False))
            self.assertFalse(other.acquire(timeout=0.5))
            assert other.holder is not None
            self.assertEqual((other.holder.pid, other.holder.token), (os.getpid(), token))
        self.assertRaises(RuntimeError, lock.release)
        self.assertTrue(other.acquire(blocking=False))
        self.assertTrue(token < other.token < 2**53)

    def test_a_lock_outlasts_its_object(self) -> None:
        name = fresh()
        Lock(name).acquire()
        gc.collect()
        self.assertFalse(Lock(name).acquire(blocking=False))

    def test_threads_exclude_each_other(self) -> None:
        shared = Lock(fresh())
        tokens = []

        def work(index: int) -> None:
            with shared if index % 2 else Lock(shared.name) as lock:
                tokens.append(lock.token)
                time.sleep(0.001)
                tokens.append(lock.token)

        with ThreadPoolExecutor(8) as pool:
            list(pool.map(work, range(100)))
        self.assertEqual(tokens, sorted(tokens))
        self.assertEqual(len(set(tokens)), 100)

    def test_a_child_neither_has_nor_releases_its_parents_lock(self) -> None:
        with Lock(fresh()) as lock:
            if (child := os.fork()) == 0:
                held = lock.is_held()
                lock.release()
                os._exit(held or lock.acquire(blocking=False) or not Lock(fresh()).acquire())
            self.assertEqual(os.waitpid(child, 0)[1], 0)
            self.assertTrue(lock.is_held())

    def test_a_watch_follows_the_registry(self) -> None:
        name = fresh()
        watch = Session().watch_entries(name, prefix=True)
        self.assertEqual(next(watch), [])
        with Entry(name + "/web", "10.0.0.1"):
            entries = next(watch)
            assert isinstance(entries, list)
            self.assertEqual([entry.value for entry in entries], ["10.0.0.1"])
        self.assertEqual(next(watch), [])

    def test_a_name_is_exact_unless_a_prefix_is_asked_for(self) -> None:
        name, session = fresh(), Session()
        with Entry(name), Entry(name + "mail"):
            self.assertEqual([entry.name for entry in session.entries(name).wait()], [name])
            self.assertEqual(len(session.entries(name, prefix=True).wait()), 2)

    def test_mistakes_are_named(self) -> None:
        for lock in Lock(""), Lock("x", "v" * 100_000), Lock("x", session=Session(timeout=61)):
            with self.assertRaises(Error) as caught:
                lock.acquire()
            self.assertEqual(caught.exception.code, ErrorCode.INVALID_PARAM)
        self.assertRaises(Disconnected, Lock("x", session=Session(instance="none")).acquire)


class Tasks(unittest.IsolatedAsyncioTestCase):
    async def test_a_cancelled_waiter_leaves_the_queue(self) -> None:
        first = AsyncLock(fresh())
        self.assertTrue(await first.acquire())
        with self.assertRaises(TimeoutError):
            await asyncio.wait_for(AsyncLock(first.name).acquire(), 0.2)
        lost = first.lost()
        first.release()
        await lost
        self.assertTrue(await AsyncLock(first.name).acquire(timeout=60))

    async def test_anyone_can_ask_for_the_leader(self) -> None:
        name, session = fresh(), Session()
        watch = session.watch_leader(name)
        self.assertIsNone(await anext(watch))
        async with Election(name, "here") as own:
            leader = await session.leader(name)
            assert leader is not None
            self.assertEqual((leader.value, leader.token), ("here", own.token))
            self.assertEqual(await anext(watch), leader)
        self.assertIsNone(await anext(watch))

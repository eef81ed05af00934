"""A counter that all processes share. Each one counts once a second."""
import time
from corosync import OutcomeUnknown, Replicated, Unavailable

class Counter:
    value = 0

    def apply(self, step: int) -> int:
        self.value += step
        return self.value

    def snapshot(self) -> bytes:
        return b"%d" % self.value

    def restore(self, snapshot: bytes) -> None:
        self.value = int(snapshot)

with Replicated("python-counter", Counter(), timeout=3) as counter:
    while True:
        try:
            print("count", counter.apply(1).wait())
        except (Unavailable, OutcomeUnknown) as error:
            print(error)
        time.sleep(1)

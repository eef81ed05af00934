"""Stands in for the restore of a memory snapshot: saves the private memory of a daemon, lets it
take part in some messages, and writes that memory back.

Registers and the kernel's state are not restored. So both steps happen while all threads wait at the
same places, and the messages come from another node.
"""

import glob
import os
import signal
import subprocess
import sys
import time

pid = int(sys.argv[1])


def of_threads(name):
    return [open(path).read() for path in sorted(glob.glob(f"/proc/{pid}/task/*/{name}"))]


def stop():
    """Stops the idle process. Returns the stack pointer and program counter of each thread."""
    while not all(") S " in stat for stat in of_threads("stat")):
        time.sleep(0.01)
    os.kill(pid, signal.SIGSTOP)
    while not all(") T " in stat for stat in of_threads("stat")):
        time.sleep(0.01)
    return [call.split()[-2:] for call in of_threads("syscall")]


memory = os.open(f"/proc/{pid}/mem", os.O_RDWR)
places = stop()
saved = {}
for line in open(f"/proc/{pid}/maps"):
    addresses, mode = line.split()[:2]
    if mode == "rw-p":
        start, end = (int(address, 16) for address in addresses.split("-"))
        saved[start] = os.pread(memory, end - start, start)
os.kill(pid, signal.SIGCONT)

subprocess.run(["ssh", "node1", "for i in $(seq 20); do corosync-quorumtool -e 3; done"], check=True)

while stop() != places:
    os.kill(pid, signal.SIGCONT)
for start, data in saved.items():
    os.pwrite(memory, data, start)
os.kill(pid, signal.SIGCONT)

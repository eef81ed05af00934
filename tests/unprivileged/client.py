#!/usr/bin/python3
"""A service in Python that gives up root, and then uses a process group and a lock."""

import os

from corosync import Lock, cpg

NOBODY = 65534

if os.geteuid() == 0:
    os.setgid(NOBODY)
    os.setuid(NOBODY)

with Lock("python"), cpg.Client() as client:
    client.join(b"python").wait()
    client.multicast(b"delivered").wait()
    delivery = next(event for event in client if isinstance(event, cpg.Deliver))
    print(delivery.message.decode())

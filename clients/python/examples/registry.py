"""Registers the address in its argument, and prints those of all running instances."""
import sys
from corosync import Entry, Session, Unknown

session = Session()
with Entry("web", sys.argv[1], session=session):
    for entries in session.watch_entries("web"):
        if isinstance(entries, Unknown):
            print("unknown:", entries.reason)
        else:
            print("servers:", *(entry.value for entry in entries))

"""A local user who holds a lock in the kernel, and then connects to cpg without a library.

A system call keeps its lock while it waits for its memory. Here userfaultfd never provides that memory. Creating it needs
root; an unprivileged user gets the same from FUSE.
"""

import contextlib, ctypes, fcntl, mmap, os, platform, socket, struct, sys, threading

libc = ctypes.CDLL(None)
USER = 4711
REF_COUNT, SEMAPHORE = 8204, 8208


def finish(outcome):
    print("outcome", outcome, flush=True)
    sys.stdin.read()
    os._exit(0)


def missing_memory():
    """Returns a userfaultfd, and the address of a page that it is asked for."""
    number = {"x86_64": 323, "aarch64": 282}.get(platform.machine())
    faults = libc.syscall(number, os.O_CLOEXEC) if number else -1
    if faults < 0:
        finish("skipped: needs userfaultfd")
    libc.mmap.restype = ctypes.c_void_p
    page = libc.mmap(None, mmap.PAGESIZE, 3, mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS, -1, 0)
    fcntl.ioctl(faults, 0xC018AA3F, struct.pack("3Q", 0xAA, 0, 0))  # UFFDIO_API
    fcntl.ioctl(faults, 0xC020AA00, struct.pack("4Q", page, mmap.PAGESIZE, 1, 0))  # UFFDIO_REGISTER
    return faults, ctypes.c_void_p(page)


def hold(call, descriptor):
    """Returns when `call` has the lock of this file, and waits for its memory."""
    threading.Thread(target=call, args=(descriptor, page, mmap.PAGESIZE)).start()
    os.read(faults, 32)


def queue_up(call, *arguments):
    """Returns True when `call` waits for a lock, or False when it has returned."""
    go, done = threading.Event(), threading.Event()

    def run():
        go.wait()
        with contextlib.suppress(OSError):
            call(*arguments)
        done.set()
        threading.Event().wait()

    thread = threading.Thread(target=run)
    thread.start()
    stat = os.open(f"/proc/self/task/{thread.native_id}/stat", os.O_RDONLY)
    go.set()
    while b") D " not in os.pread(stat, 100, 0):
        if done.is_set():
            return False
        os.sched_yield()
    return True


def greet():
    stream = socket.socket(socket.AF_UNIX)
    stream.connect(b"\0cpg".ljust(108, b"\0"))
    stream.sendall(struct.pack("i4xi4xI4x", -1, 24, 1 << 20))
    return stream


def rings(stream):
    answer = stream.recv(12328, socket.MSG_WAITALL)
    return [answer[start:].split(b"\0")[0].decode() for start in (40, 4136, 8232)]


def attach(paths):
    headers = [mmap.mmap(os.open(path + "-header", os.O_RDWR), 0) for path in paths]
    for header in headers:
        struct.pack_into("I", header, REF_COUNT, 2)
    return headers


what = sys.argv[1]
if what != "name":
    (faults, page), spare = missing_memory(), missing_memory()
os.setgid(USER)
os.setuid(USER)

if what == "file":
    stream = greet()
    paths = rings(stream)
    hold(libc.write, os.open(paths[0] + "-data", os.O_RDWR))
    attach(paths)
elif what == "directory":
    # A rename takes the locks of both directories before it checks permissions. Kernels differ in which one comes first.
    os.mkdir("/dev/shm/held")
    hold(libc.getdents64, os.open("/dev/shm/held", os.O_RDONLY))
    queue_up(os.rename, "/dev/shm/held/from", "/dev/shm/corosync-0/to")
    if not queue_up(os.stat, "/dev/shm/corosync-0/probe"):
        os.close(faults)
        # This waits until the first rename has ended.
        with contextlib.suppress(OSError):
            os.rename("/dev/shm/held/from", "/dev/shm/to")
        faults, page = spare
        hold(libc.getdents64, os.open("/dev/shm/held", os.O_RDONLY))
        queue_up(os.rename, "/dev/shm/corosync-0/from", "/dev/shm/held/to")
    stream = greet()
elif what == "proc":
    # The client is a new process, whose entry nobody has looked up yet. It has itself disconnected for a fault.
    is_locked, locked = os.pipe()
    if os.fork() == 0:
        os.read(is_locked, 1)
        stream = greet()
        struct.pack_into("I", attach(rings(stream))[0], SEMAPHORE, 5)
        stream.send(b"\0")
        stream.recv(1)
        os._exit(0)
    hold(libc.getdents64, os.open("/proc", os.O_RDONLY))
    # Lookups share the lock with a listing, but not once somebody waits to have it alone.
    queue_up(os.mkdir, "/proc/new")
    os.write(locked, b"x")
elif what == "name":
    libc.prctl(15, b"\x1b[2J\nx\x9b")  # PR_SET_NAME
    stream = greet()
    paths = rings(stream)
    attach(paths)
    while os.path.exists(paths[0] + "-data"):
        os.sched_yield()
finish("done")

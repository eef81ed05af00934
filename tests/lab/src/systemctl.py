#!/usr/bin/python3
"""The command `systemctl` on a machine of the tests, where no systemd runs.

It starts, stops and reports the real services, as Debian's unit files describe them. It does not restart a service that
has failed, and it applies no limits or restrictions.
"""

import os
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

UNITS = Path("/lib/systemd/system")
STATE = Path("/run/services")
# systemd starts one process for each connection. As a daemon, it is the same server.
SOCKETS = {"csync2.socket": {"ExecStart": ["/usr/sbin/csync2 -ii"]}}


def settings(unit):
    """The settings of a unit file. A key can have several values."""
    found = {}
    for line in (UNITS / unit).read_text().splitlines():
        key, equals, value = line.partition("=")
        if equals:
            found.setdefault(key, []).append(value)
    return found | SOCKETS.get(unit, {})


def required(unit):
    """The services without which a service does not run."""
    names = " ".join(settings(unit).get("Requires", [])).split()
    return [name for name in names if name.endswith(".service")]


def pid(unit):
    """The process of a running service."""
    try:
        number = int((STATE / unit).read_text())
        state = Path(f"/proc/{number}/stat").read_text().rsplit(")", 1)[1].split()[0]
    except (OSError, ValueError):
        return None
    return None if state == "Z" else number


def start(unit):
    if pid(unit):
        return 0
    if any(start(other) for other in required(unit)):
        return fail(f"A dependency job for {unit} failed.")
    unit_settings = settings(unit)
    for directory in unit_settings.get("RuntimeDirectory", []):
        Path("/run", directory).mkdir(exist_ok=True)
    files = [name.lstrip("-") for name in unit_settings.get("EnvironmentFile", [])]
    script = "".join(f"[ ! -e {name} ] || . {name}\n" for name in files)
    script = f"set -a\n{script}exec {unit_settings['ExecStart'][0]}"

    address = STATE / f"{unit}.notify"
    address.unlink(missing_ok=True)
    notifications = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    notifications.bind(str(address))
    notifications.settimeout(0.1)
    with open(f"/var/log/{unit}.log", "ab") as log:
        service = subprocess.Popen(
            ["sh", "-c", script],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            cwd="/",
            env=dict(os.environ, NOTIFY_SOCKET=str(address)),
            start_new_session=True,
        )
    (STATE / unit).write_text(str(service.pid))
    is_ready = unit_settings.get("Type") != ["notify"]
    while not is_ready:
        if service.poll() is not None:
            return fail(f"Job for {unit} failed because the control process exited with error code.")
        try:
            is_ready = b"READY=1" in notifications.recv(4096)
        except TimeoutError:
            pass
    # Later notifications fail at once.
    address.unlink()
    return 0


def stop(unit):
    for other in [path.name for path in STATE.glob("*.service")]:
        if unit in required(other) and pid(other):
            stop(other)
    process = pid(unit)
    if process is None:
        return 0
    for command in settings(unit).get("ExecStop", []):
        subprocess.run(command.split(), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, check=False)
    if pid(unit):
        os.kill(process, signal.SIGTERM)
    while pid(unit):
        time.sleep(0.02)
    return 0


def restart(unit):
    return stop(unit) or start(unit)


def enable(unit):
    (STATE / "enabled" / unit).touch()
    return 0


def disable(unit):
    (STATE / "enabled" / unit).unlink(missing_ok=True)
    return 0


def is_active(unit):
    print("active" if pid(unit) else "inactive")
    return 0 if pid(unit) else 3


def is_enabled(unit):
    answer = (STATE / "enabled" / unit).exists()
    print("enabled" if answer else "disabled")
    return 0 if answer else 1


def fail(text, status=1):
    print(text, file=sys.stderr)
    return status


def main(verb, *names):
    (STATE / "enabled").mkdir(parents=True, exist_ok=True)
    units = [name if "." in name else f"{name}.service" for name in names]
    if verb == "list-unit-files":
        for path in sorted(UNITS.iterdir()):
            if not units or path.name in units:
                print(f"{path.name} disabled enabled")
        return 0
    if verb == "daemon-reload":
        return 0
    verbs = [start, stop, restart, enable, disable, is_active, is_enabled]
    action = {function.__name__.replace("_", "-"): function for function in verbs}[verb]
    for unit in units:
        if not (UNITS / unit).exists() and not verb.startswith("is-"):
            return fail(f"Unit {unit} could not be found.", 5)
        status = action(unit)
        if status:
            return status
    return 0


sys.exit(main(*[word for word in sys.argv[1:] if not word.startswith("-")]))

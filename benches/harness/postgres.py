"""Runs a new PostgreSQL server on loopback, with synchronous commits and default settings otherwise. Start at `postgres`."""

import os
import pwd
import secrets
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from harness.bench import wait_for
from harness.cluster import BELOW_THE_LOAD, free_ports
from harness.figures import Failure

SETTINGS = ["listen_addresses=127.0.0.1", "unix_socket_directories=", "synchronous_commit=on", "fsync=on"]


def postgres_programs() -> Path:
    """The folder of `postgres` and `initdb`. Debian does not put them on the PATH."""
    on_path = shutil.which("initdb")
    debian = sorted(Path("/usr/lib/postgresql").glob("[0-9]*/bin/initdb"), key=lambda path: float(path.parts[-3]), reverse=True)
    for initdb in [Path(on_path).resolve(), *debian] if on_path else debian:
        if initdb.with_name("postgres").exists():
            return initdb.parent
    raise SystemExit("cannot find initdb and postgres on the PATH or in /usr/lib/postgresql: install the PostgreSQL server")


@contextmanager
def postgres(folder: Path) -> Iterator[str]:
    """Runs a server with its data and its log in `folder`, and yields the URL of a database."""
    programs, port, password = postgres_programs(), free_ports(1), secrets.token_hex()
    (folder / "password").write_text(password)
    with open(folder / "postgres.log", "wb") as log:
        options = {"stdout": log, "stderr": log, "cwd": folder, **unprivileged(folder)}
        initdb = [str(programs / "initdb"), "--pgdata=data", "--username=bench", "--pwfile=password", "--auth=scram-sha-256"]
        if subprocess.run([*initdb, "--encoding=UTF8", "--no-locale"], check=False, **options).returncode != 0:
            raise Failure(f"cannot create a database: check that PostgreSQL's user can reach {folder}")
        settings = [f"--{setting}" for setting in [*SETTINGS, f"port={port}"]]
        with subprocess.Popen([*BELOW_THE_LOAD, programs / "postgres", "-D", "data", *settings], **options) as server:
            try:
                wait_for("PostgreSQL", lambda: server.poll() is not None or is_ready(folder / "data"), 60)
                if server.poll() is not None:
                    raise Failure("cannot start PostgreSQL")
                yield f"postgresql://bench:{password}@127.0.0.1:{port}/postgres"
            finally:
                # A fast shutdown, which does not wait for clients.
                server.send_signal(signal.SIGINT)


def unprivileged(folder: Path) -> dict[str, Any]:
    """Options of a subprocess. PostgreSQL refuses to run as root, so root passes `folder` to the user `nobody`."""
    if os.geteuid() != 0:
        return {}
    user = pwd.getpwnam("nobody")
    for path in (folder, folder / "password"):
        os.chown(path, user.pw_uid, user.pw_gid)
    return {"user": user.pw_uid, "group": user.pw_gid, "extra_groups": []}


def is_ready(data: Path) -> bool:
    """Reads the status as pg_ctl does."""
    status = data / "postmaster.pid"
    return status.exists() and status.read_text().split()[-1:] == ["ready"]

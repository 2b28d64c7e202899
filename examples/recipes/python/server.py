"""Serves handlers with Granian, which speaks HTTP/2 and lets running steps finish after SIGTERM."""

import multiprocessing
import os
import pkgutil
import socket
import sys
import threading
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Any

from granian import Granian
from granian.constants import Interfaces
from granian.log import LogLevels


def serve(target: str) -> None:
    """Serves an app such as `service:app` at the port in the variable PORT."""
    ip = host()
    family = socket.AF_INET if ip.version == 4 else socket.AF_INET6
    port = int(os.environ.get("PORT", "9080"))
    # Granian would share the port with an earlier process, whose old code would then answer some of the calls.
    try:
        socket.create_server((str(ip), port), family=family).close()
    except OSError as error:
        sys.exit(f"cannot listen at port {port}: {error.strerror}")
    server = Granian(target, address=str(ip), port=port, interface=Interfaces.ASGINL, log_level=LogLevels.warning)
    server.serve(target_loader=start_worker)


def host() -> IPv4Address | IPv6Address:
    """The IP address in the variable HOST, such as 0.0.0.0, or else one that only this machine can reach."""
    try:
        return ip_address(os.environ.get("HOST", ""))
    except ValueError:
        # Some shells set HOST to the machine's name.
        return IPv4Address("127.0.0.1")


def start_worker(target: str) -> Any:
    """Runs in the process that Granian starts for the handlers, and returns the app."""
    threading.Thread(target=exit_with_parent, daemon=True).start()
    return pkgutil.resolve_name(target)


def exit_with_parent() -> None:
    """Without this, the worker would go on serving after a `kill -9` of its parent."""
    parent = multiprocessing.parent_process()
    if parent is not None:
        parent.join()
        os._exit(1)

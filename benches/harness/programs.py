"""Builds Abide's programs, and installs the other servers from npm into .bench."""

import functools
import json
import os
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
WORK = ROOT / ".bench"
PEER_PACKAGE = ("@restatedev/restate-server", "1.8.1")
PEER_COMMANDS_VERSION = "1.7.12"
DBOS_PACKAGE = ("@dbos-inc/dbos-sdk", "5.3.0")
HONO_PACKAGES = [("hono", "5.0.9"), ("@hono/node-server", "2.2.0"), ("@restatedev/restate-sdk", "1.18.4")]
FASTAPI_PACKAGES = ["fastapi==0.170.9", "uvicorn==0.58.0", "restate-sdk==1.5.5"]


class Programs:
    """Abide's programs, built for release."""

    def __init__(self, needs_server: bool, needs_cli: bool):
        target = Path(os.environ.get("ABIDE_BENCH_TARGET") or build(needs_server, needs_cli)).resolve()
        self.load = target / "abide-load"
        self.stream_load = target / "abide-stream-load"
        self.endpoint = target / "abide-bench-endpoint"
        self.abide = target / "abide-server"
        self.ctl = target / "abidectl"
        self.cli = target / "abide"


def build(needs_server: bool, needs_cli: bool) -> Path:
    binaries = ["abide-load", "abide-stream-load", "abide-bench-endpoint"] + (["abide-server", "abidectl"] if needs_server else [])
    binaries += ["abide"] if needs_cli else []
    flags = " ".join(f"--bin {binary}" for binary in binaries)
    script = f"scripts/bootstrap && source scripts/env.sh && cargo build --workspace --release --locked {flags} && echo $abide_target"
    done = subprocess.run(["bash", "-c", script], cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True)
    return Path(done.stdout.splitlines()[-1]) / "release"


def peer_server() -> Path:
    return peer_program(*PEER_PACKAGE)


@functools.cache
def peer_commands() -> dict[str, Path]:
    """The official command lines by their names."""
    return {name: peer_program(f"@restatedev/{name}", PEER_COMMANDS_VERSION) for name in ("restate", "restatectl")}


def peer_program(package: str, version: str) -> Path:
    """The native program, which is in a package for this platform."""
    found = sorted(install(WORK / "peer", package, version).glob(f"{package}-*/bin/{Path(package).name}"))
    if not found:
        raise SystemExit(f"{package} does not support this platform")
    return found[0]


def dbos_packages() -> Path:
    return install(WORK / "dbos", *DBOS_PACKAGE)


def hono_packages() -> Path:
    for package in HONO_PACKAGES:
        install(WORK / "hono", *package)
    return WORK / "hono/node_modules"


def fastapi_command(application: str, port: int) -> list[str | Path]:
    """The command that serves an application of benches/services with uvicorn."""
    python = WORK / "fastapi/bin/python"
    if not python.exists():
        subprocess.run([sys.executable, "-m", "venv", WORK / "fastapi"], check=True)
    subprocess.run([python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", *FASTAPI_PACKAGES], check=True)
    return [python, "-B", "-m", "uvicorn", application, "--app-dir", ROOT / "benches/services", "--port", str(port), "--log-level", "error"]


@functools.cache
def typescript_packages() -> Path:
    """The packages of the tests, with the TypeScript SDK."""
    subprocess.run([ROOT / "scripts/bootstrap", "typescript"], check=True)
    return ROOT / "tests/cluster/services/typescript/node_modules"


def node_command(script: str, packages: Path, folder: Path) -> list[str | Path]:
    """The command that runs a script of benches/services with `packages`, as a copy in `folder`."""
    (folder / "node_modules").symlink_to(packages)
    copy = (folder / script).with_suffix(".mjs")
    copy.write_bytes((ROOT / "benches/services" / script).read_bytes())
    return ["node", copy]


def install(folder: Path, package: str, version: str) -> Path:
    """Returns the folder with a package and its dependencies."""
    manifest = folder / "node_modules" / package / "package.json"
    if not manifest.exists() or json.loads(manifest.read_text())["version"] != version:
        folder.mkdir(parents=True, exist_ok=True)
        if not (folder / "package.json").exists():
            (folder / "package.json").write_text('{"private": true}\n')
        # Install scripts could report the installation to their makers.
        options = ["--no-audit", "--no-fund", "--ignore-scripts", "--loglevel=error"]
        subprocess.run(["npm", "install", *options, f"{package}@{version}"], cwd=folder, check=True, stdout=subprocess.DEVNULL)
    return folder / "node_modules"

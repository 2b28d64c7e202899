"""Starts a server that speaks like an object store, with an empty bucket `abide`, and prints its URL.

    store.py s3|azure

It ends when its input is closed. The server for S3 is moto, or the MinIO whose path is in ABIDE_TEST_MINIO.
"""

import base64
import email.utils
import hashlib
import hmac
import logging
import os
import pathlib
import socket
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request


def moto():
    from moto.server import ThreadedMotoServer

    # Do not log every request.
    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    server = ThreadedMotoServer(ip_address="127.0.0.1", port=0, verbose=False)
    server.start()
    url = "http://%s:%s" % server.get_host_and_port()
    urllib.request.urlopen(urllib.request.Request(url + "/abide", method="PUT"), timeout=30).close()
    print(url, flush=True)
    sys.stdin.read()
    server.stop()


def minio():
    with tempfile.TemporaryDirectory() as folder:
        os.makedirs(f"{folder}/data/abide")
        address = f"127.0.0.1:{free_port()}"
        settings = {"HOME": folder, "MINIO_ROOT_USER": "key", "MINIO_ROOT_PASSWORD": "not-secret"}
        settings |= {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
        command = [os.environ["ABIDE_TEST_MINIO"], "server", "--quiet", "--address", address, f"{folder}/data"]
        serve(command, f"http://{address}", wait_for_minio, settings)


def wait_for_minio(server, url):
    while server.poll() is None:
        try:
            return urllib.request.urlopen(f"{url}/minio/health/cluster", timeout=30).close()
        except OSError:
            time.sleep(0.1)
    raise SystemExit("the server exited")


def free_port():
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        return free.getsockname()[1]


def serve(command, url, prepare, environment=None):
    server = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=sys.stderr, env=environment)
    try:
        prepare(server, url)
        print(url, flush=True)
        sys.stdin.read()
    finally:
        server.terminate()
        server.wait()


# The default account of the emulator, as documented.
ACCOUNT = "devstoreaccount1"
KEY = "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw=="


def azure():
    here = pathlib.Path(__file__).parent
    port = free_port()
    with tempfile.TemporaryDirectory() as folder:
        command = [here / "node_modules/.bin/azurite-blob", "--silent", "--location", folder]
        command += ["--blobHost", "127.0.0.1", "--blobPort", str(port), "--skipApiVersionCheck", "--disableTelemetry"]
        serve(command, f"http://127.0.0.1:{port}", create_container)


def create_container(server, url):
    """Waits up to two minutes until the server accepts requests."""
    version, resource = "2021-12-02", f"/{ACCOUNT}/abide"
    for attempt in range(1200):
        date = email.utils.formatdate(usegmt=True)
        signed = "PUT" + "\n" * 12 + f"x-ms-date:{date}\nx-ms-version:{version}\n/{ACCOUNT}{resource}\nrestype:container"
        mac = hmac.digest(base64.b64decode(KEY), signed.encode(), hashlib.sha256)
        request = urllib.request.Request(f"{url}{resource}?restype=container", method="PUT")
        request.add_header("x-ms-date", date)
        request.add_header("x-ms-version", version)
        request.add_header("Authorization", f"SharedKey {ACCOUNT}:{base64.b64encode(mac).decode()}")
        try:
            urllib.request.urlopen(request, timeout=30).close()
            return
        except urllib.error.HTTPError as error:
            raise SystemExit(f"{error}: {error.read().decode()}")
        except OSError:
            if server.poll() is not None:
                raise SystemExit("the server exited")
            time.sleep(0.1)
    raise SystemExit("the server did not start in time")


if __name__ == "__main__":
    s3 = minio if "ABIDE_TEST_MINIO" in os.environ else moto
    {"s3": s3, "azure": azure}[sys.argv[1]]()

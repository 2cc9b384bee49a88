"""SeaweedFS and Azurite on loopback ports, with static keys and without telemetry, for the tests of tiered storage."""
import base64
import email.utils
import hmac
import os
import pathlib
import shutil
import subprocess
import time
import urllib.request
from collections.abc import Callable

import kafka
import minio
from servers import free_port

SEAWEEDFS_VERSION = "4.18"
AZURITE_VERSION = "3.37.0"
BUCKET = "tier"


def install(name: str, command: Callable[[str], list[str]]) -> pathlib.Path:
    """Return the directory of a package, after running the command that installs it there if necessary."""
    home = kafka.CACHE / name
    if not (home / ".complete").exists():
        arguments = command(str(home))
        if not shutil.which(arguments[0]):
            raise RuntimeError(f"needs {arguments[0]}, to install {name}")
        shutil.rmtree(home, ignore_errors=True)
        subprocess.run(arguments, check=True, capture_output=True)
        (home / ".complete").touch()
    return home


class Store:
    """A server with one bucket."""

    def __init__(self, directory: pathlib.Path) -> None:
        directory.mkdir(parents=True)
        self.directory = directory
        self.port = free_port()

    def launch(self, command: list[str], variables: dict[str, str], create_bucket: Callable[[], object]) -> None:
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.directory), **variables}
        with open(self.directory / "store.log", "ab") as log:
            self.process = subprocess.Popen(command, cwd=self.directory, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        deadline = time.monotonic() + 120
        while True:
            try:
                create_bucket()
                return
            except (OSError, subprocess.CalledProcessError) as error:
                if self.process.poll() is not None or time.monotonic() > deadline:
                    self.kill()
                    raise RuntimeError(f"the store did not start, see {self.directory / 'store.log'}") from error
                time.sleep(0.2)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


class SeaweedFs(Store):
    """An S3-compatible server."""

    @staticmethod
    def installed() -> pathlib.Path:
        package = f"seaweedfs={SEAWEEDFS_VERSION}"
        home = install(package.replace("=", "-"), lambda home: ["micromamba", "create", "-y", "-p", home, "-c", "conda-forge", package])
        return home / "bin/weed"

    def start(self) -> list[str]:
        """Start the server, and return the broker settings that select its bucket."""
        ports = {"s3": self.port, "master": free_port(), "volume": free_port(), "filer": free_port()}
        command = [str(self.installed()), "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false",
                   "-master.volumeSizeLimitMB=256", "-volume.max=100", "-s3", "-s3.port.iceberg=0", "-filer.localSocket=filer.sock",
                   "-s3.localSocket=s3.sock"]
        for name, port in ports.items():
            command += [f"-{name}.port={port}", f"-{name}.port.grpc={port + 1}"]
        url = f"http://127.0.0.1:{self.port}"
        self.launch(command, {"AWS_ACCESS_KEY_ID": minio.ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": minio.SECRET_KEY},
                    lambda: subprocess.run([*minio.CURL, "--request", "PUT", f"{url}/{BUCKET}"], check=True, capture_output=True))
        return [f"rsm.config.storage.s3.bucket.name={BUCKET}", f"rsm.config.storage.s3.endpoint.url={url}",
                f"rsm.config.storage.aws.access.key.id={minio.ACCESS_KEY}", f"rsm.config.storage.aws.secret.access.key={minio.SECRET_KEY}",
                "rsm.config.storage.aws.checksum.check.enabled=true"]


class Azurite(Store):
    """Microsoft's emulator of Azure Blob Storage. It ignores the start key of a listing."""

    ACCOUNT = "milena"
    KEY = b"milena-secret"

    @staticmethod
    def installed() -> pathlib.Path:
        command = ["npm", "install", "--silent", "--no-audit", "--no-fund", f"azurite@{AZURITE_VERSION}"]
        home = install(f"azurite-{AZURITE_VERSION}", lambda home: [*command, "--prefix", home])
        return home / "node_modules/.bin/azurite-blob"

    def start(self) -> list[str]:
        """Start the server, and return the broker settings that select its container."""
        key = base64.b64encode(self.KEY).decode()
        url = f"http://127.0.0.1:{self.port}/{self.ACCOUNT}"
        command = [str(self.installed()), "--blobHost", "127.0.0.1", "--blobPort", str(self.port), "--inMemoryPersistence",
                   "--disableTelemetry", "--skipApiVersionCheck", "--silent"]
        self.launch(command, {"AZURITE_ACCOUNTS": f"{self.ACCOUNT}:{key}"}, lambda: self.create_container(url))
        return [f"rsm.config.storage.azure.container.name={BUCKET}", f"rsm.config.storage.azure.account.name={self.ACCOUNT}",
                f"rsm.config.storage.azure.endpoint.url={url}", f"rsm.config.storage.azure.account.key={key}"]

    def create_container(self, url: str) -> None:
        headers = {"x-ms-date": email.utils.formatdate(usegmt=True), "x-ms-version": "2023-11-03"}
        # The eleven standard headers are empty, and the emulator's path repeats the account.
        signed = ["PUT", *[""] * 11, *(f"{name}:{value}" for name, value in headers.items()), f"/{self.ACCOUNT}/{self.ACCOUNT}/{BUCKET}",
                  "restype:container"]
        signature = base64.b64encode(hmac.digest(self.KEY, "\n".join(signed).encode(), "sha256")).decode()
        headers["Authorization"] = f"SharedKey {self.ACCOUNT}:{signature}"
        request = urllib.request.Request(f"{url}/{BUCKET}?restype=container", headers=headers, method="PUT")
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=10).close()

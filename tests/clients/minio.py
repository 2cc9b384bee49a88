"""A MinIO server on a loopback port, with static keys, for the tests and benchmarks of tiered storage."""
import os
import pathlib
import re
import shutil
import subprocess
import time

import kafka
from servers import free_port

VERSION = "2025.01.20.14.49.07"
ACCESS_KEY = "milena"
SECRET_KEY = "milena-secret"
# Without `-q`, curl would read the user's configuration file.
CURL = ["curl", "-q", "--silent", "--show-error", "--fail", "--noproxy", "*", "--max-time", "120",
        "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{ACCESS_KEY}:{SECRET_KEY}",
        "--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]


def installed() -> pathlib.Path:
    """Return the path of the server, after installing it from conda-forge if necessary."""
    home = kafka.CACHE / f"minio-{VERSION}"
    if not (home / ".complete").exists():
        if not shutil.which("micromamba"):
            raise RuntimeError("needs micromamba, to install MinIO from conda-forge")
        shutil.rmtree(home, ignore_errors=True)
        subprocess.run(["micromamba", "create", "-y", "-p", str(home), "-c", "conda-forge", f"minio-server={VERSION}"],
                       check=True, capture_output=True)
        (home / ".complete").touch()
    return home / "bin" / "minio"


class Minio:
    """The server keeps its port and objects across restarts."""

    def __init__(self, directory: pathlib.Path) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self.directory = directory
        self.address = f"127.0.0.1:{free_port()}"
        self.url = f"http://{self.address}"

    def start(self) -> None:
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.directory), "MINIO_ROOT_USER": ACCESS_KEY,
                       "MINIO_ROOT_PASSWORD": SECRET_KEY, "MINIO_UPDATE": "off", "MINIO_BROWSER": "off",
                       "MINIO_CALLHOME_ENABLE": "off"}
        command = [str(installed()), "server", "--quiet", "--address", self.address, "--certs-dir", "certs", "objects"]
        with open(self.directory / "minio.log", "ab") as log:
            self.process = subprocess.Popen(command, cwd=self.directory, env=environment, stdin=subprocess.DEVNULL,
                                            stdout=log, stderr=log)
        deadline = time.monotonic() + 60
        while subprocess.run([*CURL, self.url], capture_output=True, check=False).returncode:
            if self.process.poll() is not None or time.monotonic() > deadline:
                self.kill()
                raise RuntimeError(f"MinIO did not start, see {self.directory / 'minio.log'}")
            time.sleep(0.1)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def request(self, path: str, *options: str) -> str:
        return subprocess.run([*CURL, *options, self.url + path], check=True, capture_output=True, text=True).stdout

    def create_bucket(self, bucket: str) -> list[str]:
        """Create a bucket, and return the broker settings that select it."""
        self.request(f"/{bucket}", "--request", "PUT")
        return ["remote.log.storage.system.enable=true", f"rsm.config.storage.s3.bucket.name={bucket}",
                "rsm.config.storage.s3.region=us-east-1", f"rsm.config.storage.s3.endpoint.url={self.url}",
                "rsm.config.storage.s3.path.style.access.enabled=true", f"rsm.config.storage.aws.access.key.id={ACCESS_KEY}",
                f"rsm.config.storage.aws.secret.access.key={SECRET_KEY}"]

    def keys(self, bucket: str) -> list[str]:
        """Return the keys of a bucket that has at most 1,000 objects."""
        listing = self.request(f"/{bucket}?list-type=2")
        if "<IsTruncated>true" in listing:
            raise RuntimeError(f"the bucket {bucket} has too many objects for one listing")
        return re.findall("<Key>(.*?)</Key>", listing)

"""MinIO, SeaweedFS, Azurite and a mock of Google Cloud Storage on loopback ports, with static keys and without telemetry."""
import base64
import email.utils
import hashlib
import hmac
import http.server
import json
import os
import pathlib
import re
import shutil
import subprocess
import threading
import urllib.parse
import urllib.request
import xml.sax.saxutils
from collections.abc import Callable

from .network import DIRECT, free_port
from .paths import CACHE
from .processes import Process

MINIO_VERSION = "2025.01.20.14.49.07"
SEAWEEDFS_VERSION = "4.18"
AZURITE_VERSION = "3.38.0"
BUCKET = "tier"
ACCESS_KEY = "milena"
SECRET_KEY = "milena-secret"
# Without `-q`, curl would read the user's configuration file.
CURL = ["curl", "-q", "--silent", "--show-error", "--fail", "--noproxy", "*", "--max-time", "120",
        "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{ACCESS_KEY}:{SECRET_KEY}",
        "--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]


def install(name: str, command: Callable[[str], list[str]]) -> pathlib.Path:
    """Return the directory of a package, after running the command that installs it there if necessary."""
    home = CACHE / name
    if not (home / ".complete").exists():
        arguments = command(str(home))
        if not shutil.which(arguments[0]):
            raise RuntimeError(f"needs {arguments[0]}, to install {name}")
        shutil.rmtree(home, ignore_errors=True)
        subprocess.run(arguments, check=True, capture_output=True)
        (home / ".complete").touch()
    return home


def conda(name: str, package: str) -> pathlib.Path:
    return install(name, lambda home: ["micromamba", "create", "-y", "-p", home, "-c", "conda-forge", package])


class Store(Process):
    """An object store. It inherits no environment variables but PATH."""

    def __init__(self, directory: pathlib.Path) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        super().__init__(type(self).__name__, directory / "store.log")
        self.directory = directory
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"

    def serve(self, command: list[str], variables: dict[str, str], first_request: Callable[[], object]) -> None:
        """Start the server, and repeat the request until it succeeds."""
        self.first_request = first_request
        self.launch(command, cwd=self.directory, env={"PATH": os.environ["PATH"], "HOME": str(self.directory), **variables})
        self.wait_until_ready()

    def is_ready(self) -> bool:
        try:
            self.first_request()
        except (OSError, subprocess.CalledProcessError):
            return False
        return True


class Minio(Store):
    """An S3-compatible server that keeps its port and objects across restarts."""

    @staticmethod
    def installed() -> pathlib.Path:
        return conda(f"minio-{MINIO_VERSION}", f"minio-server={MINIO_VERSION}") / "bin/minio"

    def start(self, secret_key: str = SECRET_KEY) -> None:
        """Start the server. Another secret key revokes the usual one."""
        variables = {"MINIO_ROOT_USER": ACCESS_KEY, "MINIO_ROOT_PASSWORD": secret_key, "MINIO_UPDATE": "off", "MINIO_BROWSER": "off",
                     "MINIO_CALLHOME_ENABLE": "off"}
        command = [str(self.installed()), "server", "--quiet", "--address", f"127.0.0.1:{self.port}", "--certs-dir", "certs", "objects"]
        self.serve(command, variables, lambda: self.request("", "--user", f"{ACCESS_KEY}:{secret_key}"))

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


class SeaweedFs(Store):
    """An S3-compatible server."""

    @staticmethod
    def installed() -> pathlib.Path:
        return conda(f"seaweedfs-{SEAWEEDFS_VERSION}", f"seaweedfs={SEAWEEDFS_VERSION}") / "bin/weed"

    def start(self) -> list[str]:
        """Start the server, and return the broker settings that select its bucket."""
        ports = {"s3": self.port, "master": free_port(), "volume": free_port(), "filer": free_port()}
        command = [str(self.installed()), "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false",
                   "-master.volumeSizeLimitMB=256", "-volume.max=100", "-s3", "-s3.port.iceberg=0", "-filer.localSocket=filer.sock",
                   "-s3.localSocket=s3.sock"]
        for name, port in ports.items():
            command += [f"-{name}.port={port}", f"-{name}.port.grpc={port + 1}"]
        self.serve(command, {"AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY},
                   lambda: subprocess.run([*CURL, "--request", "PUT", f"{self.url}/{BUCKET}"], check=True, capture_output=True))
        return [f"rsm.config.storage.s3.bucket.name={BUCKET}", f"rsm.config.storage.s3.endpoint.url={self.url}",
                f"rsm.config.storage.aws.access.key.id={ACCESS_KEY}", f"rsm.config.storage.aws.secret.access.key={SECRET_KEY}",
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
        url = f"{self.url}/{self.ACCOUNT}"
        command = [str(self.installed()), "--blobHost", "127.0.0.1", "--blobPort", str(self.port), "--inMemoryPersistence",
                   "--disableTelemetry", "--skipApiVersionCheck", "--silent"]
        self.serve(command, {"AZURITE_ACCOUNTS": f"{self.ACCOUNT}:{key}"}, lambda: self.create_container(url))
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
        DIRECT.open(request, timeout=10).close()


class GoogleStorageMock(http.server.ThreadingHTTPServer):
    """The part of Google's XML API that stores, reads, lists and deletes objects. It does not verify the signature of a token."""

    def __init__(self, directory: pathlib.Path) -> None:
        super().__init__(("127.0.0.1", 0), GoogleStorageHandler)
        directory.mkdir(parents=True, exist_ok=True)
        self.directory = directory
        self.objects: dict[str, bytes] = {}
        self.lock = threading.Lock()
        self.rejected_writes = 0

    def start(self) -> list[str]:
        """Start the server, and return the broker settings that select its bucket."""
        threading.Thread(target=self.serve_forever, daemon=True).start()
        key = subprocess.run(["openssl", "genpkey", "-algorithm", "RSA"], check=True, capture_output=True, text=True).stdout
        account = {"type": "service_account", "private_key": key, "private_key_id": "1", "client_email": "milena@example.com"}
        (self.directory / "account.json").write_text(json.dumps(account))
        return [f"rsm.config.storage.gcs.bucket.name={BUCKET}", f"rsm.config.storage.gcs.endpoint.url=http://127.0.0.1:{self.server_port}",
                f"rsm.config.storage.gcs.credentials.path={self.directory / 'account.json'}"]

    def stop(self) -> None:
        self.shutdown()
        self.server_close()


class GoogleStorageHandler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: GoogleStorageMock

    def handle_request(self) -> None:
        url = urllib.parse.urlsplit(self.path)
        bucket, _, key = urllib.parse.unquote(url.path[1:]).partition("/")
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        with self.server.lock:
            if not self.headers.get("Authorization", "").startswith("Bearer ey"):
                status, body = 401, b""
            elif bucket != BUCKET:
                status, body = 404, b""
            else:
                status, body = self.apply(key, body) if key else (200, self.listing(dict(urllib.parse.parse_qsl(url.query))))
        if status == 200 and "Range" in self.headers:
            first, last = map(int, self.headers["Range"].removeprefix("bytes=").split("-"))
            size, body = len(body), body[first : last + 1]
            self.send_response(206)
            self.send_header("Content-Range", f"bytes {first}-{first + len(body) - 1}/{size}")
        else:
            self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("ETag", f'"{hashlib.sha256(body).hexdigest()}"')
        self.send_header("Last-Modified", email.utils.formatdate(usegmt=True))
        self.send_header("x-goog-generation", "1")
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    do_GET = do_HEAD = do_PUT = do_DELETE = handle_request

    def apply(self, key: str, body: bytes) -> tuple[int, bytes]:
        objects = self.server.objects
        if self.command == "PUT":
            if self.headers.get("x-goog-if-generation-match") == "0" and key in objects:
                self.server.rejected_writes += 1
                return 412, b""
            objects[key] = body
            return 200, b""
        if key not in objects:
            return 404, b""
        if self.command == "DELETE":
            del objects[key]
            return 204, b""
        return 200, objects[key]

    def listing(self, query: dict[str, str]) -> bytes:
        prefix, after = query.get("prefix", ""), query.get("start-after", "")
        keys = [key for key in sorted(self.server.objects) if key.startswith(prefix) and key > after]
        entries = [f"<Contents><Key>{xml.sax.saxutils.escape(key)}</Key><Size>{len(self.server.objects[key])}</Size>"
                   "<LastModified>2027-01-01T00:00:00Z</LastModified></Contents>" for key in keys]
        return f"<ListBucketResult>{''.join(entries)}</ListBucketResult>".encode()

    def log_message(self, *_: object) -> None:
        pass

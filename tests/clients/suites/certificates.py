"""A certificate authority in the working directory, whose certificate is ca.pem."""
import pathlib
import time

import harness

DAY = 86_400
NEW_KEY = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
AUTHORITY = """[ca]
default_ca = own
[own]
database = index.txt
new_certs_dir = .
rand_serial = yes
unique_subject = no
default_md = sha256
policy = any
copy_extensions = copy
[any]
commonName = supplied
"""


def create_authority() -> None:
    pathlib.Path("ca.conf").write_text(AUTHORITY)
    pathlib.Path("index.txt").touch()
    harness.run("openssl", "req", "-x509", *NEW_KEY, "-keyout", "ca.key", "-out", "ca.pem", "-subj", "/CN=authority", "-days", 365,
                "-addext", "keyUsage=keyCertSign")


def issue(node: harness.Node, seconds: int) -> int:
    """Replace the node's keystore with a certificate that expires after this time, and return its expiry."""
    now = int(time.time())
    start, end = (time.strftime("%y%m%d%H%M%SZ", time.gmtime(at)) for at in (now - DAY, now + seconds))
    harness.run("openssl", "req", *NEW_KEY, "-keyout", "key.pem", "-out", "request.pem", "-subj", f"/CN=node-{node.number}",
                "-addext", "subjectAltName=IP:127.0.0.1")
    certificate = harness.run("openssl", "ca", "-batch", "-notext", "-config", "ca.conf", "-cert", "ca.pem", "-keyfile", "ca.key",
                              "-in", "request.pem", "-startdate", start, "-enddate", end).stdout
    pathlib.Path("next.pem").write_text(pathlib.Path("key.pem").read_text() + certificate)
    pathlib.Path("next.pem").rename(f"node-{node.number}.pem")
    return now + seconds

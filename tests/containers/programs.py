"""Unpacks Docker, Kubernetes and the image's base into the clients' cache. No package of theirs is installed on the machine."""
import shutil
import tempfile
from pathlib import Path

from harness import CACHE, run

HOME = CACHE.absolute() / "engines"
# The namespaces see this directory merged into /usr.
USR = HOME / "usr"
KUBERNETES = HOME / "kubernetes"
BASE_IMAGE = HOME / "base.tar"

# Debian 12's Docker is too old. These programs of Debian 13 also run with the older glibc, but its runc does not.
DEBIAN_13_PACKAGES = "docker.io,docker-cli,containerd,docker-buildx,docker-compose,tini,containernetworking-plugins"
DEBIAN_13_PROGRAMS = ["bin/containerd", "bin/containerd-shim-runc-v2", "bin/ctr", "bin/docker", "bin/docker-init", "bin/tini-static",
                      "sbin/docker-proxy", "sbin/dockerd", "libexec/docker/cli-plugins", "lib/cni"]
DEBIAN_12_PACKAGES = ["runc", "iptables", "conntrack", "libip4tc2", "libip6tc2", "libmnl0", "libnetfilter-conntrack3", "libnfnetlink0",
                      "libnftnl11", "libxtables12"]
TOOLS = {"ip": "iproute2", "kcat": "kcat", "mmdebstrap": "mmdebstrap", "openssl": "openssl"}
SECONDS = 1800


def install_docker() -> None:
    missing = [package for program, package in TOOLS.items() if not shutil.which(program)]
    if missing or not USR.exists():
        run("apt-get", "update", "-qq", seconds=SECONDS)
        run("apt-get", "install", "-qq", "--no-install-recommends", *missing, seconds=SECONDS)
    HOME.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=HOME) as scratch:
        if not USR.exists():
            unpack_programs(Path(scratch)).rename(USR)
        if not BASE_IMAGE.exists():
            archive = Path(scratch, "base.tar")
            run("mmdebstrap", "--variant=apt", "--include=ca-certificates,libgssapi-krb5-2,netcat-openbsd,passwd",
                *(f"--dpkgopt=path-exclude=/usr/share/{name}/*" for name in ("doc", "locale", "man")), "trixie", archive, seconds=SECONDS)
            archive.rename(BASE_IMAGE)


def unpack_programs(scratch: Path) -> Path:
    root = scratch / "root"
    run("apt-get", "download", *DEBIAN_12_PACKAGES, cwd=scratch, seconds=SECONDS)
    for package in scratch.glob("*.deb"):
        run("dpkg-deb", "--extract", package, root)
    usr = root / "usr"
    for name in ("iptables", "ip6tables"):
        for suffix in ("", "-save", "-restore"):
            (usr / f"sbin/{name}{suffix}").symlink_to("xtables-nft-multi")
    run("mmdebstrap", "--variant=extract", f"--include={DEBIAN_13_PACKAGES}", "trixie", scratch / "13", seconds=SECONDS)
    run("cp", "--archive", "--parents", *DEBIAN_13_PROGRAMS, usr, cwd=scratch / "13/usr")
    return usr


def install_kubernetes() -> None:
    packages = [f"kubernetes-{part}=1.34" for part in ("server", "node", "client")]
    conda(KUBERNETES, "kubelet", *packages, "kubernetes-helm=4.2", "etcd=3.4", "coredns")


def conda(prefix: Path, program: str, *packages: str) -> None:
    if not (prefix / "bin" / program).exists():
        run("micromamba", "create", "--yes", "--quiet", "--prefix", prefix, "--channel", "conda-forge", *packages, seconds=SECONDS)

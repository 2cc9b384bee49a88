"""The namespaces and cgroups of an engine. It cannot reach a network, or change a file or a setting of the machine.

Ending the first process removes all containers and mounts.
"""
import os
import signal
import subprocess
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path

import programs
from harness import run, wait_until

CGROUPS = Path("/sys/fs/cgroup")
# The directory for images, volumes and the changes to the machine's files. The logs are beside it.
STATE = "state"
# The kubelet exits unless it can set these, or finds them set.
KERNEL_SETTINGS = {"vm/overcommit_memory": 1, "kernel/panic": 10, "kernel/panic_on_oops": 1}


def hierarchies() -> dict[str, Path]:
    """Return this process's cgroup in each hierarchy of version 1, by the hierarchy's controllers."""
    lines = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    return {names: CGROUPS / names.removeprefix("name=") / path.lstrip("/") for _, names, path in lines if names}


def create_cgroups(parents: Iterable[Path], name: str) -> list[Path]:
    children = [parent / name for parent in parents]
    for child in children:
        child.mkdir()
        for file in ("cpuset.cpus", "cpuset.mems"):
            if (child / file).exists():
                (child / file).write_text((child.parent / file).read_text())
    return children


def remove_cgroup(cgroup: Path) -> None:
    wait_until(f"{cgroup} is empty", lambda: not any(tasks.read_text() for tasks in cgroup.rglob("tasks")))
    for directory, _, _ in os.walk(cgroup, topdown=False):
        os.rmdir(directory)


def run_inside(command: Sequence[str]) -> int:
    """Run a command in new namespaces and cgroups, and return its exit status. It must call `set_up`."""
    if "memory" not in hierarchies():
        sys.exit("the engines need cgroup v1")
    cgroups = create_cgroups(hierarchies().values(), f"milena-containers-{os.getpid()}")

    def enter() -> None:
        for cgroup in cgroups:
            (cgroup / "cgroup.procs").write_text("0")
    unshare = ["unshare", "--net", "--mount", "--pid", "--uts", "--ipc", "--cgroup", "--mount-proc", "--kill-child"]
    child = subprocess.Popen([*unshare, str(programs.USR / "bin/tini-static"), "--", *command], preexec_fn=enter)
    signal.signal(signal.SIGTERM, lambda *_: child.kill())
    try:
        return child.wait()
    finally:
        child.kill()
        for cgroup in cgroups:
            remove_cgroup(cgroup)


def bind_text(state: Path, target: str, text: str) -> None:
    source = state / target.strip("/").replace("/", "-")
    source.write_text(text)
    run("mount", "--bind", source, target)


def set_up(home: Path) -> None:
    """Give the new namespaces their own view of the machine, with the engines' programs."""
    state = home / STATE
    state.mkdir()
    controllers = list(hierarchies())
    run("ip", "link", "set", "lo", "up")
    run("mount", "-t", "sysfs", "sysfs", "/sys")
    run("mount", "-t", "tmpfs", "tmpfs", CGROUPS)
    for names in controllers:
        directory = CGROUPS / names.removeprefix("name=")
        directory.mkdir()
        run("mount", "-t", "cgroup", "-o", f"none,{names}" if "=" in names else names, "cgroup", directory)
    # The daemons change values here that apply to the whole machine.
    for name in ("kernel", "vm", "fs"):
        run("mount", "-o", "bind,ro", f"/proc/sys/{name}", f"/proc/sys/{name}")
    for name, value in KERNEL_SETTINGS.items():
        bind_text(state, f"/proc/sys/{name}", f"{value}\n")
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    run("mount", "-t", "overlay", "-o", f"lowerdir={programs.USR}:/usr", "overlay", "/usr")
    for name in ("etc", "opt", "var"):
        upper, work = state / name, state / f"{name}-work"
        upper.mkdir()
        work.mkdir()
        run("mount", "-t", "overlay", "-o", f"lowerdir=/{name},upperdir={upper},workdir={work}", "overlay", f"/{name}")
    for name, text in (("hosts", "127.0.0.1 localhost\n"), ("resolv.conf", "nameserver 127.0.0.1\n")):
        Path("/etc", name).unlink(missing_ok=True)
        Path("/etc", name).write_text(text)
    run("hostname", "localhost")
    run("mount", "--make-rshared", "/")
    path = f"{programs.KUBERNETES}/bin:{programs.USR}/sbin:{programs.USR}/bin:{os.environ['PATH']}:/usr/sbin"
    os.environ.update(HOME=str(home), PATH=path, no_proxy="*", NO_PROXY="*")

"""Runs a load against a server and reads the server's CPU time at the load's two marks."""
import hashlib
import json
import mmap
import pathlib
import subprocess
import sys
import threading
import time

import brokers
import installs

HERE = pathlib.Path(__file__).resolve().parent
ROOT = brokers.ROOT
OUT = ROOT / "target" / "versus"
# CPU time is counted for this long after the last response, to include deferred work (flushes, garbage collection).
SETTLE_SECONDS = 0.1
# Available since Linux 5.14; Python has no constant for it.
MADV_POPULATE_WRITE = 23


def load_program():
    """Return the path of the load generator. It is rebuilt when its own sources change, not when the broker's do."""
    kept, stamp = OUT / "versus-load", OUT / "versus-load.sources"
    sources = sorted((HERE / "load").glob("*.rs"))
    digest = hashlib.sha256(b"".join(source.read_bytes() for source in sources)).hexdigest()
    if not kept.exists() or not stamp.exists() or stamp.read_text() != digest:
        complain("building the load generator, which takes a few minutes the first time")
        built = subprocess.run(["cargo", "build", "--release", "--bench", "versus-load", "--message-format=json"], cwd=ROOT,
                               stdout=subprocess.PIPE, check=True, text=True).stdout
        messages = [json.loads(line) for line in built.splitlines() if line.startswith("{")]
        path = next(message["executable"] for message in messages
                    if message.get("executable") and message["target"]["name"] == "versus-load")
        OUT.mkdir(parents=True, exist_ok=True)
        fresh = OUT / "versus-load.new"
        fresh.write_bytes(pathlib.Path(path).read_bytes())
        fresh.chmod(0o755)
        fresh.replace(kept)
        stamp.write_text(digest)
    return str(kept)


def call(command, server=None, within=180, touch_mib=0, at=None):
    """Run a load and return its result. With a server, `cpu_ns` is the server's CPU time between the marks.

    A load may have several pairs of marks: `parts` then holds the server's usage for each, and `cpu_ns` is that of the
    last. With `at`, which has a function for each mark, no usage is sampled; each function is called just before the load
    continues.
    """
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    watchdog = threading.Timer(within, process.kill)
    watchdog.start()
    before = after = None
    result, parts = {}, []
    try:
        for line in process.stdout:
            word = line.strip()
            if at is not None and word in at:
                at[word]()
            elif word == "begin":
                touch_memory(touch_mib)
                before = taken(server)
            elif word == "end":
                time.sleep(SETTLE_SECONDS)
                after = taken(server)
                parts.append(between(before, after))
            else:
                result = json.loads(word)
                continue
            process.stdin.write("\n")
            process.stdin.flush()
        errors = process.stderr.read()
        process.wait()
    finally:
        watchdog.cancel()
        process.kill()
        process.wait()
    if process.returncode != 0 or not result:
        raise RuntimeError(f"{' '.join(command[:2])}: status {process.returncode}: {errors.strip()[-400:]}")
    if after is not None:
        result["parts"] = parts
        result["cpu_ns"] = parts[-1]["cpu_ns"]
    return result


def touch_memory(mib):
    """Allocate and free as much memory as the next load will use for the page cache.

    A virtual machine may have returned free memory to its host. Faulting such a page back in costs several times as much
    as writing to it, and that cost must not be charged to the measured server.
    """
    if mib == 0:
        return
    taken = []
    # Touch both small pages and huge pages, which the page cache uses for small and large writes.
    for pieces in (mmap.MADV_NOHUGEPAGE, mmap.MADV_HUGEPAGE):
        memory = mmap.mmap(-1, mib << 20, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)
        memory.madvise(pieces)
        memory.madvise(MADV_POPULATE_WRITE)
        taken.append(memory)
    for memory in taken:
        memory.close()


def taken(server):
    user, system = server.user_and_system_ns()
    return {"cpu_ns": server.cpu_ns(), "user_ns": user, "system_ns": system, "resident_kib": server.resident_kib()}


def between(before, after):
    """Return a server's usage between two marks, and its resident memory at both."""
    used = {key: after[key] - before[key] for key in ("cpu_ns", "user_ns", "system_ns")}
    return {**used, "resident_kib": (before["resident_kib"], after["resident_kib"])}


def words(options):
    return [f"{key}={value}" for key, value in options.items()]


class Driver:
    """Runs the load generator and the librdkafka loads."""

    def __init__(self):
        self.program = load_program()

    def load(self, name, server, gated=False, within=180, touch_mib=0, at=None, **options):
        if server is not None:
            options["addr"] = server.bootstrap
        if gated or at:
            options["gate"] = "yes"
        return call([self.program, name, *words(options)], server, within, touch_mib, at)

    def librdkafka(self, name, server, within=180, touch_mib=0, **options):
        options.update(addr=server.bootstrap)
        return call([installs.python(), str(HERE / "librdkafka.py"), name, *words(options)], server, within, touch_mib)


def complain(text):
    print(f"versus: {text}", file=sys.stderr, flush=True)

#!/usr/bin/env python3
"""Write the licenses of Milena and of everything in its binary: licenses.py TARGET DIRECTORY.

The texts are copied from the crates' sources, so they include NOTICE files and the licenses of bundled C code.
deny.toml decides which licenses are allowed.
"""

import importlib.util
import json
import re
import shutil
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

LICENSE_FILE = re.compile(r"(licen[cs]e|copying|copyright|notice)(?!.*\.rs$)", re.IGNORECASE)
# Crates without a license file, and the crate from the same repository that contains it.
LICENSED_IN = {"mimalloc": "libmimalloc-sys"}


def output(command: str) -> str:
    return subprocess.check_output(command.split(), text=True)


def dependencies(target: str) -> list[dict[str, Any]]:
    """Return the metadata of the third-party crates that the binary depends on."""
    # `cargo metadata` alone would include the crates that only the tests' features enable.
    tree = output(f"cargo tree --locked --package milena --edges normal --prefix none --target {target}")
    used = {tuple(line.split()[:2]) for line in tree.splitlines()}
    crates = json.loads(output(f"cargo metadata --locked --format-version 1 --filter-platform {target}"))["packages"]
    return [crate for crate in crates if crate["source"] and (crate["name"], f"v{crate['version']}") in used]


def license_files(crate: dict[str, Any]) -> dict[Path, str]:
    root = Path(crate["manifest_path"]).parent
    paths = sorted(path for path in root.rglob("*") if LICENSE_FILE.match(path.name) and path.is_file())
    return {path.relative_to(root): path.read_text(encoding="utf-8") for path in paths}


def license_texts(crate: dict[str, Any], files: dict[Path, str]) -> Iterator[tuple[str, str]]:
    """Yield a heading and a text for each license file of a crate."""
    name = f"{crate['name']} {crate['version']} ({crate['license']})"
    for path, text in files.items():
        yield f"{name}: {path}", text
    if not files:
        if "Apache-2.0" not in re.split(" OR |/", crate["license"] or ""):
            sys.exit(f"{name} has no license file and does not offer Apache-2.0; add it to LICENSED_IN in {__file__}")
        yield name, "These crates contain no license file. Milena uses them under the Apache License, Version 2.0."


def main(target: str, directory: Path) -> None:
    headings = defaultdict(list)
    crates = dependencies(target)
    for crate in crates:
        files = license_files(crate)
        if not files and crate["name"] in LICENSED_IN:
            [files] = (license_files(other) for other in crates if other["name"] == LICENSED_IN[crate["name"]])
        for heading, text in license_texts(crate, files):
            headings[text.strip("\n")].append(heading)
    if (zig := importlib.util.find_spec("ziglang")) and zig.origin:
        headings[Path(zig.origin).with_name("LICENSE").read_text(encoding="utf-8")].append("Zig's compiler runtime (MIT)")

    with (directory / "LICENSE-dependencies.txt").open("w", encoding="utf-8") as file:
        print("The licenses of Milena's dependencies. LICENSE-rust.html covers Rust's standard library.", file=file)
        print("Zstandard offers a choice between the BSD license and the GPL. Milena uses the BSD license.", file=file)
        for text, names in headings.items():
            print("", "=" * 100, *names, "=" * 100, "", text, sep="\n", file=file)
    sysroot = Path(output("rustc --print sysroot").strip())
    shutil.copyfile(sysroot / "share/doc/rust/COPYRIGHT-library.html", directory / "LICENSE-rust.html")
    shutil.copyfile("LICENSE", directory / "LICENSE")


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))

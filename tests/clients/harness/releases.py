"""The files and the binary of the previous release, which come from the repository's history."""
import pathlib
import shutil
import tempfile

from .commands import run
from .paths import CACHE, ROOT

PREVIOUS = "0116a68b"


def extract(commit: str, directory: pathlib.Path, *paths: str) -> pathlib.Path:
    """Write the files of a commit, or those below `paths`, to a directory, and return that."""
    directory.mkdir(parents=True, exist_ok=True)
    with tempfile.NamedTemporaryFile() as archive:
        run("git", "archive", "--output", archive.name, commit, *paths, cwd=ROOT)
        run("tar", "-xf", archive.name, "-C", directory)
    return directory


def previous_binary() -> pathlib.Path:
    """Return the release build of the previous release. The first call builds it.

    It has the compiler settings of the shared build directory, so its instructions can be compared with those of a build there.
    """
    binary = CACHE / f"milena-{PREVIOUS}-incremental"
    if not binary.exists():
        with tempfile.TemporaryDirectory() as scratch:
            source = extract(PREVIOUS, pathlib.Path(scratch))
            settings = ROOT / ".ci/incremental.toml"
            run("cargo", "build", "--locked", "--release", "--target-dir=target", "--config", settings, cwd=source, seconds=None)
            CACHE.mkdir(parents=True, exist_ok=True)
            shutil.move(source / "target/release/milena", binary)
    return binary

"""Lists directories in which a running server deletes files."""
import contextlib
import os
import pathlib

LISTINGS_MAX = 100


def list_files(directory: pathlib.Path | str, pattern: str) -> dict[pathlib.Path, os.stat_result]:
    """Return the sorted paths that match a glob pattern, each with its status. Paths that vanish meanwhile are omitted."""
    for _ in range(LISTINGS_MAX):
        try:
            paths = sorted(pathlib.Path(directory).glob(pattern))
        except FileNotFoundError:
            # A glob cannot continue after a directory has vanished.
            continue
        found = {}
        for path in paths:
            with contextlib.suppress(FileNotFoundError):
                found[path] = path.stat()
        return found
    raise RuntimeError(f"a directory below {directory} vanished during each of {LISTINGS_MAX} listings")

"""The locations of the repository, of the installed clients and of the binary under test."""
import os
import pathlib
import subprocess

ROOT = pathlib.Path(__file__).resolve().parents[3]
CACHE = pathlib.Path(os.environ.get("MILENA_CLIENTS_CACHE", ROOT / "target" / "clients"))


def milena_binary() -> pathlib.Path:
    """Return the absolute path of `$MILENA_BIN`, or of the release build."""
    if "MILENA_BIN" not in os.environ and os.environ.get("MILENA_BUILD_TREE") == str(ROOT):
        # The binary in the shared build directory may be that of another checkout.
        if subprocess.run(["cargo", "build", "--locked", "--release"], cwd=ROOT, check=False).returncode != 0:
            raise RuntimeError("the release build failed")
        os.environ["MILENA_BIN"] = str(ROOT / "target/release/milena")
    binary = pathlib.Path(os.environ.get("MILENA_BIN", ROOT / "target/release/milena")).absolute()
    if not binary.exists():
        profile = "dist" if binary.parent.name == "dist" else "release"
        raise RuntimeError(f"{binary} does not exist: run cargo build --profile {profile}, or set MILENA_BIN")
    return binary

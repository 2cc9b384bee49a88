"""Control groups of version 1 or 2, which limit the memory or the CPU of a broker."""
import pathlib
from collections.abc import Mapping

ROOT = pathlib.Path("/sys/fs/cgroup")


class Cgroup:
    """A child of this process's cgroup, so that the limits of that one still apply."""

    def __init__(self, controller: str, name: str, version_1: Mapping[str, object], version_2: Mapping[str, object]) -> None:
        """Create the cgroup and write the files of its version. Raises OSError if that is not permitted."""
        lines = (line.split(":", 2) for line in pathlib.Path("/proc/self/cgroup").read_text().splitlines())
        own = {each: path for _, controllers, path in lines for each in controllers.split(",")}
        self.is_version_1 = controller in own
        parent = ROOT / controller / own[controller].lstrip("/") if self.is_version_1 else ROOT / own.get("", "").lstrip("/")
        self.path = parent / name
        self.path.mkdir()
        try:
            for file_name, value in (version_1 if self.is_version_1 else version_2).items():
                # The mode `r+` creates no file, so this fails in a directory that is not a cgroup.
                with open(self.path / file_name, "r+") as file:
                    file.write(str(value))
        except OSError:
            self.remove()
            raise

    def launcher(self) -> tuple[str, ...]:
        """Return a command that enters the cgroup and executes its arguments."""
        return "sh", "-c", 'echo $$ >"$0" && exec "$@"', str(self.path / "cgroup.procs")

    def remove(self) -> None:
        self.path.rmdir()

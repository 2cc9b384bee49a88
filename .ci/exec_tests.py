"""Tests of .ci/exec, with small repositories."""

import os
import shutil
import subprocess
import sys
import time
from pathlib import Path

import pytest


@pytest.fixture(autouse=True)
def tree(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("MILENA_BUILD_DIR", str(tmp_path / "build"))
    monkeypatch.chdir(tmp_path)
    return tmp_path / "build/tree"


def checkout(name: str, files: dict[str, str]) -> Path:
    """Creates a repository whose files are older than any build."""
    root = Path(name).absolute()
    for path, text in {".ci/incremental.toml": "", **files}.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text(text)
        os.utime(root / path, (1, 1))
    shutil.copy(Path(__file__).with_name("exec"), root / ".ci")
    subprocess.run("git init --quiet && git add .", shell=True, cwd=root, check=True)
    return root


def start(root: Path, script: str) -> subprocess.Popen[str]:
    command = [sys.executable, ".ci/exec", "sh", "-ec", script]
    pipe = subprocess.PIPE
    return subprocess.Popen(command, cwd=root, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, text=True)


def finish(process: subprocess.Popen[str], status: int = 0) -> str:
    output, _ = process.communicate("\n", timeout=120)
    assert process.returncode == status, output
    return output


def run(root: Path, script: str, status: int = 0) -> str:
    return finish(start(root, script), status)


def next_line(process: subprocess.Popen[str]) -> str:
    assert process.stdout
    return str(process.stdout.readline())


def test_cargo_rebuilds_for_another_checkout_only_if_its_content_differs() -> None:
    def program(name: str, word: str) -> Path:
        manifest = '[package]\nname = "word"\nedition = "2024"\n'
        return checkout(name, {"Cargo.toml": manifest, "src/main.rs": f'fn main() {{ print!("{word}") }}'})

    assert "Compiling" in run(program("first", "one"), "cargo run")
    assert "Compiling" not in run(program("equal", "one"), "cargo run")
    assert run(program("other", "two"), "cargo run --quiet") == "two"


def test_the_command_sees_only_the_checkouts_files_and_the_build_results() -> None:
    run(checkout("first", {"a": "", "b/c": "", "old/d": ""}), "mkdir target; touch target/kept left")
    second = checkout("second", {"a/c": "", "b": "", "deleted": "", "ignored": "", ".gitignore": "ignored"})
    (second / "deleted").unlink()
    (second / "new").symlink_to("b")
    assert sorted(run(second, "test -L new; find *").split()) == ["a", "a/c", "b", "new", "target", "target/kept"]
    (second / "b").chmod(0o755)
    assert run(second, "test -x b; git ls-files a") == "a/c\n"


def test_a_second_command_waits_for_the_first() -> None:
    root = checkout("first", {"a": "old"})
    running = start(root, "echo started; read line; cat a")
    assert next_line(running) == "started\n"
    (root / "a").write_text("new")
    waiting = start(root, "cat a")
    assert "waiting" in next_line(waiting)
    assert finish(running) == "old"
    assert finish(waiting) == "new"


def test_edits_return_to_the_checkout_unless_it_has_changed_too() -> None:
    root = checkout("first", {"a": "", "b": ""})
    output = run(root, f"printf command | tee a b; printf user >'{root}/b'")
    assert [(root / name).read_text() for name in "ab"] == ["command", "user"]
    assert "change to b was not copied" in output


def test_the_status_is_that_of_the_command() -> None:
    root = checkout("first", {})
    run(root, ".ci/exec sh -c 'exit 7'", 7)
    run(root, "kill -KILL $$", 137)


def test_results_from_the_future_are_deleted(tree: Path) -> None:
    root = checkout("first", {})
    run(root, "mkdir target")
    later = time.time() + 3600
    os.utime(tree.with_name("milena-build.lock"), (later, later))
    assert "clock" in run(root, "test ! -e target")


def test_a_directory_with_other_contents_is_not_used(tree: Path) -> None:
    tree.mkdir(parents=True)
    (tree / "precious").touch()
    assert "new or empty directory" in run(checkout("first", {}), "true", 2)
    assert (tree / "precious").exists()

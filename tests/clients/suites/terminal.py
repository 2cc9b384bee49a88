"""Interactive behaviour of the `milena` command, in a terminal (tmux) and in a pipe."""
import os
import pathlib
import subprocess
import time

import harness
from checks import BOOTSTRAP, check, equal, finish, true
from harness import wait_until

COLUMNS = 100
ESCAPE = "\x1b"
HERE = pathlib.Path.cwd()
(HERE / "milena").symlink_to(harness.milena_binary())
ENVIRONMENT = {"PATH": f"{HERE}:{os.environ['PATH']}", "AT": f"--bootstrap-server={BOOTSTRAP}", "LANG": "C.UTF-8"}


def tmux(*arguments):
    command = ["tmux", "-u", "-f", os.devnull, "-S", "tmux.socket", *arguments]
    return subprocess.run(command, env=ENVIRONMENT, check=True, capture_output=True, text=True, timeout=30).stdout


def screen(awaited):
    """Wait until the terminal shows `awaited`, and return the screen with its colour codes."""
    def capture() -> str:
        return tmux("capture-pane", "-p", "-e", "-J")
    return wait_until(lambda: f"{awaited!r} in {capture().strip()!r}", lambda: awaited in (shown := capture()) and shown, seconds=30, every=0.05)


def begin(line):
    """Types a line on an empty screen."""
    mark = time.monotonic_ns()
    tmux("send-keys", f"clear; echo begun-$(({mark})); {line}; echo status $?.", "Enter")
    screen(f"begun-{mark}")


def typed(line, status=0):
    begin(line)
    return screen(f"status {status}.")


def piped(line):
    return subprocess.run(["bash", "-o", "pipefail", "-c", line], env=ENVIRONMENT, capture_output=True, timeout=60)


tmux("new-session", "-d", "-x", str(COLUMNS), "-y", "50", "bash --norc")
try:
    with check("produce prompts for lines until Ctrl-D, consume reads until Ctrl-C"):
        begin("milena produce $AT --topic letters")
        screen(">")
        tmux("send-keys", "dear Milena", "Enter", "C-d")
        screen("status 0.")
        begin(f"milena consume $AT --topic letters --from-beginning --group {'long' * 30}")
        screen("dear Milena")
        tmux("send-keys", "C-c")
        screen("Processed a total of 1 messages")

    with check("a table fits the terminal, and is not truncated in a pipe"):
        describe = "milena groups $AT --describe --all-groups"
        rows = [line.rstrip() for line in typed(f"NO_COLOR=1 {describe}").splitlines() if "letters" in line]
        true(rows and all(len(row) <= COLUMNS and "…" in row for row in rows), rows)
        true(b"long" * 30 + b" letters" in piped(describe).stdout, "the name is truncated")

    with check("table headers and errors are highlighted, except in a pipe or with NO_COLOR"):
        wrong = "milena topics $AT --describe --topic nothing"
        true(f"{ESCAPE}[1mGROUP" in typed(describe), "the header is not bold")
        true(f"{ESCAPE}[31mmilena:" in typed(wrong, status=1), "the error is not red")
        true(ESCAPE not in typed(f"NO_COLOR=1 {describe}; NO_COLOR=1 {wrong}", status=1), "colours despite NO_COLOR")
        true(ESCAPE.encode() not in piped(f"({describe}; {wrong}) 2>&1").stdout, "colours in a pipe")

    with check("control characters in a record are escaped in a terminal and unchanged in a pipe"):
        equal(piped(r"printf 'a\033[31mb\377\n' | milena produce $AT --topic binary").returncode, 0)
        read = "milena consume $AT --topic binary --from-beginning --max-messages 1"
        shown = typed(read)
        true("[31mb" in shown and ESCAPE not in shown, repr(shown))
        equal(piped(read).stdout, b"a\x1b[31mb\xff\n")

    with check("a long operation shows a progress bar and clears it at the end"):
        begin("milena perf produce $AT --topic load --num-records 30000 --record-size 10 --throughput 10000")
        screen("█")
        shown = screen("status 0.")
        true("30000 records sent" in shown and "█" not in shown, shown)

    with check("a search that starts at the end says so, and names the option"):
        begin("milena consume $AT letters --search dear")
        screen("add --from-beginning")
        tmux("send-keys", "C-c")
        screen("Processed a total of 0 messages")

    with check("deleting by a pattern lists the topics and asks first"):
        equal(piped("milena topics create $AT old-1 old-2").returncode, 0)
        for answer, result in [("n", "nothing was deleted"), ("y", "Deleted topic old-2.")]:
            begin("milena topics delete $AT 'old-.*'")
            true("old-1" in screen("Delete these 2 topics"), "the topics are not listed")
            tmux("send-keys", answer, "Enter")
            screen(result)

    with check("a closed pipe ends the command without an error"):
        done = piped("milena consume $AT --topic load --from-beginning | head -n 1")
        equal((done.returncode, len(done.stdout)), (0, 11), done.stderr.decode())

    with check("Tab completes commands and options"):
        typed("source <(milena completions bash)")
        tmux("send-keys", "milena top", "Tab", "--under-r", "Tab")
        screen("milena topics --under-replicated-partitions")
        tmux("send-keys", "C-u")

    with check("the shell browses the cluster"):
        begin("milena shell $AT")
        tmux("send-keys", "cd /brokers/topics", "Enter", "ls", "Enter", "exit", "Enter")
        true("letters" in screen("status 0."), "no topic is listed")
finally:
    tmux("kill-server")
finish()

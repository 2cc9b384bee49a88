"""One rsyslog daemon forwards syslog messages from TCP to a topic, and another writes them from the topic to a file."""
import os
import pathlib
import socket
import time

import harness
from checks import check, equal, finish
from programs import Program
from support import Cluster, announce, configure, eventually, lines_of, output_of, started

HOME = pathlib.Path(os.environ["RSYSLOG_HOME"])
(MODULES,) = HOME.glob("usr/lib/*/rsyslog/omkafka.so")
RSYSLOGD = ["env", f"LD_LIBRARY_PATH={MODULES.parents[1]}", str(HOME / "usr/sbin/rsyslogd")]
PORT = harness.free_port()
# rsyslog's own messages go to its standard error instead of the system's journal or the topic.
GLOBALS = 'global(localHostname="test" net.enableDNS="off" processInternalMessages="on")\nif $inputname == "rsyslogd" then stop\n'
TCP_INPUT = f'module(load="imtcp")\ninput(type="imtcp" address="127.0.0.1" port="{PORT}")\n'
FILE_OUTPUT = ('template(name="line" type="string" string="%rawmsg%\\n")\n'
               f'action(type="omfile" file="{os.path.abspath("output.txt")}" template="line")\n')
messages: list[str] = []


def start_daemon(documented: str, other_side: str) -> Program:
    path = pathlib.Path(configure(documented))
    path.write_text(GLOBALS + other_side + path.read_text())
    return started(path.stem, [*RSYSLOGD, "-n", "-iNONE", "-M", str(MODULES.parent), "-f", str(path)])


def is_listening() -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", PORT)) == 0


def forward_messages() -> None:
    texts = [f"message {number}" for number in range(len(messages), len(messages) + 300)]
    # The record gets the message's timestamp, so an old message would expire at once.
    now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    with socket.create_connection(("127.0.0.1", PORT), 60) as connection:
        connection.sendall("".join(f"<14>1 {now} host app - - - {text}\n" for text in texts).encode())
    messages.extend(texts)
    eventually("all messages are in the topic", lambda: sum(server.ends("syslog")) >= len(messages), program=forwarder)
    equal(sorted(value.decode() for partition in server.values("syslog") for value in partition), sorted(messages), "the records")


announce("rsyslog", output_of(*RSYSLOGD, "-v").split()[1])
server = Cluster()
server.create("syslog", 2)
forwarder = start_daemon("rsyslog-output.conf", TCP_INPUT)

with check("`omkafka` writes every message once, before and after a broker kill"):
    eventually("rsyslog listens", is_listening, program=forwarder)
    forward_messages()
    server.kill_leader("syslog", forward_messages)

with check("`imkafka` reads every message and commits its offsets"):
    reader = start_daemon("rsyslog-input.conf", FILE_OUTPUT)
    eventually("the sum of the group's offsets", lambda: sum(server.committed("rsyslog", "syslog")), len(messages), reader)
    eventually("the messages in the file", lambda: sorted(lines_of("output.txt")), sorted(messages), reader)

finish()

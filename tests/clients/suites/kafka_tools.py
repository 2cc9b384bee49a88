"""Runs Kafka's own command-line tools for a suite."""
import os
import subprocess

from checks import BOOTSTRAP, equal

TOOLS = "org.apache.kafka.tools."
# The flags make short runs of the JVM cheap.
JAVA = ["java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", f"-Dlog4j2.configurationFile={os.environ['LOG4J']}",
        "-Xlog:disable", "-cp", os.environ["KAFKA_JARS"]]
# Loading classes is most of a tool's run time, so one run archives them for the others. The JVM ignores a missing archive.
ARCHIVE = os.path.abspath("kafka-tools.jsa")
subprocess.run([*JAVA, f"-XX:ArchiveClassesAtExit={ARCHIVE}", TOOLS + "TopicCommand", "--bootstrap-server", BOOTSTRAP, "--list"],
               capture_output=True, timeout=120, check=False)
JAVA.append(f"-XX:SharedArchiveFile={ARCHIVE}")


def tool(name, *arguments, status=0, stdin=None, server=True, bootstrap=BOOTSTRAP, seconds=60):
    """Run a tool and return its standard output and error together. Check the exit status unless `status` is None."""
    command = [*JAVA, name]
    if server:
        command += ["--bootstrap-server", bootstrap]
    done = subprocess.run([*command, *arguments], capture_output=True, text=True, timeout=seconds, input=stdin)
    text = done.stdout + done.stderr
    if status is not None:
        equal(done.returncode, status, f"status ({text[:900].strip()})")
    return text

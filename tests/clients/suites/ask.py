"""Compares the responses to the scripts in ask/ with Apache Kafka 4.4's (ask/expected/, recorded with ASK_RECORD=1).

Response fields are compared, above all error codes. Messages are ignored, and values that vary between runs (ids, times,
addresses) are only checked for presence. A line `#! reason` before a request marks an intentional difference in Milena; a
mismatch is then reported as skipped with that reason. A line `#? reason` marks a response that varies between runs of
Kafka itself; a mismatch is then skipped on either server.
"""
import json
import os
import re
import subprocess

import harness
from checks import BOOTSTRAP, SERVER, finish

ASK = harness.ROOT / "tests/clients/ask"
EXPECTED = ASK / "expected"
PORT = int(BOOTSTRAP.split(":")[1])

# Fields whose values vary between runs. A value that is set is replaced by a placeholder.
OWN = {"clusterId", "replicaDirectoryId", "logDir", "totalBytes", "usableBytes", "finalizedFeaturesEpoch",
       "lastFetchTimestamp", "lastCaughtUpTimestamp", "lastTimestamp", "sessionId", "producerId", "topicId", "port",
       "logEndOffset", "leader", "authorizedOperations", "clusterAuthorizedOperations", "topicAuthorizedOperations", "partitionSize"}
WORDING = {"errorMessage", "acknowledgeErrorMessage", "batchIndexErrorMessage", "documentation"}


class Normal:
    """Normalizes responses so that different runs can be compared."""

    def __init__(self):
        self.configs = None

    def own(self, name, value):
        unset = (None, -1, "", "AAAAAAAAAAAAAAAAAAAAAA", -2147483648) + (() if name == "producerId" else (0,))
        return value if value in unset else f"<{name}>"

    def value(self, name, value):
        if isinstance(value, str):
            # The coordinator generates member ids.
            if name == "memberId":
                value = re.sub("^[A-Za-z0-9_-]{22}$", "<member>", value)
            value = re.sub(r"(ask|one|two)?-?[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "<member>", value)
        if name in WORDING:
            return "<text>"
        if name in OWN:
            return self.own(name, value)
        if name == "logAppendTimeMs" and value > 1_600_000_000_000:
            return "<now>"
        if name == "configs" and isinstance(value, list):
            return self.topic_configs(value)
        if isinstance(value, dict):
            if value.get("errorCode") and "logStartOffset" in value:
                # Kafka sets this field for some produce errors only, and clients ignore it on error.
                value = {**value, "logStartOffset": -1}
            if "currentVoters" in value:
                # Positions in the metadata log.
                value = {**value, "highWatermark": value["highWatermark"] > 0, "leaderEpoch": value["leaderEpoch"] > 0}
            if value.get("name") == "min.insync.replicas":
                # Kafka's eligible leader replicas feature makes this key a cluster-wide dynamic default.
                value = {key: child for key, child in value.items() if key not in ("configSource", "synonyms")}
            return {key: self.value(key, child) for key, child in sorted(value.items())}
        if isinstance(value, list):
            children = [self.value("", child) for child in value]
            return sorted(children, key=json.dumps) if children and isinstance(children[0], dict) else children
        return value

    def topic_configs(self, configs):
        """Normalize a list of configs. A long list is reduced to its differences from the first long list."""
        entries = {entry["name"]: self.value("", entry) for entry in configs if "name" in entry}
        if len(entries) < 30:
            return sorted(entries.values(), key=json.dumps)
        if self.configs is None:
            self.configs = entries
            return [entries[name] for name in sorted(entries)]
        return {"like the first, but": [entries.get(name, f"no {name}") for name in sorted({*entries, *self.configs})
                                        if entries.get(name) != self.configs.get(name)]}

    def line(self, line):
        if line.startswith("{"):
            return json.dumps(self.value("", json.loads(line)))
        if re.fullmatch("[0-9a-f]+", line):
            return f"an answer, correlation id {int(line[:8], 16)}"
        return line


def blocks(text):
    """Yield (request, response, reason) for each request of a transcript. The reason comes from a preceding `#!` or `#?`
    line.
    """
    normal, reason, request, answer = Normal(), None, None, []
    for line in [*text.splitlines(), "#"]:
        if line.startswith((">", "#")):
            if request:
                yield request, "\n".join(answer), reason
                request, reason = None, None
            if line.startswith("> "):
                request, answer = line[2:], []
            elif line.startswith(("#!", "#?")):
                reason = line[1:].strip()
        elif line and request:
            answer.append(normal.line(line))


def transcript(script):
    command = ["java", f"-Dlog4j2.configurationFile={os.environ['LOG4J']}", "-cp", os.environ["ASK_CLASSES"], "Ask",
               BOOTSTRAP, str(script)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, env={
        **os.environ, "ASK_ONE_LINE": "1", "ASK_SETTLE_MS": "250" if SERVER == "kafka" else "0"})
    if done.returncode:
        raise RuntimeError(done.stderr[-300:])
    return list(blocks(done.stdout))


def stored(name):
    """Return the recorded responses in request order."""
    found = []
    for line in (EXPECTED / f"{name}.txt").read_text().splitlines():
        if line.startswith("> "):
            found.append([line[2:], []])
        else:
            found[-1][1].append(line)
    return [(request, "\n".join(answer)) for request, answer in found]


def difference(found, expected):
    """Show the first difference between two responses, with some context."""
    at = next((i for i, (a, b) in enumerate(zip(found, expected)) if a != b), min(len(found), len(expected)))
    begin = max(0, at - 60)
    return f"...{found[begin:at + 160]} ... instead of ...{expected[begin:at + 160]}"


def of_those_served(found, expected):
    """Restrict Kafka's ApiVersions response to the APIs and features that Milena supports."""
    if not (found.startswith("{") and expected.startswith("{")):
        return expected
    ours, theirs = json.loads(found), json.loads(expected)
    # Kafka advertises the two requests of client metrics only with a plug-in.
    theirs["apiKeys"] += [entry for entry in ours["apiKeys"] if entry["apiKey"] in (71, 72)]
    theirs["apiKeys"].sort(key=json.dumps)
    served = {entry["apiKey"] for entry in ours["apiKeys"]}
    theirs["apiKeys"] = [entry for entry in theirs["apiKeys"] if entry["apiKey"] in served]
    for name in ("supportedFeatures", "finalizedFeatures"):
        if name in ours and name in theirs:
            known = [entry for entry in theirs[name] if entry["name"] in {e["name"] for e in ours[name]}]
            own = [entry for entry in ours[name] if entry["name"].startswith("milena.")]
            theirs[name] = sorted(known + own, key=json.dumps)
    return json.dumps(theirs)


def compare(name, answers):
    same, recorded = 0, stored(name)
    # A script that has changed since it was recorded must be recorded again.
    if [request for request, _ in recorded] != [request for request, _, _ in answers]:
        print(f"FAIL {name}: the requests differ from the recording; run with ASK_RECORD=1 --server kafka")
        return
    for (request, found, reason), (_, expected) in zip(answers, recorded):
        short = request if len(request) < 160 else request[:160] + "..."
        if request.startswith("ApiVersions") and SERVER == "milena":
            expected = of_those_served(found, expected)
        if found == expected:
            same += 1
        elif reason and (SERVER == "milena" or reason.startswith("?")):
            print(f"skip {name}: {short}: {reason[1:].strip()}")
        else:
            print(f"FAIL {name}: {short}: {difference(found, expected)}")
    print(f"ok {name}: {same} of {len(answers)} responses match Kafka's", flush=True)


# The scripts with groups run last: they create topics with 50 partitions that would appear in other scripts' responses.
for path in sorted(ASK.glob(os.environ.get("ASK_SCRIPTS", "*") + ".ask"),
                   key=lambda path: (path.stem.startswith(("groups", "share", "streams")), path)):
    try:
        answers = transcript(path)
        if os.environ.get("ASK_RECORD") and SERVER == "kafka":
            (EXPECTED / f"{path.stem}.txt").write_text("".join(f"> {r}\n{a}\n" for r, a, _ in answers))
        compare(path.stem, answers)
    except (RuntimeError, subprocess.TimeoutExpired, OSError) as error:
        print(f"FAIL {path.stem}: {error}")
finish()

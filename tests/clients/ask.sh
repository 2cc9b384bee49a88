#!/bin/sh
# Sends a script of requests to a broker: ask.sh HOST:PORT FILE|-   (see ask/Ask.java for the syntax)
set -e
here=$(cd "$(dirname "$0")" && pwd)
classpath=$(cd "$here" && python3 -B -c 'import installs; print(installs.java_classes("ask"))')
exec java -Dlog4j2.level=ERROR -cp "$classpath" Ask "$@"

#!/bin/sh
# Evaluates topic name patterns with RE2/J, the regex engine of Kafka's brokers:
#   patterns.sh 100000 1 > table; MILENA_PATTERNS=$PWD/table cargo test --lib re2j    compare generated patterns with Milena
#   cut -f1 re2j.txt | tail -n +2 | patterns.sh -                                     evaluate given patterns, as for the stored table
set -e
here=$(cd "$(dirname "$0")" && pwd)
classpath=$(cd "$here" && python3 -B -c 'import installs; print(installs.java_classes("patterns"))')
exec java -Xmx256m -cp "$classpath" Re2jTable "$@"

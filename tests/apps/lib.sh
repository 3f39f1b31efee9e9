#!/bin/bash
# The functions that the scripts of the systems share.
#
# tests/system/apps starts a script in an empty directory, with the addresses of the ensemble in ZK_HOSTS. Scripts need not
# clean up: all their processes are killed with their PID namespace.
#
# On a secure ensemble, BUNDLE is the folder of the system's tenant. The files tenant.properties, tenant.sh and tenant.xml then
# have the code blocks of the manual's section "NAME as a tenant".
# shellcheck disable=SC2034 # The scripts use the variables.
set -uo pipefail
: "${KIT_PYTHON:?start the systems with tests/system/run apps}"

# The folder of the system, its downloads, and its data and logs.
HERE=$(dirname "$(realpath "$0")")
LIB=$SYSTEMS_HOME/lib/$(basename "$HERE")
RUN=$PWD

is_tenant() { [ -n "${BUNDLE:-}" ]; }

# These releases of the systems are older than Java 25, and the manual's settings for them are tested with 17.
PATH=/usr/lib/jvm/java-17-openjdk-$(dpkg --print-architecture)/bin:$PATH

# Options for a small JVM that starts fast, with the limit that the manual gives for Java clients. The file with performance
# data is named after the process id, so JVMs in different PID namespaces would collide, and print a warning on stdout.
JVM_OPTIONS=(-XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:-UsePerfData -Djute.maxbuffer=4194304
  "-Dlog4j.configuration=file:$HERE/../log4j.properties")
# Most of the systems use internals of the JDK.
for package in java.base/{java.{lang,lang.reflect,nio,net,util,io,util.concurrent},sun.nio.ch,jdk.internal.{misc,ref}} \
  java.security.jgss/sun.security.krb5; do
  JVM_OPTIONS+=("--add-opens=$package=ALL-UNNAMED")
done
# A later -Xmx overrides this one.
JAVA=(java -Xmx256m "${JVM_OPTIONS[@]}")

if [ -d "$LIB/debian" ]; then
  export PATH=$LIB/debian/usr/sbin:$LIB/debian/usr/bin:$PATH
  LD_LIBRARY_PATH=$LIB/debian/usr/lib/$(uname -m)-linux-gnu:$LIB/debian/lib/$(uname -m)-linux-gnu
  export LD_LIBRARY_PATH
fi

# ---- output and waiting ----

say() { echo "$(date +%T) $*"; }

# fail MESSAGE [LOG]: ends the script, with the last lines of the log.
fail() {
  say "$1" >&2
  [ $# = 1 ] || tail -n 5 "$2" | cut -c 1-400 >&2
  exit 1
}

# poll SECONDS COMMAND...: repeats the command until it succeeds. Fails if it has not succeeded in time.
poll() {
  local deadline=$((SECONDS + $1))
  until "${@:2}" >>"$RUN/poll.log" 2>&1; do
    [ $SECONDS -lt $deadline ] || return 1
    sleep 1
  done
}

# prints TEXT COMMAND...: whether the output of the command is this text.
prints() {
  local output
  output=$("${@:2}")
  [ "$output" = "$1" ] || { echo "$2 printed '$output', not '$1'"; return 1; }
}

# has_lines COUNT PATTERN FILE: whether at least COUNT lines of the file match.
has_lines() { [ "$(grep -c "$2" "$3")" -ge "$1" ]; }

# ---- processes ----

declare -A PIDS

# start NAME COMMAND...: runs the command in the background, with its output in NAME.log.
start() {
  "${@:2}" >>"$RUN/$1.log" 2>&1 </dev/null &
  PIDS[$1]=$!
}

# start_server NAME SETTING...: starts a server of Quorate, behind the kit's prefix.
start_server() {
  local prefix
  read -ra prefix <<<"$WITHOUT_CAPABILITIES"
  start "$1" "${prefix[@]}" "$QUORATE_BIN" server "${@:2}"
}

is_running() { kill -0 "${PIDS[$1]}" 2>/dev/null; }
has_exited() { ! is_running "$1"; }

# crash NAME: kills a process with SIGKILL.
crash() { { kill -KILL "${PIDS[$1]}" && wait "${PIDS[$1]}"; } 2>/dev/null; }

# stop NAME: ends a process with SIGTERM, and kills it if that takes more than 10 s.
stop() {
  kill "${PIDS[$1]}" 2>/dev/null
  poll 10 has_exited "$1" || crash "$1"
}

# compile SYSTEM: compiles the Java files of a system into classes/.
compile() {
  javac -J-XX:TieredStopAtLevel=1 -nowarn -proc:none -d "$RUN/classes" -cp "$SYSTEMS_HOME/lib/$1/jars/*" "$HERE/../$1"/*.java \
    >javac.log 2>&1 || fail "cannot compile the programs" javac.log
}

# hadoop_xml: converts lines of a key and its value to Hadoop's configuration format.
hadoop_xml() {
  echo '<configuration>'
  sed -E 's|^(\S+) (.*)|<property><name>\1</name><value>\2</value></property>|'
  echo '</configuration>'
}

# clickhouse_zookeeper_xml: prints the element with which ClickHouse finds the ensemble.
clickhouse_zookeeper_xml() {
  echo '<zookeeper>'
  sed -E 's|([^:,]+):([0-9]+),?|<node><host>\1</host><port>\2</port></node>|g' <<<"$ZK_HOSTS"
  echo '<session_timeout_ms>9000</session_timeout_ms></zookeeper>'
}

# ---- the ensemble ----

# zk get|ls PATH: prints the data or the children of a node.
zk() { "$KIT_PYTHON" "$HERE/../zk.py" "$ZK_HOSTS" "$@"; }

# children PATH: prints the children of a node on one line.
children() { zk ls "$1" | paste -sd ' '; }

# has_children COUNT PATH [PATTERN]: whether the node has exactly COUNT children that match.
has_children() { [ "$(zk ls "$2" | grep -c "${3:-}")" = "$1" ]; }

is_absent() {
  zk get "$1" >/dev/null
  [ $? = 3 ]
}

# tests/system/apps holds this lock from the kill of a leader until all members serve again.
exec {KILL_LOCK}>kills.lock

# pause_kills: returns when all members serve. No leader is killed until resume_kills.
# With SIDECAR=yes, a rolling restart replaces each kill, and until resume_kills one follows the other.
pause_kills() { flock "$KILL_LOCK"; }
resume_kills() { flock --unlock "$KILL_LOCK"; }

# kills: prints the number of leaders that have been killed.
kills() { wc -l <kills.log; }
has_kills() { [ "$(kills)" -ge "$1" ]; }

# await_kills COUNT: waits until COUNT leaders have been killed since the script began.
await_kills() { poll 120 has_kills "$1" || fail "only $(kills) of $1 leaders were killed"; }
await_next_kill() { await_kills $(($(kills) + 1)); }

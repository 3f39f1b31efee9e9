# shellcheck shell=bash
# Downloads Java libraries. Includes the functions of tests/lib.sh.
set -e
# shellcheck source=tests/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/../../../lib.sh"

# jars POM DIRECTORY [MAVEN OPTION]...: fills a directory with the dependencies of a pom.
jars() { has_jars "$@" || locked maven fetch_jars "$@"; }

has_jars() { [ "$(cat "$2/.pom" 2>/dev/null)" = "$(jars_stamp "$@")" ]; }

jars_stamp() { { cat "$1"; printf %s "${@:3}"; } | sha256sum; }

fetch_jars() {
  local pom=$1 directory=$2
  # Another process may have fetched them while this one waited for the lock.
  if has_jars "$@"; then return; fi
  need mvn:maven
  rm -rf "$directory"
  # Without the property, Maven prints an escape sequence even when it is quiet.
  MAVEN_OPTS="${MAVEN_OPTS:-} -Djansi.noreset=true" mvn -B -q -f "$pom" \
    org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies -DoutputDirectory="$directory" "${@:3}" || return
  rm -f "$directory"/netty-tcnative-boringssl-static-*-{osx,windows}-*.jar
  jars_stamp "$@" >"$directory/.pom"
}

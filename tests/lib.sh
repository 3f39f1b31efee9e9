# shellcheck shell=bash
# Functions with which the test scripts install third-party programs. Each does nothing if its result is there, and is safe to
# call from two processes.
tools_home=${XDG_CACHE_HOME:-$HOME/.cache}/quorate-tools

# A developer's contexts and variables must not lead a test to a real ensemble.
unset QUORATE_{CONTEXT,SERVER,ADMIN,AUTH_FILE,TLS_CA,TLS_CERT,TLS_KEY,SASL_USER,SASL_PASSWORD_FILE}
export QUORATE_CONTEXTS_FILE=/dev/null

# skip REASON: ends a script that cannot run on this machine. `tests/run` counts the status 77 as skipped.
skip() { echo "skipped: $*" >&2; exit 77; }

# locked NAME COMMAND...: runs a command while no other process runs one under this name.
locked() {
  mkdir -p "$tools_home/locks"
  (flock 9; "${@:2}" 9>&-) 9>"$tools_home/locks/$1"
}

# install_packages PACKAGE...: installs the Debian packages that are missing.
install_packages() {
  local missing=() sudo=() package
  for package; do
    [ "$(dpkg-query -Wf '${db:Status-Status}' "$package" 2>/dev/null)" = installed ] || missing+=("$package")
  done
  [ ${#missing[@]} -gt 0 ] || return 0
  command -v apt-get >/dev/null || skip "no apt-get to install ${missing[*]}"
  if [ "$(id -u)" != 0 ]; then
    # The parts of tests/run are in the background, where a prompt for a password would stop them.
    sudo=(sudo --non-interactive)
    "${sudo[@]}" true 2>/dev/null || skip "installing ${missing[*]} needs root, or sudo without a prompt: run sudo -v first"
  fi
  locked apt "${sudo[@]}" apt-get update -q >/dev/null
  locked apt "${sudo[@]}" env DEBIAN_FRONTEND=noninteractive \
    apt-get -o DPkg::Lock::Timeout=600 install -qy --no-install-recommends "${missing[@]}" >/dev/null
}

# need COMMAND[:PACKAGE]...: installs the Debian package of each missing command; by default it has the command's name.
need() {
  local one
  for one; do command -v "${one%%:*}" >/dev/null || install_packages "${one##*:}"; done
}

# install_conda PACKAGE VERSION COMMAND: installs a package of conda-forge into $tools_home/PACKAGE-VERSION, unless that has the command.
install_conda() {
  local prefix=$tools_home/$1-$2
  [ -x "$prefix/bin/$3" ] || command -v micromamba >/dev/null || skip "no micromamba to install $1 $2 from conda-forge"
  # Checked under the lock, since a second installation would remove the program from under the first one's user.
  create_prefix() { [ -x "$prefix/bin/$3" ] || micromamba create -qy -p "$prefix" -c conda-forge "$1=$2" >&2; }
  locked conda create_prefix "$@"
}

# need_seaweedfs: puts `weed`, the S3 store of the tests of backups, on the PATH.
need_seaweedfs() {
  install_conda seaweedfs 4.18 weed
  export PATH=$PATH:$tools_home/seaweedfs-4.18/bin
}

# need_python: puts Python 3.15 on the PATH, unless `python3` is that or newer. Debian 12 has only 3.11.
need_python() {
  ! python3 -c 'import ensurepip, sys; sys.exit(sys.version_info < (3, 15))' 2>/dev/null || return 0
  install_conda python 3.15 python3
  export PATH=$tools_home/python-3.15/bin:$PATH
}

# need_java: does the same for the JDK 25. Debian 12 has only 17.
need_java() {
  if [[ $(javac -version 2>&1) =~ javac\ ([0-9]+) ]] && ((BASH_REMATCH[1] >= 25)); then return; fi
  install_conda openjdk 25 javac
  export PATH=$tools_home/openjdk-25/bin:$PATH
}

# need_go: installs Go, which since version 1.21 downloads the toolchain that a go.mod asks for. Debian 12 has only 1.19.
need_go() {
  local version
  export PATH=$PATH:/usr/local/go/bin GOTOOLCHAIN=auto
  need go:golang-go
  version=$(go env GOVERSION)
  printf '%s\n' go1.21 "$version" | sort -CV || skip "Go 1.21 or newer is required, but $(command -v go) is $version"
}

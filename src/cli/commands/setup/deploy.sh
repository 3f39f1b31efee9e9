#!/bin/sh
# Installs the machines' folders over ssh and sudo, and reloads or restarts the members that need it.
# Written by `quorate setup`. Put users, ports and keys into ~/.ssh/config.
set -fu

context=@CONTEXT@
members='@MEMBERS@'

usage="usage: $0 [--start] [--yes] [HOST...]
  --start  also enable and start the members that are stopped
  --yes    do not ask before a restart that interrupts the service
  HOST     only these of the members: $members"
admin=$(CDPATH='' cd -P -- "$(dirname -- "$0")" && pwd) || exit
service='/usr/bin/quorate setup service'
start='' yes='' chosen='' to_install='' to_restart='' stopped='' started='' late='' admin_ports=''
result='nothing was changed'

# Prints the words of the list $1 that are not in the list $2, each after a space.
without() {
  for word in $1; do
    case " $2 " in *" $word "*) ;; *) printf ' %s' "$word" ;; esac
  done
}

report() {
  [ -z "$left_out" ] || echo "left out:$left_out"
  [ -z "$stopped" ] || echo "left stopped:$stopped; unless they wait for a restore, pass --start"
  [ -z "$to_install" ] || echo "still to install:$to_install"
  [ -z "$to_restart" ] || echo "restarts that are due:$to_restart"
}

fail() {
  { echo "deploy: $1"; report; echo "Run this script again to finish."; } >&2
  exit 1
}

# Runs the command $3 on the host $2, with the option $1 of ssh. The login shell may be of any kind.
remote() {
  ssh "$1" -o ConnectTimeout=10 -o ServerAliveInterval=5 -o LogLevel=ERROR -- "$2" "sh -c '$3'"
}

# Runs the command $2 on the host $1, with a terminal for the prompt of sudo if there is one here.
interact() {
  if [ -t 0 ]; then remote -t "$1" "$2"; else remote -T "$1" "$2" </dev/null; fi
}

# Copies and installs the folder of the host $1. Returns 10 if that has started the member, and 11 if it has changed nothing.
# The connection that brings the copy stays open, and removes the copy as soon as nobody reads its output.
install_folder() {
  clean_up="remove() { rm -rf \"\$copy\"; }; trap remove EXIT; trap exit HUP INT PIPE TERM"
  (cd "$admin/../$1" && tar -chf - .) | remote -T "$1" "\
    $service --help >/dev/null 2>&1 || { echo first install Quorate 0.6 or later in /usr/bin >&2; exit 1; }; \
    copy=\$(mktemp -d) || exit; $clean_up; \
    cd \"\$copy\" && mkdir folder && tar -xmf - -C folder && echo && echo copied \"\$copy\" && \
    while [ -d \"\$copy\" ] && echo; do sleep 0.2; done 2>/dev/null" | {
    while read -r word copy && [ "$word" != copied ]; do :; done
    [ -n "$copy" ] || exit 1
    interact "$1" "copy=\"$copy\"; $clean_up; sudo $service update $start \"\$copy/folder\"" <&3
  }
}

# Waits for at most $1 until all voters serve, and keeps the table. No context or variable of the user applies.
wait_for_voters() {
  table=$(env -i PATH="$PATH" QUORATE_CONTEXTS_FILE="$admin/contexts.json" \
    quorate status --context="$context" --wait "$1" ${admin_ports:+--admin "$admin_ports"}) && return
  printf '%s\n' "$table" >&2
  for host in $to_restart; do
    serves "$host" && continue
    echo "If $host fails because of its old settings, run \`sudo systemctl stop quorate\` there, and pass --start." >&2
    break
  done
  fail "not all voters serve${to_restart:+; until they do, no member is restarted}"
}

# Prints the line of the host $1 in that table.
row() {
  printf '%s\n' "$table" | awk -v host="$1" '{ sub(/^\[/, "", $2); sub(/]?:[0-9]+$/, "", $2) } $2 == host { print; exit }'
}

# Succeeds unless that table shows that the host $1 does not serve.
serves() {
  ! row "$1" | grep -qvE ' (serves|in sync)'
}

# Waits for the voters, and then for the host $1, which may be an observer.
wait_for_member() {
  tries=300
  while wait_for_voters 5m && ! serves "$1"; do
    [ $((tries -= 1)) -gt 0 ] || fail "$1 does not serve after its restart"
    sleep 1
  done
}

# Asks before the first restart, unless the other voters are a quorum. Without a membership, the wait has found three.
confirm() {
  printf '%s\n' "$table" | grep -qE '^(quorum|standbys): ([0-9]+ of ([3-9]|[0-9][0-9])|these servers)' && return
  [ -t 0 ] || fail "with fewer than three voters, a restart interrupts the service; pass --yes to accept that"
  printf 'With fewer than three voters, a restart interrupts the service. Restart%s? [y/N] ' "$to_restart" >&2
  read -r reply
  case $reply in [yY] | [yY]es) wait_for_voters 20s ;; *) fail "restarted no member" ;; esac
}

for argument; do
  case $argument in
    --start) start=--start ;;
    --yes) yes=--yes ;;
    -h | --help) echo "$usage"; exit ;;
    *)
      for host in $members; do [ "$host" != "$argument" ] || { chosen="$chosen $host"; continue 2; }; done
      printf 'deploy: %s is neither a member nor an option\n%s\n' "$argument" "$usage" >&2
      exit 2 ;;
  esac
done
left_out=$(without "$members" "${chosen:-$members}")
to_install=$(without "$members" "$left_out")
trap 'fail interrupted' HUP INT TERM

command -v quorate >/dev/null || fail "cannot find quorate in PATH"

# Two runs could pass the gate together. Without flock, as on macOS, its status is another one.
exec 9<"$admin"
flock -n 9 2>/dev/null
[ $? != 1 ] || fail "another run of this script has not ended"

for host in $to_install; do
  find -L "$admin/../$host" -type f -exec cat {} + >/dev/null ||
    fail "cannot read the folder of $host; \`quorate setup renew\` writes a missing one"
done

for host in $to_install; do
  echo "== $host"
  install_folder "$host" 3<&0
  case $? in
    0) result='done' ;;
    10) result='done' started=yes ;;
    11) ;;
    *) fail "cannot update $host. If that machine is down, name the others as arguments" ;;
  esac
  state=$(remote -T "$host" "$service state" </dev/null) || fail "cannot ask $host whether a restart is due"
  case $state in
    *"restart is due; admin ports: "*) to_restart="$to_restart $host" admin_ports=${state##* } ;;
    *"restart is due") to_restart="$to_restart $host" ;;
    *stopped) stopped="$stopped $host" ;;
  esac
  to_install=$(without "$to_install" "$host")
done

if [ -n "$to_restart" ] || [ -z "$left_out$stopped" ]; then
  echo "== waiting for all voters"
  if [ -n "$started" ] && [ -z "$left_out$stopped" ]; then wait_for_voters 5m; else wait_for_voters 20s; fi
fi
[ -z "$to_restart" ] || [ -n "$yes" ] || confirm
while [ -n "$to_restart" ]; do
  # The leader comes last, and may have changed since the previous restart.
  for host in $to_restart; do row "$host" | grep -q '^[^ ]* [^ ]* leader ' || break; done
  echo "== restarting $host"
  # With 12, the password of sudo has come so late that a voter may have failed meanwhile.
  interact "$host" "sudo $service restart \$(date +%s)"
  case $?$late in
    0*) late='' ;;
    12) late=-again; wait_for_voters 20s; continue ;;
    12-again) fail "sudo on $host has twice taken over 20 s; restart that member by hand" ;;
    *) fail "cannot restart $host" ;;
  esac
  to_restart=$(without "$to_restart" "$host")
  wait_for_member "$host"
  result='done'
done
report
echo "$result"

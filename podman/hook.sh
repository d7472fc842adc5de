#!/bin/sh
# Runs before the process of a container that Piccolo created, with the OCI state on standard input.
# A failure must not keep the container from starting. The pipes only run commands at the same time: `wait` would hang,
# because the runtime blocks SIGCHLD.
exec >/dev/null 2>&1
umask 022
read -r state
field() {
  value=${state#*[,\{]\""$1"\":}
  value=${value#\"}
  value=${value%%[,\"\}]*}
}

mark() {
  field bundle
  root=$(grep -o '"root":{"path":"/[^"]*' "$value/config.json")
  marker=${root##*\"}/.dockerenv
  [ -z "$root" ] || [ -e "$marker" ] || [ -L "$marker" ] || true >"$marker"
}

# Unlike a listening socket, the rule leaves port 53 to the container and needs no process. The route gives queries the
# container's own address as their source, so that they may leave the loopback interface.
forward() {
  field io.piccolo.name-server
  server=$value
  case $server in '' | *[!0-9.]*) return ;; esac
  field pid
  # shellcheck disable=SC2016 # the inner shell expands it
  exec nsenter -t "$value" -n sh -c '
    nft "table ip piccolo_names { chain output { type nat hook output priority -100
      ip daddr 127.0.0.11 meta l4proto { tcp, udp } th dport 53 dnat to $0; }; }" | {
      route=$(ip route get "$0")
      route=${route#* src }
      exec ip route replace local 127.0.0.11 dev lo src "${route%% *}" table local
    }' "$server"
}

mark | forward
exit 0

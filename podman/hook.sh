#!/bin/sh
# Runs before the process of a container that Piccolo created, with the OCI state on standard input.
# A failure must not keep the container from starting. Each program delays the start by milliseconds, so the shell does
# what it can itself.
exec >/dev/null 2>&1
umask 022
state=
while read -r line || [ -n "$line" ]; do state=$state$line; done
case $state in *\"[:,][[:space:]]* | *\"[[:space:]]* | *\\/*) # most runtimes write compact JSON, but crun 1.28 does not
  state=$(printf %s "$state" | sed -E 's/[[:space:]]*([{}:,])[[:space:]]*/\1/g; s|\\/|/|g') ;;
esac
runtime=${state%%\"annotations\":*} # a user's annotation may have any name

# field JSON NAME sets value.
field() {
  value=
  case $1 in *[,\{]\""$2"\":*) value=${1#*[,\{]\""$2"\":} ;; esac
  value=${value#\"}
  value=${value%%[,\"\}]*}
}

mark() {
  field "$runtime" root
  if [ -z "$value" ]; then # only crun reports it
    field "$runtime" bundle
    field "$(grep -o '"root":{"path":"/[^"]*' "$value/config.json")" path
  fi
  case $value in /?*) [ -e "$value/.dockerenv" ] || [ -L "$value/.dockerenv" ] || true >"$value/.dockerenv" ;; esac
}

# number ADDRESS sets value.
number() {
  IFS=. read -r a b c d <<END
$1
END
  value=$((a << 24 | b << 16 | c << 8 | d))
}

# nearest ADDRESS sets own to the local address with the longest common prefix, which is the one in the same subnet. It
# reads /proc/net/fib_trie from standard input.
nearest() {
  number "$1"
  target=$value least=$((1 << 32))
  while read -r first second type; do
    [ "$first" = '|--' ] && address=$second
    [ "$type" = LOCAL ] || continue
    number "$address"
    [ $((value ^ target)) -lt "$least" ] && least=$((value ^ target)) own=$address
  done
}

# Unlike a listening socket, the rule leaves port 53 to the container and needs no process. The route gives queries the
# container's own address as their source, so that they may leave the loopback interface.
forward() {
  field "$state" io.piccolo.name-server
  server=$value
  case $server in '' | *[!0-9.]*) return ;; esac
  field "$runtime" pid
  pid=$value
  # The pipe only runs both at the same time: `wait` would hang, because the runtime blocks SIGCHLD.
  nsenter -t "$pid" -n nft "table ip piccolo_names { chain output { type nat hook output priority -100
    ip daddr 127.0.0.11 udp dport 53 dnat to $server; ip daddr 127.0.0.11 tcp dport 53 dnat to $server; }; }" | {
    nearest "$server" <"/proc/$pid/net/fib_trie"
    exec nsenter -t "$pid" -n ip route replace local 127.0.0.11 dev lo src "$own" table local
  }
}

# Podman 4.3 has copied the node's /etc/hosts by now. In a container with its own network, the node's line for 127.0.1.1
# would lead to the container itself.
hosts() {
  field "$runtime" id
  set -- /run/containers/storage/*-containers/"$value"/userdata
  dir=$1
  field "$runtime" pid
  # shellcheck disable=SC3013 # dash and BusyBox have -ef
  if [ ! -s "$dir/hosts" ] || [ "/proc/$value/ns/net" -ef /proc/self/ns/net ]; then return; fi
  read -r _ node _ <<END
$(grep '^127\.0\.1\.1[[:space:]]' /etc/hosts)
END
  read -r name <"$dir/hostname"
  if [ -z "$node" ] || [ "$node" = "$name" ]; then return; fi # Podman gives such a container no line of its own
  kept=$(grep -v "^127\.0\.1\.1[[:space:]]*$node" "$dir/hosts") && printf '%s\n' "$kept" >"$dir/hosts"
}

mark
hosts
forward
exit 0

# shellcheck shell=bash
# The lab's network: a switch in a namespace of its own, and a namespace with one port per board. The
# namespaces have names, so a board's address and cable outlive its reboots. Sourced by ../lab.

# An `ip netns exec` would remount /sys and hide the cgroups, so the namespaces are entered with nsenter.
in_switch() { nsenter --net="/run/netns/$NS-sw" -- "$@"; }

switch_kind() { cat "$LAB/switch"; }

# network_up KIND: the switch, itself at 10.77.0.1: boards get a gateway that says "unreachable" at once.
network_up() {
  : >"$LAB/links" # like faults, but heal leaves them
  ip netns add "$NS-sw"
  if [[ $1 == bridge ]]; then
    ip -n "$NS-sw" link add eth0 type bridge forward_delay 0
  else
    tapswitch_up
    tapswitch POST "ports?name=switch&netns=/run/netns/$NS-sw"
  fi
  gateway_up
  in_switch sh -c 'echo 1 >/proc/sys/net/ipv4/ip_forward'
  ip -n "$NS-sw" route add unreachable default
}

gateway_up() {
  ip -n "$NS-sw" link set lo up
  ip -n "$NS-sw" addr replace "$GATEWAY/24" dev eth0
  ip -n "$NS-sw" link set eth0 up
}

# port_make BOARD: its namespace, and its cable to the switch.
port_make() {
  ip netns add "$NS-$1"
  ip -n "$NS-$1" link set lo up
  if [[ $(switch_kind) == bridge ]]; then
    ip link add eth0 netns "$NS-$1" type veth peer name "$1" netns "$NS-sw"
    ip -n "$NS-sw" link set "$1" master eth0 up
  else
    tapswitch POST "ports?name=$1&netns=/run/netns/$NS-$1"
  fi
}

# port_off BOARD: its namespace outlives the board, and would go on answering.
port_off() { ip -n "$NS-$1" link set eth0 down; }

# port_fresh BOARD: a kernel that has just started knows no firewall rules, no bridges and no addresses but its own. The
# namespace outlives the board, and keeps those of its containers.
port_fresh() {
  local link
  ip -n "$NS-$1" addr flush dev lo scope global
  port_address "$1"
  nsenter --net="/run/netns/$NS-$1" nft flush ruleset
  for link in $(ip -n "$NS-$1" -oneline link show | sed -E 's/^[0-9]+: ([^:@]+).*/\1/'); do
    if [[ $link != lo && $link != eth0 ]]; then ip -n "$NS-$1" link del "$link" 2>/dev/null || true; fi
  done
}

# port_address BOARD
port_address() {
  local address
  address=$(<"$LAB/boards/$1/address")
  ip -n "$NS-$1" addr flush dev eth0 scope global
  ip -n "$NS-$1" addr add "$address/24" dev eth0
  ip -n "$NS-$1" link set eth0 up
  ip -n "$NS-$1" route replace default via "${address%.*}.1"
}

# port_namespace BOARD: where the other end of its cable is.
port_namespace() {
  if [[ -e $LAB/boards/$1/router ]]; then echo "$NS-router$(<"$LAB/boards/$1/router")"; else echo "$NS-sw"; fi
}

# port_name BOARD: the port of the switch that its packets pass.
port_name() {
  if [[ -e $LAB/boards/$1/router ]]; then echo "router$(<"$LAB/boards/$1/router")"; else echo "$1"; fi
}

# port_move BOARD NAMESPACE: its cable ends there from now on.
port_move() {
  if [[ $(switch_kind) == bridge ]]; then
    ip -n "$NS-sw" link set "$1" netns "$2"
    return
  fi
  tapswitch PUT "ports/$1/carrier?state=down"
  ip -n "$NS-$1" link set eth0 down
  ip -n "$NS-$1" link set eth0 name "tap-$1"
  ip -n "$NS-$1" link set "tap-$1" netns "$2" # the switch holds it open
  ip link add eth0 netns "$NS-$1" type veth peer name "$1" netns "$2"
}

# router_make NUMBER [mobile]: 10.78.NUMBER.0/24 behind it, for which it has an address of its own on the switch.
router_make() {
  local link ns=$NS-router$1 outside=$NET.$((1 + $1)) ports='' loss=''
  if [[ ${2:-} ]]; then
    ports=fully-random
    loss="numgen random mod 100 < $MOBILE_LOSS drop"
    echo "delay router$1 $MOBILE_DELAY 0" >>"$LAB/links"
  fi
  port_make "router$1"
  ip -n "$ns" link add lan type bridge forward_delay 0
  ip -n "$ns" addr add "10.78.$1.1/24" dev lan
  ip -n "$ns" addr add "$outside/24" dev eth0
  for link in lo lan eth0; do ip -n "$ns" link set "$link" up; done
  nsenter --net="/run/netns/$ns" sh -c 'echo 1 >/proc/sys/net/ipv4/ip_forward'
  nsenter --net="/run/netns/$ns" nft -f - <<RULES
table ip router {
  chain input {
    type filter hook input priority 0; policy accept;
    iifname eth0 ct state new drop
  }
  chain forward {
    type filter hook forward priority 0; policy drop;
    $loss
    iifname lan accept
    ct state established,related accept
  }
  chain source {
    type nat hook postrouting priority 100;
    oifname eth0 masquerade $ports
  }
}
RULES
}

# The share of packets that a mobile link loses, in percent, and their delay in milliseconds, in each direction.
MOBILE_LOSS=10 MOBILE_DELAY=150

# router_address NUMBER IP: the router has it outside from now on, and what went by the old one is over.
router_address() {
  local ns=$NS-router$1
  ip -n "$ns" addr flush dev eth0
  ip -n "$ns" addr add "$2/24" dev eth0
}

# Each board mounts a hosts file with the names of all. As on Raspberry Pi OS, its own name is also 127.0.1.1.
write_hosts() {
  local board all
  all=$(for board in $(board_names); do printf '%s\t%s\n' "$(<"$LAB/boards/$board/address")" "$board"; done)
  for board in $(board_names); do # in place: a rename would leave the board with the old file
    printf '127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost\n127.0.1.1\t%s\n%s\tswitch\n%s\n' \
      "$board" "$GATEWAY" "$all" >"$LAB/boards/$board/hosts"
  done
}

# tapswitch_up: starts the user-space switch, with no ports yet.
tapswitch_up() {
  local program
  program=$("$here/build" tapswitch)
  rm -f "$LAB/switch.sock"
  cgroup_make switch
  (
    cgroup_enter switch
    spawn "$LAB/switch.log" "$program" -socket "$LAB/switch.sock"
  )
  wait_until 10 "the TAP switch starts" test -S "$LAB/switch.sock" ||
    die "the TAP switch failed to start: $(tail -n 3 "$LAB/switch.log")"
}

# tapswitch METHOD PATH [BODY]
tapswitch() {
  curl -sS --fail-with-body --max-time 10 --unix-socket "$LAB/switch.sock" -X "$1" ${3:+--data-binary "$3"} "http://switch/$2" ||
    die "the TAP switch refused $1 $2 (its log: $LAB/switch.log)"
}

# namespaces: every network namespace of the lab, whatever its state directory still knows of.
namespaces() {
  local ns
  ip netns list | while read -r ns _; do
    # pl-a-board1 is of lab a, pl-a-b-board1 of lab a-b.
    if [[ $ns == "$NS-"* && ${ns#"$NS-"} =~ ^(sw|board[0-9]+|router[0-9]+)$ ]]; then echo "$ns"; fi
  done
}

network_down() {
  local ns
  for ns in $(namespaces); do ip netns del "$ns"; done
}

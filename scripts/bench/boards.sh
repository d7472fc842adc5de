#!/bin/sh
# The part of `bench boards` that runs on a board, as root. The first argument names the step.
set -eu
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C
# name is that of the cluster, and the prefix of its apps.
name=piccolo-test
# own marks a board as being under test. It holds a copy of this script, and the backups.
own=/srv/$name
data=/var/lib/piccolo
# The directories that a node writes to, which the uninstaller may keep.
directories="$data /etc/piccolo /var/log/piccolo /srv/piccolo /srv/piccolo-apps"

die() { echo "$1" >&2 && exit 1; }
has() { command -v "$1" >/dev/null; }
interfaces() { ip -o address show scope global | awk '$2 != "lo" { print $2 }' | sort -u; }
disk() { echo "/sys/dev/block/$(findmnt -no MAJ:MIN -T "$1" | tail -n 1 | tr -d ' ')"; }
# objects KIND lists what Piccolo has created in Podman.
objects() {
  [ "$1" != container ] || set -- container --all
  podman "$1" ls ${2:+"$2"} --quiet --filter label=io.piccolo.cluster
}

# spare fails unless everything that `clean` removes is absent.
spare() {
  [ ! -e $own ] || die "another test is using it, or could not clean up: to remove that test, run sudo sh $own/test.sh clean"
  [ ! -e $data/node.json ] || die "it is in a cluster"
  for path in $directories; do
    [ -z "$(find "$path/" -mindepth 1 -maxdepth 1 ! -name lost+found 2>/dev/null)" ] || die "it has Piccolo's data in $path"
  done
  for path in /usr/local/bin/piccolo /usr/local/share/piccolo /var/lib/piccolo-* /etc/systemd/system/piccolo*; do
    [ ! -e "$path" ] || die "Piccolo is installed: $path exists"
  done
  ! has piccolo || die "Piccolo is installed: $(command -v piccolo) exists"
  has podman || return 0
  found=$(objects container && objects network && objects volume && podman volume ls -q --filter "name=^$name")
  [ -z "$found" ] || die "it has Piccolo's data in Podman: $(echo "$found" | head -n 1)"
}

# hardware prints one line, without addresses or serial numbers.
hardware() {
  model=$({ tr -d '\0' </proc/device-tree/model; } 2>/dev/null || sed -n 's/^model name[^:]*: //p' /proc/cpuinfo | head -n 1)
  device=$(readlink -f "$(disk /var/lib)") || device=
  [ ! -e "$device/partition" ] || device=${device%/*}
  storage=$(cat "$device/device/name" "$device/device/model" 2>/dev/null | head -n 1)
  links=
  for link in $(interfaces); do
    speed=$(cat "/sys/class/net/$link/speed" 2>/dev/null) && speed="$speed Mbit/s" || speed="unknown speed"
    [ ! -e "/sys/class/net/$link/wireless" ] || speed=Wi-Fi
    links="$links, $speed"
  done
  echo "${model:-unknown model}, $(nproc) cores, $(awk '$1 == "MemTotal:" { print int($2 / 1024) }' /proc/meminfo) MB;" \
    "$(findmnt -no FSTYPE -T /var/lib | tail -n 1) on ${storage:-an unknown disk}; network: ${links#, };" \
    "$(sed -n 's/^PRETTY_NAME="\(.*\)"/\1/p' /etc/os-release), kernel $(uname -rm)"
}

# claim records what the board had before the test. $1 is this script's text.
claim() {
  spare
  mkdir $own
  interfaces >$own/interfaces
  if has podman; then podman images -aq --no-trunc; fi >$own/images
  # shellcheck disable=SC2086
  ls -d $directories /etc/modules-load.d/piccolo.conf >$own/paths 2>/dev/null || :
  mkdir $own/backups
  printf %s "$1" >$own/test.sh
  sync -f $own
}

daemon() {
  pid=$(systemctl show --value -p MainPID piccolo)
  [ "$pid" -gt 1 ] || die "the daemon is not running"
}

# reading prints the uptime, the daemon's PID, RSS and anonymous memory, the bytes received and sent, the sectors
# written, and the daemon's line in /proc.
reading() {
  daemon
  sync -f $data
  # shellcheck disable=SC2046
  echo $(awk '{ print $1 }' /proc/uptime) "$pid" $(awk '/^(VmRSS|RssAnon):/ { print $2 }' "/proc/$pid/status") \
    $(for way in rx tx; do sed "s|.*|/sys/class/net/&/statistics/${way}_bytes|" $own/interfaces | xargs cat | awk '{ n += $1 } END { printf "%.0f\n", n }'; done) \
    $(awk '{ print $7 }' "$(disk $data)/stat" 2>/dev/null || echo 0) "$(cat "/proc/$pid/stat")"
}

# idle takes both readings in one login, because a login writes to the disk.
idle() {
  sleep "$1"
  before=$(reading)
  sleep "$2"
  after=$(reading)
  printf '%s\n' "$before" "$after"
}

# Each fault prints a line just before it begins. This one ends when systemd restarts the daemon.
kill_daemon() {
  daemon
  echo now
  kill -KILL "$pid"
}

# cut_off drops the board's packets for $1 seconds, except those of SSH, on port $2, and of IPv6's neighbor discovery. The
# kernel expires the set's elements, so the fault ends even if no process is left to end it.
cut_off() {
  elements=$(sed "s/.*/\"&\" timeout $1s/" $own/interfaces | paste -sd ,)
  echo now
  nft -f - <<RULES
table inet $name {
  set cut { type ifname; flags timeout; elements = { $elements }; }
  chain filter { tcp dport $2 accept; tcp sport $2 accept; icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept; drop; }
  chain arriving { type filter hook prerouting priority -400; iifname @cut jump filter; }
  chain leaving { type filter hook postrouting priority 400; oifname @cut jump filter; }
}
RULES
}

reconnect() { if nft list table inet $name >/dev/null 2>&1; then nft delete table inet $name; fi; }

# stop_installer waits for apt and the unpacking, and ends the commands that an interrupted installer has left running.
stop_installer() {
  flock -w 1800 /run/piccolo-install.lock true
  for process in /proc/[0-9]*; do
    case $({ tr '\0' ' ' <"$process/cmdline"; } 2>/dev/null) in
      '/usr/local/bin/piccolo -o json '*) kill -KILL "${process#/proc/}" 2>/dev/null || : ;;
    esac
  done
}

clean_podman() {
  objects container | xargs -r podman rm --force --time 0 --volumes
  objects volume | xargs -r podman volume rm
  objects network | xargs -r podman network rm
  for image in $(podman images --no-trunc --format '{{.ID}} {{.Repository}}' | awk '$2 ~ /\/postgres$/ { print $1 }' | sort -u); do
    grep -qF "${image#sha256:}" $own/images || podman rmi "$image"
  done
}

clean() {
  [ -d $own ] || return 0
  # Without the script, `claim` has failed before anything was installed.
  if [ -e $own/test.sh ]; then
    reconnect
    stop_installer
    [ ! -e $data/node.json ] || grep -q "\"cluster\": \"$name\"" $data/node.json ||
      die "it has joined another cluster since the test, so nothing was removed: delete $own by hand"
    rm -f $data/recovery.key # or the uninstaller would keep a copy
    if [ -e /usr/local/share/piccolo/install.sh ]; then sh /usr/local/share/piccolo/install.sh --uninstall --purge; fi
    if has podman; then clean_podman; fi
    for path in $directories; do
      [ ! -d "$path" ] || find "$path/" -xdev -mindepth 1 ! -path "$path/lost+found*" -delete
    done
    for path in $directories /etc/modules-load.d/piccolo.conf; do
      grep -qxF "$path" $own/paths || rm -fd "$path"
    done
    for path in $directories; do
      ! grep -qxF "$path" $own/paths || mkdir -p "$path"
    done
  fi
  rm -rf $own
  sync -f /srv
}

case ${1:-} in
  inspect) spare; hardware ;;
  claim | idle | kill_daemon | cut_off | reconnect) "$@" ;;
  # Its output goes nowhere, so that it finishes even if the connection breaks.
  clean) clean >/dev/null ;;
  podman) podman --version ;;
  *) die "usage: sh $0 clean" ;;
esac

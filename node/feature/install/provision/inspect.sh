#!/bin/sh
# Prints facts about a board as KEY=VALUE lines. It changes nothing.
has() { command -v "$1" >/dev/null; }
line() { printf '%s=%s\n' "$1" "$(printf %s "$2" | tr -d '\n')"; }

line time "$(date +%s)"
line kernel "$(uname -s)"
line machine "$(uname -m)"
line bits "$(getconf LONG_BIT 2>/dev/null)"
line hostname "$(uname -n)"
line identity "$(cat /proc/sys/kernel/random/boot_id /etc/machine-id 2>/dev/null)"
line memory "$(awk '$1 == "MemTotal:" { print $2 }' /proc/meminfo)"
# shellcheck source=/dev/null
(. /etc/os-release && line system "${PRETTY_NAME:-}" && line system_id "${ID:-}" && line system_version "${VERSION_ID:-}") 2>/dev/null
[ ! -d /run/systemd/system ] || line systemd yes
! has apt-get || line apt yes
grep -qsw memory /sys/fs/cgroup/cgroup.controllers || grep -q '^[^ ]* [^ ]* cgroup .*\bmemory\b' /proc/self/mounts || line memory_cgroup off

# need PACKAGE FILE... marks the package as missing if none of the files exists or its installation was interrupted.
missing=
need() {
  package=$1
  shift
  case $(dpkg-query -W -f='${db:Status-Status}' "$package" 2>/dev/null) in
    half-* | unpacked | triggers-*) ;;
    *)
      for file; do
        if [ -e "$file" ] || PATH=$PATH:/usr/local/libexec/podman:/usr/local/lib/podman:/usr/libexec/podman:/usr/lib/podman has "$file"; then return; fi
      done
      ;;
  esac
  missing="$missing $package"
}
need podman podman
if has apt-get; then # without apt, `piccolo check` reports the other missing packages
  need crun crun runc
  need netavark netavark
  need aardvark-dns aardvark-dns
  need catatonit catatonit
  need iptables iptables
  need nftables nft
  need dbus /lib/systemd/system/dbus.service /lib/systemd/system/dbus-broker.service
  need ca-certificates /etc/ssl/certs/ca-certificates.crt
fi
line missing "$missing"
line podman "$(podman --version 2>/dev/null)"

data=$(sed -n 's/^data_dir:[[:space:]]*//p' /etc/piccolo/piccolo.yaml 2>/dev/null | sed 's/[[:space:]]#.*//; s/[[:space:]]*$//' | tr -d "\"'")
data=${data:-/var/lib/piccolo}
line data_dir "$data"
disk() {
  dir=$2
  until [ -d "$dir" ]; do dir=$(dirname "$dir"); done
  writable=no
  [ ! -w "$dir" ] || writable=yes
  line "$1" "$writable $(df -Pk "$dir" | awk 'NR == 2 { print $4, $1 }')"
}
disk disk_system /usr/local/bin
disk disk_data "$data"
disk disk_podman /var/lib/containers/storage

line program "$(piccolo version -o json 2>/dev/null)"
line tarball "$(cat /usr/local/share/piccolo/TARBALL 2>/dev/null)"
line upgrading "$(ls /var/lib/piccolo-upgrade/watcher 2>/dev/null)"
line origin "$(cat /usr/local/share/piccolo/ORIGIN 2>/dev/null)"
[ ! -e "$data/node.json" ] || line node "$(cat "$data/node.json") "
[ ! -e "$data/node.key" ] || line node_key yes
for name in etcd snapshots held restore.db; do
  [ ! -e "$data/$name" ] || line leftover "$name"
done
# If seed.json exists, the recovery key belongs to a cluster that was never fully created.
[ ! -e "$data/recovery.key" ] || [ -e "$data/seed.json" ] || line leftover recovery.key
line end yes

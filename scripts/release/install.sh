#!/bin/sh
# Installs or removes Piccolo on this machine. Written in POSIX sh because boards may not have bash.
set -eu
umask 022

usage() {
  cat <<'HELP'
usage: sh install.sh [--destdir DIR] [TARBALL]
       sh install.sh --uninstall [--purge] [--destdir DIR]

Run this script in the unpacked tarball, or pass the tarball as an argument. It
verifies the checksums (also the tarball's, if SHA256SUMS is next to it), the
architecture and the free space. It then installs the binary, the systemd units,
the shell completions, the man page and, if there is none yet, the configuration
file. It does not start or enable the service: `piccolo init` and `piccolo join`
do that. Run it again to repair, upgrade or roll back.

  --uninstall    stop the service and remove the installed files, but keep the
                 node's data in /var/lib/piccolo, a modified configuration and
                 the systemd drop-in for this node's directories
  --purge        with --uninstall, remove those too
  --destdir DIR  work under DIR, such as an SD card image, without changing this
                 machine's systemd; the tarball must match the system in DIR, or
                 this machine if DIR contains no system
HELP
}

die() {
  echo "install.sh: $1" >&2
  exit "${2:-1}"
}

say() { echo "install.sh: $*"; }

destdir='' tarball='' action=install purge=''
while [ $# -gt 0 ]; do
  case $1 in
    -h | --help)
      usage
      exit 0
      ;;
    --uninstall) action=uninstall ;;
    --purge) purge=1 ;;
    --destdir)
      [ $# -ge 2 ] || die "--destdir needs a directory" 2
      destdir=${2%/}
      shift
      ;;
    --destdir=*)
      destdir=${1#*=}
      destdir=${destdir%/}
      ;;
    -*) die "unknown option \"$1\" (see --help)" 2 ;;
    *)
      [ -z "$tarball" ] || die "only one tarball can be given: \"$1\"" 2
      tarball=$1
      ;;
  esac
  shift
done
if [ $action = install ] && [ -n "$purge" ]; then die "--purge requires --uninstall" 2; fi
if [ $action = uninstall ] && [ -n "$tarball" ]; then die "--uninstall takes no tarball" 2; fi
if [ -n "$destdir" ]; then
  [ -d "$destdir" ] || die "no such directory: $destdir" 2
elif [ "$(id -u)" != 0 ]; then
  die "needs root: run it with sudo"
fi

bin=$destdir/usr/local/bin/piccolo
units=$destdir/etc/systemd/system
unit=$units/piccolo.service
podman=$destdir/etc/systemd/system/podman.service.d/10-piccolo.conf
journal=$units/systemd-journald-sync@piccolo.service.d/10-piccolo.conf
networkmanager=$destdir/etc/NetworkManager/conf.d/90-piccolo.conf
dropin=$unit.d/machine.conf
config=$destdir/etc/piccolo/piccolo.yaml
data=$destdir/var/lib/piccolo
share=$destdir/usr/local/share
own=$share/piccolo
bash=$share/bash-completion/completions/piccolo
zsh=$share/zsh/site-functions/_piccolo
fish=$share/fish/vendor_completions.d/piccolo.fish
man=$share/man/man1/piccolo.1

# booted succeeds if the target is this machine and it is running systemd.
booted() { [ -z "$destdir" ] && [ -d /run/systemd/system ]; }

# verify DIRECTORY LIST fails unless every file matches its checksum in LIST.
verify() {
  bad=$(cd "$1" && printf '%s\n' "$2" | sha256sum -c - 2>&1) ||
    die "checksum mismatch, download the release again: $(printf '%s\n' "$bad" | grep -v ': OK$' | head -n 3)"
}

# free_kb PATH prints the free space of the file system that contains, or will contain, PATH.
free_kb() {
  at=$1
  while [ ! -e "$at" ]; do at=$(dirname "$at"); done
  df -Pk "$at" | awk 'NR == 2 { print $4 }'
}

# no_room PATH KB
no_room() {
  die "not enough space for $1: it needs $((($2 + 1023) / 1024)) MB and $(($(free_kb "$1") / 1024)) MB are free; nothing was changed. Free some space (apt-get clean, podman image prune -a) and try again"
}

# each_file COMMAND runs COMMAND FROM TO MODE for every installed file. RELEASE comes
# last, so that it never names an incomplete installation.
each_file() {
  "$1" "$here/piccolo" "$bin" 755
  if [ -n "$destdir" ] || command -v systemctl >/dev/null; then
    "$1" "$here/piccolo.service" "$unit" 644
    "$1" "$here/podman.service.conf" "$podman" 644
  fi
  "$1" "$here/networkmanager.conf" "$networkmanager" 644 # also for a NetworkManager that is installed later
  "$1" "$here/completions/piccolo.bash" "$bash" 644
  "$1" "$here/completions/_piccolo" "$zsh" 644
  "$1" "$here/completions/piccolo.fish" "$fish" 644
  "$1" "$here/man/piccolo.1" "$man" 644
  [ -e "$config" ] || "$1" "$here/piccolo.yaml" "$config" 644
  for file in docs licenses; do "$1" "$here/$file" "$own/$file" 755; done
  for file in LICENSE install.sh piccolo.yaml RELEASE; do "$1" "$here/$file" "$own/$file" 644; done
}

# copy FROM TO copies a file or directory. During an upgrade it links the binary instead, which saves
# writing it twice: only the upgrade uses that directory. A link would keep the wrong SELinux label.
copy() {
  if [ "$1" = "$destdir/var/lib/piccolo-upgrade/unpacked/piccolo" ] && [ ! -e /sys/fs/selinux/enforce ] && ln "$1" "$2" 2>/dev/null; then
    touch "$2"
  else
    cp -R "$1" "$2"
  fi
}

# stage FROM TO MODE writes TO.new, unless TO is already identical. The file is synced
# before it is renamed, so that a power cut leaves either the old file or the new one.
stage() {
  if [ -d "$1" ]; then
    if diff -r "$1" "$2" >/dev/null 2>&1; then return; fi
  elif cmp -s "$1" "$2"; then
    return
  fi
  why=$({ mkdir -p "${2%/*}" && copy "$1" "$2.new" && chmod "$3" "$2.new" && sync "$2.new"; } 2>&1) ||
    die "could not write $2, and nothing was changed: $(printf '%s\n' "$why" | head -n 1)"
}

unstage() { [ ! -e "$2.new" ] || rm -rf "$2.new"; }

# replace FROM TO MODE moves the staged file into place.
replace() {
  if [ ! -e "$2.new" ]; then
    chmod "$3" "$2"
    return
  fi
  if [ -d "$1" ]; then rm -rf "$2"; fi
  mv -f "$2.new" "$2"
}

# has FILE succeeds if FILE exists in the target system. Its symlinks may dangle on this machine.
has() { [ -e "$destdir$1" ] || [ -L "$destdir$1" ]; }

# processor prints the CPU type of the --destdir system, based on its dynamic loader, or else of this machine.
processor() {
  if [ -z "$destdir" ]; then
    uname -m
  elif has /lib64/ld-linux-x86-64.so.2; then
    echo x86_64
  elif has /lib/ld-linux-aarch64.so.1; then
    echo aarch64
  elif has /lib/ld-linux-armhf.so.3; then
    echo armv7l
  else
    uname -m
  fi
}

# board prints the tarball architecture for the target system.
board() {
  machine=$(processor)
  case $machine in
    x86_64) echo amd64 ;;
    aarch64 | arm64)
      # A Raspberry Pi often runs a 32-bit system on a 64-bit kernel.
      if has /lib/ld-linux-armhf.so.3 && ! has /lib/ld-linux-aarch64.so.1; then
        echo armv7
      else
        echo arm64
      fi
      ;;
    armv7l | armv8l) echo armv7 ;;
    armv6l) echo armv6 ;;
    *) die "unsupported architecture $machine: Piccolo supports amd64, arm64, armv7 and armv6" ;;
  esac
}

install_tarball() {
  [ -f "$tarball" ] || die "no such file: $tarball" 2
  dir=$(cd "$(dirname "$tarball")" && pwd)
  file=$(basename "$tarball")
  if [ -f "$dir/SHA256SUMS" ]; then
    sum=$(awk -v file="$file" '$2 == file' "$dir/SHA256SUMS")
    [ -n "$sum" ] || die "$dir/SHA256SUMS does not list $file"
    verify "$dir" "$sum"
  fi
  # The last four bytes of a complete gzip file hold its unpacked size.
  bytes=$(tail -c 4 "$dir/$file" | od -An -tu4)
  needs=$((${bytes:-0} / 1000 + 2048))
  if [ "$(free_kb "${TMPDIR:-/tmp}")" -lt $needs ]; then
    gzip -t "$dir/$file" 2>/dev/null || die "$tarball is not a tarball or is truncated: download it again"
    no_room "${TMPDIR:-/tmp}" $needs
  fi
  unpacked=$(mktemp -d)
  trap 'rm -rf "$unpacked"' EXIT
  trap 'exit 1' HUP INT TERM
  tar -xzf "$dir/$file" -C "$unpacked" || die "$tarball is not a tarball or is truncated: download it again"
  set -- "$unpacked"/*/install.sh
  [ -f "$1" ] || die "$tarball is not a Piccolo tarball"
  if [ -n "$destdir" ]; then
    sh "$1" --destdir "$destdir"
  else
    sh "$1"
  fi
}

# clock_reached FILE fails if the clock is earlier than the build time, which is the mtime of
# the tarball's files. An upgraded master trusts the build time and signs certificates valid
# from then on, which the other masters would reject as not yet valid.
clock_reached() {
  [ "$(date +%s)" -ge "$(date -r "$1" +%s)" ] ||
    die "the clock ($(date -u '+%F %T') UTC) is earlier than this release's build time ($(date -u -r "$1" '+%F %T') UTC): set it first, on every master (timedatectl set-ntp true, or date -s)"
}

# start_installed points the service at the installed binary. If `piccolo init` or
# `piccolo join` ran from another path, the drop-in refers to that path.
start_installed() {
  grep -q '^ExecStart=' "$dropin" 2>/dev/null || return 0
  other=$(sed -n 's/^ExecStart=\(..*\) run$/\1/p' "$dropin")
  if ! { grep -v '^ExecStart=' "$dropin" >"$dropin.new" && sync "$dropin.new" && mv -f "$dropin.new" "$dropin"; }; then
    rm -f "$dropin.new"
    die "could not write $dropin"
  fi
  say "after its next restart, the service will run $bin instead of $other"
}

# open_networks adds isolate=false to the bridges of earlier releases, because Podman 6 would isolate them. Podman has no
# command for that, and recreating a network would restart its containers.
open_networks() {
  for file in "$destdir"/etc/containers/networks/*.json; do
    if ! grep -qs '"io.piccolo.cluster":' "$file" || ! grep -q '"driver": "bridge"' "$file" || grep -q '"isolate":' "$file"; then continue; fi
    edit='1s/^{$/{"options": {"isolate": "false"},/'
    if grep -q '^ *"options": {$' "$file"; then edit='s/^ *"options": {$/&"isolate": "false",/'; fi
    if ! { sed "$edit" "$file" >"$file.new" && sync "$file.new" && mv -f "$file.new" "$file"; }; then
      rm -f "$file.new"
      say "could not write $file: with Podman 6, its containers will not reach other apps' ports on this node"
    fi
  done
}

# field NAME DIRECTORY prints a field of DIRECTORY/RELEASE, or nothing.
field() { sed -n "s/^$1=//p" "$2/RELEASE" 2>/dev/null || true; }

# goes_back succeeds if the installed release is not older than this one.
goes_back() { [ "$(field time "$here")" -le "$(field time "$own")" ] 2>/dev/null; }

install_here() {
  here=$(cd "$(dirname "$0")" && pwd)
  if [ ! -f "$here/RELEASE" ] || [ ! -f "$here/SHA256SUMS" ]; then
    die "this is not an unpacked tarball: pass the tarball as an argument" 2
  fi
  version=$(field version "$here")
  arch=$(field arch "$here")
  verify "$here" "$(cat "$here/SHA256SUMS")"
  suits=$(board)
  case $suits/$arch in
    "$arch/$suits") ;;
    armv7/armv6) say "the armv6 tarball works here, but the armv7 one is faster" ;;
    *) die "this is the $arch tarball, but $(processor) needs the $suits one" ;;
  esac

  each_file unstage # files left by a power cut
  # A rollback must work even with the clock in 1970, and may use the space reserved for root.
  if ! goes_back; then
    if [ -e "$bin" ] || [ -e "$data/node.json" ]; then clock_reached "$here/RELEASE"; fi
    needs=$(du -sk "$here" | cut -f 1)
    if ! cmp -s "$here/piccolo" "$bin" && [ "$(free_kb "$bin")" -lt "$needs" ]; then no_room "$bin" "$needs"; fi
  fi
  # Do not run the installed binary to get its version: it may hang.
  old=$(field version "$own")
  if [ -e "$config" ]; then say "kept $config"; fi
  trap 'each_file unstage' EXIT
  trap 'exit 1' HUP INT TERM
  each_file stage
  reload=
  if [ -e "$networkmanager.new" ]; then reload=1; fi
  each_file replace
  start_installed
  open_networks
  sync
  say "installed piccolo $version ($arch)${old:+; previous version: $old}"
  if booted; then
    systemctl daemon-reload
    if [ -n "$reload" ] && systemctl is-active --quiet NetworkManager.service; then
      systemctl reload NetworkManager.service || say "could not reload NetworkManager: it applies $networkmanager at its next start"
    fi
    if systemctl is-active --quiet piccolo.service; then
      say "the service is still running the old binary: run systemctl restart piccolo"
      return
    elif [ -e "$data/node.json" ] && systemctl is-failed --quiet piccolo.service; then
      say "the service has failed: run systemctl restart piccolo"
      return
    fi
  fi
  [ -n "$destdir" ] || say "next: piccolo check, then piccolo init or piccolo join"
}

# cluster prints how to remove the node from its cluster. It must run before node.json is deleted.
cluster() {
  name=$(sed -n 's/^  "name": "\(.*\)",$/\1/p' "$1/node.json" 2>/dev/null) || name=
  [ -n "$name" ] || return 0
  if grep -q '"role": "master"' "$1/node.json"; then
    say "any other masters still list this node: if the board will not return, run piccolo node rm $name on one of them"
  else
    say "the cluster still lists this node: if the board will not return, run piccolo node rm $name on a master"
  fi
}

remove_unit() {
  [ -e "$units/$1" ] || return 0
  if booted; then systemctl disable --now --quiet "$1" || die "could not stop $1: see systemctl status $1"; fi
  rm -f "$units/$1" "$units"/*.wants/"$1"
}

# leave_storage cancels a pending move to a disk. The mounts of a completed one stay, because Podman needs them.
leave_storage() {
  storage=$destdir/var/lib/piccolo-storage
  rm -f "$storage/next"
  if [ -n "$purge" ]; then rm -rf "$storage/identity"; fi
  if [ -e "$storage/current" ]; then
    say "kept piccolo-storage.service, which mounts the containers and the data from $(cat "$storage/current")"
    if [ -e "$storage/old" ]; then say "kept the files from before that move, with the keys of that time: to delete them, run sh $storage/storage.sh delete-old"; fi
  else
    rm -rf "$storage" "$units"/piccolo-storage*.service "$units"/*.wants/piccolo-storage*.service "$units"/*.requires/piccolo-storage.service
    rmdir "$unit.requires" "$units/podman.service.requires" 2>/dev/null || true
  fi
}

uninstall() {
  elsewhere=$(sed -n 's/^data_dir:[[:space:]]*//p' "$config" 2>/dev/null) || elsewhere=
  remove_unit piccolo-upgrade.service # written by an upgrade; it could restart piccolo.service
  remove_unit piccolo.service
  # A disk step outlives the daemon that started it, and could mount a volume or write the units below again.
  if booted; then
    systemctl stop 'piccolo-disk-*-*.service' || die "could not stop a disk step: see systemctl status 'piccolo-disk-*'"
  fi
  # These units exist only on a node with protected volumes. They unmount the volumes and remove themselves.
  if booted && [ -e /run/systemd/system/piccolo-disk.service ]; then
    systemctl stop piccolo-disk-mounts.service piccolo-disk.service || die "could not stop piccolo-disk.service: see systemctl status piccolo-disk"
    say "unmounted the protected volumes and stopped the containers that used them"
  fi
  rm -rf "$destdir/var/lib/piccolo-upgrade"
  leave_storage
  # The tunnel process exits when its interface is deleted.
  if booted && ip link show piccolo0 >/dev/null 2>&1; then
    nft delete table inet piccolo 2>/dev/null || true
    ip rule delete priority 100 protocol 112 2>/dev/null || true
    ip link delete piccolo0 || say "the interface piccolo0 remains until the next boot"
  fi
  cluster "${elsewhere:-$data}"
  if [ -f "$config" ] && { [ -n "$purge" ] || cmp -s "$config" "$own/piccolo.yaml"; }; then
    rm -f "$config"
  fi
  if [ -n "$purge" ] && [ -d "$data" ]; then
    if [ -f "$data/recovery.key" ]; then
      key="$destdir/root/piccolo-recovery-$(date +%Y%m%d-%H%M%S).key"
      mkdir -p "$destdir/root"
      cp -p "$data/recovery.key" "$key" || die "could not save $data/recovery.key, which is required to decrypt the cluster's backups"
      say "kept the recovery key as $key: it is required to decrypt the cluster's backups"
    fi
    # Delete the content first: the directory may be a mount point.
    rmdir "$data/disks" 2>/dev/null || true
    (cd "$data" && find . -xdev -mindepth 1 ! -path ./disks ! -path './disks/*' -delete)
    if [ -d "$data/disks" ]; then say "kept the protected volumes in $data/disks"; fi
    rmdir "$data" 2>/dev/null || true
  fi
  # After a node has left its cluster, only the lock file remains.
  if [ "$(ls -A "$data" 2>/dev/null)" = lock ]; then rm -f "$data/lock"; fi
  rmdir "$data" 2>/dev/null || true
  if [ -n "$purge" ]; then rm -f "$dropin"; fi
  rm -f "$bin" "$podman" "$journal" "$networkmanager" "$destdir/etc/udev/rules.d/90-piccolo-wifi.rules" "$bash" "$zsh" "$fish"
  rm -f "$man" "$destdir/usr/share/containers/oci/hooks.d/piccolo.json"
  rm -rf "$own"
  rmdir "$unit.d" "${podman%/*}" "${journal%/*}" "${config%/*}" 2>/dev/null || true
  if ! has /usr/sbin/NetworkManager; then rmdir "${networkmanager%/*}" "${networkmanager%/*/*}" 2>/dev/null || true; fi
  if booted; then systemctl daemon-reload; fi
  sync
  say "removed Piccolo"
  if [ -f "$config" ]; then say "kept $config, because it was changed"; fi
  if [ -f "$dropin" ]; then say "kept $dropin, which the service needs to find this node's data after a reinstall"; fi
  if [ -z "$purge" ] && [ -n "$(ls -A "$data" 2>/dev/null)" ]; then
    say "kept the node's identity and data in $data (to remove them, run install.sh --uninstall --purge from a release archive)"
  fi
  if [ -n "$elsewhere" ]; then say "kept the data in $elsewhere, the configured data_dir"; fi
  say "containers belong to Podman and were left alone; their published ports are no longer reachable"
}

if [ $action = uninstall ]; then
  uninstall
elif [ -n "$tarball" ]; then
  install_tarball
else
  install_here
fi

#!/bin/sh
# Written by `piccolo card`: installs Piccolo from this card, joins its cluster, and removes itself.
#
#   firstboot.sh [start]   install the unit and start it
#   firstboot.sh enable    install the unit for the next boot
#   firstboot.sh run       install and join (run by the unit)
#
# Power can fail at any point, so each step first checks whether it is already done.
# shellcheck disable=SC2317 # the steps are called by name
set -u

card=$(cd "$(dirname "$0")" && pwd)
boot=${card%/*}
root=${boot%/boot/firmware}
unit='piccolo-firstboot.service'
state=$root/var/lib/piccolo-firstboot
data=$root/var/lib/piccolo
piccolo=$root/usr/local/bin/piccolo
status=$boot/piccolo-status.txt
packages='podman netavark aardvark-dns iptables nftables dbus'
reboot_code=200 # no command that a step runs exits with this code
max_reboots=4
max_reports=8
max_pause=120

# setting KEY prints the values of KEY, one per line. The file is never executed, and may have CRLF line endings.
setting() { tr -d '\r' <"$card/settings.txt" | sed -n "s/^$1=//p"; }

is_member() { [ -e "$data/node.json" ]; }

# save NAME VALUE stores a value durably, after syncing all earlier writes.
save() { sync && printf '%s\n' "$2" >"$state/$1" && sync; }

saved() { cat "$state/$1" 2>/dev/null; }

# edit FILE ARGUMENT... is like sed -i, but atomic across a power cut.
edit() {
  file=$1
  shift
  sed "$@" "$file" >"$file.new" && sync && mv -f "$file.new" "$file" && sync
}

enable_unit() {
  target=$root/etc/systemd/system/$unit
  cmp -s "$card/$unit" "$target" || install -m 644 "$card/$unit" "$target" || return
  systemctl enable --quiet "$unit" || return
  sync
  for cmdline in "$boot"/*cmdline.txt "$boot"/*/cmdline.txt; do # config.txt may set an os_prefix
    grep -qs "/${card##*/}/" "$cmdline" || continue
    edit "$cmdline" -e "s| systemd\.run=[^ ]*/${card##*/}/firstboot\.sh||" -e 's/ systemd\.run_[a-z]*_action=none//g' \
      -e 's/ systemd\.unit=graphical\.target systemd\.wants=kernel-command-line\.service//' || return
  done
}

# A reboot must not interrupt the system's first-boot tasks, such as creating the user.
wait_for_boot() {
  wait_for 120 systemctl is-system-running --wait
  if [ -e "$root/run/cloud-init/enabled" ]; then wait_for 1800 cloud-init status --wait; fi
}

# wait_for SECONDS COMMAND... waits for the command, unless the prompt for a user blocks the boot and cloud-init.
wait_for() {
  left=$1
  shift
  while [ "$left" -gt 0 ] && ! asks_for_user; do
    timeout 30 "$@" >/dev/null
    [ $? = 124 ] || break
    left=$((left - 30))
  done
}

# Raspberry Pi OS Lite prompts for a user on its screen if the card does not define one.
asks_for_user() {
  [ "$(systemctl is-active userconfig.service)" = activating ] && [ ! -e "$boot/userconf" ] && [ ! -e "$boot/userconf.txt" ]
}

# A container shares its host's clock.
clock_is_unset() {
  ! systemd-detect-virt --container --quiet && [ "$(timedatectl show --property NTPSynchronized --value 2>/dev/null)" != yes ]
}

# apt and the installer fail if the clock is in 1970. Joining sets the exact time later.
advance_clock() {
  written=$(setting written)
  if [ "$(date +%s)" -lt "$written" ] && clock_is_unset; then date -s "@$written"; fi
}

# request_reboot REASON ends the attempt with a reboot. After too many reboots, it lets the join report the problem.
request_reboot() {
  count=$(saved reboots | sed -n "s/^$(setting written) //p")
  [ "${count:-0}" -lt "$max_reboots" ] || return 0
  save reboots "$(setting written) $((${count:-0} + 1))" || return
  echo "$1"
  return "$reboot_code"
}

board_id() {
  for file in "$root/sys/firmware/devicetree/base/serial-number" "$root/sys/class/dmi/id/product_uuid" "$root"/sys/class/net/[ew]*/address; do
    if [ -r "$file" ]; then
      tr -d '\000' <"$file"
      return
    fi
  done
  echo unknown
}

# The card may be a copy of one that was booted on another board.
renew_identity() {
  [ "$(saved board)" != "$(board_id)" ] || return 0
  if is_member; then
    echo "this card has joined a cluster before, or is a copy of one that has joined: run piccolo reset on this board, or create the image from a card that has never been booted"
    return 1
  fi
  if [ "$(setting expected)" != true ] && [ -z "$(saved board)" ]; then
    save board "$(board_id)"
    return
  fi
  rm -f "$data/node.key"
  umount "$root/etc/machine-id" 2>/dev/null # systemd mounts it while the root is read-only
  tr -d - </proc/sys/kernel/random/uuid >"$root/etc/machine-id" || return
  if [ -f "$root/var/lib/dbus/machine-id" ]; then ln -sf /etc/machine-id "$root/var/lib/dbus/machine-id"; fi
  save board "$(board_id)" || return
  request_reboot "generated a new machine-id for this board"
}

# A card with a 32-bit system has two tarballs, because it boots on every Raspberry Pi.
choose_tarball() {
  for arch in $(setting arch); do
    [ "$(uname -m)/$arch" = armv6l/armv7 ] || break
  done
  echo "$arch.tar.gz"
}

# Never replace the binary of an existing node: only an upgrade does that.
install_piccolo() {
  tarball=$(choose_tarball)
  sum=$(grep " $tarball\$" "$card/SHA256SUMS")
  if is_member || { [ -x "$piccolo" ] && [ "$(saved installed)" = "$sum" ]; }; then return 0; fi
  if ! (cd "$card" && printf '%s\n' "$sum" | sha256sum -c --status); then
    echo "$tarball on the card is damaged: run piccolo card again, and eject the card before removing it"
    return 1
  fi
  rm -rf "$state/unpacked"
  mkdir "$state/unpacked" && tar -xzf "$card/$tarball" -C "$state/unpacked" && sh "$state"/unpacked/*/install.sh
  result=$?
  rm -rf "$state/unpacked"
  [ "$result" = 0 ] && save installed "$sum"
}

install_podman() {
  command -v apt-get >/dev/null || return 0 # the join reports missing packages
  export DEBIAN_FRONTEND=noninteractive
  if [ -n "$(dpkg --audit)$(ls -A "$root/var/lib/dpkg/updates" 2>/dev/null)" ]; then dpkg --force-confold --configure -a; fi # after a power cut
  missing=
  for package in $packages; do
    [ "$(dpkg-query -W -f '${db:Status-Status}' "$package" 2>/dev/null)" = installed ] || missing="$missing $package"
  done
  [ -n "$missing" ] || return 0
  apt-get -q update
  # shellcheck disable=SC2086 # a list of words
  apt-get -qy --no-remove -o DPkg::Lock::Timeout=300 -o Dpkg::Options::=--force-confold install --fix-broken $missing && sync
}

# The join reports any remaining problems.
fix_board() {
  if "$piccolo" check --fix -o json | sed -n '/"fixes"/,$p' | grep -q '"reboot_needed": *true'; then
    request_reboot "the changes made by piccolo check --fix require a reboot"
  fi
}

join_cluster() {
  set -- --token-file "$card/token"
  while IFS= read -r flag; do
    if [ -n "$flag" ]; then set -- "$@" "$flag"; fi
  done <<FLAGS
$(for key in name role label; do setting "$key" | sed "s/^/--$key=/"; done)
FLAGS
  if ! is_member && clock_is_unset; then set -- "$@" --set-clock; fi
  # The timeout allows a wait for approval to be reported. The request stays pending.
  master=$(setting master)
  if [ -n "$master" ] && timeout 180 "$piccolo" join "$@" "$master"; then return 0; fi
  timeout 180 "$piccolo" join "$@"
}

# attempt runs the steps in order, and sets step, output and result for the first one that fails.
attempt() {
  for step in advance_clock renew_identity install_piccolo install_podman fix_board join_cluster; do
    case " $announced " in
      *" $step "*) ;;
      *)
        announced="$announced $step"
        echo "step: $step"
        ;;
    esac
    output=$($step 2>&1)
    result=$?
    [ "$result" = 0 ] || return 1
  done
}

# report_failure logs each reason once per boot, ignoring digits, and writes the first few to the card.
report_failure() {
  reason=$(printf '%s\n' "$output" | awk '!seen[$0]++' | tail -n 20)
  gist=$(printf '%s' "$reason" | tr -d 0-9 | cksum | tr ' ' -)
  case " $reported " in *" $gist "*) return ;; esac
  reported="$reported $gist" reports=$((reports + 1))
  printf '%s failed, retrying:\n%s\n' "$step" "$reason" >&2
  [ "$reports" -le "$max_reports" ] || return 0
  printf '%s\n' "This board has not joined its cluster yet. It keeps retrying while it is powered on." \
    "For details, run journalctl -u ${unit%.*} on the board." '' "$(date -u '+%F %T') UTC, step $step:" "$reason" >"$status"
  sync
}

# The token is removed first. Its absence shows that only this cleanup remains.
remove_self() {
  rm -f "$card/token"
  sync
  if grep -qs '# piccolo card' "$boot/user-data"; then edit "$boot/user-data" "\|/${card##*/}/.*# piccolo card|d"; fi
  rm -rf "$status" "$card"/*.tar.gz "$state"
  sync
  systemctl disable --quiet "$unit"
  rm -rf "$root/etc/systemd/system/$unit" "$card"
  sync
  systemctl daemon-reload
  echo "removed the token and this unit"
}

run() {
  announced='advance_clock renew_identity' reported='' reports=0 pause=2
  mkdir -p "$state"
  wait_for_boot
  while [ -e "$card/token" ] || ! is_member; do
    if attempt; then
      printf '%s\n' "$output"
      break
    elif [ "$result" = $reboot_code ]; then
      echo "rebooting: $output"
      systemctl reboot
      return
    fi
    report_failure
    sleep $pause || return
    pause=$((pause * 2 < max_pause ? pause * 2 : max_pause))
  done
  remove_self
}

# The braces make the shell read the whole block first, because this file is removed while it runs.
{
  case ${1:-start} in
    enable) enable_unit ;;
    start) enable_unit && systemctl start --no-block "$unit" ;;
    run) run ;;
    *) echo "usage: firstboot.sh [start|enable|run]" >&2 && false ;;
  esac
  exit
}

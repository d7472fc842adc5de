# shellcheck shell=bash
# What can go wrong with boards and their network, and its end. The network's faults are lines in $LAB/faults
# (cut FROM TO, loss BOARD PERCENT, delay BOARD MS JITTER); after each change the switch gets all of them again, in
# one step. Sourced by ../lab.

# is_daemon PID: a child of the daemon has the same program and arguments between fork and exec, so the parent decides.
is_daemon() {
  local parent
  parent=$(awk '$1 == "PPid:" { print $2 }' "/proc/$1/status" 2>/dev/null) || return
  [[ ! /proc/$parent/exe -ef /proc/$1/exe ]] || return
  grep -sqzxE 'run|init|join' "/proc/$1/cmdline"
}

# pids_named NAME: processes of the board that run this program; of piccolo only the daemon, not its commands.
pids_named() {
  local pid name=$1 program
  for pid in $(cgroup_procs "$B"); do
    program=$(readlink "/proc/$pid/exe" 2>/dev/null) || continue
    program=${program% (deleted)}
    [[ ${program##*/} == "$name" ]] || continue
    if [[ $name == piccolo ]] && ! is_daemon "$pid"; then continue; fi
    echo "$pid"
  done
}

# signal_named SIGNAL NAME
signal_named() {
  local pid pids
  pids=$(pids_named "$2")
  [[ $pids ]] || die "no process \"$2\" runs on $B" 3
  for pid in $pids; do
    if owned "$pid" "$B"; then kill -s "$1" "$pid"; fi
  done
}

cmd_freeze() {
  arguments 1 2 "freeze B [PROCESS|all]" "$@"
  board "$1"
  need_running
  if [[ ${2:-} == all ]]; then
    cgroup_freeze "$B"
    touch "$D/frozen"
  else
    signal_named STOP "${2:-piccolo}"
  fi
}

cmd_thaw() {
  arguments 1 2 "thaw B [PROCESS|all]" "$@"
  board "$1"
  need_running
  if [[ ${2:-} == all || -e $D/frozen ]]; then
    cgroup_thaw "$B"
    rm -f "$D/frozen"
  else
    signal_named CONT "${2:-piccolo}"
    # The nsenter of a `lab exec` stopped together with its command.
    local pid parent
    for pid in $(pids_named "${2:-piccolo}"); do
      # A thawed process may exit at once.
      parent=$(awk '/^PPid:/ { print $2 }' "/proc/$pid/status" 2>/dev/null) || continue
      if [[ $(cat "/proc/$parent/comm" 2>/dev/null) == nsenter ]]; then kill -s CONT "$parent"; fi
    done
  fi
}

cmd_kill() {
  arguments 1 2 "kill B [PROCESS]" "$@"
  board "$1"
  need_running
  local pids
  pids=$(pids_named "${2:-piccolo}")
  signal_named KILL "${2:-piccolo}"
  # Until then it holds its lock and its ports, and a successor would not start. A frozen one dies when it is thawed.
  # shellcheck disable=SC2086 # a list of numbers
  [[ -e $D/frozen ]] || wait_until 30 "${2:-piccolo} on $B ends" ended $pids
}

# ended PID...: all their threads are gone or zombies. An empty /proc/PID/fd is not enough, because the kernel releases
# the files and their locks later.
ended() {
  local pid
  for pid; do
    if grep -qsE '^State:\s+[^ZX[:space:]]' "/proc/$pid/task/"*/status; then return 1; fi
  done
}

cmd_clock() {
  arguments 2 2 "clock B OFFSET" "$@"
  board "$1"
  if emulated "$B"; then
    qemu_clock "$2"
    return
  fi
  need_running
  local pid pids program
  pids=$(pids_named piccolo)
  [[ $pids ]] || die "no process \"piccolo\" runs on $B" 3
  program=$("$here/build" clockstep)
  for pid in $pids; do "$program" "$pid" "$2"; done
}

cmd_podman() {
  arguments 2 2 "podman B stop|start" "$@"
  board "$1"
  need_running
  local host=
  if [[ $(<"$D/base") == host ]]; then host=1; fi
  case $2 in
    stop)
      if [[ $host ]]; then
        inside "$B" touch /run/podman/stopped
        # Only the service: not the conmons and clients of the board.
        inside "$B" pkill -TERM -f '^podman system service' || true
        wait_until 20 "Podman's service on $B ends" podman_gone "$B"
      else
        inside "$B" systemctl mask --quiet --runtime podman.socket # or Piccolo would start it again
        inside "$B" systemctl stop podman.socket podman.service
      fi
      ;;
    start)
      if [[ $host ]]; then inside "$B" rm -f /run/podman/stopped; else inside "$B" sh -c 'systemctl unmask --quiet --runtime podman.socket && systemctl start podman.socket'; fi
      wait_until 20 "Podman's socket on $B" podman_ready "$B"
      ;;
    *) usage_error "usage: lab podman B stop|start" ;;
  esac
}

podman_gone() { ! podman_ready "$1"; }

cmd_load() {
  arguments 1 2 "load B [stacks]" "$@"
  board "$1"
  need_running
  [[ ${2:-stacks} == stacks ]] || usage_error "unknown images \"$2\": use stacks, or omit it for the test images"
  load_images "${@:2}"
  on_board sync --file-system /var/lib/containers
}

# load_images [stacks]: from the archive of ../images into board B.
load_images() {
  local archive
  if emulated "$B"; then
    (($# == 0)) || die "load $1 is not supported on $B, an ARM board under QEMU" 4
    qemu_load
    return
  fi
  archive=$("$here/images" "$@")
  on_board podman load --quiet >/dev/null <"$archive"
}

cmd_containers() {
  arguments 1 2 "containers B [N]" "$@"
  board "$1"
  need_running
  local count=${2:-3}
  [[ $count =~ ^[0123]$ ]] || usage_error "invalid number of containers \"$count\": 0 to 3"
  load_images
  if ((count >= 1)); then on_board podman run -d --replace --name web --restart always -p 8080:8080 localhost/web:1 >/dev/null; fi
  if ((count >= 2)); then on_board podman run -d --replace --name sensor localhost/sensor:1 >/dev/null; fi
  if ((count >= 3)); then on_board podman run -d --replace --name worker --memory 32m localhost/worker:1 >/dev/null; fi
  # Podman does not sync images and containers: a power cut in the next seconds would leave broken ones behind.
  on_board sync --file-system /var/lib/containers
}

# on_board COMMAND...: as `lab exec` runs it, in board B, from inside another command of the lab.
on_board() { (cmd_exec "$B" -- "$@"); }

disk_device() { losetup --noheadings --output NAME --associated "$D/data.img" | tr -d ' '; }

# The board's data disk, seen from outside it.
data_root() { echo "/proc/$(<"$D/init.pid")/root/.lab/data"; }

# Sectors written to the data disk, of 512 bytes always, ever since the kernel made the loop device.
disk_sectors() {
  local device
  device=$(disk_device)
  awk '{ print $7 }' "/sys/block/${device#/dev/}/stat"
}

cmd_disk() {
  arguments 1 1 "disk B" "$@"
  board "$1"
  need_running
  local device block blocks free
  device=$(disk_device)
  read -r block blocks free < <(stat --file-system --format '%S %b %f' "$(data_root)")
  printf 'device %s\nsize %s\nused %s\nwritten %s\n' "$device" $((block * blocks)) $((block * (blocks - free))) \
    $((($(disk_sectors) - $(<"$D/sectors")) * 512))
}

# The page cache is dropped meanwhile, as when memory is short, so programs wait for their own code too.
cmd_stall() {
  arguments 2 2 "stall B SECONDS" "$@"
  [[ $2 =~ ^[0-9]{1,2}$ ]] || usage_error "invalid duration \"$2\": must be 0 to 99 seconds"
  board "$1"
  need_running
  trap 'cgroup_throttle "$B" off; wait' EXIT
  cgroup_throttle "$B" on
  cgroup_reclaim "$B" &
  sleep "$2"
}

cmd_disk_full() {
  arguments 1 2 "disk-full B [--undo]" "$@"
  board "$1"
  need_running
  local disk block free
  disk=$(data_root)
  case ${2:-} in
    --undo)
      rm -f "$disk/fill"
      sync "$disk" # or a power cut could bring the file back
      ;;
    '')
      read -r block free < <(stat --file-system --format '%S %a' "$disk")
      fallocate -l $((block * free)) "$disk/fill" 2>/dev/null || true
      # What metadata left over goes too, to the last block.
      dd if=/dev/zero of="$disk/fill" bs=4k oflag=append conv=notrunc,fsync status=none 2>/dev/null || true
      ;;
    *) usage_error "usage: lab disk-full B [--undo]" ;;
  esac
}

cmd_address() {
  arguments 2 2 "address B IP" "$@"
  board "$1"
  lock_lab
  if [[ ! $2 =~ ^$NET\.([1-9][0-9]{0,2})$ ]] || ((BASH_REMATCH[1] < 2 || BASH_REMATCH[1] > 254)); then
    usage_error "invalid address \"$2\": the lab's network is $NET.2 to $NET.254"
  fi
  local other
  for other in $(board_names); do
    [[ $(<"$LAB/boards/$other/address") != "$2" ]] || die "$other has the address $2" 4
  done
  if [[ -e $D/router ]]; then
    router_address "$(<"$D/router")" "$2"
    return
  fi
  echo "$2" >"$D/address"
  port_address "$B"
  write_hosts
}

cmd_behind() {
  arguments 1 2 "behind SET [--mobile]" "$@"
  [[ ${2:---mobile} == --mobile ]] || usage_error "unknown option \"$2\": only --mobile is supported"
  need_lab
  lock_lab
  local boards number=1
  boards=$(board_set "$1")
  for B in $boards; do
    [[ ! -e $LAB/boards/$B/router ]] || die "$B is already behind a router" 4
  done
  while [[ -e /run/netns/$NS-router$number ]]; do number=$((number + 1)); done
  ((number < 10)) || die "a lab has at most 9 routers"
  router_make "$number" "${2:-}"
  for B in $boards; do
    port_move "$B" "$NS-router$number"
    echo "$number" >"$LAB/boards/$B/router"
    ip -n "$NS-router$number" link set "$B" master lan up
    echo "10.78.$number.$((10 + ${B#board}))" >"$LAB/boards/$B/address"
    port_address "$B"
  done
  apply_faults
  write_hosts
}

cmd_unplug() {
  arguments 1 1 "unplug B" "$@"
  board "$1"
  set_cable "$B" down
  touch "$D/unplugged"
}

cmd_plug() {
  arguments 1 1 "plug B" "$@"
  board "$1"
  set_cable "$B" up
  rm -f "$D/unplugged"
}

# At the switch's end: the board keeps its address and its routes, and sees "no carrier".
set_cable() {
  if emulated "$B" && running; then qemu_cable "$1" "$2"; fi
  if [[ $(switch_kind) == bridge || -e $LAB/boards/$1/router ]]; then
    ip -n "$(port_namespace "$1")" link set "$1" "$2"
  else
    tapswitch PUT "ports/$1/carrier?state=$2"
  fi
}

# board_set SET: the names in a set, one per line.
board_set() {
  local part
  for part in ${1//,/ }; do
    board "$part"
    echo "$B"
  done
}

cmd_cut() {
  arguments 2 3 "cut SET SET [--one-way]" "$@"
  local a b from to left right both=1
  case ${3:-} in
    --one-way) both= ;;
    '') ;;
    *) usage_error "usage: lab cut SET SET [--one-way]" ;;
  esac
  need_lab
  lock_lab
  left=$(board_set "$1")
  right=$(board_set "$2")
  for a in $left; do
    for b in $right; do
      [[ $a != "$b" ]] || usage_error "$a is on both sides of the cut"
      from=$(port_name "$a") to=$(port_name "$b")
      [[ $from != "$to" ]] || die "$a and $b are behind one router: unplug one of them" 4
      echo "cut $from $to" >>"$LAB/faults"
      if [[ $both ]]; then echo "cut $to $from" >>"$LAB/faults"; fi
    done
  done
  apply_faults
}

cmd_loss() {
  arguments 2 2 "loss B PERCENT" "$@"
  board "$1"
  lock_lab
  if [[ ! $2 =~ ^(100|[1-9]?[0-9](\.[0-9]{1,2})?)$ ]]; then usage_error "invalid loss \"$2\": 0 to 100 percent, two decimals"; fi
  set_fault loss "$(port_name "$B")" "$2"
}

cmd_delay() {
  arguments 2 3 "delay B MS [JITTER]" "$@"
  board "$1"
  lock_lab
  [[ $(switch_kind) == tap ]] ||
    die "a bridge cannot delay packets: start the lab with --switch tap"
  [[ "$2 ${3:-0}" =~ ^[0-9]{1,5}\ [0-9]{1,5}$ ]] || usage_error "invalid delay \"$2 ${3:-}\": whole milliseconds, below 100000"
  set_fault delay "$(port_name "$B")" "$2" "${3:-0}"
}

# set_fault KIND BOARD FIGURE...: replaces the board's fault of this kind; a figure of 0 ends it.
set_fault() {
  sed -i "/^$1 $2 /d" "$LAB/faults"
  if [[ $3 =~ [1-9] || ${4:-0} != 0 ]]; then echo "$*" >>"$LAB/faults"; fi
  apply_faults
}

cmd_heal() {
  arguments 0 0 "heal" "$@"
  need_lab
  lock_lab
  : >"$LAB/faults"
  apply_faults
}

apply_faults() {
  if [[ $(switch_kind) == tap ]]; then
    tapswitch PUT faults "$(cat "$LAB/links" "$LAB/faults")
"
    return
  fi
  # The percentage in hundredths is the share of 10000 random numbers.
  {
    printf 'table bridge lab\ndelete table bridge lab\ntable bridge lab {\nchain forward {\ntype filter hook forward priority 0;\n'
    awk '
      $1 == "cut" { printf "iifname \"%s\" oifname \"%s\" drop\n", $2, $3 }
      $1 == "loss" {
        printf "iifname \"%s\" numgen random mod 10000 < %d drop\n", $2, $3 * 100
        printf "oifname \"%s\" numgen random mod 10000 < %d drop\n", $2, $3 * 100
      }' "$LAB/faults"
    printf '}\n}\n'
  } | in_switch nft -f - || die "nft refused the rules for $LAB/faults"
}

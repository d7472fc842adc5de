# shellcheck shell=bash
# One cgroup per board in every hierarchy, below piccolo-lab/<lab>: it limits nothing, but it is how the
# lab finds, freezes and kills all that belongs to a board, even after a crash of the scripts. Sourced by ../lab.

# With cgroup v2 alone there is one hierarchy; otherwise (v1, or hybrid) one per controller.
if [[ -f /sys/fs/cgroup/cgroup.controllers ]]; then CGROUP=2; else CGROUP=1; fi

hierarchies() {
  if ((CGROUP == 2)); then
    echo /sys/fs/cgroup
    return
  fi
  local dir
  for dir in /sys/fs/cgroup/*/; do
    if [[ -f ${dir}cgroup.procs && ! -f ${dir}cgroup.subtree_control && ! -L ${dir%/} ]]; then echo "${dir%/}"; fi
  done
}

# The hierarchy by which a board's processes are listed and frozen.
tracker() { if ((CGROUP == 2)); then echo /sys/fs/cgroup; else echo /sys/fs/cgroup/freezer; fi; }

# cgroup_make BOARD
cgroup_make() {
  local root dir part file parent
  # piccolo-lab is shared: a lab that goes away at this moment must not remove it half made.
  exec {parent}<"$(tracker)"
  flock --timeout 60 "$parent" || die "another lab has been changing the cgroups for a minute"
  while read -r root; do
    dir=$root
    for part in piccolo-lab "$NAME" "$1"; do
      cgroup_delegate "$dir"
      if [[ $root == */cpuset ]]; then
        mkdir -p "$dir/$part"
        for file in cpuset.cpus cpuset.mems; do cat "$dir/$file" >"$dir/$part/$file"; done
      fi
      dir=$dir/$part
      mkdir -p "$dir"
    done
    cgroup_delegate "$dir"
    cgroup_prefer "$root/piccolo-lab"
  done < <(hierarchies)
  exec {parent}<&-
}

# cgroup_delegate DIRECTORY: gives its children every controller of version 2 that is not busy elsewhere.
cgroup_delegate() {
  ((CGROUP == 2)) || return 0
  local controller
  for controller in $(<"$1/cgroup.controllers"); do
    echo "+$controller" 2>/dev/null >"$1/cgroup.subtree_control" || true
  done
}

# cgroup_root BOARD: with version 2, the group that the board sees as its root. It can use controllers only if the lab's
# own processes stay outside.
cgroup_root() { echo "/sys/fs/cgroup/piccolo-lab/$NAME/$1/root"; }

# cgroup_prefer DIRECTORY: four times the usual weight. With the usual one all boards of all labs together get no more
# of a busy processor than one compiler beside them, and masters lose their quorum.
cgroup_prefer() {
  if [[ -f $1/cpu.shares ]]; then echo 4096 >"$1/cpu.shares"; fi
  if [[ -f $1/cpu.weight ]]; then echo 400 >"$1/cpu.weight"; fi
}

# cgroup_procs [BOARD]: the pids of a board, or of the whole lab.
cgroup_procs() {
  local dir
  dir=$(tracker)/piccolo-lab/$NAME${1:+/$1}
  [[ -d $dir ]] || return 0
  find "$dir" -name cgroup.procs -exec cat {} + 2>/dev/null || true
}

# The pids of whoever else holds a board's disks: an nsenter that waits, from outside, for its command in there.
disk_holders() {
  { grep -sl " $LAB/boards/${1:+$1/}" /proc/[0-9]*/mountinfo || true; } | cut -d/ -f3
}

# cgroup_enter BOARD: moves this (sub)shell, and so what it starts, into the board's cgroups.
cgroup_enter() {
  local root leaf=
  # Version 2 allows no processes beside child groups.
  if ((CGROUP == 2)); then
    leaf=/lab-init
    mkdir -p "/sys/fs/cgroup/piccolo-lab/$NAME/$1$leaf"
  fi
  for root in $(hierarchies); do
    echo "$BASHPID" >"$root/piccolo-lab/$NAME/$1$leaf/cgroup.procs" || die "cannot enter the cgroup of $1 in $root"
  done
}

# fuse_connections [BOARD]: the numbers of the FUSE connections that a board, or the whole lab, serves.
fuse_connections() {
  local pid infos=()
  for pid in $(cgroup_procs "${1:-}"); do infos+=("/proc/$pid/fdinfo"); done
  ((${#infos[@]})) || return 0
  { grep -rsh '^fuse_connection:' "${infos[@]}" || true; } | cut -f2 | sort -u
}

# fuse_abort [BOARD]: fails their requests. Otherwise a process that waits for a killed server could never exit.
fuse_abort() {
  local numbers
  numbers=$(fuse_connections "${1:-}")
  [[ $numbers ]] || return 0
  # shellcheck disable=SC2016,SC2086 # the inner shell expands them; a list of numbers
  unshare --mount --propagation private sh -c 'cd /sys/fs/fuse && mount -t fusectl fusectl connections 2>/dev/null
    for number; do echo 1 >"connections/$number/abort"; done' sh $numbers 2>/dev/null || true
}

# runnable DIRECTORY: whether a thread of this version 1 cgroup, or of one below it, runs or waits for a CPU.
runnable() {
  local thread files=()
  while read -r thread; do
    files+=("/proc/$thread/status")
  done < <(find "$1" -name tasks -exec cat {} + 2>/dev/null)
  ((${#files[@]} > 0)) && grep -qsE '^State:\s+R' "${files[@]}"
}

# frozen DIRECTORY BOARD. Version 1 stays in the state FREEZING while a thread waits in the kernel for a frozen one: for
# its child after vfork, for a lock, or for the board's FUSE server. That thread cannot return to its program either, so
# it is enough that none runs.
frozen() { [[ $(<"$1/freezer.state") == FROZEN || $(fuse_connections "$2") ]] || ! runnable "$1"; }

# cgroup_freeze BOARD: every process of the board stops, between two instructions.
cgroup_freeze() {
  local dir
  dir=$(tracker)/piccolo-lab/$NAME/$1
  if ((CGROUP == 2)); then
    echo 1 >"$dir/cgroup.freeze"
    wait_until 10 "$1 freezes" grep -qx 'frozen 1' "$dir/cgroup.events"
  else
    echo FROZEN >"$dir/freezer.state"
    wait_until 10 "$1 freezes" frozen "$dir" "$1"
  fi
}

cgroup_thaw() {
  local dir
  dir=$(tracker)/piccolo-lab/$NAME/$1
  [[ -d $dir ]] || return 0
  if ((CGROUP == 2)); then echo 0 >"$dir/cgroup.freeze"; else echo THAWED >"$dir/freezer.state"; fi
}

# cgroup_throttle BOARD on|off: blocks the reads and writes of its processes on its two disks, by allowing 2 bytes a second.
cgroup_throttle() {
  local disk device file rate=2
  if [[ $2 == off ]]; then rate=0; fi
  for disk in system data; do
    read -r device < <(losetup --noheadings --output MAJ:MIN --associated "$LAB/boards/$1/$disk.img")
    if ((CGROUP == 2)); then
      echo "$device rbps=${rate/0/max} wbps=${rate/0/max}" >"/sys/fs/cgroup/piccolo-lab/$NAME/$1/io.max"
      continue
    fi
    # Version 1 does not apply a limit to child groups, which may disappear at any time.
    while read -r file; do
      echo "$device $rate" >"$file" || [[ ! -e $file ]]
    done < <(find "/sys/fs/cgroup/blkio/piccolo-lab/$NAME/$1" -name 'blkio.throttle.*_bps_device')
  done
}

# cgroup_reclaim BOARD: evicts its pages for up to 3 s. The kernel would go on for as long as the board reads any back.
cgroup_reclaim() {
  local file=/sys/fs/cgroup/memory/piccolo-lab/$NAME/$1/memory.force_empty
  if ((CGROUP == 2)); then file=/sys/fs/cgroup/piccolo-lab/$NAME/$1/memory.reclaim; fi
  timeout 3 echo 1T >"$file" 2>/dev/null || true
}

# owned PID [BOARD]: whether cgroup_procs or disk_holders would list this process now.
owned() {
  local groups='' mounts=''
  # Reading starts no process, so little time passes before the caller acts. It fails at the end of the file.
  IFS= read -rd '' groups 2>/dev/null <"/proc/$1/cgroup" || true
  if [[ $groups == *"/piccolo-lab/$NAME${2:+/$2}"[/$'\n']* ]]; then return 0; fi
  IFS= read -rd '' mounts 2>/dev/null <"/proc/$1/mountinfo" || true
  [[ $mounts == *" $LAB/boards/${2:+$2/}"* ]]
}

# cgroup_kill [BOARD]: kill -9 until nothing is left. Frozen processes die when they are thawed.
cgroup_kill() {
  local pid pids deadline=$((SECONDS + 20))
  while pids=$(cgroup_procs "${1:-}" && disk_holders "${1:-}") && [[ $pids ]]; do
    fuse_abort "${1:-}"
    for pid in $pids; do
      # A listed process may have exited since, and one outside the lab may have its PID.
      if owned "$pid" "${1:-}"; then kill -9 "$pid" 2>/dev/null || true; fi
    done
    local board
    for board in ${1:-$(board_names)}; do cgroup_thaw "$board"; done
    ((SECONDS < deadline)) || die "cannot kill these processes: ${pids//$'\n'/ }"
    sleep 0.01
  done
}

cgroup_gone() {
  local root dir
  for root in $(hierarchies); do
    dir=$root/piccolo-lab/$NAME${1:+/$1}
    if [[ -d $dir ]]; then find "$dir" -depth -type d -exec rmdir {} + 2>/dev/null || true; fi
    if [[ -d $dir ]]; then return 1; fi
    # Other labs may stand, or be made at this moment.
    flock --timeout 60 "$(tracker)" rmdir "$root/piccolo-lab" 2>/dev/null || true
  done
}

# cgroup_remove [BOARD]: after cgroup_kill. The kernel may need a moment to let go.
cgroup_remove() { wait_until 10 "the kernel removes the cgroups of ${1:-$NAME}" cgroup_gone "${1:-}"; }

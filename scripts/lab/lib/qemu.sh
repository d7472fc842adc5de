# shellcheck shell=bash
# Boards of --base arm64, arm64-16k and armhf: QEMU with Debian's kernel, see ../card. QEMU runs in the board's cgroups and network
# namespace, where a bridge joins its network card to the board's cable. Sourced by ../lab.

# emulated BOARD
emulated() { [[ $(<"$LAB/boards/$1/base") == arm* ]]; }

# qemu_goarch BOARD
qemu_goarch() { if [[ $(<"$LAB/boards/$1/base") == armhf ]]; then echo arm; else echo arm64; fi; }

# The commands that reach into a board through this machine's kernel.
readonly NOT_EMULATED='init-pid|freeze|thaw|kill|podman|containers|disk|disk-full|stall|address|behind'

# qemu_make BOARD: a copy of the card, and a link to the kernel that belongs to it.
qemu_make() {
  local dir=$LAB/boards/$1 card
  card=$("$here/card" "$(<"$dir/base")" 8>&-)
  ln -s "$card" "$dir/card"
  cp --sparse=always "$card/card.img" "$dir/system.img"
  echo 0 >"$dir/clock"
}

# qemu_prepare_card BOARD: what ../boot gives other boards. The mount ends with its namespace.
qemu_prepare_card() {
  local dir=$LAB/boards/$1
  # shellcheck disable=SC2016 # the inner shell expands them
  unshare --mount --propagation private bash -ec '
    name=$1 dir=$2 hosts=$3 gateway=$4 piccolo=$5
    mount -o loop,noatime "$dir/system.img" "$dir/mnt"
    cd "$dir/mnt"
    echo "$name" >etc/hostname
    [[ -s etc/machine-id ]] || tr -d - </proc/sys/kernel/random/uuid >etc/machine-id
    cp "$hosts" etc/hosts
    printf "link set eth0 up\naddr add %s/24 dev eth0\nroute add default via %s\n" "$(<"$dir/address")" "$gateway" >etc/lab-network
    mkdir -p usr/local/bin etc/piccolo
    if [[ -x $piccolo ]]; then cp --update --preserve=timestamps,mode "$piccolo" usr/local/bin/piccolo; fi
  ' bash "$1" "$dir" "$dir/hosts" "$GATEWAY" "$(realpath -m "$BIN-$(qemu_goarch "$1")")"
  wait_until 20 "$1's card is free" disks_free "$1"
}

# qemu_bridge BOARD: the namespace gives its address up and only passes frames on.
qemu_bridge() {
  # shellcheck disable=SC2016 # the inner shell expands it
  nsenter --net="/run/netns/$NS-$1" sh -c 'for off in /proc/sys/net/bridge/bridge-nf-call-*; do [ ! -e "$off" ] || echo 0 >"$off"; done'
  ip -n "$NS-$1" -batch - <<'BATCH'
addr flush dev eth0
link add cable type bridge forward_delay 0 mcast_snooping 0
tuntap add guest mode tap
link set eth0 master cable
link set guest master cable up
link set cable up
BATCH
}

qemu_boot_begin() {
  local dir=$LAB/boards/$1 now machine
  case $(<"$dir/base") in # the processors of a Zero 2 W, a Pi 5 and a Pi 2
    arm64) machine=(qemu-system-aarch64 -M virt -cpu cortex-a53) ;;
    arm64-16k) machine=(qemu-system-aarch64 -M virt -cpu cortex-a76) ;;
    armhf) machine=(qemu-system-arm -M 'virt,highmem=off' -cpu cortex-a7) ;;
  esac
  cgroup_kill "$1" # the SSH connection to a board that shut itself down
  qemu_prepare_card "$1"
  qemu_bridge "$1"
  rm -f "$dir"/{ssh,exec.in,exec.out,monitor.in}
  mkfifo "$dir"/{exec.in,exec.out,monitor.in}
  : >"$dir/monitor.out"
  now=$(date -u -d "@$((EPOCHSECONDS + $(<"$dir/clock")))" +%FT%T)
  (
    cgroup_enter "$1"
    cd "$dir" || exit
    # -icount: the board's time counts instructions, as at 1 GHz, so its timeouts hold however busy this machine is.
    # cache=unsafe: a power cut loses the board's page cache, not this machine's.
    spawn console.log nsenter --net="/run/netns/$NS-$1" -- "${machine[@]}" -nodefaults -display none -no-reboot \
      -accel tcg -m 512 -icount shift=0,sleep=on -rtc "base=$now" \
      -kernel card/vmlinuz -initrd card/initrd \
      -append 'console=ttyAMA0 quiet net.ifnames=0 mitigations=off norandmaps nokaslr init_on_alloc=0 audit=0 lsm=capability' \
      -chardev file,id=console,path=console.log,append=on -serial chardev:console -monitor pipe:monitor \
      -drive file=system.img,format=raw,if=virtio,cache=unsafe -device virtio-rng-pci \
      -chardev pipe,id=exec,path=exec -device virtio-serial-pci -device virtserialport,chardev=exec \
      -netdev tap,id=lan,ifname=guest,script=no,downscript=no \
      -device "virtio-net-pci,netdev=lan,romfile=,mac=$(printf '52:54:00:77:00:%02x' "${1#board}")"
    echo "$SPAWNED" >init.pid
    # The one connection that all commands share. About one command in a thousand is not reported as finished until
    # more data arrives, so the connection sends keepalives. It never gives up, because a board may be stalled.
    spawn console.log ssh -F /dev/null -M -S ssh -N -i card/key -o IdentitiesOnly=yes -o BatchMode=yes -o LogLevel=ERROR \
      -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o KexAlgorithms=curve25519-sha256 \
      -o ServerAliveInterval=5 -o ServerAliveCountMax=1000000 \
      -o "ProxyCommand=sh -c 'cat exec.out & exec cat >exec.in'" "root@$1"
  )
  if [[ -e $dir/unplugged ]]; then qemu_cable "$1" down; fi
}

qemu_booted() { [[ -S $D/ssh ]] || ! running; }

qemu_boot_end() {
  board "$1"
  if ! wait_until 600 "$B boots" qemu_booted || ! running; then
    tail -n 5 "$D/console.log" >&2
    die "$B failed to boot (see its console above)"
  fi
}

# qemu_exec SSH_OPTION SCRIPT: becomes a shell script on board B.
qemu_exec() {
  cd "$D" || exit # the path of a socket must be short
  exec ssh -F /dev/null -S ssh -o ProxyCommand=false -o LogLevel=ERROR "$1" "root@$B" "$2"
}

# qemu_cable BOARD up|down: the carrier that its network card reports.
qemu_cable() {
  echo "set_link lan $([[ $2 == up ]] && echo on || echo off)" 1<>"$LAB/boards/$1/monitor.in"
}

# qemu_clock OFFSET: of board B, now and at each later boot.
qemu_clock() {
  [[ $1 == 0 || $1 =~ [0-9] && $1 =~ ^([-+]?)(([0-9]{1,6})h)?(([0-9]{1,6})m)?(([0-9]{1,9})s)?$ ]] ||
    usage_error "invalid offset \"$1\": for example -3m, 87600h or 0"
  local seconds=0
  if [[ $1 != 0 ]]; then
    seconds=$((10#0${BASH_REMATCH[3]} * 3600 + 10#0${BASH_REMATCH[5]} * 60 + 10#0${BASH_REMATCH[7]}))
    if [[ $1 == -* ]]; then seconds=$((-seconds)); fi
  fi
  echo "$seconds" >"$D/clock"
  if running; then on_board date -s "@$((EPOCHSECONDS + seconds))" >/dev/null; fi
}

# qemu_load: localhost/web:1 for its processor, into board B.
qemu_load() {
  local program
  program=$(GOARCH=$(qemu_goarch "$B") "$here/build" app)
  tar -c -C "${program%/*}" --transform 's/.*/app/' "${program##*/}" |
    on_board podman import --quiet --change 'ENTRYPOINT ["/app"]' --change 'CMD ["web"]' - localhost/web:1 >/dev/null
}

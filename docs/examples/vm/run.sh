#!/bin/sh
# Runs QEMU with the given arguments and the disk /data/disk.img. SIGTERM saves the guest's memory, and the next start resumes it.
set -eu
cd /data

if [ ! -s disk.img ]; then
  echo "the volume has no disk image; copy one in with:" \
    "piccolo app run -i vm/guest -- sh -c 'cd /data && cat >new && sync new && mv new disk.img' <data/disk.img" >&2
  exit 1
fi

accel=tcg,tb-size=32 cpu=cortex-a53 host=
if [ -c /dev/kvm ] && [ "$(uname -m)" = aarch64 ]; then
  accel=kvm cpu=host host=$(grep -m 1 'CPU part' /proc/cpuinfo)
fi
machine="$accel $cpu $host $*"

# Saved memory fits only the same machine with the same disk, so its name depends on both.
memory_file() { echo "memory-$({ echo "$machine" && stat -c '%s %Y' disk.img; } | sha256sum | cut -c 1-16)"; }

monitor() { echo "$1" | socat -t 30 - UNIX-CONNECT:/tmp/monitor 2>/dev/null; }

save_memory() {
  monitor stop >/dev/null
  monitor "migrate -d file:memory.new" >/dev/null
  while status=$(monitor "info migrate"); do
    case $status in
      *"tatus: completed"*)
        sync disk.img memory.new && mv memory.new "$(memory_file)" && sync .
        return
        ;;
      *"tatus: setup"* | *"tatus: active"* | *"tatus: device"*) sleep 0.2 ;;
      *) break ;;
    esac
  done
  echo "$status" | grep -i 'status\|error\|block' >&2
  return 1
}

stop() {
  trap '' TERM
  if save_memory; then
    echo "saved the guest's memory"
    kill "$pid"
  else
    echo "cannot save the guest's memory, so the guest is shut down; check the volume's free space" >&2
    rm -f memory.new memory-*
    monitor cont >/dev/null
    monitor system_powerdown >/dev/null
  fi
  wait "$pid"
  exit
}

# start runs QEMU and waits until the guest runs.
start() {
  qemu-system-aarch64 -accel "$accel" -cpu "$cpu" -nodefaults -display none -serial stdio -monitor unix:/tmp/monitor,server,nowait \
    -drive file=disk.img,format=raw,if=none,id=disk -device virtio-blk-device,drive=disk "$@" &
  pid=$!
  while kill -0 "$pid" 2>/dev/null; do
    case $(monitor "info status") in
      *running*) return 0 ;;
      *paused*) monitor cont >/dev/null || true ;;
    esac
    sleep 0.2
  done
  return 1
}

stopping=
trap 'stopping=1' TERM

# Saved memory is valid only once: after the guest has run, it no longer matches the disk.
rm -f memory.new memory.used
if [ -e "$(memory_file)" ]; then mv "$(memory_file)" memory.used; fi
for file in memory-*; do
  if [ -e "$file" ]; then echo "discarding the saved memory, because the machine or its disk has changed" && rm "$file"; fi
done
sync .

if [ -e memory.used ] && start "$@" -incoming file:memory.used; then
  echo "resumed the guest"
else
  echo "booting the guest"
  start "$@"
fi
rm -f memory.used

trap stop TERM
if [ "$stopping" ]; then stop; fi
wait "$pid"

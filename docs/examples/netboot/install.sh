#!/netboot/busybox sh
# shellcheck shell=dash
# The init of a board that has booted from the network. It writes the image to the board's disk, if that is blank.
set -u
[ $$ = 1 ] || { echo "this script runs only on a board that boots from the network: see README.md" >&2; exit 2; }
/netboot/busybox mkdir -p /netboot/bin /proc /sys /dev
/netboot/busybox --install -s /netboot/bin
export PATH=/netboot/bin
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
server='' size='' sum='' mac=''
# shellcheck source=/dev/null
. /netboot/settings
mib=1048576

say() {
  echo "netboot: $1"
  if [ "$mac" ]; then timeout 10 wget -q -O /dev/null --post-data "$mac: $1
" "$server/cgi-bin/log"; fi
}

# refuse is for problems that need the user, and retry for all others.
refuse() { say "$1; nothing was written"; poweroff -f; }
retry() { say "$1; restarting in 30 s"; sleep 30; reboot -f; }

disks() { find /dev -maxdepth 1 -name 'mmcblk[0-9]' -o -name 'nvme[0-9]n1' -o -name '[sv]d[a-z]'; }

# A driver can reveal further devices, and USB disks take a few seconds to appear.
for round in $(seq 30); do
  find /sys/devices -name modalias -exec cat {} + | sort -u | xargs /sbin/modprobe -abq 2>/dev/null
  if [ "$round" -gt 5 ] && [ -e /sys/class/net/eth0 ] && [ "$(disks)" ]; then break; fi
  sleep 1
done

cat >/netboot/dhcp <<'SCRIPT'
#!/netboot/busybox sh
if [ "$1" = bound ]; then ip address add "$ip/$mask" dev eth0; fi
SCRIPT
chmod +x /netboot/dhcp
ip link set eth0 up
udhcpc -i eth0 -q -n -t 20 -s /netboot/dhcp || retry "no DHCP server answered on eth0"
mac=$(cat /sys/class/net/eth0/address)

disk=$(disks)
[ -b "$disk" ] || refuse "the board must have exactly one disk, but has $(disks | wc -l)"
# Partition tables and file systems start in the first MiB.
cmp -s -n $mib "$disk" /dev/zero || refuse "$disk is not blank"
[ "$(blockdev --getsize64 "$disk")" -ge "$size" ] || refuse "$disk is smaller than the image"

# The first MiB, with the partition table, is written last. Until then the disk counts as blank, so an interrupted
# installation starts again.
say "writing the image to $disk"
wget -q -T 60 -O - "$server/board.img" | {
  dd of=/netboot/first bs=$mib count=1 iflag=fullblock status=none &&
    dd of="$disk" bs=$mib seek=1 iflag=fullblock conv=fsync status=none
} || retry "cannot write to $disk"
blockdev --flushbufs "$disk"
written=$({ cat /netboot/first && dd if="$disk" bs=$mib skip=1 count=$((size - mib)) iflag=count_bytes status=none; } | md5sum)
[ "$written" = "$sum  -" ] || retry "$disk does not match the image: the download was interrupted, or the disk is faulty"
dd if=/netboot/first of="$disk" bs=$mib conv=fsync status=none || retry "cannot write to $disk"
say "installed"
reboot -f

#!/bin/busybox sh
# shellcheck shell=dash
# The demo guest's init. It serves its boot ID, which is only in memory, and a counter, which is only on the disk.
/bin/busybox --install -s /bin
mkdir -p /proc /dev /www/cgi-bin
mount -t proc proc /proc
mount -t devtmpfs dev /dev
for module in /modules/*; do insmod "$module"; done
ip link set eth0 up
ip address add 10.0.2.15/24 dev eth0
ip route add default via 10.0.2.2

cat /proc/sys/kernel/random/boot_id >/www/index.html
cat >/www/cgi-bin/count <<'SCRIPT'
#!/bin/sh
set -e
until mkdir /lock 2>/dev/null; do sleep 0.1; done
trap 'rmdir /lock' EXIT
count=$(head -c 512 /dev/vda | tr -d '\000')
case $count in *[!0-9]*) exit 1 ;; esac # this is another system's disk
count=$((count + 1))
printf %s "$count" | dd of=/dev/vda conv=sync,fsync status=none
printf 'Content-Type: text/plain\r\n\r\n%s\n' "$count"
SCRIPT
chmod +x /www/cgi-bin/count
httpd -h /www
echo "guest: started"

# The only input device is the power button.
dd if=/dev/input/event0 of=/dev/null bs=24 count=1 status=none
echo "guest: shutting down"
poweroff -f

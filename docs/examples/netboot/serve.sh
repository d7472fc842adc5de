#!/bin/sh
# Boots the boards in $MAC into install.sh, which writes /image/board.img to their disks.
set -eu
image=/image/board.img port=8069

fail() {
  echo "$1" >&2
  exit 1
}

set --
for mac in $MAC; do
  echo "$mac" | grep -qxiE '([0-9a-f]{2}:){5}[0-9a-f]{2}' || fail "\"$mac\" in MAC is not an address such as dc:a6:32:01:02:03"
  set -- "$@" "--dhcp-mac=set:listed,$mac"
done
address=$(busybox ip -4 -o address show "$INTERFACE" | sed -n '1s/.* inet \([0-9.]*\).*/\1/p')
[ "$address" ] || fail "$INTERFACE has no IPv4 address on this node: set INTERFACE to the interface on the boards' network"
[ -s "$image" ] || fail "image/board.img was missing at the first deploy: see \"Removing or replacing the image\" in the README"

# The installer uses the image's own firmware, kernel and drivers.
rm -rf /tmp/netboot
mkdir -p /tmp/netboot/tftp /tmp/netboot/overlay/netboot /tmp/netboot/www/cgi-bin
cd /tmp/netboot/tftp
mcopy -s -i "$image@@$(($(od -A n -t u4 -j 454 -N 4 "$image") * 512))" '::*' . || fail "the first partition of board.img is not a boot partition; is the file still compressed?"
grep -qs '^expected=true' piccolo-firstboot/settings.txt || fail "board.img was not prepared with: sh prepare.sh --expected"
rm -r piccolo-firstboot

cd ../overlay
cp /usr/bin/busybox netboot
install -m 755 /install.sh netboot/init
# The checksum only detects damage, and MD5 is the fastest on these boards.
echo "server=http://$address:$port size=$(stat -c %s "$image") sum=$(md5sum <"$image" | cut -c 1-32)" >netboot/settings
find netboot | busybox cpio -o -H newc 2>/dev/null | gzip -1 >../overlay.gz

# The kernel unpacks concatenated archives one after the other.
cd ../tftp
initramfs=
for file in initramfs* initrd*; do
  if [ -f "$file" ]; then cat ../overlay.gz >>"$file" && initramfs=$file; fi
done
[ "$initramfs" ] || fail "the boot partition of board.img has no initramfs: use Raspberry Pi OS or Debian 12 or newer"
cmdline="$(grep -oE 'console=[^ ]+' cmdline.txt | tr '\n' ' ')quiet panic=30 rdinit=/netboot/init"
echo "$cmdline" >cmdline.txt
for kernel in vmlinuz*; do
  if [ -f "$kernel" ]; then printf '#!ipxe\nkernel %s %s\ninitrd %s\nboot\n' "$kernel" "$cmdline" "$initramfs" >boot.ipxe; fi
done

# Boards have no screen, so their messages go to this service's log.
cd ../www
ln -s "$image" board.img
cat >cgi-bin/log <<'SCRIPT'
#!/bin/sh
printf '%s\n' "$(head -n 1 | cut -c 1-300 | tr -cd '[:print:]')" >&3
printf 'Content-Type: text/plain\r\n\r\n'
SCRIPT
chmod +x cgi-bin/log
busybox httpd -f -p "$port" 3>&2 &

# As a proxy, dnsmasq only adds the boot options. The network's DHCP server still assigns the addresses.
exec dnsmasq --keep-in-foreground --conf-file=/dev/null --log-facility=- --port=0 --leasefile-ro \
  --interface="$INTERFACE" --dhcp-range="$address,proxy" "$@" --dhcp-ignore='tag:!listed' \
  --enable-tftp --tftp-root=/tmp/netboot/tftp --dhcp-userclass=set:ipxe,iPXE \
  --pxe-service='tag:listed,tag:!ipxe,0,Raspberry Pi Boot' --pxe-service=tag:listed,tag:ipxe,0,Install,boot.ipxe

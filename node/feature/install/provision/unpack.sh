#!/bin/sh
# Installs the tarball read from stdin. $1 is its digest and $2 its unpacked size in KiB.
set -e
exec 9>/run/piccolo-install.lock
flock 9
rm -rf /dev/shm/piccolo-install.* /var/tmp/piccolo-install.*
# Unpack in RAM if there is enough, to reduce SD card wear.
parent=/var/tmp
if [ "$(df -Pk /dev/shm 2>/dev/null | awk 'NR == 2 { free = $4 } END { print free + 0 }')" -gt $(($2 + 4096)) ] &&
  [ "$(awk '$1 == "MemAvailable:" { print $2 }' /proc/meminfo)" -gt $(($2 + 131072)) ]; then
  parent=/dev/shm
fi
dir=$(mktemp -d $parent/piccolo-install.XXXXXX)
trap 'rm -rf "$dir"' EXIT
trap 'exit 1' HUP INT TERM PIPE
tar -xzf - --no-same-owner -C "$dir"
rm -f /usr/local/share/piccolo/TARBALL
sh "$dir"/*/install.sh </dev/null >/dev/null 9>&-
# install.sh has synced everything else, so this file marks a complete installation.
echo "$1" >/usr/local/share/piccolo/TARBALL

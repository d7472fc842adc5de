#!/bin/sh
# Installs the tarball on stdin. $1 is its digest, $2 its size when unpacked, in KiB.
set -e
exec 9>/run/piccolo-install.lock
flock 9
rm -rf /dev/shm/piccolo-install.* /var/tmp/piccolo-install.*
# In memory where there is enough, which spares the card.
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
# install.sh has synced all else: this says that it came to its end.
echo "$1" >/usr/local/share/piccolo/TARBALL

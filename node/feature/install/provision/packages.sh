#!/bin/sh
# Installs the packages given as arguments. apt writes to a file, so that it finishes even if the connection breaks.
export DEBIAN_FRONTEND=noninteractive
log=/run/piccolo-apt.log
{
  flock 9
  : >$log
  if [ -n "$(dpkg --audit)$(ls -A /var/lib/dpkg/updates)" ]; then dpkg --force-confold --configure -a || :; fi
  # The update does not wait for its lock, which cloud-init can hold during the first boot. If it fails for another
  # reason, the existing package lists may be sufficient.
  for _ in $(seq 100); do
    update=$(LC_ALL=C apt-get -q update 2>&1) && break
    case $update in *'Could not get lock'*) sleep 3 ;; *) break ;; esac
  done
  printf '%s\n' "$update"
  apt-get -q -y --no-install-recommends --no-remove --fix-broken -o DPkg::Lock::Timeout=600 -o Dpkg::Options::=--force-confold \
    -o APT::Keep-Downloaded-Packages=false install "$@" 9>&-
} 9>/run/piccolo-install.lock </dev/null >>$log 2>&1 && sync && exit
{ grep -E '^(E|W):' $log || tail -n 3 $log; } | sed -n '1p; 2p; 3p' >&2
exit 1

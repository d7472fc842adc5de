#!/bin/sh
# Serves this node's clock over NTP, unless the clock is behind a time that it has shown before.
set -eu

# save records the current time. It fails if that is earlier than the recorded time.
save() {
  now=$(date +%s)
  last=$(cat /state/last 2>/dev/null || echo 0)
  if [ "$now" -lt "$last" ]; then
    echo "this node's clock shows $(date -u -d "@$now"), but has already shown $(date -u -d "@$last"): set the clock." \
      "If it is correct now, run: piccolo app run time/chrony -- rm /state/last" >&2
    return 1
  fi
  echo "$now" >/state/last.new && sync /state/last.new && mv /state/last.new /state/last && sync /state
}

save
# A power cut leaves no chance to save, so the recorded time must always be recent.
while sleep 3600; do save || true; done &

# -x: never set the node's clock.
exec chronyd -d -x 'local stratum 10' 'allow all' 'pidfile /dev/shm/chronyd.pid'

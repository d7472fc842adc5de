#!/usr/bin/busybox sh
# shellcheck shell=sh
# The program of every generated service, and its CGI script. SQL is the command that runs a statement.
set -e
case ${QUERY_STRING:-$1} in
  db | web)
    case "$(busybox cat /release /run/secrets/password) $CONFIG" in *bad*) echo "cannot start: bad input" && exit 1 ;; esac
    busybox cat /proc/sys/kernel/random/uuid >/dev/shm/start
    trap exit TERM
    if [ "${SQL%% *}" = psql ]; then
      as="setpriv --reuid postgres --regid postgres --init-groups"
      chown postgres /data
      [ -d /data/pg ] || { $as initdb -D /data/pg --data-checksums --auth=trust --no-sync --wal-segsize=1 && sync -f /data; }
      rm -f /data/pg/postmaster.pid
      $as pg_ctl -D /data/pg -t 300 -o '-c shared_buffers=8MB -c unix_socket_directories=' start
      trap '$as pg_ctl -D /data/pg stop; exit' TERM
    fi
    [ -z "$SQL" ] || $SQL 'create table if not exists t (n int)'
    busybox httpd -f -p 8080 -h /www &
    wait
    exit
    ;;
  version) answer="$(busybox cat /release) $CONFIG $(busybox cat /run/secrets/password)" ;;
  note) answer=$(busybox cat /data/note) ;;
  start) answer=$(busybox cat /dev/shm/start) ;;
  rows) answer=$($SQL 'select n from t') ;;
  *) answer=$($SQL "$PRAGMA insert into t values ($QUERY_STRING)") ;;
esac
printf 'Content-Type: text/plain\r\n\r\n%s\nok' "$answer"

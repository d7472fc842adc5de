#!/bin/bash
# The laptop's shell reads this file before each command of a page.

# Each command has its own shell, so files carry the working directory and the variable "before" to the next.
cd "$(cat ~/.directory 2>/dev/null || echo ~)" || exit
before=$(cat ~/.before 2>/dev/null)
trap 'pwd >~/.directory; echo "$before" >~/.before' EXIT
umask 022

# The release's key and the SSH configuration differ from those on a user's machine.
piccolo() {
  case "$1 $2" in
  "install "* | "restore "* | "node add" | "node replace") set -- "$@" --ssh-config ~/ssh_config --key "$KEY" --release ~/dist ;;
  esac
  "$PROGRAM" "$@"
}
ssh() { command ssh -F ~/ssh_config "$@"; }
scp() { command scp -F ~/ssh_config "$@"; }

# The remaining functions are for the guides' hidden commands.

# await PATTERN COMMAND... repeats a command until it succeeds and its output matches.
await() {
  local pattern=$1 deadline=$((SECONDS + 150)) output
  shift
  until output=$("$@" 2>&1 </dev/null) && [[ $output =~ $pattern ]]; do
    if ((SECONDS > deadline)); then
      printf 'got this output of %s, want %s:\n%s\n' "$*" "$pattern" "$output"
      return 1
    fi
    sleep 1
  done
}

# imitate_board ADDRESS gives a board a time service and a load of its own. The lab's boards share this machine's clock
# and load, and Piccolo would warn about both.
imitate_board() {
  ssh "root@$1" sh -e <<'SCRIPT'
rm /home/pi/.bashrc # its greeting would be in the output
cp /bin/sleep /usr/local/sbin/ntpd
echo '0.10 0.10 0.10 1/100 100' >/etc/loadavg
cat >/etc/systemd/system/imitation.service <<UNIT
[Unit]
Before=piccolo.service
[Service]
ExecStartPre=mount --bind /etc/loadavg /proc/loadavg
ExecStart=ntpd infinity
[Install]
WantedBy=multi-user.target
UNIT
systemctl enable --quiet --now imitation
SCRIPT
}

# create_cluster makes masters of the first three boards. Only a board that joins keeps its preset node key, so the
# sixth board creates the cluster and then leaves it.
create_cluster() {
  local n
  for n in 1 2 3 4 5 6; do
    imitate_board 10.77.0.1$n
  done
  for n in 1 2 3; do
    ssh root@10.77.0.1$n 'podman pull -q docker.io/library/postgres:17 && sync -f /var/lib/containers'
  done
  piccolo install founder=pi@10.77.0.16
  ssh root@10.77.0.16 cat /var/lib/piccolo/admin.token >~/admin.token
  piccolo node add --role master pi1=pi@10.77.0.11 pi2=pi@10.77.0.12 pi3=pi@10.77.0.13
  await '("voter".*){3}' piccolo node ls -o json
  await '' ssh root@10.77.0.16 piccolo leave --yes
  await '' piccolo login 10.77.0.11 --token-file ~/admin.token
  await '3: 3 Ready' piccolo status
  await '("voter".*){3}' piccolo node ls -o json
  mkdir ~/home
  cd ~/home || return
}

# deploy_home deploys the project of docs/apps.md, and gives the database and the broker some data.
deploy_home() {
  openssl rand -hex 16 | piccolo secret create db-password
  piccolo deploy
  piccolo exec -u postgres db -- psql -c "CREATE TABLE readings (room text, celsius numeric);
    INSERT INTO readings VALUES ('kitchen', 21.5), ('cellar', 12.0)"
  piccolo exec mqtt -- mosquitto_pub -t garage/door -m closed -r -q 1
}

# protect VOLUME... adds a copy to volumes of the running project. The first deploy must not have copies: the masters
# would place its disks and its other services concurrently, so the nodes in a transcript would vary.
protect() {
  local volume
  for volume; do
    sed -i "s/^  $volume:\$/&\n    x-piccolo: {copies: 1}/" compose.yaml
  done
  piccolo deploy
  for volume; do
    await_protected "$volume"
  done
}

await_protected() { await 'State +protected' piccolo volume show "$1"; }
await_database() { await 'accepting' piccolo exec db -- pg_isready; }

# write_after_first_backup leaves the database with one backup, and with writes that the backup lacks. The steps that
# "backup now" prints depend on both.
write_after_first_backup() {
  await 'home/pgdata +nas +(now|[0-9]+s ago) ' piccolo backup status
  piccolo exec -u postgres db -- psql -c CHECKPOINT
}

# check_path_of_protected_volume restores a file from a snapshot, and reads what that has replaced.
check_path_of_protected_volume() (
  set -e
  in_data() { piccolo exec -u postgres db -- sh -c "cd \$PGDATA && $1"; }
  in_data 'mkdir notes && echo first >notes/a && chmod 640 notes/a && touch -d @1000000000 notes/a'
  piccolo volume snapshot pgdata notes
  in_data 'echo second >notes/a'
  piccolo volume files pgdata notes --snapshot notes | grep notes/a
  piccolo volume restore pgdata --snapshot notes --path notes/a --yes
  test "$(in_data 'cat notes/a && stat -c "%U %a %Y" notes/a')" = $'first\npostgres 640 1000000000'
  replaced=$(piccolo volume show pgdata | awk '$1 == "Replaced" && $2 ~ /-part$/ { print $2 }')
  test "$(piccolo volume export pgdata - --replaced "$replaced" | tar -xO ./notes/a)" = second
  piccolo volume rm home/pgdata --old --yes
  test -z "$(piccolo volume show pgdata | grep 'Replaced.*-part')"
  piccolo volume snapshot home/pgdata notes --rm
)

# list_data_copies prints the temporary copies and the one-off containers of the first three boards.
list_data_copies() {
  local n
  for n in 1 2 3; do
    ssh "root@10.77.0.1$n" 'ls /var/lib/piccolo/data-copies; podman ps -a | grep -e -run-' 2>/dev/null || true
  done
}

# check_copies_are_deleted kills the daemon under a command that runs on a copy of the broker's backup.
check_copies_are_deleted() (
  set -e
  await '^$' list_data_copies
  piccolo run --at "$before" mqtt sh -c 'ls /mosquitto/data; grep -c eth /proc/net/dev; exec sleep 300' >~/run.log 2>&1 </dev/null &
  await $'mosquitto.db\n0$' cat ~/run.log
  for n in 1 2 3; do
    # shellcheck disable=SC2016 # the board expands it
    ssh root@10.77.0.1$n 'test -z "$(ls /var/lib/piccolo/data-copies)" || systemctl kill -s KILL --kill-whom=main piccolo'
  done
  await '^$' list_data_copies
  await '( Ready .*){3}' piccolo node ls
)

# prepare_nas gives the fifth board an SFTP account, whose key is ~/nas.key.
prepare_nas() {
  cp ~/plain ~/nas.key
  ssh root@10.77.0.15 'useradd -m anna && cp -r .ssh ~anna && chown -R anna ~anna && install -d -o anna /srv/backups'
}

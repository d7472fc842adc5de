//go:build lab && long

package system

import (
	"fmt"
	"regexp"
	"testing"

	"piccolo.io/piccolo/scripts/lab/postgres"
)

const drilledApp = `
name: notes
services:
  db: {image: "` + postgres.Image + `", network_mode: host, init: true, command: [sleep, infinity], volumes: ["db:/db", "wal:/wal"],
    x-piccolo: {copies: 0, size: 64MiB, backup: {to: usb, keep: %[1]s}}}
  web: {image: "` + postgres.Image + `", network_mode: host, init: true, command: [sleep, infinity], volumes: ["files:/files"],
    x-piccolo: {backup: {to: usb, keep: %[1]s}}}
volumes: {db: {}, wal: {}, files: {}}
`

// TestBackupsRestore takes plain and protected backups through damage, a restart, a shorter retention and a deletion.
func TestBackupsRestore(t *testing.T) {
	const key = " --key " + dataDir + "/recovery.key"
	a := startHistoryLab(t, 1)
	b := a.master
	await := func(script, pattern string) {
		t.Helper()
		a.Eventually(historyTime, script+" shows "+pattern, func() error {
			if out := b.Do("sh", "-c", script); !regexp.MustCompile(pattern).MatchString(out.Out) {
				return fmt.Errorf("%s%s", out.Out, out.Err)
			}
			return nil
		})
	}
	b.Exec("mkdir", "/mnt/usb")
	a.do(ok(), "backup target add usb /mnt/usb --node board1")
	a.deploy(fmt.Sprintf(drilledApp, "365d"), ok())
	await("piccolo backup status", `notes/db +usb .* ok`)
	b.Exec("piccolo", "exec", "notes/db", "--", "sh", "-c", "echo precious >/db/row")
	b.Exec("piccolo", "exec", "notes/web", "--", "touch", "/files/a", "/files/b")
	a.do(ok(), "backup now notes")
	a.do(ok(`notes/db .* 1 +9 bytes +ok`, `notes/wal .* ok`, `notes/files .* 2 +0 bytes +ok`), "backup drill"+key)

	b.Exec("sh", "-ec", "cd /mnt/usb/c-*; truncate -s -1 disks/notes/*/*.log.age volumes/notes/files/*.age")
	await("piccolo backup drill notes/db"+key+"; echo $?", `incomplete or was altered.*\n1`)
	await("piccolo backup drill notes/files"+key+" || piccolo backup status", `(?s)BACKED UP.*notes/files[^\n]*failed`)
	a.do(ok(), "backup now notes")
	a.do(ok(), "backup drill"+key)

	// The command that reads the volume waits, so that the restart happens during the backup.
	b.WriteFile("/root/waits", "#!/bin/sh\n[ $1 != volume-transfer ] || exec /bin/sleep 61\nexec piccolo.real \"$@\"\n")
	b.Exec("sh", "-ec", `cd /usr/local/bin; mv piccolo piccolo.real; install /root/waits piccolo
		systemd-run -q piccolo backup now notes/files`)
	await("cat /proc/[0-9]*/cmdline", `/bin/sleep\x0061`)
	b.Exec("sh", "-ec", "mv /usr/local/bin/piccolo.real /usr/local/bin/piccolo; systemctl restart piccolo")
	await("piccolo events", "backup of volume files to usb was not finished")
	await("piccolo backup archives notes/files", "00000003-")

	a.deploy(fmt.Sprintf(drilledApp, "1m"), ok())
	await("find /mnt/usb/*/volumes -name '00000001-*' -mmin +1", "age")
	a.do(ok(), "backup now notes")
	a.do(ok("00000001-"), "backup archives notes/files")
	a.do(ok("piccolo backup prune notes/files"), "events")
	a.do(ok(`pruned: [1-3] deleted`), "backup prune notes/files --yes")

	a.do(ok(), "app rm notes --yes")
	await("piccolo volume rm notes/db --yes; piccolo volume rm notes/wal --yes; echo left: $(ls "+dataDir+"/disks).", `left: ?\.`)
	a.deploy(fmt.Sprintf(drilledApp, "7d"), ok())
	a.recording("notes/db")
	a.do(ok(), "backup now notes")
	a.do(fails(4, "--deleted"), "volume restore notes/db --yes"+key)
	a.do(ok(), "volume restore notes/db --yes --deleted"+key)
	await("piccolo exec notes/db -- cat /db/row", "precious")
}

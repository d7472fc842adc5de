package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"

	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/scripts/lab/postgres"
)

const (
	// largeFiles is the number of files in the volume of large ones.
	largeFiles = 4
	// rsync is the peer's command, without its paths.
	rsync = "rsync -a -e 'ssh -F/dev/null -i" + scratchDir + "/id -oStrictHostKeyChecking=no -oUserKnownHostsFile=/dev/null -q' "
	// heartbeatApp appends the time to a file of its volume ten times a second.
	heartbeatApp = `
name: %s
services:
  beat:
    image: ` + postgres.Image + `
    command: [bash, -c, 'while :; do echo $$EPOCHREALTIME >>/data/beats; sleep 0.1; done']
    stop_signal: SIGKILL
    volumes: [data:/data]
    deploy: {placement: {constraints: [` + onSubs + `]}}
volumes:
  data:
`
)

// transfersDiskMB returns the size of a disk with room for four copies of the larger volume.
func transfersDiskMB(o options) int { return 2048 + 4*max(o.photosMB, o.smallFiles/16) }

// transfers compares the copying of files with rsync over SSH. The cluster has a master and two subs. A fourth board is
// the user's laptop.
type transfers struct{ backups }

func (t transfers) laptop() *board { return t.boards[len(t.boards)-1] }

// newTransfers starts OpenSSH on the subs, and logs the laptop in.
func newTransfers(ctx context.Context, c *cluster) (transfers, error) {
	t := transfers{backups{volumes: volumes{c}, random: rand.NewChaCha8([32]byte{})}}
	const newKey = "mkdir -p " + scratchDir + "; cd " + scratchDir + "; test -e id || ssh-keygen -q -t ed25519 -N '' -f id"
	if err := t.shell(ctx, t.laptop().Name, newKey); err != nil {
		return t, err
	}
	key, err := os.ReadFile(t.laptop().path(scratchDir + "/id"))
	if err != nil {
		return t, err
	}
	const serve = "mkdir -p /run/sshd " + scratchDir + "; cd " + scratchDir + "; test ! -e id || exit 0; umask 077; cat >id\n" +
		"ssh-keygen -y -f id >id.pub; /usr/sbin/sshd -f/dev/null -h $PWD/id -oAuthorizedKeysFile=$PWD/id.pub -oStrictModes=no"
	for _, b := range t.boards[1:3] {
		if _, err := t.lab.Run(ctx, strings.NewReader(string(key)), "exec", b.Name, "--", "sh", "-ec", serve); err != nil {
			return t, err
		}
	}
	return t, errors.Join(postgres.LoadImage(ctx, c.lab, c.lab.Hosts[1:3]), t.logIn(ctx, t.laptop()))
}

// logIn makes the administrator's commands work on a board that is not a node.
func (v volumes) logIn(ctx context.Context, b *board) error {
	_, err := v.lab.Run(ctx, strings.NewReader(v.admin),
		"exec", b.Name, "--", "piccolo", "login", lab.FirstAddress, "--token-file", "-")
	return err
}

// seconds times a command line on a board, which leaves out the start of the lab's script.
func (v volumes) seconds(ctx context.Context, b *board, command string) (seconds float64, _ error) {
	timed := "began=$(date +%s%N); { " + command + "; } >/dev/null; echo $(($(date +%s%N) - began))"
	out, err := v.lab.Run(ctx, nil, "exec", b.Name, "--", "sh", "-ec", timed)
	if err == nil {
		_, err = fmt.Sscan(out, &seconds)
	}
	return seconds / 1e9, err
}

func measureTransfers(ctx context.Context, s *session, c *cluster) error {
	t, err := newTransfers(ctx, c)
	if err != nil {
		return err
	}
	large := func(int) int { return s.opts.photosMB * 1e6 / largeFiles }
	return errors.Join(
		t.measureVolume(ctx, library{"large", fmt.Sprint(s.opts.photosMB, " MB in large files"), largeFiles, large}),
		t.measureVolume(ctx, library{"small", fmt.Sprint(s.opts.smallFiles, " small files"), s.opts.smallFiles, smallSize}),
	)
}

// measureVolume moves a volume between the subs, exports it to the laptop, and imports it again. rsync copies the
// same files between the same boards into an empty directory. All times include a sync.
func (t transfers) measureVolume(ctx context.Context, l library) error {
	file := strings.NewReader(fmt.Sprintf(heartbeatApp, l.name))
	if _, err := t.lab.Run(ctx, file, "exec", t.laptop().Name, "--", "piccolo", "deploy", "-f", "-"); err != nil {
		return err
	}
	source, destination := t.boards[1], t.boards[2]
	if _, err := os.Stat(source.path(l.path())); err != nil {
		source, destination = destination, source
	}
	if _, err := t.fill(ctx, source, l.path(), l); err != nil {
		return err
	}

	volume := l.name + "/data"
	copied := scratchDir + "/copy"
	archive := scratchDir + "/copy.tar"
	const syncHere = "; sync -f " + scratchDir
	const syncThere = `--rsync-path='f() { rsync "$@" && sync -f ` + scratchDir + `; }; f' `
	compare := func(name string, peer *board, peerCommand, command string) error {
		theirs, err := t.seconds(ctx, peer, peerCommand)
		if err != nil {
			return err
		}
		ours, err := t.seconds(ctx, t.laptop(), command)
		if err == nil {
			t.add(l.label+": "+name, "s", atMost(theirs, fmt.Sprintf("≤ %.2f s", theirs)), ours, "rsync: %.2f s", theirs)
		}
		return err
	}
	there := destination.Address + ":"

	err := compare("volume move", source, rsync+syncThere+l.path()+"/ "+there+copied,
		"piccolo volume move "+volume+" "+destination.Name)
	if err != nil {
		return err
	}
	stop, err := longestPause(destination.path(l.path() + "/beats"))
	if err != nil {
		return err
	}
	t.add(l.label+": the move stops the service", "s", none, stop, "the service appends to one file")

	err = compare("volume export", t.laptop(), rsync+there+l.path()+"/ "+copied+syncHere,
		"piccolo volume export "+volume+" "+archive+syncHere)
	if err == nil {
		err = t.shell(ctx, t.laptop().Name, "piccolo app stop "+l.name)
	}
	if err != nil {
		return err
	}
	err = compare("volume import", t.laptop(), rsync+syncThere+copied+"/ "+there+copied+"-back",
		"piccolo volume import "+volume+" "+archive)

	const clean = "rm -rf " + scratchDir + "/copy*" + syncHere
	remove := "piccolo app rm " + l.name + "; piccolo volume rm --yes " + volume + "; " + clean
	return errors.Join(err, t.shell(ctx, t.laptop().Name, remove), t.shell(ctx, destination.Name, clean))
}

// longestPause returns the longest time between two lines of heartbeatApp's file, in seconds.
func longestPause(file string) (float64, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return 0, err
	}
	var pauses []float64
	var previous float64
	for word := range strings.FieldsSeq(string(text)) {
		at, err := strconv.ParseFloat(word, 64)
		if err != nil {
			return 0, err
		} else if previous != 0 {
			pauses = append(pauses, at-previous)
		}
		previous = at
	}
	if len(pauses) == 0 {
		return 0, errors.New("the service has not written to its volume")
	}
	return slices.Max(pauses), nil
}

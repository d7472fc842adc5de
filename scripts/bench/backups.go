package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/scripts/lab/postgres"
)

const (
	photoBytes = 4_000_000
	// The small files have 1 to 8 KB, and lie in directories of filesPerDir.
	smallBytes, filesPerDir = 7000, 500
	sftpHost, sftpPort      = "10.77.0.1", "2222"
	// scratchDir is on the disk of the volumes. It has restic, its cache and what it restores.
	scratchDir  = "/var/lib/containers/bench"
	recoveryKey = " --key /var/lib/piccolo/recovery.key"
)

// libraryDiskMB returns the size of a disk with room and inodes for the group's files, and for two restores of them.
func libraryDiskMB(o options) int { return 2048 + 4*o.photosMB + o.smallFiles/4 }

// backups compares backups with restic's. One board has the data and is the leader, so it does all the work of both.
type backups struct {
	volumes
	// dir has the SFTP server's keys, and the directory nas.
	dir    string
	random *rand.ChaCha8
	// idle is the anonymous memory of the daemon before the first backup, in MB.
	idle float64
}

// library is a volume with generated files.
type library struct {
	name, label string
	files       int
	size        func(number int) int
}

func (l library) path() string {
	return "/var/lib/containers/storage/volumes/piccolo-" + l.name + "-data/_data"
}

func (library) file(number int) string {
	return fmt.Sprintf("album-%04d/IMG_%07d", number/filesPerDir, number)
}

func smallSize(number int) int { return 1000 + number*7919%smallBytes }

func measureBackups(ctx context.Context, s *session, c *cluster) error {
	dir, err := os.MkdirTemp("", "piccolo-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	b := backups{volumes: volumes{c}, dir: dir, random: rand.NewChaCha8([32]byte{})}
	if err := errors.Join(postgres.LoadImage(ctx, c.lab, c.lab.Hosts), b.prepare(ctx)); err != nil {
		return err
	}
	b.idle = b.master().memoryOf("piccolo")
	files := s.opts.smallFiles
	return errors.Join(
		b.compare(ctx, library{"photos", fmt.Sprint(s.opts.photosMB, " MB of photos"),
			s.opts.photosMB * 1e6 / photoBytes, func(int) int { return photoBytes }}),
		b.compare(ctx, library{"small", fmt.Sprint(files, " small files"), files, smallSize}),
		// Memory depends on the number of files, not on their size.
		b.measureMany(ctx, library{"many", fmt.Sprint(10*files, " small files"), 10 * files, func(int) int { return 100 }}),
	)
}

// prepare starts OpenSSH on the switch, and gives the board restic and the target.
func (b backups) prepare(ctx context.Context) error {
	const script = `cd "$1"; mkdir -p nas /run/sshd "$2"; cp "$3" "$2/restic"
		ssh-keygen -q -t ed25519 -N '' -f host; ssh-keygen -q -t ed25519 -N '' -f id; cp id "$2"`
	restic, err := filepath.Abs(b.s.opts.restic)
	if err != nil {
		return err
	}
	out, err := exec.CommandContext(ctx, "sh", "-ec", script, "-", b.dir, b.master().path(scratchDir), restic).CombinedOutput()
	if err != nil {
		return fmt.Errorf("cannot copy restic or create the keys: %w: %s", err, out)
	}
	err = b.lab.Do(ctx, "exec", "-d", "switch", "--", "/usr/sbin/sshd", "-De", "-f/dev/null", "-h", b.dir+"/host",
		"-oListenAddress="+sftpHost+":"+sftpPort, "-oAuthorizedKeysFile="+b.dir+"/id.pub", "-oStrictModes=no",
		"-oPidFile=none", "-oSubsystem=sftp internal-sftp")
	if err != nil {
		return err
	}
	add := fmt.Sprintf("piccolo backup target add nas sftp://root@%s:%s%s/nas --credentials %s/id",
		sftpHost, sftpPort, b.dir, scratchDir)
	return poll(ctx, "the target is added", time.Second, func() (bool, error) {
		err := b.shell(ctx, b.master().Name, add)
		return err == nil, err
	})
}

// restic returns a command line for the library's repository.
func (b backups) restic(l library, args string) string {
	ssh := fmt.Sprintf("ssh -F/dev/null -p%s -i%s/id -oStrictHostKeyChecking=no -oUserKnownHostsFile=/dev/null root@%s -s sftp",
		sftpPort, scratchDir, sftpHost)
	return fmt.Sprintf("RESTIC_PASSWORD=bench TMPDIR=%[1]s %[1]s/restic -q --cache-dir %[1]s/cache -r sftp:nas:%s/nas/restic-%s "+
		"-o sftp.command='%s' %s", scratchDir, b.dir, l.name, ssh, args)
}

// create deploys a library, and returns its size.
func (b backups) create(ctx context.Context, l library) (total int, _ error) {
	if err := b.deployIdle(ctx, l.name, "node.hostname=="+b.master().Name, "{backup: nas}"); err != nil {
		return 0, err
	}
	return b.fill(ctx, b.master(), l.path(), l)
}

// fill writes the files of a library to a directory of a board, and returns their size.
func (b backups) fill(ctx context.Context, on *board, dir string, l library) (total int, _ error) {
	for number := range l.files {
		if err := b.write(on.path(dir), l, number, l.size(number)); err != nil {
			return 0, err
		}
		total += l.size(number)
	}
	return total, b.shell(ctx, on.Name, "sync -f "+scratchDir)
}

func (b backups) write(dir string, l library, number, size int) error {
	name := filepath.Join(dir, l.file(number))
	if number%filesPerDir == 0 {
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			return err
		}
	}
	content := make([]byte, size)
	_, _ = b.random.Read(content) // never fails
	return os.WriteFile(name, content, 0o644)
}

// cost is what one command took. memory is the peak of anonymous memory that it added to the board's processes, in MB.
type cost struct {
	seconds, memory float64
}

// run runs a command line on the board. programs are those whose memory counts.
func (b backups) run(ctx context.Context, command string, idle float64, programs ...string) (c cost, _ error) {
	running, done := context.WithCancel(ctx)
	peak := make(chan float64)
	go func() {
		var most float64
		for lab.Sleep(running, 100*time.Millisecond) == nil {
			most = max(most, b.master().memoryOf(programs...)-idle)
		}
		peak <- most
	}()
	var err error
	c.seconds, err = b.seconds(ctx, b.master(), command)
	done()
	c.memory = <-peak
	return c, err
}

// stored returns the size of Piccolo's packs and indexes on the target.
func (b backups) stored(l library) (total float64, _ error) {
	err := filepath.WalkDir(b.dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.Contains(path, "/volumes/"+l.name+"/") {
			return nil // a partial upload may have been renamed
		}
		info, err := d.Info()
		if err == nil {
			total += float64(info.Size())
		}
		return err
	})
	return total, err
}

// compare measures each step with both programs.
func (b backups) compare(ctx context.Context, l library) error {
	total, err := b.create(ctx, l)
	if err == nil {
		err = b.shell(ctx, b.master().Name, b.restic(l, "init"))
	}
	if err != nil {
		return err
	}
	var ours, theirs cost
	// step reports the time of Piccolo's command, which may take the given share of restic's.
	step := func(name string, share float64, piccolo, restic string) error {
		them, err := b.run(ctx, b.restic(l, restic)+"; sync -f "+scratchDir, 0, "restic", "ssh")
		if err != nil {
			return err
		}
		us, err := b.run(ctx, "piccolo "+piccolo, b.idle, "piccolo")
		if err != nil {
			return err
		}
		ours.memory = max(ours.memory, us.memory)
		theirs.memory = max(theirs.memory, them.memory)
		limit := share * them.seconds
		b.add(l.label+": "+name, "s", atMost(limit, fmt.Sprintf("≤ %.2f s", limit)), us.seconds, "restic: %.2f s", them.seconds)
		return nil
	}

	volume := l.name + "/data"
	backUp := "backup now " + volume
	if err := step("first backup", 1, backUp, "backup "+l.path()); err != nil {
		return err
	}
	if err := step("backup without changes", 0.5, backUp, "backup "+l.path()); err != nil {
		return err
	}
	if err := b.addPhoto(ctx, l, total); err != nil {
		return err
	}
	restore := "volume restore " + volume + " --yes" + recoveryKey
	into := " --target " + scratchDir + "/" + l.name
	allErr := step("restore of all", 1, restore+" --as all", "restore latest"+into)
	one := l.file(l.files / 2)
	oneErr := step("restore of one file", 0.5, restore+" --path "+one, "restore latest"+into+"-one --include "+l.path()+"/"+one)
	limit := theirs.memory / 2
	b.add(l.label+": peak memory above the idle daemon", "MB", atMost(limit, fmt.Sprintf("≤ %.0f MB", limit)), ours.memory,
		"restic with ssh: %.0f MB", theirs.memory)
	return errors.Join(allErr, oneErr)
}

// addPhoto measures the backup after one new photo.
func (b backups) addPhoto(ctx context.Context, l library, total int) error {
	before, beforeErr := b.stored(l)
	if err := errors.Join(beforeErr, b.write(b.master().path(l.path()), l, l.files, photoBytes)); err != nil {
		return err
	}
	took, err := b.run(ctx, "piccolo backup now "+l.name+"/data", b.idle, "piccolo")
	after, afterErr := b.stored(l)
	if err := errors.Join(err, afterErr); err != nil {
		return err
	}
	them, err := b.run(ctx, b.restic(l, "backup "+l.path()), 0)
	limit := (photoBytes + float64(total)/100) / 1e6
	b.add(l.label+": upload after one new photo", "MB", atMost(limit, fmt.Sprintf("≤ %.2f MB", limit)), (after-before)/1e6,
		"in %.2f s; restic: %.2f s", took.seconds, them.seconds)
	return err
}

// measureMany measures the memory of a first backup, and of one that knows all files.
func (b backups) measureMany(ctx context.Context, l library) error {
	if _, err := b.create(ctx, l); err != nil {
		return err
	}
	backUp := "piccolo backup now " + l.name + "/data"
	first, err := b.run(ctx, backUp, b.idle, "piccolo")
	if err == nil {
		err = b.write(b.master().path(l.path()), l, l.files, photoBytes)
	}
	if err != nil {
		return err
	}
	second, err := b.run(ctx, backUp, b.idle, "piccolo")
	if err != nil {
		return err
	}
	b.add(l.label+": peak memory above the idle daemon", "MB", atMost(64, "≤ 64 MB"), max(first.memory, second.memory),
		"the first backup took %.0f MB and %.0f s, and the next %.0f MB and %.0f s",
		first.memory, first.seconds, second.memory, second.seconds)
	return nil
}

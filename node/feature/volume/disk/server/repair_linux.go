package server

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"time"

	"github.com/google/renameio/v2"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/feature/volume/disk/mirror"
)

const (
	repairPrefix = "repair-"
	// maxRepairs limits the snapshots of automatic repairs, so that recurring errors cannot fill the card.
	maxRepairs = 3
	// repairPause is the time between two attempts. keepTime limits the snapshot, which may read the whole image.
	repairPause, keepTime = time.Hour, time.Hour
	// cautiousFsckConfig keeps `e2fsck -p` from discarding an invalid journal, or the name of a file whose inode is
	// gone. The service would then start without some of its data.
	cautiousFsckConfig = `[problems]
0x00000f = {
	preen_ok = false
}
0x020003 = {
	preen_ok = false
}
`
)

func (d damage) save(id string) error {
	text, _ := json.Marshal(d) // it has only plain fields
	return renameio.WriteFile(damageFile(id), text, 0o600, renameio.WithTempDir(mountRoot))
}

// markedBad reports whether the device's superblock records errors. ext4 would mount it anyway.
func markedBad(device *os.File) bool {
	const (
		state      = 0x3a
		withErrors = 2
		errorCount = 0x194
	)
	super := make([]byte, 1024)
	_, err := device.ReadAt(super, 1024)
	if err != nil {
		return false
	}
	return super[state]&withErrors != 0 || binary.LittleEndian.Uint32(super[errorCount:]) != 0
}

// repair makes a snapshot of an unmounted disk, runs e2fsck through the mirror, and mounts the disk.
func repair(ctx context.Context, id string, loop *os.File, d damage, force bool) error {
	err := d.save(id)
	if err == nil && !d.Kept {
		if err = snapshotBeforeRepair(ctx, id, force); err == nil {
			d.Kept = true
			err = d.save(id)
		}
	}
	if err == nil {
		err = fsck(ctx, loop, force)
	}
	if err == nil {
		err = mountLoop(ctx, id, loop)
	}
	if err == nil {
		return os.Remove(damageFile(id))
	}
	// Without a device, the mirror has failed, not the repair.
	if v, _ := callWithRetry(ctx, request{Op: opView, ID: id}); v.Device != "" {
		d.Failure = err.Error()
		d.Failed = time.Now()
	}
	return errors.Join(err, d.save(id))
}

// repairSnapshots returns the names of the snapshots that preceded a repair, oldest first.
func repairSnapshots(h chain.History) (names []string) {
	for _, pin := range h.Pins {
		if ours, _ := path.Match(repairPrefix+"????????-??????-????", pin.Name); ours {
			names = append(names, pin.Name)
		}
	}
	return names
}

// snapshotBeforeRepair makes a snapshot on the writer, which needs neither a master nor a copy.
func snapshotBeforeRepair(ctx context.Context, id string, force bool) error {
	list, err := call[mirror.Reply](ctx, request{Op: opHistory, ID: id, Query: &mirror.Query{Do: mirror.DoList}})
	if err != nil {
		return err
	}
	if len(repairSnapshots(list.History)) >= maxRepairs && !force {
		return fmt.Errorf("it has been repaired %d times already, so the node's card or memory may be failing",
			maxRepairs)
	}
	ctx, cancel := context.WithTimeout(ctx, keepTime)
	defer cancel()
	name := fmt.Sprintf("%s%s-%.2x", repairPrefix, time.Now().UTC().Format("20060102-150405"), rand.Text())
	replies, err := send(ctx, request{Op: opHistory, ID: id, Query: &mirror.Query{Do: mirror.DoKeep, Name: name}})
	if err == nil {
		_, err = receive[mirror.Reply](replies)
	}
	if err != nil {
		return fmt.Errorf("cannot make a snapshot before the repair: %w", err)
	}
	return nil
}

// fsck repairs a file system. Without force, it stops at the first repair that could lose data.
func fsck(ctx context.Context, device *os.File, force bool) error {
	const corrected = 1 // e2fsck's exit code
	args := []string{"-f", "-p"}
	if force {
		args[1] = "-y"
	} else if size, err := fileSystemSize(device); err == nil && size == 0 { // -y finds the spare superblock by itself
		args = append(args, "-b", "32768", "-B", "4096")
	}
	config, err := newMemory("e2fsck.conf")
	if err != nil {
		return err
	}
	defer config.Close()
	if _, err := config.WriteString(cautiousFsckConfig); err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "e2fsck", append(args, device.Name())...)
	cmd.Env = append(os.Environ(), "E2FSCK_CONFIG=/proc/self/fd/3")
	cmd.ExtraFiles = []*os.File{config}
	// The output names the app's files, so it goes to the journal and not into the status.
	cmd.Stdout = os.Stderr
	cmd.Stderr = os.Stderr
	switch err := cmd.Run(); {
	case err == nil || cmd.ProcessState.ExitCode() == corrected:
		return device.Sync()
	case force:
		return fmt.Errorf("e2fsck cannot repair it (%w)", err)
	default:
		return fmt.Errorf("e2fsck cannot repair it without risking files (%w)", err)
	}
}

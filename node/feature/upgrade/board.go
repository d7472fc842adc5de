package upgrade

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/host/unit"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/upgradeplan"
)

// spareRoom is the disk space that must stay free: a master's store rejects writes on a full disk.
const spareRoom = 32 << 20

// Check returns an error if this node cannot install the release. It changes nothing. built is the source timestamp of
// the running binary.
func (r Root) Check(o upgradeplan.UpgradeOrder, built, now time.Time) error {
	if o.Tarball.Digest == "" {
		t, err := r.Trial()
		if err == nil && (t.Previous.Version != o.Version || !r.has(t.Previous)) {
			err = fmt.Errorf("the node has no saved copy of %s: install that version with install.sh", o.Version)
		}
		return err
	}
	if o.Built.Before(built) {
		return fmt.Errorf("%s is older than the installed version: run `piccolo upgrade back` to undo the last upgrade",
			o.Version)
	}
	if now.Before(o.Built) {
		return fmt.Errorf("the node's clock (%s) is earlier than the release's build time: "+
			"set it with `timedatectl set-ntp true` or `date -s`", now.UTC().Format(time.DateTime))
	}
	// Space is needed for the tarball, its unpacked content and the installed copy.
	neededBytes := map[string]int64{
		"var/lib":                 o.Tarball.Size + 2*o.Tarball.UnpackedSize,
		filepath.Dir(programPath): o.Tarball.UnpackedSize,
	}
	for dir, need := range neededBytes {
		if free, _, err := disk.Space(r.path(dir)); err == nil && free < need+spareRoom {
			return fmt.Errorf("/%s has %d MiB free, and the upgrade needs %d MiB: "+
				"run `podman image prune --all` to free space", dir, free>>20, (need+spareRoom)>>20)
		}
	}
	return nil
}

// answerTime is the timeout for collecting one sample.
const answerTime = 10 * time.Second

// sampleBoard queries systemd, the kernel and the daemon. It uses only requests that the previous release supports.
func sampleBoard(ctx context.Context, socket string) (s sample, err error) {
	ctx, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()
	if s.service, err = unit.CurrentRun(ctx); err != nil {
		return s, err
	}
	s.memory = memoryOf(s.service.PID)
	s.unanswered = errors.New(unit.Name + " is not running")
	if s.service.Active {
		s.unanswered = s.askDaemon(ctx, socket)
	}
	return s, nil
}

func (s *sample) askDaemon(ctx context.Context, socket string) error {
	conn, err := client.NewHTTP(client.HTTPOptions{Socket: socket})
	if err != nil {
		return err
	}
	defer conn.Close()
	status, err := conn.Stale().Status(ctx)
	if err != nil {
		return err
	}
	self := status.Value.Self
	s.version = self.Version
	s.plan = self.PlanRevision
	s.attached = self.Attached
	if !s.attached {
		return nil
	}
	// Use a consistent read: a master that is cut off from the others is still attached to itself.
	node, err := conn.Node(ctx, self.ID)
	s.node = node.Value
	s.attached = err == nil
	if !s.attached {
		return nil
	}
	instances, err := conn.Stale().Instances(ctx, "")
	s.instances = slices.DeleteFunc(instances.Value, func(i workload.InstanceStatus) bool { return i.Node != self.ID })
	return err
}

// memoryOf returns the resident memory of a process in bytes, excluding file-backed pages, or 0 if it has exited.
func memoryOf(pid int) int64 {
	b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
	var size, resident, shared int64
	if _, err := fmt.Sscan(string(b), &size, &resident, &shared); err != nil {
		return 0
	}
	return (resident - shared) * int64(os.Getpagesize())
}

// installTarball runs the release's own installer, so that the binary and its unit file match.
func (r Root) installTarball(ctx context.Context, tarball string) error {
	dir := r.state(unpackDir)
	if err := errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700)); err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := run(ctx, "tar", "-xzf", tarball, "-C", dir, "--strip-components=1"); err != nil {
		return err
	}
	return run(ctx, "sh", filepath.Join(dir, "install.sh"))
}

// run runs a command. On failure, the error is the last line of its output.
func run(ctx context.Context, command ...string) error {
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.WaitDelay = time.Second // a hung child process would keep the output open
	out, err := cmd.CombinedOutput()
	if text := strings.TrimSpace(string(out)); err != nil && text != "" {
		return errors.New(text[strings.LastIndex(text, "\n")+1:])
	}
	return err
}

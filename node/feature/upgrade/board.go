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
)

// spareRoom stays free on a card: a master's store refuses writes on a full one.
const spareRoom = 32 << 20

// Check says what keeps this board from installing a release, and changes nothing. built is the time of the running
// program's source.
func (r Root) Check(o workload.UpgradeOrder, built, now time.Time) error {
	if o.Tarball.Digest == "" {
		t, err := r.Trial()
		if err == nil && (t.Previous.Version != o.Version || !r.has(t.Previous)) {
			err = fmt.Errorf("it has not kept %s: install that with install.sh", o.Version)
		}
		return err
	}
	if o.Built.Before(built) {
		return fmt.Errorf("%s is older than its program: `piccolo upgrade back` undoes the last upgrade", o.Version)
	}
	if now.Before(o.Built) {
		return fmt.Errorf("its clock says %s, which is before the release was made: set it with `timedatectl set-ntp true` or `date -s`", now.UTC().Format(time.DateTime))
	}
	// The tarball, what is in it, and that once more as it is installed.
	for dir, need := range map[string]int64{"var/lib": o.Tarball.Size + 2*o.Tarball.UnpackedSize, filepath.Dir(programPath): o.Tarball.UnpackedSize} {
		if free, _, err := disk.Space(r.path(dir)); err == nil && free < need+spareRoom {
			return fmt.Errorf("/%s has %d MB free, and the upgrade needs %d MB: `podman image prune --all` frees some", dir, free>>20, (need+spareRoom)>>20)
		}
	}
	return nil
}

// answerTime bounds the questions of one sample.
const answerTime = 10 * time.Second

// sampleBoard asks systemd, the kernel and the daemon. Every release answers these questions.
func sampleBoard(ctx context.Context, socket string) (s sample, err error) {
	ctx, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()
	if s.service, err = unit.CurrentRun(ctx); err != nil {
		return s, err
	}
	s.memory = memoryOf(s.service.PID)
	if s.unanswered = errors.New(unit.Name + " does not run"); s.service.Active {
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
	if s.version, s.plan, s.attached = self.Version, self.PlanRevision, self.Attached; !s.attached {
		return nil
	}
	// Not stale: a master that is cut off from the others is attached to itself.
	node, err := conn.Node(ctx, self.ID)
	if s.node, s.attached = node.Value, err == nil; !s.attached {
		return nil
	}
	instances, err := conn.Stale().Instances(ctx, "")
	s.instances = slices.DeleteFunc(instances.Value, func(i workload.InstanceStatus) bool { return i.Node != self.ID })
	return err
}

// memoryOf is what a process holds beside its files, in bytes; 0 if it is gone.
func memoryOf(pid int) int64 {
	b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
	var size, resident, shared int64
	if _, err := fmt.Sscan(string(b), &size, &resident, &shared); err != nil {
		return 0
	}
	return (resident - shared) * int64(os.Getpagesize())
}

// installTarball runs the installer of a release: its program and its unit belong together.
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

// run fails with the last line that the command has written.
func run(ctx context.Context, command ...string) error {
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.WaitDelay = time.Second // a child that hangs keeps the output open
	out, err := cmd.CombinedOutput()
	if text := strings.TrimSpace(string(out)); err != nil && text != "" {
		return errors.New(text[strings.LastIndex(text, "\n")+1:])
	}
	return err
}

package reboot

import (
	"context"
	"encoding/json"
	"io"
	"os"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/node/host/wake"
)

const (
	// requiredFile is created by some of Debian's packages, but not by Raspberry Pi OS's kernels. It is polled, because
	// watching /run would wake the daemon far more often.
	requiredFile     = "/run/reboot-required"
	requiredInterval = 5 * time.Minute
)

// ServeNode adds the part of the feature that runs on every node.
func ServeNode(n *feature.Node) {
	n.Handle(name, func(_ context.Context, request json.RawMessage, s io.ReadWriter) error {
		var boot string
		if err := json.Unmarshal(request, &boot); err != nil {
			return err
		}
		if n.Launch == nil {
			return api.Conflictf("the node does not run under systemd").WithHint("reboot it by hand")
		}
		current := bootID()
		if _, err := io.WriteString(s, current); err != nil || boot != current {
			return err
		}
		null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
		if err != nil {
			return err
		}
		defer null.Close()
		return n.Launch([]string{"systemctl", "reboot"}, null)
	})
	n.Go(func(ctx context.Context) error {
		release, _ := os.ReadFile("/proc/sys/kernel/osrelease") // without it, no kernel counts as newer
		for running := true; running; running = wake.Sleep(ctx, requiredInterval) {
			var required any
			if _, err := os.Stat(requiredFile); err == nil || newerKernel("/boot", strings.TrimSpace(string(release))) {
				required = true
			}
			n.Report(name, required)
		}
		return nil
	})
}

// bootID identifies the current boot, and is never empty. It includes the start time of init, because a system container
// keeps its host's boot ID when it reboots.
func bootID() string {
	const startTime = 21 // index in /proc/PID/stat
	id := machine.BootID() + "/"
	stat, _ := os.ReadFile("/proc/1/stat") // the boot ID alone is enough on a board
	if fields := strings.Fields(string(stat)); len(fields) > startTime {
		id += fields[startTime]
	}
	return id
}

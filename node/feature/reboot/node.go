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
	"piccolo.io/piccolo/store/cache"
)

const (
	// requiredFile is created by some of Debian's packages, but not by Raspberry Pi OS's kernels. It is polled, because
	// watching /run would wake the daemon far more often.
	requiredFile     = "/run/reboot-required"
	requiredInterval = 5 * time.Minute
)

// attempt is the last reboot that was requested of the node while it had a newer kernel. The node
// keeps it in its cache.
type attempt struct {
	Boot   string `json:"boot"`
	Kernel string `json:"kernel"`
}

// need returns the node's part of the report: true if it needs a reboot, the release of a newer kernel that it has
// already failed to boot, or nil.
func need(flagged bool, kernel, boot string, last attempt) any {
	switch {
	case flagged, kernel != "" && (kernel != last.Kernel || boot == last.Boot):
		return true
	case kernel != "":
		return kernel
	}
	return nil
}

func pendingKernel() string {
	release, _ := os.ReadFile("/proc/sys/kernel/osrelease") // without it, no kernel counts as newer
	return newerKernel("/boot", strings.TrimSpace(string(release)))
}

// ServeNode adds the part of the feature that runs on every node.
func ServeNode(n *feature.Node) { serveNode(n, machine.StartID) }

// serveNode implements ServeNode. currentBoot identifies the machine's boot.
func serveNode(n *feature.Node, currentBoot func() string) {
	serveShutdownNode(n, currentBoot)
	n.Handle(name, func(_ context.Context, request json.RawMessage, s io.ReadWriter) error {
		var boot string
		if err := json.Unmarshal(request, &boot); err != nil {
			return err
		}
		if n.Launch == nil {
			return errNoSystemd()
		}
		current := currentBoot()
		if _, err := io.WriteString(s, current); err != nil || boot != current {
			return err
		}
		if kernel := pendingKernel(); kernel != "" {
			if _, err := cache.Save(n.Cache, name, attempt{Boot: current, Kernel: kernel}); err != nil {
				n.Logger.Warn("cannot record the reboot; it may be repeated", "error", err)
			}
		}
		return systemctl(n, "reboot")
	})
	n.Go(func(ctx context.Context) error {
		last, _ := cache.Load[attempt](n.Cache, name) // a lost record costs one more reboot
		boot := currentBoot()
		for running := true; running; running = wake.Sleep(ctx, requiredInterval) {
			_, err := os.Stat(requiredFile)
			n.Report(name, need(err == nil, pendingKernel(), boot, last.Value))
		}
		return nil
	})
}

func errNoSystemd() error {
	return api.Conflictf("the node does not run under systemd").WithHint("reboot it or switch it off by hand")
}

// systemctl reboots the machine or powers it off. It goes only through n.Launch, which is nil unless the daemon's
// command has found systemd, so a node in a test cannot reach the machine that runs the test.
func systemctl(n *feature.Node, verb string) error {
	if n.Launch == nil {
		return errNoSystemd()
	}
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer null.Close()
	return n.Launch([]string{"systemctl", verb}, null)
}

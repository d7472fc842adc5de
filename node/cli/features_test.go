package cli

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/rest"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/feature/upgrade"
	"piccolo.io/piccolo/node/feature/users"
	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/node/host/release/releasetest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/upgradeplan"
)

// benchWith returns a CLI that is root on a real master with one feature.
func benchWith(t *testing.T, serve func(*feature.Host)) (*bench, *featuretest.Cluster) {
	b, c := newBench(t), featuretest.Start(t, serve)
	c.Must(os.MkdirAll(filepath.Join(b.dir, "run"), 0o700))
	c.Serve(func(o *rest.Options) { o.Socket = filepath.Join(b.dir, "run", "piccolo.sock") })
	return b, c
}

// expect runs a command line, and checks its exit code and parts of its two outputs.
func (b *bench) expect(line string, code int, out, errs string) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.t.Context(), runtest.Patience)
	defer cancel()
	b.want(code, b.do(ctx, strings.Fields(line)...), out, errs)
}

func TestTrustedUpgradeCanBePausedAndResumed(t *testing.T) {
	t.Parallel()
	var host *feature.Host
	b, c := benchWith(t, func(h *feature.Host) { host = h; upgrade.Serve(h) })
	c.Main.Run()
	key, dir := releasetest.NewKey(t), t.TempDir()
	releasetest.Write(t, dir, releasetest.Options{Version: "v2.0.0", Key: key, Arches: []string{"amd64"}})
	endWith := func(result upgradeplan.StepState) {
		c.Main.Report(func(p workload.Plan, r *workload.Report) {
			if p.Upgrade != nil && p.Upgrade.ID != "" {
				r.Upgrade = &upgradeplan.UpgradeProgress{ID: p.Upgrade.ID, State: upgradeplan.StepPrepared}
				if p.Upgrade.Install {
					r.Upgrade.State = result
				}
			}
		})
	}
	alerted := func() bool {
		return slices.ContainsFunc(c.Master.Alerts(), func(a workload.Alert) bool { return a.ID == "UpgradeStopped" })
	}
	for _, line := range []string{"status", "pause", "resume", "back", "back --dry-run"} {
		b.expect("upgrade "+line, 3, "", "no upgrade has been started")
	}
	b.expect("upgrade "+dir, 4, "", "if you trust the publisher")
	b.expect("upgrade trust "+key.Public, 0, "are now trusted", "")
	b.expect("upgrade trust", 0, key.Public, "")
	b.expect("upgrade --dry-run --watch 5s "+dir, 0, "each is monitored for 5s", "")
	b.expect("upgrade -d "+dir, 0, "is running: 0 of 1 nodes", "each is monitored for 60s")
	running := host.Upgrading()
	if b.expect("upgrade pause", 0, "is paused", ""); !running || host.Upgrading() {
		t.Errorf("Upgrading is %t before the pause and %t after it", running, host.Upgrading())
	}
	endWith(upgradeplan.StepFailed)
	b.expect("upgrade resume", 1, "", "main: failed")
	b.expect("upgrade status", 0, "run `piccolo upgrade resume` to retry", "")
	runtest.Until(t, "the alert has its released ID", alerted)
	b.expect("upgrade distrust "+release.KeyID(key.Public), 0, "no longer trusted", "")
	b.expect("upgrade resume", 4, "", "is not trusted")
	b.expect("upgrade trust "+key.Public, 0, "are now trusted", "")
	c.Main.Report(func(workload.Plan, *workload.Report) {})
	b.expect("upgrade resume -d", 0, "is running", "")
	runtest.Until(t, "the alert is cleared", func() bool { return !alerted() })
	endWith(upgradeplan.StepDone)
	runtest.Until(t, "the upgrade ends", func() bool { return !host.Upgrading() })
	b.expect("upgrade status", 0, "is done: 1 of 1 nodes", "")
}

func TestCredentialsWorkUntilUserIsRemoved(t *testing.T) {
	t.Parallel()
	b, c := benchWith(t, users.Serve)
	b.expect("user add anna", 2, "", "piccolo user add: --role is missing")
	b.expect("user create anna --role viewer", 0, "User anna created with role viewer", "")
	b.expect("user add anna --role viewer", 4, "", "already exists")
	b.expect("user set anna --role operator --app shop,blog --exec", 0, "operator with exec; apps: blog, shop", "")
	b.in = "a long enough password\r\n"
	b.expect("user passwd anna", 0, "updated", "")
	session, err := api.SignIn.Call(t.Context(), b.client(), api.SignInRequest{Name: "anna", Password: strings.TrimSpace(b.in)})
	c.Must(err)
	b.expect("key create ci --exec", 2, "", "--role is missing")
	b.expect("key create ci --role metrics --ttl 0", 0, "", "with role metrics, never expires")
	b.expect("key create anna --ttl 30d", 0, "", "with role operator, valid until")
	credentials := []string{strings.TrimSpace(b.out.String()), session.Token}
	b.expect("key ls", 0, "in 29d", "")
	b.expect("key rm nothing", 3, "", "run `piccolo key ls`")
	for _, bearer := range credentials {
		if p, err := c.Master.Authenticate(t.Context(), bearer); p.ID != "anna" {
			t.Errorf("authenticated as %v, %v", p, err)
		}
	}
	b.expect("user rm anna", 0, "User anna removed", "")
	b.expect("user ls", 0, "", "No users found")
	for name, c := range map[string]*featuretest.Cluster{"after the removal": c, "without the feature": featuretest.Start(t)} {
		for _, bearer := range credentials {
			if p, err := c.Master.Authenticate(t.Context(), bearer); !errors.Is(err, auth.ErrUnauthenticated) {
				t.Errorf("%s: authenticated as %v, %v, want ErrUnauthenticated", name, p, err)
			}
		}
	}
}

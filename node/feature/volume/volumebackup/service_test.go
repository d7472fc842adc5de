package volumebackup

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/target"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/backuprecord"
	"piccolo.io/piccolo/topology"
)

// bundles stands in for the daemon, which creates the cluster's backups.
type bundles struct {
	api.Backups
	key clusterbackup.Key
}

func (b bundles) List(context.Context) (backuprecord.Backups, error) {
	return backuprecord.Backups{Fingerprint: b.key.Fingerprint, Key: &backuprecord.RecoveryKey{Recipient: b.key.Recipient()}}, nil
}

func (b bundles) Prepare(context.Context) (api.Bundle, error) { return b, nil }
func (bundles) Close() error                                  { return nil }

func (bundles) Write(w io.Writer) (clusterbackup.Info, error) {
	_, err := io.WriteString(w, "the cluster")
	return clusterbackup.Info{}, err
}

func TestTargetsAreCheckedAndReceiveBackups(t *testing.T) {
	ca, dir, ctx := newCA(t), t.TempDir(), t.Context()
	key := newKey(t, ca)
	var s *Service
	c := featuretest.Start(t, func(h *feature.Host) {
		h.Backups, h.Identity = bundles{key: key}, newIdentity(t, ca, topology.RoleMaster)
		s = Serve(h, place.New(h))
	})
	c.RunNode(ServeNode)
	admin, operator := c.As(auth.RoleAdmin), c.As(auth.RoleOperator, "shop")
	usb := TargetRequest{Name: "usb", Config: target.Config{URL: dir}, Node: "main"}

	_, err := AddTarget.Call(ctx, operator, usb)
	c.WantError(err, api.KindDenied, "only administrators")
	_, err = AddTarget.Call(ctx, admin, TargetRequest{Name: "usb", Config: target.Config{URL: dir + "/none"}, Node: "main"})
	c.WantError(err, api.KindConflict, "mount its disk")
	_, err = AddTarget.Call(ctx, admin, usb)
	c.Must(err)
	_, err = AddTarget.Call(ctx, admin, usb)
	c.WantError(err, api.KindConflict, "--replace")
	if list, err := ListTargets.Call(ctx, operator, op.None{}); !slices.Equal(list, []Target{{Name: "usb"}}) {
		t.Errorf("an operator sees %v, %v", list, err)
	}

	runtest.Eventually(t, "the first backup of the cluster", func() string {
		if list, err := ListStatus.Call(ctx, admin, op.None{}); len(list) != 1 || list[0].Archive.Number != 1 {
			return fmt.Sprint(list, err)
		}
		return ""
	})
	r, err := OpenCluster(ctx, usb.Config, key, time.Time{})
	c.Must(err)
	if got, err := io.ReadAll(r); string(got) != "the cluster" || r.Close() != nil {
		t.Errorf("the target has %q, %v", got, err)
	}
	if list, err := ListStatus.Call(ctx, operator, op.None{}); len(list) != 0 || err != nil {
		t.Errorf("an operator of one app sees %v, %v", list, err)
	}
	_, err = Now.Call(ctx, c.As(auth.RoleViewer), Selection{"shop"})
	c.WantError(err, api.KindDenied, "backups:run")
	_, err = ListArchives.Call(ctx, c.As(auth.RoleMetrics), ArchivesRequest{Selection{"cluster"}, ""})
	c.WantError(err, api.KindDenied, "backups:read")

	alerts := func(want ...string) {
		t.Helper()
		runtest.Eventually(t, "the alerts", func() string {
			var got []string
			for _, a := range c.Master.Alerts() {
				if strings.HasPrefix(a.Kind, "Backup") {
					got = append(got, a.Kind)
				}
			}
			if slices.Sort(got); !slices.Equal(got, want) {
				return fmt.Sprint(got)
			}
			return ""
		})
	}
	c.Must(os.Rename(filepath.Join(dir, key.ClusterID), filepath.Join(dir, "unmounted")))
	s.withState(s.tasks()[0], func(st *state) { st.current = st.current.Add(-3 * clusterEvery) })
	_, err = Now.Call(ctx, admin, Selection{})
	c.WantError(err, api.KindConflict, "not mounted")
	alerts(alertFailed, alertStale)
	c.Must(os.Rename(filepath.Join(dir, "unmounted"), filepath.Join(dir, key.ClusterID))) // fails if anything was written
	_, err = Now.Call(ctx, admin, Selection{})
	c.Must(err)
	alerts()

	db := workload.Service{Name: "db", Replicas: 1, Spec: workload.ContainerSpec{Mounts: []workload.Mount{{Type: workload.MountVolume, Source: "db"}}}}
	admit := func(to string) error {
		return s.admit(workload.App{
			Name: "shop", Services: []workload.Service{db}, Protections: map[string]workload.Protection{"db": {Backup: workload.BackupPolicy{To: to}}},
		})
	}
	c.Must(admit("usb"))
	c.WantError(admit("nas"), api.KindInvalid, `backup target "nas" not found`)
	db.Replicas = 2
	c.WantError(admit("usb"), api.KindInvalid, "each of its instances")

	_, err = RemoveTarget.Call(ctx, admin, "usb")
	c.Must(err)
	c.WantAudit(
		"operator backups:write add backup target usb: denied", "viewer backups:run back up shop: denied",
		"admin backups:write add backup target usb: conflict", "admin backups:write add backup target usb: conflict",
		"admin backups:write add backup target usb: ok", "admin backups:write remove backup target usb: ok",
		"admin backups:run back up all: conflict", "admin backups:run back up all: ok", "metrics  read /api/v1/backups/archives: denied",
	)
}

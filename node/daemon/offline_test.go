package daemon_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// A sub boots without masters, with its clock in 1970 and an expired certificate. Its apps start with their secrets,
// and root can control them locally. When a master returns, its plan applies again.
func TestSubStartsItsAppsWithoutMasters(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 2, nodetest.Options{Log: true})
	master, sub := c.Master(), c.Node(1)
	app := everywhere("shop")
	app.Services[0].Spec.Secrets = []workload.SecretUse{{Name: "db-password", Target: "/run/secrets/db-password", UID: os.Getuid(), GID: os.Getgid(), Mode: 0o400}}
	_, err := master.API().PutFile(bounded(t), workload.KindSecret, "db-password", api.FileContent{Content: []byte("hunter2")})
	ok(t, err)
	_, err = master.API().Deploy(bounded(t), app, false)
	ok(t, err)
	waitRunning(t, sub, "shop")
	if sealed := waitFiles(t, sub, "sealed/secret-db-password-*"); len(sealed) != 1 {
		t.Errorf("sealed copies: %v", sealed)
	}

	before, err := sub.API().Containers(bounded(t), sub.Name, false)
	ok(t, err)
	master.Kill()
	sub.Kill()
	ok(t, os.RemoveAll(filepath.Join(sub.Options.RunDir, "files")))
	sub.Podman.Drop(before.Value[0].ID)
	sub.Options.Wall = func() time.Time { return time.Unix(60, 0) }
	later(sub, 400*24*time.Hour)
	sub.Start()
	ok(t, sub.Err())
	waitRunning(t, sub, "shop")
	placed, err := filepath.Glob(filepath.Join(sub.Options.RunDir, "files", "secret-db-password-*"))
	if err != nil || len(placed) != 1 {
		t.Fatalf("placed files = %v, %v, want 1", placed, err)
	}
	if content, err := os.ReadFile(placed[0]); err != nil || string(content) != "hunter2" {
		t.Errorf("secret = %q, %v, want hunter2", content, err)
	}
	st, err := sub.API().Status(bounded(t))
	ok(t, err)
	if s := st.Value.Self; s.Mode != "Offline" || s.Attached || s.PlanRevision == 0 || s.PlanAsOf.IsZero() || s.PlanTrouble != "" || !s.CertificateExpires.Before(s.Now) {
		t.Errorf("own status = %+v, want Offline with a usable plan and an expired certificate", s)
	}
	actAlone(t, sub)

	later(master, 400*24*time.Hour)
	master.Start()
	ok(t, master.Err())
	waitMode(t, sub, "Online", "")
	waitRunning(t, sub, "shop")
	c.WaitStatus(sub, topology.StatusReady)
}

// actAlone runs the commands that work on a sub without masters. It leaves the app stopped.
func actAlone(t *testing.T, sub *nodetest.Node) {
	t.Helper()
	d, err := sub.API().RestartApp(bounded(t), "shop", []string{"web"})
	if err != nil || d.Node != sub.Name || len(d.Instances) != 1 || !d.Changed {
		t.Errorf("restart: %+v, %v", d, err)
	}
	d, err = sub.API().StopApp(bounded(t), "shop")
	if err != nil || d.Node != sub.Name || !d.Changed {
		t.Errorf("stop: %+v, %v", d, err)
	}
	eventually(t, "it is stopped", func() error {
		list, err := sub.API().Instances(bounded(t), "shop")
		if err != nil {
			return err
		}
		if len(list.Value) != 1 || list.Value[0].State != workload.StateStopped || list.Value[0].Reason != workload.StoppedLocally {
			return fmt.Errorf("instances = %+v, want one that is stopped locally", list.Value)
		}
		containers, err := sub.API().Containers(bounded(t), sub.Name, false)
		if err == nil && (len(containers.Value) != 1 || containers.Value[0].Reason != workload.StoppedLocally) {
			err = fmt.Errorf("containers = %+v, want one that is stopped locally", containers.Value)
		}
		return err
	})
	st, err := sub.API().Status(bounded(t))
	if ok(t, err); len(st.Value.Self.StoppedLocally) != 1 {
		t.Errorf("own status = %+v, want 1 entry in StoppedLocally", st.Value.Self)
	}
	_, err = sub.API().StopApp(bounded(t), "other")
	refused(t, err, api.KindNotFound, "")
	for what, try := range map[string]func() error{
		"change apps, secrets or configs": func() error { _, err := sub.API().Deploy(bounded(t), everywhere("more"), false); return err },
		"change the cluster's nodes": func() error {
			_, err := sub.API().PatchNode(bounded(t), sub.Name, api.NodePatch{Labels: map[string]*string{"a": new("b")}})
			return err
		},
		"create or revoke tokens": func() error { _, err := sub.API().CreateToken(bounded(t), api.TokenRequest{}); return err },
	} {
		err := try()
		refused(t, err, api.KindUnavailable, "cannot reach a master; only masters can "+what)
		refused(t, err, api.KindUnavailable, "piccolo app stop|start|restart")
	}
	events, err := sub.API().Events(bounded(t), api.EventQuery{})
	if text := fmt.Sprint(events.Value); err != nil || !strings.Contains(text, "stop shop on "+sub.Name) || strings.Contains(text, "more") {
		t.Errorf("error %v, events %s, want the local stop of shop without the word more", err, text)
	}
}

package cli

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

func TestDiffAndRollbackSkipFailedRevisions(t *testing.T) {
	t.Parallel()
	b, c := benchWith(t, func(*feature.Host) {})
	c.Main.Run().Report(func(p workload.Plan, r *workload.Report) {
		for _, i := range p.Instances {
			s := workload.InstanceStatus{ID: i.ID, App: i.App, Service: i.Service, Slot: i.Slot, Revision: i.Revision, State: workload.StateHealthy}
			if strings.HasSuffix(i.Spec.Image, ":bad") {
				s.State = workload.StateFailed
			}
			r.Instances = append(r.Instances, s)
		}
	})
	for _, tag := range []string{"bad", "1", "bad", "2"} { // the first is paused, and the third rolled back
		b.in = "services: {web: {image: 'localhost/web:" + tag + "', network_mode: none, healthcheck: {test: [CMD, ok]}}}"
		b.expect("deploy -p shop -f -", map[string]int{"bad": 4}[tag], "", "")
	}
	b.expect("app diff shop", 0, "revision 2 to 4", "")
	b.expect("app diff shop 3", 0, "revision 3 to 4", "")
	b.expect("rollback shop --dry-run", 0, "+ services.web.image: localhost/web:1", "")
	b.expect("app history shop", 0, "", "")
	if want := `CHANGES\n4 [^(]*\n3 .*\(failed\).*\n2 [^(]*\n1 .*\(failed\)`; !regexp.MustCompile(want).MatchString(b.out.String()) {
		t.Errorf("got\n%swant %s", &b.out, want)
	}
}

func TestDiffOmitsTheConstraintsOfImages(t *testing.T) {
	t.Parallel()
	own := workload.Placement{Constraints: []workload.Constraint{{Key: "node.platform.arch", Value: "arm", Not: true}}}
	written := workload.App{Services: []workload.Service{{Name: "web", Spec: workload.ContainerSpec{Image: "web:1"}, Placement: own}}}
	for _, platforms := range [][]string{{"linux/arm64"}, {"linux/arm64", "linux/amd64"}} {
		pinned, _ := written.WithImages(func(string) (workload.Image, bool) {
			return workload.Image{Digest: "sha256:1", Platforms: platforms}, true
		}, nil)
		if d := compose.Diff(written, pinned); len(d) != 1 || d[0].Key != "services.web.image" {
			t.Errorf("platforms %v: diff = %+v, want only services.web.image", platforms, d)
		}
	}
}

func TestRollbackKeepsAndNamesAReplacedSecret(t *testing.T) {
	t.Parallel()
	const file = `name: shop
services: {web: {image: 'localhost/web:%d', network_mode: none, secrets: [key]}}
secrets: {key: %s}`
	for kind, c := range map[string]struct{ definition, name, shown string }{
		"shared": {"{name: key, file: key}", "key", "~ services.web: secret key"},
		"own":    {"{file: key}", "shop_key", "~ services.web: /run/secrets/key"},
	} {
		t.Run(kind, func(t *testing.T) {
			b, cluster := benchWith(t, func(*feature.Host) {})
			deploy := func(image int, secret string) {
				b.write("key", secret)
				b.write("compose.yaml", fmt.Sprintf(file, image, c.definition))
				b.expect("deploy -d "+filepath.Join(b.dir, "compose.yaml"), 0, "", "")
			}
			wantCurrent := func(want bool) {
				t.Helper()
				app, err := cluster.Master.Apps().Running("shop")
				cluster.Must(err)
				f, _ := cluster.Master.Apps().File(workload.KindSecret, app.Services[0].Spec.Secrets[0].Name)
				if got := string(f.Content) == "value-2" && len(app.FileVersions) == 0; got != want {
					t.Errorf("revision %d has the current value: %t, want %t", app.Revision, got, want)
				}
			}
			preview := func(revision int) string {
				t.Helper()
				request := api.RollbackRequest{App: "shop", Revision: revision, DryRun: true}
				d, err := api.RollBackApp.Call(t.Context(), cluster.As(auth.RoleOperator, "shop"), request)
				cluster.Must(err)
				return fmt.Sprint(d.DryRun, d.Changed, len(d.Summary), d.Notes)
			}
			deploy(1, "value-1")
			deploy(2, "value-1")
			deploy(2, "value-2")
			kept := "secret " + c.name + " keeps its current value, not that of revision 1"
			restored := "secret " + c.name + " gets its earlier value again, because the rollback undoes its replacement"
			for revision, note := range map[int]string{1: kept, 2: restored} {
				if got, want := preview(revision), "true true 1 ["+note+"]"; got != want {
					t.Errorf("the dry run to revision %d: got %q, want %q", revision, got, want)
				}
				b.expect(fmt.Sprint("app rollback shop --dry-run ", revision), 0, "Changed values: 1.", "")
				b.expect(fmt.Sprint("app rollback shop --dry-run ", revision), 0, "Note: "+note, "")
			}
			b.expect("app diff shop 2 3", 0, c.shown, "")

			b.expect("app rollback shop 2 -d", 0, "revision 4", restored)
			wantCurrent(false)
			b.expect("deploy --dry-run "+filepath.Join(b.dir, "compose.yaml"), 0, c.shown, "")
			deploy(2, "value-2")
			b.expect("app rollback shop 1 -d", 0, "revision 6", kept)
			b.expect("app rollback shop 1 -d", 0, "unchanged", kept)
			wantCurrent(true)
		})
	}
}

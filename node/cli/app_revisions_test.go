package cli

import (
	"regexp"
	"strings"
	"testing"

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

package volumebackup

import (
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/target"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/topology"
)

func TestClusterWithOnlyMastersIsReportedUntilItHasAPlaceForBackups(t *testing.T) {
	for name, remedy := range map[string]func(*testing.T, *featuretest.Cluster){
		"a sub": func(_ *testing.T, c *featuretest.Cluster) { c.Join("pi2") },
		"a target": func(t *testing.T, c *featuretest.Cluster) {
			c.RunNode(ServeNode)
			usb := TargetRequest{Name: "usb", Config: target.Config{URL: t.TempDir()}, Node: "main"}
			_, err := AddTarget.Call(t.Context(), c.As(auth.RoleAdmin), usb)
			c.Must(err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			ca := newCA(t)
			var s *Service
			c := featuretest.Start(t, func(h *feature.Host) {
				h.Backups, h.Identity = bundles{key: newKey(t, ca)}, newIdentity(t, ca, topology.RoleMaster)
				s = Serve(h, place.New(h))
			})
			expect := func(when string, want bool) {
				t.Helper()
				runtest.Eventually(t, when, func() string {
					st, err := api.GetStatus.Call(t.Context(), c.As(auth.RoleViewer), op.None{})
					advised := strings.Contains(strings.Join(st.Summary().Advice, " "), "no automatic backup")
					if alerts := s.missingAlerts(); err != nil || advised != want || (len(alerts) == 1) != want {
						return fmt.Sprintf("got %q, %v, %v, want reported=%t", st.Advice, alerts, err, want)
					}
					return ""
				})
			}
			expect("without apps", false)
			c.AddApp("shop")
			expect("with an app", true)
			if advice := s.missingAdvice(s.missingAlerts()); advice != nil {
				t.Errorf("the advice %q repeats the alert", advice)
			}
			remedy(t, c)
			expect("with "+name, false)
		})
	}
}

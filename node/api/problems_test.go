package api

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func TestOverviewListsEachProblemOnce(t *testing.T) {
	now := time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC)
	unready := func(r topology.Reason) findings {
		n := topology.Node{ID: "n2", Name: "pi2", Role: topology.RoleMaster, Reasons: topology.Reasons{r}}
		return findings{notReady: []topology.Node{n}}
	}
	instance := func(service string, state workload.InstanceState, reason string) workload.InstanceStatus {
		return workload.InstanceStatus{
			App: "shop", Service: service, Slot: "1", Node: "n2", Container: "c1",
			State: state, Reason: reason, Since: now.Add(-5 * time.Minute),
		}
	}
	down := func(services ...string) []workload.AppStatus {
		app := workload.AppStatus{Name: "shop"}
		for _, name := range services {
			app.Services = append(app.Services, workload.ServiceStatus{Name: name, Down: name + " is down"})
		}
		return []workload.AppStatus{app}
	}
	alert := func(id, message string) workload.Alert {
		kind, _, _ := strings.Cut(id, "-")
		return workload.Alert{
			ID: id, Kind: kind, Node: "n2", Severity: workload.SeverityError, Message: message, Hint: "fix " + kind,
		}
	}
	for name, c := range map[string]struct {
		facts statusFacts
		want  []string
	}{
		"a lost master has its outages, but not another service's restart loop": {
			facts: statusFacts{
				findings:  unready(topology.ReasonUnreachable),
				apps:      down("db"),
				instances: []workload.InstanceStatus{instance("db", workload.StateLost, "")},
				alerts: []workload.Alert{
					alert("AppDown-shop.db", "db is down"),
					alert("AppDown-shop", "web keeps restarting"),
					alert("NodeLost-n2", "pi2 lacks the new keys"),
					alert("MasterMissing", "2 of 3 masters"),
				},
			},
			want: []string{
				"pi2 lacks the new keys [2 of 3 masters; db is down] fix NodeLost",
				"web keeps restarting [] fix AppDown",
			},
		},
		"a full disk has its checks, but no unrelated alert": {
			facts: statusFacts{
				findings: unready(topology.ReasonDiskPressure),
				alerts: []workload.Alert{
					alert("Readiness/data_disk-n2", "data is full"),
					alert("ClockSkew-n2", "wrong clock"),
					alert("Readiness/podman_disk-n2", "storage is full"),
				},
			},
			want: []string{
				"pi2 is NotReady (DiskPressure) [data is full; storage is full] fix Readiness/data_disk",
				"wrong clock [] fix ClockSkew",
			},
		},
		"a crash comes before the service that waits for it": {
			facts: statusFacts{
				apps: down("api", "db"),
				instances: []workload.InstanceStatus{
					instance("api", workload.StatePending, "waiting for db"),
					instance("db", workload.StateBackOff, "exit 1"),
				},
				alerts: []workload.Alert{alert("AppDown-shop", "db is down"), alert("UpdateFailed-shop", "paused")},
			},
			want: []string{"db is down [exit 1; api is down; paused] run `piccolo logs shop/db` to see its output"},
		},
		"a sub reports its own instances": {
			facts: statusFacts{instances: []workload.InstanceStatus{instance("db", workload.StatePending, "no disk")}},
			want:  []string{"shop/db-1 is Pending for 5m: no disk [] run `piccolo app show shop` for details"},
		},
		"errors come before warnings": {
			facts: statusFacts{
				findings: findings{pending: []string{"pi4"}},
				alerts:   []workload.Alert{alert("VolumeFull-1", "full")},
			},
			want: []string{"full [] fix VolumeFull", "pi4 is waiting for approval [] run `piccolo node approve pi4`"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			c.facts.now = now
			alerts := slices.Clone(c.facts.alerts)
			var got []string
			for _, p := range overview(c.facts).Problems {
				got = append(got, fmt.Sprintf("%s [%s] %s", p.Message, strings.Join(p.Details, "; "), p.Hint))
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("problems = %q, want %q", got, c.want)
			}
			if !slices.Equal(c.facts.alerts, alerts) {
				t.Errorf("alerts of the status = %v, want them unchanged: %v", c.facts.alerts, alerts)
			}
		})
	}
}

package workload_test

import (
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// If a spec's hash changed, an upgrade would recreate every container on every board.
func TestSpecHashNeverChanges(t *testing.T) {
	plain := workload.ContainerSpec{Image: "web:1", Restart: workload.Restart{Policy: workload.RestartAlways}, StopGrace: topology.Duration(10 * time.Second)}
	usual := plain
	usual.Env, usual.Labels = map[string]string{"A": "1", "B": "2"}, map[string]string{"x": "y"}
	usual.Ports = []workload.PublishedPort{{HostPort: 8080, ContainerPort: 80, Protocol: "tcp"}}
	usual.Mounts = []workload.Mount{{Type: "volume", Source: "data", Target: "/data"}}
	usual.Networks = []workload.NetworkUse{{Name: "default", Aliases: []string{"web"}}}
	usual.Secrets = []workload.SecretUse{{Name: "password", Target: "/run/secrets/password"}}
	usual.Health = &workload.HealthCheck{Test: []string{"CMD", "true"}, Interval: topology.Duration(time.Second)}
	usual.Limits = workload.Amount{CPU: 0.5, Memory: 1 << 26}
	for want, spec := range map[string]workload.ContainerSpec{"3cd714a7195f": plain, "817ff97ba2ac": usual} {
		if got := spec.Hash(); got != want {
			t.Errorf("hash = %s, want %s", got, want)
		}
	}
}

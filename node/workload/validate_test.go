package workload

import (
	"encoding/json"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/topology"
)

// validApp returns a small valid app with sorted services.
func validApp() App {
	update := Update{Parallelism: 1, Monitor: topology.Duration(5 * time.Second), FailureAction: FailureRollback}
	back := update
	back.FailureAction = FailurePause
	spec := ContainerSpec{Image: "img:1", Restart: Restart{Policy: RestartAlways}, Networks: []NetworkUse{{Name: "default"}}}
	db := Service{Name: "db", Mode: ModeReplicated, Replicas: 1, Spec: spec, Update: update, Rollback: back}
	web := db
	web.Name = "web"
	web.DependsOn = []Dependency{{Service: "db", Condition: ConditionStarted}}
	db.Spec.Mounts = []Mount{{Type: MountVolume, Source: "data", Target: "/data"}}
	return App{Name: "shop", Services: []Service{db, web}, Volumes: map[string]Volume{"data": {}}, Networks: map[string]Network{"default": {}}}
}

func TestValidateAcceptsAnOrdinaryApp(t *testing.T) {
	runtest.OK(t, validApp().Validate())
	a := validApp()
	for i := range a.Services { // placement keeps them on different nodes
		a.Services[i].Spec.Ports = []PublishedPort{{HostPort: 80, ContainerPort: 80, Protocol: "tcp"}}
	}
	a.Services[0].Exclusive, a.Services[0].Replicas = true, 3
	runtest.OK(t, a.Validate())
	if id := InstanceID(strings.Repeat("a", 63), strings.Repeat("s", 63), strings.Repeat("1", 63), strings.Repeat("f", 12)); len(id) > 255 {
		t.Errorf("length of the longest instance ID = %d, want at most 255", len(id))
	}
}

// refuses checks that each change makes the valid app fail validation with the given message.
func refuses(t *testing.T, changes map[string]func(*App)) {
	t.Helper()
	for want, change := range changes {
		a := validApp()
		change(&a)
		if err := a.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want an error with %s, got %v", want, err)
		}
	}
}

func TestValidateRefusesApps(t *testing.T) {
	db := func(change func(*Service)) func(*App) { return func(a *App) { change(&a.Services[0]) } }
	refuses(t, map[string]func(*App){
		"app: invalid name":                                       func(a *App) { a.Name = "Shop_1" },
		"app: has 0 services":                                     func(a *App) { a.Services = nil },
		"app: has 101 services":                                   func(a *App) { a.Services = slices.Repeat(a.Services[:1], 101) },
		"service db: is defined twice":                            func(a *App) { a.Services = append(a.Services[:1:1], a.Services...) },
		"must be sorted by name":                                  func(a *App) { slices.Reverse(a.Services) },
		"service : name is empty":                                 db(func(s *Service) { s.Name = "" }),
		"replicas: invalid value -1":                              db(func(s *Service) { s.Replicas = -1 }),
		"replicas: cannot be set for a global":                    db(func(s *Service) { s.Mode = ModeGlobal }),
		"mode: invalid value \"job\"":                             db(func(s *Service) { s.Mode = "job" }),
		"cannot use start-first":                                  db(func(s *Service) { s.Exclusive, s.Update.Order = true, OrderStartFirst }),
		"update: order":                                           db(func(s *Service) { s.Update.Order = "any" }),
		"update: max_failure_ratio":                               db(func(s *Service) { s.Update.MaxFailureRatio = 2 }),
		"update: parallelism":                                     db(func(s *Service) { s.Update.Parallelism = -1 }),
		"rollback: failure_action":                                db(func(s *Service) { s.Rollback.FailureAction = FailureRollback }),
		"move_after":                                              db(func(s *Service) { s.MoveAfter = -1 }),
		"undefined service \"x\"":                                 db(func(s *Service) { s.DependsOn = []Dependency{{Service: "x", Condition: ConditionStarted}} }),
		"depends_on: a service cannot depend on itself":           db(func(s *Service) { s.DependsOn = []Dependency{{Service: "db", Condition: ConditionStarted}} }),
		"condition \"soon\"":                                      db(func(s *Service) { s.DependsOn = []Dependency{{Service: "web", Condition: "soon"}} }),
		"cycle detected: db → web → db":                           db(func(s *Service) { s.DependsOn = []Dependency{{Service: "web", Condition: ConditionStarted}} }),
		"placement: max_per_node":                                 db(func(s *Service) { s.Placement.MaxPerNode = -1 }),
		"placement: constraints: unknown node attribute \"node.x": db(func(s *Service) { s.Placement.Constraints = []Constraint{{Key: "node.x"}} }),
		"invalid role":                                            db(func(s *Service) { s.Placement.Constraints = []Constraint{{Key: "node.role", Value: "worker"}} }),
		"placement: spread: label":                                db(func(s *Service) { s.Placement.Spread = []string{""} }),
		"placement: node: invalid name":                           db(func(s *Service) { s.Placement.Node = "A B" }),
		"requires at least one device":                            db(func(s *Service) { s.Placement.DevicesAlone = true }),
		"undefined volume \"data\"":                               func(a *App) { a.Volumes = nil },
		"undefined network \"default\"":                           func(a *App) { a.Networks = nil },
		"volume ../x: invalid name":                               func(a *App) { a.Volumes["../x"] = Volume{} },
		"volume data: name: invalid value":                        func(a *App) { a.Volumes["data"] = Volume{Name: "/"} },
		"gateways": func(a *App) {
			a.Networks["default"] = Network{Subnets: []string{"10.0.0.0/24"}, Gateways: []string{"10.0.1.1"}}
		},
		"subnets": func(a *App) { a.Networks["default"] = Network{Subnets: []string{"10.0.0.1"}} },
	})
}

func TestValidateRefusesSpecs(t *testing.T) {
	spec := func(change func(*ContainerSpec)) func(*App) { return func(a *App) { change(&a.Services[0].Spec) } }
	refuses(t, map[string]func(*App){
		"app: too large":                      spec(func(s *ContainerSpec) { s.Env = map[string]string{"A": strings.Repeat("x", MaxAppSize)} }),
		"image":                               spec(func(s *ContainerSpec) { s.Image = "" }),
		"pull_policy":                         spec(func(s *ContainerSpec) { s.PullPolicy = "daily" }),
		"platform":                            spec(func(s *ContainerSpec) { s.Platform = "arm" }),
		"environment: invalid name":           spec(func(s *ContainerSpec) { s.Env = map[string]string{"A=B": ""} }),
		"environment: must not contain a NUL": spec(func(s *ContainerSpec) { s.Env = map[string]string{"A": "\x00"} }),
		"is reserved for piccolo":             spec(func(s *ContainerSpec) { s.Labels = map[string]string{LabelApp: "x"} }),
		"hostname":                            spec(func(s *ContainerSpec) { s.Hostname = "-a" }),
		"working_dir":                         spec(func(s *ContainerSpec) { s.WorkingDir = "a" }),
		"ports: invalid mapping 70000": spec(func(s *ContainerSpec) {
			s.Ports = []PublishedPort{{HostPort: 70000, ContainerPort: 1, Protocol: "tcp"}}
		}),
		"ports: invalid protocol": spec(func(s *ContainerSpec) { s.Ports = []PublishedPort{{ContainerPort: 1, Protocol: "icmp"}} }),
		"80/tcp is published twice": spec(func(s *ContainerSpec) {
			s.Ports = slices.Repeat([]PublishedPort{{HostPort: 80, ContainerPort: 1, Protocol: "tcp"}}, 2)
		}),
		"expose":                               spec(func(s *ContainerSpec) { s.Expose = []string{"9-8"} }),
		"network_mode":                         spec(func(s *ContainerSpec) { s.NetworkMode = "service:x" }),
		"cannot be combined with network_mode": spec(func(s *ContainerSpec) { s.NetworkMode = "host" }),
		"extra_hosts":                          spec(func(s *ContainerSpec) { s.ExtraHosts = []string{"a"} }),
		"dns":                                  spec(func(s *ContainerSpec) { s.DNS = []string{"a"} }),
		"target \"data\"":                      spec(func(s *ContainerSpec) { s.Mounts[0].Target = "data" }),
		"target \"/\"":                         spec(func(s *ContainerSpec) { s.Mounts[0].Target = "/" }),
		"\"/data\" is mounted twice":           spec(func(s *ContainerSpec) { s.Secrets = []SecretUse{{Name: "a", Target: "/data"}} }),
		"mounts: source":                       spec(func(s *ContainerSpec) { s.Mounts[0].Type = MountBind }),
		"mounts: invalid type":                 spec(func(s *ContainerSpec) { s.Mounts[0].Type = "image" }),
		"subpath":                              spec(func(s *ContainerSpec) { s.Mounts[0].Subpath = "../x" }),
		"devices: invalid mapping \"/etc":      spec(func(s *ContainerSpec) { s.Devices = []Device{{Source: "/etc/x", Target: "/x", Permissions: "r"}} }),
		"devices: invalid permissions":         spec(func(s *ContainerSpec) { s.Devices = []Device{{Source: "/dev/x", Target: "/x", Permissions: "x"}} }),
		"secrets: invalid name":                spec(func(s *ContainerSpec) { s.Secrets = []SecretUse{{Name: "a/b", Target: "/a"}} }),
		"cap_add":                              spec(func(s *ContainerSpec) { s.CapAdd = []string{"NET ADMIN"} }),
		"pid_mode":                             spec(func(s *ContainerSpec) { s.PIDMode = "container:x" }),
		"ulimits":                              spec(func(s *ContainerSpec) { s.Ulimits = map[string]Ulimit{"nofile": {Soft: 2, Hard: 1}} }),
		"oom_score_adj":                        spec(func(s *ContainerSpec) { s.OOMScoreAdj = 2000 }),
		"shm_size":                             spec(func(s *ContainerSpec) { s.ShmSize = -1 }),
		"limits: cpu":                          spec(func(s *ContainerSpec) { s.Limits.CPU = -1 }),
		"limits: memory":                       spec(func(s *ContainerSpec) { s.Limits.Memory = -1 }),
		"limits: pids":                         spec(func(s *ContainerSpec) { s.Limits.PIDs = -2 }),
		"reservations: the memory reservation": spec(func(s *ContainerSpec) { s.Limits.Memory, s.Reservations.Memory = 1, 2 }),
		"health: test":                         spec(func(s *ContainerSpec) { s.Health = &HealthCheck{Test: []string{"CMD"}} }),
		"health: interval":                     spec(func(s *ContainerSpec) { s.Health = &HealthCheck{Interval: math.MaxInt64} }),
		"restart: unknown policy":              spec(func(s *ContainerSpec) { s.Restart.Policy = "" }),
		"stop_grace":                           spec(func(s *ContainerSpec) { s.StopGrace = -1 }),
		"stop_signal":                          spec(func(s *ContainerSpec) { s.StopSignal = "a b" }),
	})
}

func TestValidateReportsEveryError(t *testing.T) {
	a := validApp()
	a.Services[0].Spec.Image, a.Services[1].Replicas, a.Volumes["data"] = "", -1, Volume{Name: "/"}
	err := a.Validate()
	if lines := strings.Split(err.Error(), "\n"); len(lines) != 3 {
		t.Errorf("error = %v, want 3 lines", err)
	}
}

// FuzzValidate validates arbitrary input from a client.
func FuzzValidate(f *testing.F) {
	b, err := json.Marshal(validApp())
	runtest.OK(f, err)
	f.Add(b)
	f.Fuzz(func(t *testing.T, b []byte) {
		var a App
		if json.Unmarshal(b, &a) == nil {
			if err := a.Validate(); err != nil && len(err.Error()) > 10<<20 {
				t.Errorf("the error has %d bytes, want a bounded message", len(err.Error()))
			}
		}
	})
}

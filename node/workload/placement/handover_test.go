package placement_test

import (
	"fmt"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// writersOf returns the services whose running containers mount a source.
func (s *sim) writersOf(source string) map[string]bool {
	services := map[string]bool{}
	for _, b := range s.boards {
		for _, c := range b.runs {
			stopped := c.ending && c.ended()
			for _, m := range c.Spec.Mounts {
				if m.Source == source && c.started && c.runs() && !stopped {
					services[c.App+"/"+c.Service] = true
				}
			}
		}
	}
	return services
}

// turnsWithOneWriter fails if two services ever have one of the sources at once.
func (s *sim) turnsWithOneWriter(t *testing.T, sources ...string) {
	t.Helper()
	for range 80 {
		s.turn()
		for _, source := range sources {
			if writers := s.writersOf(source); len(writers) > 1 {
				t.Fatalf("%s has the writers %v, want at most one", source, writers)
			}
		}
	}
}

func writesTo(source string) func(*workload.Service) {
	m := workload.Mount{Type: workload.MountVolume, Source: source, Target: "/data"}
	if source[0] == '/' {
		m.Type = workload.MountBind
	}
	return func(s *workload.Service) { s.Spec.Mounts = append(s.Spec.Mounts, m) }
}

func TestDataHasOneWriterDuringAChange(t *testing.T) {
	for _, format := range []int{5, topology.Format} {
		for _, kind := range []string{"volume-", "/srv/", "/mnt/nas/"} {
			x, y := kind+"x", kind+"y"
			svc := func(name, image string, change ...func(*workload.Service)) workload.Service {
				return service(name, image, 1, append(change, grace(4*step))...)
			}
			needsB := dependsOn("b", workload.ConditionStarted)
			for name, c := range map[string]struct {
				before, after []workload.Service
				want          workload.RolloutState
				writer        string
			}{
				"rename": {
					[]workload.Service{svc("a", "v1", writesTo(x))},
					[]workload.Service{svc("b", "v1", writesTo(x))},
					workload.RolloutDone, "b",
				},
				"failed rename": {
					[]workload.Service{svc("a", "v1", writesTo(x))},
					[]workload.Service{svc("b", "bad-crash", writesTo(x))},
					workload.RolloutRolledBack, "a",
				},
				"no room for the former writer": {
					[]workload.Service{svc("a", "v1", writesTo(x))},
					[]workload.Service{svc("a", "v2", memory(1<<20)), svc("b", "v1", writesTo(x))},
					workload.RolloutRolledBack, "a",
				},
				"to a new dependency": {
					[]workload.Service{svc("a", "v1", writesTo(x))},
					[]workload.Service{svc("a", "v2", needsB), svc("b", "v1", writesTo(x))},
					workload.RolloutDone, "b",
				},
				"rename with a client": {
					[]workload.Service{svc("a", "v1", writesTo(x)), svc("c", "v1", dependsOn("a", workload.ConditionStarted))},
					[]workload.Service{svc("b", "v1", writesTo(x)), svc("c", "v2", needsB)},
					workload.RolloutDone, "b",
				},
				"swap": {
					[]workload.Service{svc("a", "v1", writesTo(x), pinned("board1")), svc("b", "v1", writesTo(y), pinned("board1"))},
					[]workload.Service{svc("a", "v1", writesTo(y), pinned("board1")), svc("b", "v1", writesTo(x), pinned("board1"))},
					workload.RolloutDone, "b",
				},
			} {
				t.Run(fmt.Sprint(name, " ", kind, " format ", format), func(t *testing.T) {
					s := three()
					for _, b := range s.boards {
						b.Node.Format = format
						b.Shares = workload.Shares{"/mnt/nas": "nas:/export"}
					}
					s.deploy(app("shop", c.before...))
					s.turns(15)
					s.deploy(app("shop", c.after...))
					s.turnsWithOneWriter(t, x, y)
					same(t, "rollout", state(s, "shop"), c.want)
					same(t, "writers", fmt.Sprint(s.writersOf(x)), "map[shop/"+c.writer+":true]")
				})
			}
		}
	}
}

func TestRemovedAppReleasesItsShareFirst(t *testing.T) {
	s := three()
	for _, b := range s.boards {
		b.Shares = workload.Shares{"/mnt/nas": "nas:/export"}
	}
	s.deploy(app("old", service("db", "v1", 1, writesTo("/mnt/nas/db"), pinned("board1"), grace(8*step))))
	s.turns(10)
	s.remove("old")
	s.turn()
	s.deploy(app("new", service("db", "v1", 1, writesTo("/mnt/nas/db"), pinned("board2"))))
	s.turnsWithOneWriter(t, "/mnt/nas/db")
	same(t, "serving", s.serving("new", "db")["v1"], 1)
	same(t, "removed instances", s.on("old", "db"), "")
}

func TestServicesThatShareAVolumeKeepRunning(t *testing.T) {
	s := three()
	web := service("web", "v1", 1, data("uploads"))
	s.deploy(app("shop", web, service("worker", "v1", 1, data("uploads"))))
	s.turns(10)
	s.deploy(app("shop", web, service("worker", "v1", 1, data("uploads")), service("thumbs", "v1", 1, data("uploads"))))
	for range 10 {
		s.turn()
		same(t, "workers", s.serving("shop", "worker")["v1"], 1)
	}
	same(t, "writers", len(s.writersOf("uploads")), 3)
}

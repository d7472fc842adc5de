package dockerhost

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
)

const (
	threeServices = "services: {db: {image: db}, web: {image: web, depends_on: [db]}, job: {image: job}}"
	beforeMove    = "web running on-failure:3, db running always, job exited no"
	afterMove     = "web exited no, db exited no, job exited no"
)

// move is a Docker engine, a cluster and a guard. It records what happens among Docker's actions.
type move struct {
	*fakeDocker
	state string
	// serves and unreachable describe the app.
	serves      bool
	unreachable error
	guarded     bool
}

func (m *move) Serves(context.Context) (bool, error) { return m.serves, m.unreachable }

func (m *move) Remove(context.Context) error {
	m.note("remove app")
	return m.unreachable
}

func (m *move) Discard(context.Context) { m.note("discard") }

func (m *move) note(action string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.actions = append(m.actions, action)
}

type fakeGuard struct{ installed *bool }

func (g fakeGuard) Install(context.Context) error { *g.installed = true; return nil }

func (g fakeGuard) Remove(context.Context) error { *g.installed = false; return nil }

// beginMove returns a move whose journal has just been written.
func beginMove(t *testing.T) (*move, *Handover, *Project) {
	m := &move{fakeDocker: newFakeDocker(t), state: t.TempDir()}
	m.run("web")
	m.run("db")
	m.run("job").State = "exited"
	m.policies = map[string]RestartPolicy{"web": {"on-failure", 3}, "db": {Name: "always"}, "job": {Name: "no"}}
	h := m.open()
	// A missing data directory is not synced, which would be slow.
	runtest.OK(t, h.Begin(t.Context(), Journal{App: "my-farm", Docker: m.engine.Host, Root: m.root + "/none"}))
	return m, h, m.find(threeServices)
}

func (m *move) open() *Handover {
	h, err := Open(m.t.Context(), m.state, fakeGuard{&m.guarded}, func() { m.t.Error("the lock is taken") })
	runtest.OK(m.t, err)
	m.t.Cleanup(h.Close)
	return h
}

func (m *move) wantContainers(want string) {
	m.t.Helper()
	m.mu.Lock()
	defer m.mu.Unlock()
	var all []string
	for _, c := range m.containers {
		all = append(all, fmt.Sprint(c.ID, " ", c.State, " ", m.policies[c.ID]))
	}
	if got := strings.Join(all, ", "); got != want {
		m.t.Errorf("containers = %s, want %s", got, want)
	}
}

func TestExactlyOneSideServesAfterTheCommandHasDied(t *testing.T) {
	for name, c := range map[string]struct {
		stopped, deployed, serves bool
		containers, actions       string
	}{
		"during the copy":     {false, false, false, beforeMove, "discard"},
		"during the downtime": {true, false, false, beforeMove, "stop web, stop db, start db, start web, discard"},
		"the app has failed":  {true, true, false, beforeMove, "stop web, stop db, remove app, start db, start web, discard"},
		"the app runs":        {true, true, true, afterMove, "stop web, stop db"},
	} {
		t.Run(name, func(t *testing.T) {
			m, h, p := beginMove(t)
			if c.stopped {
				runtest.OK(t, h.Stop(t.Context(), p))
				m.wantContainers(afterMove)
			}
			if c.deployed {
				runtest.OK(t, h.Deploying())
			}
			if h.Close(); !m.guarded {
				t.Error("the guard is not installed")
			}

			m.serves = c.serves
			h = m.open()
			moved, err := h.Settle(t.Context(), m)
			runtest.OK(t, err)
			m.wantContainers(c.containers)
			if got := strings.Join(m.actions, ", "); got != c.actions || moved != c.serves {
				t.Errorf("actions = %s, moved = %t; want %s, %t", got, moved, c.actions, c.serves)
			}
			if h.Close(); m.guarded || m.open().Journal.App != "" {
				t.Error("the guard or the journal is left")
			}
		})
	}
}

func TestDockerStaysStoppedWhileTheAppMayRun(t *testing.T) {
	m, h, p := beginMove(t)
	runtest.OK(t, errors.Join(h.Stop(t.Context(), p), h.Deploying()))
	m.unreachable = errors.New("no master answers")
	_, settleErr := h.Settle(t.Context(), m)
	if backErr := h.GoBack(t.Context(), m); settleErr == nil || backErr == nil || !m.guarded {
		t.Errorf("Settle = %v, GoBack = %v, guarded = %t; want errors and a guard", settleErr, backErr, m.guarded)
	}
	m.wantContainers(afterMove)
}

func TestFailedStopIsUndone(t *testing.T) {
	m, h, p := beginMove(t)
	m.refused = "stop db"
	if err := h.Stop(t.Context(), p); err == nil {
		t.Fatal("Stop has succeeded")
	}
	runtest.OK(t, h.GoBack(t.Context(), m))
	m.wantContainers(beforeMove)
}

func TestContainerThatCannotStartDoesNotRestartTheOthers(t *testing.T) {
	m, h, p := beginMove(t)
	runtest.OK(t, h.Stop(t.Context(), p))
	h.Journal.startTimeout = time.Nanosecond
	m.refused = "start web"
	if err := h.GoBack(t.Context(), m); err == nil {
		t.Fatal("GoBack has succeeded")
	}
	m.refused = ""
	runtest.OK(t, h.GoBack(t.Context(), m))
	m.wantContainers(beforeMove)
	if got, want := strings.Join(m.actions, ", "), "stop web, stop db, start db, start web, discard"; got != want {
		t.Errorf("actions = %s, want %s", got, want)
	}
}

func TestReplacedContainerEndsTheMoveBeforeTheDowntime(t *testing.T) {
	m, h, p := beginMove(t)
	m.containers[0].ID = "newer"
	if err := h.Stop(t.Context(), p); err == nil || len(m.actions) > 0 {
		t.Errorf("Stop = %v after %q, want an error and no action", err, m.actions)
	}
}

func TestGuardWaitsForTheCommand(t *testing.T) {
	m, h, p := beginMove(t)
	runtest.OK(t, h.Stop(t.Context(), p))
	guard, err := Open(t.Context(), m.state, nil, func() {
		runtest.OK(t, h.Deploying())
		h.Close()
	})
	runtest.OK(t, err)
	defer guard.Close()
	want := []string{"docker update --restart always db", "docker update --restart on-failure:3 web"}
	if got := guard.Journal.RestoreCommands(); !guard.Journal.Deployed || !slices.Equal(got, want) {
		t.Errorf("journal = %+v with %q, want the last one with %q", guard.Journal, got, want)
	}
}

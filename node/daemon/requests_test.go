package daemon_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/feature/rules"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// request is sent again and again while the leader changes. Each change raises its app's generation by one.
type request struct {
	name string
	// changes is false for a read. safe means that the client repeats the request, so that it must succeed.
	changes, safe bool
	send          func(ctx context.Context, c *client.HTTP, app workload.App) error
}

func requests() []request {
	return []request{
		{"read", false, true, func(ctx context.Context, c *client.HTTP, app workload.App) error {
			_, err := c.App(ctx, app.Name)
			return err
		}},
		{"leader-read", false, true, func(ctx context.Context, c *client.HTTP, app workload.App) error {
			_, err := rules.List.Call(ctx, c, api.AppQuery{App: app.Name})
			return err
		}},
		{"deploy", true, true, func(ctx context.Context, c *client.HTTP, app workload.App) error {
			app.Services[0].Spec.Env["AT"] = time.Now().String()
			_, err := c.Deploy(ctx, app, false)
			return err
		}},
		{"recreate", true, false, func(ctx context.Context, c *client.HTTP, app workload.App) error {
			_, err := c.Submit(ctx, api.DeployRequest{App: app, Recreate: []string{"web"}})
			return err
		}},
		{"restart", true, false, func(ctx context.Context, c *client.HTTP, app workload.App) error {
			_, err := c.RestartApp(ctx, app.Name, nil)
			return err
		}},
		{"long", true, true, func(ctx context.Context, c *client.HTTP, app workload.App) error {
			run, err := rules.RunToEnd(ctx, c, rules.Ref{App: app.Name, Service: "web", Name: "restart"})
			if run.Error != "" {
				return errors.New(run.Error)
			}
			return err
		}},
	}
}

// sender sends one request, and counts the changes that have been applied for certain, and at most.
type sender struct {
	request
	app         workload.App
	least, most int64
}

func (s *sender) sendOnce(t *testing.T, c *client.HTTP) {
	began := time.Now()
	err := s.send(t.Context(), c, s.app)
	e, applied, unknown := api.Classify(err), err == nil, false
	if err != nil {
		unknown = strings.Contains(e.Message, "may or may not") || strings.Contains(e.Hint, "unless it had already finished")
		busy := s.name == "long" && e.Kind == api.KindConflict                        // the previous run has not ended
		gaveUp := e.Kind == api.KindUnavailable && time.Since(began) >= 5*time.Second // on a slow machine
		if t.Logf("%s: %v", s.app.Name, err); !busy && !gaveUp && (s.safe || !unknown) {
			t.Errorf("%s must not fail like this", s.app.Name)
		}
	}
	if s.changes && applied {
		s.least++
	}
	if s.changes && (applied || unknown) {
		s.most++
	}
}

// TestRequestsWhileTheLeaderChanges checks that each request succeeds or reports an unknown outcome, and that no change
// is applied twice. Each is sent both to the leader and to a follower.
func TestRequestsWhileTheLeaderChanges(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.With(t, 1, nodetest.Options{})
	first, second, third := threeMasters(t, c)
	masters := []*nodetest.Node{first, second, third}
	conn := laptop(t, c, masters) // a demoted node deletes its token
	var senders []*sender
	for i, r := range slices.Concat(requests(), requests()) {
		app := oneService(fmt.Sprint(r.name, "-", i))
		app.Services[0].Rules = []workload.Rule{{Name: "restart", Do: workload.DoRestart, At: "0 0 29 2 *"}}
		d, err := conn.Deploy(bounded(t), app, false)
		ok(t, err)
		senders = append(senders, &sender{r, app, d.Generation, d.Generation})
	}
	for _, event := range []struct {
		name   string
		happen func(leader, other *nodetest.Node)
	}{
		{"killed", func(leader, other *nodetest.Node) {
			leader.Kill()
			waitState(t, other, leader, topology.StatusNotReady)
			leader.Restart()
			waitState(t, leader, leader, topology.StatusReady)
		}},
		{"restarted", func(leader, _ *nodetest.Node) {
			leader.Restart()
			waitState(t, leader, leader, topology.StatusReady)
		}},
		{"demoted", func(leader, other *nodetest.Node) {
			waitNode(t, other, leader.ID, "a demotion", func(n topology.Node) bool {
				_, _ = other.API().PatchNode(t.Context(), leader.ID, api.NodePatch{Role: new(topology.RoleSub)}) // refused until all have caught up
				return n.Role == topology.RoleSub
			})
			waitDemoted(t, leader)
		}},
	} {
		at := -1
		waitStatus(t, first, "a leader", func(s api.Status) bool {
			at = slices.IndexFunc(masters, func(n *nodetest.Node) bool { return n.Name == s.Self.Leader })
			return at >= 0
		})
		t.Logf("the leader %s is %s", masters[at].Name, event.name)
		func() {
			var all sync.WaitGroup
			ctx, stop := context.WithCancel(t.Context())
			defer all.Wait()
			defer stop()
			for i, s := range senders {
				from := (at + i/len(requests())) % len(masters)
				conn := laptop(t, c, slices.Concat(masters[from:], masters[:from]))
				all.Go(func() {
					for pace := time.Tick(200 * time.Millisecond); ctx.Err() == nil; <-pace {
						s.sendOnce(t, conn)
					}
				})
			}
			event.happen(masters[at], masters[(at+1)%len(masters)])
		}()
	}
	for _, s := range senders {
		app := await(t, first, "app "+s.app.Name, func(ctx context.Context) (client.Answer[api.AppDetail], error) {
			return conn.App(ctx, s.app.Name)
		}, func(api.AppDetail) bool { return true })
		if app.Generation < s.least || app.Generation > s.most {
			t.Errorf("%s has generation %d, want %d to %d", s.app.Name, app.Generation, s.least, s.most)
		}
	}
}

// laptop returns an administrator's client that tries the masters in order.
func laptop(t testing.TB, c *nodetest.Cluster, masters []*nodetest.Node) *client.HTTP {
	t.Helper()
	token, err := os.ReadFile(c.Init.AdminToken)
	ok(t, err)
	clock, err := pki.NewClock(pki.ClockOptions{})
	ok(t, err)
	config, _, err := pki.EnrolTLS(c.Init.Fingerprint, clock)
	ok(t, err)
	var urls []string
	for _, m := range masters {
		urls = append(urls, fmt.Sprintf("https://127.0.0.1:%d", m.Options.APIPort))
	}
	conn, err := client.NewHTTP(client.HTTPOptions{Server: urls[0], Fallbacks: urls[1:], TLS: config, Token: auth.Secret(strings.TrimSpace(string(token)))})
	ok(t, err)
	t.Cleanup(conn.Close)
	return conn
}

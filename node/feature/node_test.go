package feature_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
)

func TestStreamsRelayDataAndErrors(t *testing.T) {
	t.Parallel()
	var h *feature.Host
	c, cut := featuretest.Start(t, func(host *feature.Host) { h = host }), make(chan error, 1)
	c.RunNode(func(n *feature.Node) {
		n.Handle("echo", func(_ context.Context, _ json.RawMessage, s io.ReadWriter) error {
			_, err := io.Copy(s, s)
			cut <- err
			return err
		})
		n.Handle("refuse", func(_ context.Context, request json.RawMessage, _ io.ReadWriter) error {
			return api.Conflictf("%s is full", request).WithHint("empty it")
		})
	})
	open := func(name string) feature.Stream {
		s, err := h.Open(t.Context(), h.Self(), name, "disk")
		c.Must(err)
		t.Cleanup(func() { s.Close() })
		return s
	}
	sent, s := bytes.Repeat([]byte("piccolo"), 200_000), open("echo")
	go func() {
		_, _ = s.Write(sent) // the reader sees any error
		_ = s.CloseWrite()
	}()
	if got, err := io.ReadAll(s); err != nil || !bytes.Equal(got, sent) || <-cut != nil {
		t.Errorf("got %d of %d bytes: %v", len(got), len(sent), err)
	}

	open("echo").Close()
	if <-cut == nil {
		t.Error("the handler took a broken stream for the end of its input")
	}

	s = open("refuse")
	_, err := s.Write(sent)
	c.WantError(err, api.KindConflict, `main: "disk" is full (empty it)`)
	_, err = io.ReadAll(s)
	c.WantError(err, api.KindConflict, "is full")
	_, err = io.ReadAll(open("unknown"))
	c.WantError(err, api.KindInvalid, "does not support")
}

func TestFailureDuringAShutdownIsAnInterruption(t *testing.T) {
	t.Parallel()
	var h *feature.Host
	var stopping atomic.Bool
	c := featuretest.Start(t, func(host *feature.Host) { h = host })
	c.RunNode(func(n *feature.Node) {
		n.Stopping = stopping.Load
		for name, err := range map[string]error{"fails": io.ErrClosedPipe, "refuses": api.Conflictf("full"), "restarts": api.Interruptedf("away")} {
			n.Handle(name, func(context.Context, json.RawMessage, io.ReadWriter) error { return err })
		}
	})
	for _, test := range []struct {
		handler        string
		stopping, want bool
	}{{"fails", false, false}, {"fails", true, true}, {"refuses", true, false}, {"restarts", false, true}} {
		stopping.Store(test.stopping)
		s, err := h.Open(t.Context(), h.Self(), test.handler, "disk")
		c.Must(err)
		if _, err := io.ReadAll(s); err == nil || errors.Is(err, op.ErrInterrupted) != test.want {
			t.Errorf("%+v: got %v", test, err)
		}
		s.Close()
	}
}

// A record reaches the node in its plan, comes back in its report, and becomes an alert.
func TestPlansReportsAndAlerts(t *testing.T) {
	t.Parallel()
	var notes *records.Set[Note]
	c := featuretest.Start(t, func(h *feature.Host) {
		notes = feature.Open[Note](h, records.Kind{Prefix: "notes", Tag: "note", Noun: "note", Limit: 1})
		h.Plan("note", func(string) any {
			if all := notes.Values(); len(all) > 0 {
				return all[0]
			}
			return nil
		})
		h.Alerts(func() []workload.Alert {
			if n, ok := feature.Reported[Note](h, h.Self(), "note"); ok {
				return []workload.Alert{{Kind: "Note", ID: "shop/" + n.Name, Message: n.Text}}
			}
			return nil
		})
		h.Admit(func(a workload.App) error { return api.Conflictf("no room for %s", a.Name) })
	})
	c.RunNode(func(n *feature.Node) {
		n.OnPlan("note", func(plan json.RawMessage) { n.Report("note", plan) })
	})
	wantAlerts := func(want string) {
		t.Helper()
		runtest.Eventually(t, "the alerts", func() string {
			got := ""
			for _, a := range c.Master.Alerts() {
				got += a.Message
			}
			if got != want {
				return fmt.Sprintf("they are %q", got)
			}
			return ""
		})
	}
	c.Must(notes.Save(t.Context(), "a", Note{"a", "hello"}, nil))
	wantAlerts("hello")
	c.Must(notes.Remove(t.Context(), "a"))
	wantAlerts("")
	_, _, err := c.Master.Apps().PutApp(t.Context(), workload.App{Name: "shop"}, apps.Change{By: "test", Reason: "deploy"})
	c.WantError(err, api.KindConflict, "no room for shop")
}

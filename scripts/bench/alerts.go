package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/scripts/lab"
)

// receiver is where the bench's webhook listens, beside the switch.
const receiver = "10.77.0.1:9099"

// measureAlerts tells what rules and the audit cost a master, and how soon a person hears of a lost board.
func measureAlerts(ctx context.Context, s *session, c *cluster) (err error) {
	l, err := lab.ListenIn(c.lab.SwitchNamespace(), receiver)
	if err != nil {
		return err
	}
	states := make(chan string, 16) // of the alerts of lost boards
	server := &http.Server{ReadHeaderTimeout: time.Second, Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var m alerting.Message
		_ = json.NewDecoder(r.Body).Decode(&m) // then it has no alerts
		if i := slices.IndexFunc(m.Alerts, func(a alerting.MessageAlert) bool { return a.Kind == workload.AlertNodeLost }); i >= 0 {
			select {
			case states <- m.Alerts[i].State:
			default:
			}
		}
	})}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(l) }) // it ends with an error
	defer func() {
		_, cleared := c.master().api.PutAlertConfig(ctx, alerting.Config{}, false)
		err = errors.Join(err, cleared, server.Close())
		serving.Wait()
	}()
	config := alerting.Config{Channels: []alerting.Channel{{Name: "hook", Type: alerting.Webhook, URL: "http://" + receiver}}}
	for i := range 20 {
		config.Rules = append(config.Rules, alerting.Rule{Name: fmt.Sprint("rule-", i), When: "any(nodes, .temperature > 200 or .disk > 100)"})
	}
	without, err := s.watched(ctx, c.master())
	if err != nil {
		return err
	}
	if _, err := c.master().api.PutAlertConfig(ctx, config, false); err != nil {
		return err
	}
	with, err := s.watched(ctx, c.master())
	if err != nil {
		return err
	}
	for _, x := range []struct {
		what, unit    string
		with, without float64
	}{{"memory (RSS)", "MB", with.rss[0], without.rss[0]}, {"CPU of one core", "%", with.cpu[0], without.cpu[0]}, {"written to its disk", "MB/day", with.flash[0], without.flash[0]}} {
		f := newFigure(c, "master with a channel and 20 rules, idle: "+x.what, x.unit, none)
		f.value(x.with)
		f.note("without them %s", f.show(x.without))
		f.add(s)
	}
	return errors.Join(c.auditCost(ctx), c.untilTold(ctx, states))
}

// auditCost makes changes, each of which has an entry.
func (c *cluster) auditCost(ctx context.Context) error {
	const changes = 50
	before, err := c.master().read()
	if err != nil {
		return err
	}
	for range changes / 2 {
		token, err := c.master().api.CreateToken(ctx, api.TokenRequest{})
		if err != nil {
			return err
		}
		if err := c.master().api.DeleteToken(ctx, token.ID); err != nil {
			return err
		}
	}
	after, err := c.master().read()
	if err != nil {
		return err
	}
	f := newFigure(c, "written for a change with its audit entry", "KB", none)
	f.value(float64(after.written-before.written) / 1000 / changes)
	f.note("%d in a row; %s of CPU time each", changes, (after.cpu-before.cpu)/changes)
	f.add(c.s)
	return nil
}

// untilTold pulls the cable of a sub, and plugs it in again.
func (c *cluster) untilTold(ctx context.Context, states <-chan string) error {
	lost, back := newFigure(c, "board lost → notification sent", "s", none), newFigure(c, "board back → notification sent", "s", none)
	lost.note("includes the alert's 1 min delay and 10 s of grouping")
	defer back.add(c.s)
	defer lost.add(c.s)
	for i := range max(1, c.s.opts.runs/10) {
		for _, step := range []struct {
			f            *figure
			cable, state string
		}{{lost, "down", "firing"}, {back, "up", "resolved"}} {
			at, err := cable(step.cable)(ctx, c, c.sub(i))
			if err != nil {
				return err
			}
			select {
			case state := <-states:
				if state != step.state {
					return fmt.Errorf("the channel received %s, expected %s", state, step.state)
				}
				step.f.sample(time.Since(at))
			case <-time.After(2 * workload.TroublePatience):
				return fmt.Errorf("the channel did not receive %s", step.state)
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	}
	return nil
}

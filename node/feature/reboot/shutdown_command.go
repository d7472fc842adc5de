package reboot

import (
	"context"
	"fmt"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/topology"
)

// followInterval is short enough to see the last state before the masters power off.
const followInterval = masterDelay / 6

type shutdownArguments struct {
	All      bool              `help:"power off all nodes"`
	Deadline topology.Duration `help:"power off after this {DURATION}, whatever still runs" unset:"5m"`
	Cancel   bool              `help:"start the services again, or stop waiting for nodes to return"`
	Yes      bool              `help:"do not prompt for confirmation"`
}

func shutdownCommand() op.Command {
	return op.Command{
		Path: "node shutdown", Usage: "stop all services and power off the cluster",
		Help: "Suspends failover and alerts, stops the services in their order, brings the copies up to date, " +
			"and powers off the subs and then the masters. Switch the nodes on again in any order: " +
			"the masters wait " + topology.Roughly(returnTimeout) + " for them. " +
			"Without flags, it shows the latest shutdown.",
		Examples: []string{"piccolo node shutdown --all", "piccolo node shutdown --all --yes --deadline 2m"},
		Action:   op.Custom(runShutdown),
	}
}

func runShutdown(ctx context.Context, c op.Doer, a shutdownArguments) (op.Output, error) {
	starts := a.All || a.Deadline != 0
	switch {
	case a.Cancel && starts:
		return op.Output{}, api.Invalidf("flag --cancel takes neither --all nor --deadline")
	case a.Cancel:
		return cancelShutdown(ctx, c)
	case !starts:
		s, err := GetShutdown.Call(ctx, c, op.None{})
		return op.Output{Value: s, Text: s.summary()}, err
	}

	q := ShutdownRequest{All: a.All, Deadline: a.Deadline}
	if err := StartShutdown.Check(q); err != nil {
		return op.Output{}, err
	}
	const question = "Stop all services and power off all nodes? Piccolo cannot switch them on again."
	if err := op.TerminalOf(ctx).Confirm(question); err != nil {
		return op.Output{}, err
	}
	s, err := StartShutdown.Call(ctx, c, q)
	if err != nil {
		return op.Output{}, err
	}
	return followShutdown(ctx, c, s)
}

func cancelShutdown(ctx context.Context, c op.Doer) (op.Output, error) {
	if _, err := CancelShutdown.Call(ctx, c, op.None{}); err != nil {
		return op.Output{}, err
	}
	s, _ := GetShutdown.Call(ctx, c, op.None{}) // it only adds the warnings
	for _, warning := range s.Warnings {
		op.TerminalOf(ctx).Note("Warning: " + warning + ".")
	}
	return op.Output{
		Value: op.Outcome{Done: "canceled"},
		Text:  "The shutdown has ended. Services run again, and failover and alerts are back on.",
	}, nil
}

func (s Shutdown) summary() string {
	switch {
	case s.State != stateDone:
		return s.notice()
	case s.Message != "":
		return "The last shutdown has ended: " + s.Message + "."
	}
	return "The cluster has returned from its last shutdown."
}

// followShutdown prints the progress of a shutdown until the masters power off.
func followShutdown(ctx context.Context, c op.Doer, s Shutdown) (op.Output, error) {
	note := op.TerminalOf(ctx).Note
	limit := time.Now().Add(time.Duration(s.Deadline))
	shown := ""
	warned := 0
	for {
		for ; warned < len(s.Warnings); warned++ {
			note("Warning: " + s.Warnings[warned] + ".")
		}
		if !s.suspension().GoingDown() {
			return op.Output{}, api.Conflictf("the shutdown has ended before the nodes were off (%s)", s.text()).
				WithHint("run `piccolo events` for details")
		}
		if s.State == stateMastersOff {
			return op.Output{Value: s, Text: "The masters are powering off. Wait until every board has halted " +
				"before you cut the power, and switch them on again in any order."}, nil
		}
		if s.Message != "" && s.text() != shown {
			shown = s.text()
			note(shown)
		}
		if !wake.Sleep(ctx, followInterval) {
			note("The shutdown continues. Run `piccolo node shutdown --cancel` to call it off.")
			return op.Output{}, ctx.Err()
		}

		call, cancel := context.WithTimeout(ctx, askTime)
		now, err := GetShutdown.Call(call, c, op.None{})
		silent := call.Err() != nil || err != nil && api.Classify(err).Kind == api.KindUnavailable
		cancel()
		switch {
		case err == nil:
			s = now
		case !silent:
			return op.Output{}, fmt.Errorf("cannot follow the shutdown, which continues: %w", err)
		case time.Now().After(limit):
			return op.Output{Value: s, Text: "The masters no longer respond. The deadline has passed, " +
				"so every node that got the order has powered off."}, nil
		}
	}
}

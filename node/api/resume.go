package api

import (
	"context"
	"errors"
	"time"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/host/wake"
)

const (
	// resumeLimit is how long Resume waits for a daemon that restarts. It exceeds the time for which a lost node is
	// expected back (master.Expected), so that the last attempt gets the cluster's final answer.
	resumeLimit = 45 * time.Second
	// Only the start of an attempt counts as waiting. One that lasts longer is doing the command's work.
	attemptStart = 5 * time.Second
)

// Resume continues a command whose first request ended with err. If that was an interruption, it calls attempt until
// the cluster serves it. It is for commands that cannot send the same request again; all others declare it Repeatable.
func Resume(ctx context.Context, err error, attempt func() error) error {
	var waited time.Duration
	for errors.Is(err, op.ErrInterrupted) && waited < resumeLimit {
		op.Report(ctx, op.Progress{Text: "trying again after an interruption"})
		if !wake.Sleep(ctx, time.Second) {
			return ctx.Err()
		}
		began := time.Now()
		next := attempt()
		waited += time.Second + min(time.Since(began), attemptStart)
		// An attempt that has not started says nothing about the outcome of the earlier one.
		if next == nil || !Classify(next).NotStarted {
			err = next
		}
	}
	return err
}

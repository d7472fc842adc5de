package master

import (
	"context"
	"errors"
	"fmt"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
)

// Hooks are the points at which the control plane consults a feature. Each is optional.
type Hooks struct {
	// Silences returns the silences that the notifier must observe.
	Silences func() []alerting.Silence
	// MuteAlert stores the acknowledgment of an alert that stays active.
	MuteAlert func(context.Context, alerting.Silence) error
	// ClaimBoard admits a board that joins with a token for expected boards, and may change its name and labels. The
	// returned operation is committed together with the new node.
	ClaimBoard func(context.Context, workload.Registration) (workload.Registration, store.Op, error)
}

func (m *Master) silences() []alerting.Silence {
	if m.Hooks.Silences == nil {
		return nil
	}
	return m.Hooks.Silences()
}

// MuteAlert stops the reminders for the active alert that s names.
func (m *Master) MuteAlert(ctx context.Context, s alerting.Silence) error {
	if m.Hooks.MuteAlert == nil {
		return errors.ErrUnsupported
	}
	return m.Hooks.MuteAlert(ctx, s)
}

func (m *Master) claimBoard(ctx context.Context, r workload.Registration) (workload.Registration, store.Op, error) {
	if m.Hooks.ClaimBoard == nil {
		return r, store.Op{}, fmt.Errorf("%w: no board is expected", auth.ErrDenied)
	}
	return m.Hooks.ClaimBoard(ctx, r)
}

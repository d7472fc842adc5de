package operation

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/topology"
)

func newID() string { return strings.ToLower(rand.Text()[:12]) }

// NewID returns the ID for a client's next operation. It fails unless all masters are known to store one.
func NewID(ctx context.Context, c op.Doer, what string) (string, error) {
	nodes, err := api.ListNodes.Call(ctx, c, op.None{})
	if err != nil {
		return "", err
	}
	masters := slices.DeleteFunc(nodes, func(n topology.Node) bool { return n.Role != topology.RoleMaster })
	if err := topology.Understood(masters, Format, what); err != nil {
		return "", err
	}
	return newID(), nil
}

// Call calls send with a new ID, which is empty if NewID fails. send must make a request that starts an operation and
// waits for it. If ctx is canceled, as by Ctrl-C, Call cancels the operation unless it is too late.
func Call(ctx context.Context, c op.Doer, send func(id string) error) error {
	id, err := NewID(ctx, c, "operations")
	if err != nil {
		return send("")
	}
	err = send(id)
	switch {
	case err == nil:
		return nil
	case errors.Is(ctx.Err(), context.Canceled):
		return abandon(ctx, c, id)
	case errors.Is(err, op.ErrInterrupted) && !api.Classify(err).NotStarted:
		e := *api.Classify(err)
		return e.WithHint("the operation continues unless it had already finished: "+
			"run `piccolo operation watch %s`", id)
	}
	return err
}

// abandon cancels the operation of a command that the user has interrupted, and returns the command's error.
func abandon(interrupted context.Context, c op.Doer, id string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(interrupted), cancelTimeout)
	defer cancel()
	_, err := Cancel.Call(ctx, c, id)
	switch {
	case err == nil:
		return fmt.Errorf("%w: the operation is being canceled", interrupted.Err())
	case api.Classify(err).Kind == api.KindNotFound: // it had not started
		return interrupted.Err()
	}
	return fmt.Errorf("%w: the operation was not canceled; run `piccolo operation watch %s` for its result",
		interrupted.Err(), id)
}

// Follow calls Wait, and keeps waiting if the leader changes.
func Follow(ctx context.Context, c op.Doer, id string) (o Operation, err error) {
	wait := func() (err error) {
		o, err = Wait.Call(ctx, c, id)
		return err
	}
	err = api.Resume(ctx, wait(), wait)
	return o, err
}

package topology

import (
	"errors"
	"fmt"
)

// ErrInvalid marks input that the sender can mend.
var ErrInvalid = errors.New("invalid")

// Invalidf is an ErrInvalid that says only what is wrong.
func Invalidf(format string, args ...any) error { return invalid{fmt.Errorf(format, args...)} }

type invalid struct{ error }

func (i invalid) Is(target error) bool { return target == ErrInvalid }
func (i invalid) Unwrap() error        { return i.error }

// ErrRemoved is what a node hears that no longer belongs to the cluster.
var ErrRemoved = errors.New("this node was removed from the cluster")

// ErrUnknownNode is what a node hears that was never removed: it joined after the
// backup was made that the masters were restored from.
var ErrUnknownNode = errors.New("the masters do not know this node")

// ErrIdentityInUse: another machine, or another connection, holds this
// identity now.
var ErrIdentityInUse = errors.New("this identity is in use by another machine")

// ErrTooOften: a node asks for what costs its masters something more often than
// an honest node needs it. It may ask again later.
var ErrTooOften = errors.New("too often: try again later")

// ErrNeeded: the cluster cannot do without this master now.
var ErrNeeded = errors.New("the cluster cannot do without it")

// ErrPortTaken: somebody else has a port that every node is to serve.
var ErrPortTaken = errors.New("the port is taken")

// ErrHostTaken: another app has the name of a host that is to lead to a service.
var ErrHostTaken = errors.New("the host's name is taken")

// ErrBehind: a master could not learn in time what the others have acknowledged. What it was asked for is not
// begun, and may be asked for again.
var ErrBehind = errors.New("learn what the other masters know")

// ErrClusterFull: the cluster has as many nodes, networks or containers as it may have.
var ErrClusterFull = errors.New("the cluster is full")

// ErrNotConnected: another cluster cannot be asked now.
var ErrNotConnected = errors.New("not connected")

// ErrSuperseded: a newer part of the cluster's history has begun without this
// master, or without the one that was asked.
var ErrSuperseded = errors.New("the cluster's history has gone on elsewhere")

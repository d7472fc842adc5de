package topology

import (
	"errors"
	"fmt"
)

// ErrInvalid marks invalid input that the sender can correct.
var ErrInvalid = errors.New("invalid")

// Invalidf returns an error that matches ErrInvalid without adding ErrInvalid's text to the message.
func Invalidf(format string, args ...any) error { return invalid{fmt.Errorf(format, args...)} }

type invalid struct{ error }

func (i invalid) Is(target error) bool { return target == ErrInvalid }
func (i invalid) Unwrap() error        { return i.error }

// ErrRemoved is returned to a node that was removed from the cluster.
var ErrRemoved = errors.New("this node was removed from the cluster")

// ErrUnknownNode is returned to a node that was never removed but has no record, because the masters were restored from
// a backup taken before it joined.
var ErrUnknownNode = errors.New("the masters do not know this node")

// ErrIdentityInUse means that another machine or connection currently holds the node's identity.
var ErrIdentityInUse = errors.New("this identity is in use by another machine")

// ErrTooOften means that the caller exceeded a rate or concurrency limit. It may retry later.
var ErrTooOften = errors.New("too many requests")

// ErrNeeded means that the cluster currently depends on the master in question.
var ErrNeeded = errors.New("the cluster depends on it")

// ErrPortTaken means that a port to be published on every node is already in use.
var ErrPortTaken = errors.New("port already in use")

// ErrHostTaken means that a hostname to be routed to a service is already in use.
var ErrHostTaken = errors.New("hostname already in use")

// ErrBehind means that a master could not catch up in time with the writes that other masters have acknowledged. It
// does not mean that the request has had no effect.
var ErrBehind = errors.New("cannot confirm that this master is up to date")

// ErrClusterFull means that the cluster has reached a limit, such as on nodes, networks or containers.
var ErrClusterFull = errors.New("the cluster is full")

// ErrNotConnected means that another cluster is currently unreachable.
var ErrNotConnected = errors.New("not connected")

// ErrSuperseded means that a newer epoch has started without this master, or without the master that was called.
var ErrSuperseded = errors.New("superseded by another epoch")

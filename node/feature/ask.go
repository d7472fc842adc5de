package feature

import (
	"context"
	"encoding/json"
	"io"
	"sync"
	"time"

	"piccolo.io/piccolo/topology"
)

const (
	askTimeout = 10 * time.Second
	maxAnswer  = 8 << 20
)

// Answer is one node's result of [Ask].
type Answer[T any] struct {
	Node  topology.Node
	Value T
	Err   error
}

// Ask calls a handler on all the given nodes at once, and decodes the JSON value that each writes.
func Ask[T any](ctx context.Context, h *Host, nodes []topology.Node, name string, request any) []Answer[T] {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	answers := make([]Answer[T], len(nodes))
	var asking sync.WaitGroup
	for i, n := range nodes {
		asking.Go(func() {
			s, err := h.Open(ctx, n.ID, name, request)
			if err == nil {
				defer s.Close()
				err = json.NewDecoder(io.LimitReader(s, maxAnswer)).Decode(&answers[i].Value)
			}
			answers[i].Node = n
			answers[i].Err = err
		})
	}
	asking.Wait()
	return answers
}

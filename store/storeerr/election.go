package storeerr

import (
	"context"
	"errors"
	"time"
)

const (
	electionRetries = 2
	electionPause   = 600 * time.Millisecond
)

// OutlastElection calls read, and repeats it a few times while it fails with ErrElection.
func OutlastElection(ctx context.Context, read func(context.Context) error) error {
	err := read(ctx)
	for n := 0; n < electionRetries && errors.Is(err, ErrElection); n++ {
		select {
		case <-ctx.Done():
			return err
		case <-time.After(electionPause):
			err = read(ctx)
		}
	}
	return err
}

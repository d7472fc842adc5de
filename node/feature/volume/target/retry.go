package target

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/topology/doubling"
)

const (
	// maxOutage is how long a request is retried, which covers the restart of a server or a router.
	maxOutage = 3 * time.Minute
	// maxUnreached applies instead to a server that has not answered yet, whose address may be wrong, or not since an
	// outage that lasted too long.
	maxUnreached       = 5 * time.Second
	minPause, maxPause = 100 * time.Millisecond, 10 * time.Second
)

// temporary marks an error after which the same request may succeed.
type temporary struct{ error }

func (t temporary) Unwrap() error { return t.error }

// retrier repeats the requests to one server during an outage.
type retrier struct{ reached atomic.Bool }

// retry calls attempt at least once, and again for as long as its error is temporary and the outage is short.
func (r *retrier) retry(ctx context.Context, attempt func() error) error {
	limit := maxUnreached
	if r.reached.Load() {
		limit = maxOutage
	}
	err := attempt()
	start := time.Now()
	pause := doubling.New(minPause, maxPause)
	for {
		if !errors.As(err, new(temporary)) {
			r.reached.Store(true)
			return err
		}
		if time.Since(start) >= limit || !wake.Sleep(ctx, pause.NextBackOff()) {
			r.reached.Store(false)
			return cmp.Or(context.Cause(ctx), err)
		}
		err = attempt()
	}
}

// download reads an object, and continues where it was after a broken connection.
type download struct {
	io.ReadCloser
	open   func(offset int64) (io.ReadCloser, error)
	offset int64
	// failures counts the errors since the last byte. err is final.
	failures int
	err      error
}

// maxFailures ends a download that breaks at the same place each time.
const maxFailures = 3

func startDownload(start int64, open func(offset int64) (io.ReadCloser, error)) (io.ReadCloser, error) {
	r, err := open(start)
	if err != nil {
		return nil, err
	}
	return &download{ReadCloser: r, open: open, offset: start}, nil
}

func (d *download) Read(p []byte) (int, error) {
	for d.err == nil {
		n, err := d.ReadCloser.Read(p)
		if n > 0 {
			d.offset += int64(n)
			d.failures = 0
		}
		if err == nil {
			return n, nil
		}
		d.failures++
		if err == io.EOF || d.failures == maxFailures {
			d.err = err
		} else if next, err := d.open(d.offset); err != nil {
			d.err = err
		} else {
			_ = d.Close() // it has failed
			d.ReadCloser = next
		}
		if n > 0 {
			return n, nil
		}
	}
	return 0, d.err
}

// replay reads the source of an upload, and keeps its last bytes so that they can be sent again.
type replay struct {
	source io.Reader
	// ring has the byte at offset n at index n%replaySize.
	ring []byte
	// offset is the position of the next Read, and end that of the source.
	offset, end int64
	// err is the source's error, including io.EOF.
	err error
}

// replaySize is twice the amount that an SFTP server can have left unacknowledged.
const replaySize = 2 * bytesInFlight

func (r *replay) Read(p []byte) (n int, err error) {
	at := int(r.offset % replaySize)
	p = p[:min(len(p), replaySize-at)]
	switch {
	case r.offset < r.end:
		n = copy(p[:min(len(p), int(r.end-r.offset))], r.ring[at:])
	case r.err != nil:
		return 0, r.err
	default:
		n, r.err = r.source.Read(p)
		overwritten := copy(r.ring[at:], p[:n])
		r.ring = append(r.ring, p[overwritten:n]...) // the ring grows until it has replaySize bytes
		r.end += int64(n)
	}
	r.offset += int64(n)
	return n, nil
}

// rewind returns to an earlier offset. It returns false if those bytes are no longer kept.
func (r *replay) rewind(offset int64) bool {
	r.offset = offset
	return offset >= 0 && r.end-offset <= replaySize
}

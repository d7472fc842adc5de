package anonymous

import (
	"context"
	"io"
	"time"

	"piccolo.io/piccolo/node/agent/runner"
)

// removalPause is the delay before a failed removal of an abandoned volume is repeated.
const removalPause = time.Minute

// announce tells a node about a volume before it is copied there. If the returned stream ends before the volume has
// been passed to a slot, the node deletes the copy. A master that has lost power or its leadership could not do that.
func (s *Service) announce(ctx context.Context, v Volume) (io.Closer, error) {
	stream, err := s.h.Open(ctx, v.Node.ID, name, request{Expect: &v.AnonymousVolume})
	if err != nil {
		return nil, err
	}
	if _, err := io.CopyN(io.Discard, stream, 1); err != nil {
		_ = stream.Close()
		return nil, err
	}
	return stream, nil
}

// expect serves announce. It saves the record of an incoming volume, acknowledges that, and waits for the stream's end.
func (k *keeper) expect(ctx context.Context, v runner.AnonymousVolume, master io.Writer) error {
	k.deleting.Lock()
	k.expected[v.Name] = true
	k.deleting.Unlock()
	defer func() {
		k.deleting.Lock()
		delete(k.expected, v.Name)
		k.deleting.Unlock()
		k.VolumesChanged()
	}()

	v.Incoming = true
	record := func(list runner.Anonymous) runner.Anonymous { return append(list, v) }
	if err := k.Runner.ChangeAnonymous(record); err != nil {
		return err
	}
	if _, err := io.WriteString(master, "\n"); err != nil {
		return err
	}
	<-ctx.Done()
	return nil
}

// abandoned returns the incoming volumes that no master is going to complete. The caller must hold k.deleting.
func (k *keeper) abandoned() (list runner.Anonymous) {
	for _, v := range k.Runner.Anonymous() {
		if v.Incoming && !k.expected[v.Name] {
			list = append(list, v)
		}
	}
	return list
}

// removeAbandoned deletes the abandoned volumes, whose originals are on other nodes. It returns the delay before
// another attempt, or 0 if none is needed.
func (k *keeper) removeAbandoned(ctx context.Context) (retry time.Duration) {
	k.deleting.Lock()
	defer k.deleting.Unlock()
	for _, v := range k.abandoned() {
		if err := k.remove(ctx, v.Name); err != nil {
			k.Logger.Warn("cannot delete the volume of an interrupted transfer", "volume", v.Name, "error", err)
			retry = removalPause
		}
	}
	return retry
}

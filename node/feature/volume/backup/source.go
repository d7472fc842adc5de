package backup

import (
	"cmp"
	"context"
	"errors"
	"io"
	"strconv"
	"time"

	"piccolo.io/piccolo/node/api"
	bundle "piccolo.io/piccolo/node/api/backup"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload"
)

// Source is the archive that a plain volume is restored from.
type Source struct {
	Archive
	Options transfer.Options

	volume string
	store  *Store
	key    bundle.Key
}

// Find returns the newest archive of d on the target from, or the newest that was made by at. The default target is
// that of d. It checks the archive's signature and the key. See OpenFor for trustOld. The caller must close the result.
func (s *Service) Find(ctx context.Context, d workload.Data, from string, key bundle.Key, trustOld bool, at time.Time) (_ *Source, err error) {
	t := taskOf(d)
	if t.To = cmp.Or(from, t.To); t.To == "" {
		return nil, api.Invalidf("it has no backup target").WithHint("use --from to name one")
	}
	src := &Source{volume: t.name, key: key, Options: transfer.Options{SkipDevices: true}}
	if src.store, err = s.OpenFor(ctx, t.To, key, trustOld); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			src.Close()
		}
	}()
	list, err := src.store.archives(ctx, t.dir())
	if err == nil {
		src.Archive, err = choose(list, at, t.name)
	}
	if err != nil {
		return nil, err
	}
	var newest Archive
	if s.update(t, func(st *state) { newest = st.Archive }); at.IsZero() && src.store.oldCA == nil && newest.Number > src.Number {
		return nil, api.Conflictf("the target no longer has the newest backup, of %s", stamp(newest.Time)).
			WithHint("use --at %s to restore the one before it", stamp(src.Time))
	}
	m, err := src.store.Manifest(ctx, src.Name)
	if err != nil {
		return nil, suggestOlder(err)
	}
	src.Options.Size, _ = strconv.ParseInt(m.Meta[metaSize], 10, 64) // only an estimate
	src.Options.File = m.Meta[metaFile] == "true"
	if err := m.Opens(key); err != nil {
		return nil, err
	}
	return src, nil
}

// Close closes the connection to the target.
func (s *Source) Close() { s.store.Close() }

// Verify downloads the archive and checks it against its signed checksum.
func (s *Source) Verify(ctx context.Context) error {
	op.Report(ctx, op.Progress{Text: "verifying the backup of " + s.volume})
	return suggestOlder(s.store.Verify(ctx, s.Name))
}

// Read calls read with the compressed tar archive. See [Store.Get].
func (s *Source) Read(ctx context.Context, read func(io.Reader) error) error {
	return suggestOlder(s.store.Get(ctx, s.Name, s.key, read))
}

func suggestOlder(err error) error {
	if errors.Is(err, ErrDamaged) {
		return api.Conflictf("%w", err).WithHint("run `piccolo backup archives`, and choose an older backup with --at")
	}
	return err
}

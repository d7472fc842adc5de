package volume

import (
	"context"
	"slices"

	"piccolo.io/piccolo/node/feature/volume/transfer"
)

// stageBesideVolumes extracts the parts that the node has, while their services still run. A damaged backup then stops
// none of them. The other parts must wait for the hold, because staging creates their volumes.
func (x *restore) stageBesideVolumes(ctx context.Context) error {
	var keys []string
	for _, p := range x.parts {
		if !p.missing {
			keys = append(keys, p.Key)
		}
	}
	if len(keys) == 0 {
		return nil
	}
	lock, err := x.places.Lock(ctx, keys...)
	if err != nil {
		return err
	}
	defer lock.Release()

	for i, p := range x.parts {
		if p.missing {
			continue
		}
		exists, err := transfer.On(x.Host, x.to.ID).Exists(lock.Context(), p.Place)
		if err == nil && exists {
			err = x.stage(lock.Context(), i)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// stage extracts a part beside its volume, unless it has done so for the app's present project files. A path that is inside
// another one, or is listed twice, is extracted only once.
func (x *restore) stage(ctx context.Context, i int) (err error) {
	p := x.parts[i]
	contains := func(o *restorePart) bool { return o.Place.Path != p.Place.Path && within(p.Place.Path, o.Place.Path) }
	same := func(o *restorePart) bool { return o.Place.String() == p.Place.String() }
	if slices.ContainsFunc(x.parts, contains) || slices.ContainsFunc(x.parts[:i], same) {
		return nil
	}
	options := p.source.Options.Restoring(x.targetRevision(p.App), p.Place.Path)
	if p.staged != nil && options == p.source.Options {
		return nil
	}
	p.source.Options = options
	p.staged, err = x.files.stage(ctx, p.source, p.Place)
	return err
}

func (x *restore) discardStaged(ctx context.Context) {
	for _, p := range x.parts {
		if p.staged != nil {
			p.staged.Discard(ctx)
		}
	}
}

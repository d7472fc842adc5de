package notes

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/topology"
)

const (
	// MaxNotes limits the notes of a request, and those that are remembered for an app.
	MaxNotes = 500

	idBytes    = 6
	retryDelay = 5 * time.Second
)

// ID identifies a note. It ignores the file and line, which change with unrelated edits.
func ID(note compose.Finding) string {
	sum := sha256.Sum256([]byte(note.Key + "\n" + note.Message))
	return hex.EncodeToString(sum[:idBytes])
}

// ShownNotes lists notes of an app.
type ShownNotes struct {
	App string `json:"-" path:"app"`
	// IDs has 12 hexadecimal digits for each note.
	IDs []string `json:"ids"`
}

func (n ShownNotes) check() error {
	if len(n.IDs) > MaxNotes {
		return api.Invalidf("too many notes (%d): the limit is %d", len(n.IDs), MaxNotes)
	}
	for _, id := range n.IDs {
		if decoded, err := hex.DecodeString(id); err != nil || len(decoded) != idBytes {
			return api.Invalidf("invalid note ID %q: must be %d hexadecimal digits", topology.Shorten(id), 2*idBytes)
		}
	}
	return nil
}

// MarkShown records that a deploy shows these notes, and returns the IDs of those that an earlier deploy has shown.
var MarkShown = op.Op[ShownNotes, []string]{
	ID:      "markNotesShown",
	Route:   "POST /api/v1/apps/{app}/shown-notes",
	Summary: "record the notes that a deploy shows",
	Needs:   auth.AppsWrite,
	On:      func(n ShownNotes) auth.Resource { return auth.OfApp(n.App) },
	Audit:   func(n ShownNotes) (string, string) { return "record shown notes", n.App },
	Flags:   op.HandlerAudits, // only a refusal is recorded: the deploy has its own entry
	Check:   ShownNotes.check,
}

type server struct {
	h     *feature.Host
	shown *records.Set[ShownNotes]
}

// Serve adds the feature to a node.
func Serve(h *feature.Host) {
	shown := feature.Open[ShownNotes](h, records.Kind{
		Prefix:    "shown-notes",
		Tag:       "shown-notes",
		Noun:      "shown note",
		List:      "piccolo deploy --dry-run",
		Unplanned: true,
	})
	s := server{h: h, shown: shown}
	op.Handle(h.Router, MarkShown, s.markShown)
	h.Reconcile(s.forgetRemovedApps, master.AppsChanged, shown)
}

func (s server) markShown(ctx context.Context, _ auth.Principal, r ShownNotes) ([]string, error) {
	if _, err := s.h.Cluster.App(r.App); err != nil {
		return nil, err
	}
	record, _ := s.shown.Get(r.App)
	repeated := slices.DeleteFunc(slices.Clone(r.IDs), func(id string) bool {
		return !slices.Contains(record.Value.IDs, id)
	})
	if len(repeated) == len(r.IDs) {
		return repeated, nil
	}
	// Other notes are kept while there is room: a detached deploy, or one with other profiles, has only some of them.
	ids := slices.Clone(r.IDs)
	for _, id := range record.Value.IDs {
		if len(ids) < MaxNotes && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return repeated, s.shown.Save(ctx, r.App, ShownNotes{IDs: ids}, nil)
}

func (s server) forgetRemovedApps(ctx context.Context, w records.Writer) (again time.Duration) {
	for _, record := range s.shown.All() {
		if _, _, exists := s.h.Rollout(record.Key); exists {
			continue
		}
		if err := w.Commit(ctx, s.shown.Delete(record.Key, record.Revision)); err != nil {
			again = retryDelay
		}
	}
	return again
}

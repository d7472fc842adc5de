package feature_test

import (
	"context"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/topology"
)

// Note is a message for the cluster's users.
type Note struct {
	Name string `json:"name" path:"name"`
	Text string `json:"text" help:"{TEXT} of the note"`
}

var read, write = auth.NewAction("notes:read", auth.RoleViewer), auth.NewAction("notes:write", auth.RoleOperator)

// List lists the notes by name.
var List = op.Op[op.None, []Note]{
	ID: "listNotes", Route: "GET /api/v1/notes", Summary: "list the notes", Needs: read,
}

// Put adds a note, or replaces the one with the same name.
var Put = op.Op[Note, op.None]{
	ID: "putNote", Route: "PUT /api/v1/notes/{name}", Summary: "add a note", Needs: write,
	Audit: func(n Note) (string, string) { return "add note", n.Name },
}

// Remove removes a note.
var Remove = op.Op[string, op.None]{
	ID: "removeNote", Route: "DELETE /api/v1/notes/{name}", Summary: "remove a note", Needs: write,
	Audit: func(name string) (string, string) { return "remove note", name },
}

// Serve adds the feature to a node.
func Serve(h *feature.Host) {
	notes := feature.Open[Note](h, records.Kind{
		Prefix: "notes", Tag: "note", Noun: "note", List: "piccolo note ls", Format: 6, Limit: 20,
	})
	op.Handle(h.Router, List, func(context.Context, auth.Principal, op.None) ([]Note, error) {
		return notes.Values(), nil
	})
	op.HandleAction(h.Router, Put, func(ctx context.Context, _ auth.Principal, n Note) error {
		if err := topology.ValidateName(n.Name); err != nil {
			return err
		}
		return notes.Save(ctx, n.Name, n, nil)
	})
	op.HandleAction(h.Router, Remove, func(ctx context.Context, _ auth.Principal, name string) error {
		return notes.Remove(ctx, name)
	})
}

// Commands returns the feature's commands.
func Commands() []op.Command {
	return []op.Command{
		{Path: "note", Usage: "manage notes"},
		{Path: "note ls", Usage: "list the notes", Action: op.Table(List, "No notes found.",
			[]string{"NAME", "TEXT"}, func(n Note) []any { return []any{n.Name, n.Text} })},
		{Path: "note add", Args: "NAME", Usage: "add a note",
			Action: op.Done(Put, "added", func(n Note) string { return "Note " + n.Name + " added." })},
		{Path: "note rm", Args: "NAME", Usage: "remove a note",
			Action: op.Done(Remove, "removed", func(name string) string { return "Note " + name + " removed." })},
	}
}

func TestNotes(t *testing.T) {
	c, ctx, note := featuretest.Start(t, Serve), t.Context(), Note{"wifi", "see the router"}
	_, err := Put.Call(ctx, c.As(auth.RoleViewer), note)
	c.WantError(err, api.KindDenied, "lacks notes:write, which requires the operator role")
	_, err = Put.Call(ctx, c.As(auth.RoleOperator), note)
	c.Must(err)
	if list, err := List.Call(ctx, c.As(auth.RoleViewer), op.None{}); len(list) != 1 || list[0] != note {
		t.Errorf("got %v, %v", list, err)
	}
	_, err = Remove.Call(ctx, c.As(auth.RoleAdmin), "wifi")
	c.Must(err)
	c.WantAudit(
		"viewer notes:write add note wifi: denied",
		"operator notes:write add note wifi: ok",
		"admin notes:write remove note wifi: ok",
	)
}

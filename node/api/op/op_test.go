package op_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
)

func TestIncompleteDeclarationsAreRejected(t *testing.T) {
	type plain = op.Op[op.None, op.None]
	public := plain{ID: "a", Route: "POST /a", Flags: op.Public, Audit: op.Unaudited[op.None]}
	for want, o := range map[string]plain{
		"needs a permission":     {ID: "b", Route: "GET /b"},
		"without an audit entry": {ID: "b", Route: "DELETE /b", Needs: auth.NodesWrite},
		"is added twice":         public,
	} {
		t.Run(want, func(t *testing.T) {
			var r op.Router
			r.Guard(public.Spec())
			defer func() {
				if got := fmt.Sprint(recover()); !strings.Contains(got, want) {
					t.Errorf("got panic %q", got)
				}
			}()
			op.HandleAction(&r, o, func(context.Context, auth.Principal, op.None) error { return nil })
		})
	}
}

type request struct {
	Name   string        `json:"-" path:"name"`
	DryRun bool          `json:"-" query:"dry_run"`
	Last   time.Duration `json:"-" query:"last" default:"1h"`
	Tags   []string      `json:"-" query:"tag"`
	Text   string        `json:"text"`
}

var put = op.Op[request, string]{
	ID: "put", Route: "PUT /notes/{name}", Needs: auth.AppsWrite,
	On:    func(r request) auth.Resource { return auth.OfApp(r.Name) },
	Audit: func(r request) (string, string) { return "put", r.Name },
}

func TestEncodeBuildsPathAndBody(t *testing.T) {
	path, body := put.Spec().Encode(request{Name: "a/b", Tags: []string{"x", "y z"}})
	if _, whole := body.(request); path != "/notes/a%2Fb?last=0s&tag=x&tag=y+z" || !whole {
		t.Errorf("got %s with %#v", path, body)
	}
}

func TestOnlyDryRunsAreNotAudited(t *testing.T) {
	var got op.Access
	r := &op.Router{Gate: func(ctx context.Context, _ auth.Principal, a op.Access, do func(context.Context) error) error {
		got = a
		return do(ctx)
	}}
	op.Handle(r, put, func(_ context.Context, _ auth.Principal, r request) (string, error) { return r.Text, nil })
	for dryRun, want := range map[bool]string{false: "put", true: ""} {
		out, err := put.Run(t.Context(), r, auth.Anonymous(), request{Name: "a", DryRun: dryRun, Text: "hi"})
		if out != "hi" || err != nil || got.Operation != want || got.Resource != auth.OfApp("a") {
			t.Errorf("dry run %t: got %q, %v with %+v", dryRun, out, err, got)
		}
	}
}

package cli

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/topology"
)

type pet struct {
	Name   string            `json:"-" path:"name"`
	Owner  string            `json:"owner" help:"{NAME} of the owner" default:"anna"`
	Walk   topology.Duration `json:"walk" help:"{DURATION} of a walk" default:"1h"`
	Legs   int               `json:"legs" help:"{NUMBER} of legs" default:"4"`
	Tame   bool              `json:"tame" help:"the pet is tame"`
	Site   *string           `json:"site" help:"{SITE} of the pet"`
	Food   []string          `json:"food" help:"{FOOD}; may be repeated"`
	Labels map[string]string `json:"labels" flag:"label" help:"label as {KEY=VALUE}"`
	Fed    time.Time         `json:"fed,omitzero"`
}

// petCommands is a feature with every kind of action and flag.
func petCommands() []op.Command {
	add := op.Op[pet, json.RawMessage]{Route: "PUT /api/v1/pets/{name}"}
	list := op.Op[op.None, []pet]{Route: "GET /api/v1/pets"}
	remove := op.Op[string, op.None]{Route: "DELETE /api/v1/pets/{name}"}
	return []op.Command{
		{
			Path: "node pet", Usage: "manage pets", Help: "Pets live on nodes.",
			Action: op.Custom(func(context.Context, op.Doer, op.None) (op.Output, error) {
				return op.Output{Text: "No pets.", Columns: []string{"OWNER"}}, nil
			}),
		},
		{
			Path: "node pet add", Args: "NODE", Usage: "add a pet",
			Action: op.Line(add, func(p pet, sent json.RawMessage) string { return p.Name + " " + string(sent) }),
		},
		{
			Path: "node pet ls", Usage: "list the pets", Stale: true,
			Action: op.Table(list, "No pets.", []string{"OWNER", "FED", "AGE", "FOOD", "LABELS", "LEGS"}, func(p pet) []any {
				return []any{p.Owner, p.Fed, op.Age(p.Fed), p.Food, p.Labels, p.Legs}
			}),
		},
		{
			Path: "node pet rm", Args: "NAME", Usage: "remove a pet",
			Action: op.Done(remove, "removed", func(name string) string { return "Pet " + name + " removed." }),
		},
	}
}

// servePets serves the routes of petCommands. The child cluster barn has no quorum.
func servePets(b *bench) {
	f, mux := b.daemon, http.NewServeMux()
	pets := []pet{{Owner: "ev\x1bil", Fed: f.past(3 * time.Hour), Food: []string{"a", "b"}, Labels: map[string]string{"y": "2", "x": "1"}}}
	mux.HandleFunc("GET /api/v1/pets", func(w http.ResponseWriter, _ *http.Request) { f.write(w, 200, "application/json", pets) })
	mux.HandleFunc("GET /clusters/barn/api/v1/pets", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("stale") == "" {
			f.refuse(w, api.Unavailablef("no quorum"))
			return
		}
		w.Header().Set(api.AsOfHeader, f.past(5*time.Minute).Format(time.RFC3339Nano))
		f.write(w, 200, "application/json", pets)
	})
	mux.HandleFunc("PUT /api/v1/pets/{name}", func(w http.ResponseWriter, r *http.Request) {
		var body json.RawMessage
		_ = json.NewDecoder(r.Body).Decode(&body)
		f.write(w, 200, "application/json", body)
	})
	mux.HandleFunc("DELETE /api/v1/pets/{name}", func(w http.ResponseWriter, r *http.Request) {
		if r.PathValue("name") == "none" {
			f.refuse(w, api.NotFoundf("pet not found"))
		}
	})
	b.serveWith(mux)
}

// TestFeatureCommandsActLikeBuiltInOnes checks that a command declared as data behaves like a hand-written one.
func TestFeatureCommandsActLikeBuiltInOnes(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	servePets(b)
	for _, tc := range []struct {
		line      string
		code      int
		out, errs string
	}{
		{"add rex", 0, `rex {"owner":"anna","walk":"1h0m0s","legs":4,"tame":false,"site":null,"food":`, ""},
		{
			"add --owner ben rex --walk 2d --legs 3 --tame --site= --food a --food b --label x=1", 0,
			`rex {"owner":"ben","walk":"48h0m0s","legs":3,"tame":true,"site":"","food":["a","b"],"labels":{"x":"1"}}` + "\n", "",
		},
		{"add rex -o yaml", 0, "owner: anna\n", ""},
		{"add", 2, "", "NODE is missing\nHint: see: piccolo node pet add --help"},
		{"add rex max", 2, "", `unexpected argument "max"`},
		{"add rex --walk far", 2, "", "must be a duration"},
		{"add rex --label x", 2, "", "must be KEY=VALUE"},
		{"add --help", 0, "Examples:\n     piccolo node pet add NODE", ""},
		{"add --help", 0, "DURATION of a walk (default: 1h)", ""},
		{"add " + completionFlag, 0, "board-1\nboard-2\n", ""},
		{"add --ow " + completionFlag, 0, "--owner\n", ""},
		{"list", 0, "OWNER   FED      AGE   FOOD   LABELS    LEGS\nevil    3h ago   3h    a, b   x=1,y=2   0\n", ""},
		{"ls -o json", 0, `"owner": "ev\u001bil"`, ""},
		{"ls --cluster barn", 0, "evil", "not live: no quorum\nas of "},
		{"ls --cluster barn --stale", 0, "evil", "(5m ago): cached state"},
		{"", 0, "OWNER\n", "No pets.\n"},
		{"remove r\x1bex", 0, "Pet rex removed.\n", ""},
		{"rm rex -o json", 0, `"done": "removed"`, ""},
		{"rm none", 3, "", "Error: pet not found"},
	} {
		b.out.Reset()
		b.err.Reset()
		a := b.app(&b.out)
		a.features = petCommands()
		b.want(tc.code, a.run(t.Context(), strings.Fields("piccolo node pet "+tc.line)), tc.out, tc.errs)
	}
}

package volume

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload/tree"
)

func TestDecideOnADelivery(t *testing.T) {
	type nodes = []transfer.Comparison
	file := tree.Tree{"a": {}}
	has := func(id string) transfer.Comparison {
		return transfer.Comparison{Known: true, Current: id, Digest: tree.DigestOf(id)}
	}
	removes := has("p")
	removes.Removed.Files = 1
	differs := transfer.Comparison{Changed: file, Conflicts: file}
	for name, c := range map[string]struct {
		app, choice string // the project's digest is "p"
		nodes       nodes
		want        string
	}{
		"first deploy":                {"", "", nil, "fill"},
		"unchanged":                   {"p-1", "", nodes{has("p-1")}, "keep"},
		"edited":                      {"o", "", nodes{has("o")}, "deliver"},
		"only lacks files":            {"o", "", nodes{{Known: true, Current: "o", Needless: true}}, "keep"},
		"removal of left files":       {"p", "", nodes{removes}, "deliver"},
		"not delivered yet":           {"p-1", "", nodes{has("o")}, "keep"},
		"reverted before it arrived":  {"o-1", "", nodes{has("p")}, "deliver"},
		"a rollback has left files":   {"p", "", nodes{{Known: true, Current: "p", Digest: "o"}}, "deliver"},
		"removed and edited":          {"", "", nodes{has("o-1")}, "deliver"},
		"earlier release, equal":      {"", "", nodes{{}}, "record"},
		"earlier release, recorded":   {"", "", nodes{{Known: true, Digest: "p"}}, "keep"},
		"earlier release, different":  {"", "", nodes{differs}, "report"},
		"earlier release, one of two": {"", "", nodes{{}, differs}, "report"},
		"earlier release, with flag":  {"", deploy.Overwrite, nodes{differs}, "conflict"},
		"record lost, unchanged":      {"p", "", nodes{differs}, "keep"},
		"record lost, edited":         {"o", "", nodes{differs}, "conflict"},
	} {
		out := decideDelivery(deploy.FilesRequest{Digest: "p", Conflicts: c.choice},
			deploy.FilesComparison{Delivery: c.app}, c.nodes)
		got := ""
		switch kept := out.Delivery == c.app && !out.New; {
		case len(out.Conflicts) > 0:
			got = "conflict"
		case out.New && out.Prepare && strings.HasPrefix(out.Delivery, "p-"):
			got = "deliver"
		case out.New && out.Delivery == "p":
			got = "fill"
		case kept && out.Prepare:
			got = "record"
		case kept && len(out.Unknown) > 0:
			got = "report"
		case kept:
			got = "keep"
		}
		if got != c.want {
			t.Errorf("%s: got %q (%+v), want %q", name, got, out, c.want)
		}
	}
}

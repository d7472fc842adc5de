package compose

import (
	"slices"
	"testing"

	"github.com/compose-spec/compose-go/v2/schema"
	"github.com/compose-spec/compose-go/v2/tree"
)

// A key that a new release of compose-go adds needs a decision: support it, ignore it with a warning, or refuse it.
func TestEveryKeyOfTheSchemaHasARule(t *testing.T) {
	top := with(topRules(), map[string]rule{
		"services": each(serviceRules()),
		"jobs":     each(jobRules()),
		"version":  {}, // project.version drops it
	})
	paths := schema.AttributePaths()
	if len(paths) < 500 {
		t.Fatalf("the schema has only %d keys", len(paths))
	}
	for _, path := range paths {
		keys := slices.DeleteFunc(path.Parts(), func(part string) bool { return part == tree.PathMatchList })
		if !hasRule(top, keys) {
			t.Errorf("%s has no rule", path)
		}
	}
}

func hasRule(rules map[string]rule, path []string) bool {
	r, known := rules[path[0]]
	if len(path) == 1 {
		return known || path[0] == tree.PathMatchAll // a name that the user chooses
	}
	coversAllBelow := r.no != "" || r.skip != ""
	return known && (coversAllBelow || hasRule(r.keys, path[1:]))
}

package apps

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
)

func TestComposeFileIsKeptOutsideTheRevisions(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	want := func(text string) {
		t.Helper()
		if got, err := c.Original(t.Context(), "shop"); got != text || err != nil {
			t.Errorf("the file is %.20q (%v), want %q", got, err, text)
		}
	}
	for _, step := range []struct {
		sent, kept string
	}{{"# a", "# a"}, {strings.Repeat("#", workload.MaxOriginal+1), ""}, {"# b", "# b"}, {"# c", "# c"}} {
		c.mustPutApp(workload.App{Name: "shop", Original: step.sent})
		want(step.kept)
	}
	if all := c.Revisions("shop"); len(all) != 1 || all[0].Original != "" {
		t.Errorf("the revisions are %+v", all)
	}
	runtest.OK(t, c.RemoveApp(t.Context(), "shop", Change{}))
	want("")
}

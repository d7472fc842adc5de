package cli

import (
	"os"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/editor"
)

func TestEditOfEarlierRevisionIsComparedWithTheRunningOne(t *testing.T) {
	c := startProjectCluster(t)
	first := c.kept().Spec.ProjectID
	c.edit("", map[string]string{"site/index.html": "two\n"}, 200, "")
	c.edit("&dry_run=1&revision=1&project="+first, map[string]string{"site/index.html": "three\n"}, 200, `-two\n+three`)
}

func TestProjectDiffHasLinesOnlyForFilesThatBothRevisionsKeep(t *testing.T) {
	c := startProjectCluster(t)
	c.first.save("site/index.html", "two\n")
	c.first.save("site/new.html", "new\n")
	c.Must(os.Chmod(c.first.path+"/passwd", 0o644))
	c.Must(os.Remove(c.first.path + "/site/old.html"))
	c.first.deploy("revision 2")

	query := api.AppDiffQuery{App: "home"}
	got, err := editor.DiffProject.Call(t.Context(), c.As(auth.RoleOperator, "home"), query)
	want := []deploy.ChangedFile{
		{Path: "passwd", Change: "added"},
		{Path: "site/index.html", Change: "edited", Lines: "@@ -1,1 +1,1 @@\n-one\n+two"},
		{Path: "site/new.html", Change: "added"},
		{Path: "site/old.html", Change: "removed"},
	}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %+v (%v), want %+v", got, err, want)
	}
	if got, err := editor.DiffProject.Call(t.Context(), c.As(auth.RoleViewer), query); err == nil {
		t.Errorf("a viewer got %+v, want a refusal", got)
	}
}

func TestEditOfOverriddenVariableHasWarning(t *testing.T) {
	c := startProjectCluster(t)
	c.first.save("../outside.env", "TZ=CET\n")
	c.first.expect("deploy -d --env-file "+c.first.path+"/.env --env-file "+c.first.path+"/../outside.env "+c.first.path,
		0, "revision 2", "")
	second := c.fetch()
	second.deploy("unchanged")
	if got := second.err.String(); strings.Contains(got, "no effect") {
		t.Errorf("got %q without an edit, want no warning", got)
	}
	const warning = ".env:2: the new value of TZ has no effect, because .piccolo-project.env overrides it"
	c.edit("&dry_run=1", map[string]string{".env": "\nTZ=EST\n"}, 200, warning)
	second.save(".env", "\nTZ=EST\n")
	second.expect("deploy -d "+second.path, 0, "unchanged", warning)
}

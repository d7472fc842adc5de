package deploy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

// siteAt returns an app in which every generated name is made of the given letter.
func siteAt(letter string, paths ...string) workload.App {
	version := strings.Repeat(letter, 10)
	spec := workload.ContainerSpec{
		Image: "nginx:1@sha256:" + strings.Repeat(letter, 64),
		Secrets: []workload.SecretUse{
			{Name: "site_html.piccolo-" + version + "-" + version, Target: "/html", Directory: true},
			{Name: "site_web-conf-123456-" + version, Fills: "web+conf"},
		},
	}
	for n, name := range paths {
		spec.Mounts = append(spec.Mounts, workload.Mount{
			Type:       workload.MountBind,
			Source:     workload.OwnPath("site", name),
			Target:     fmt.Sprint("/", n),
			CreatePath: true,
			Delivery:   version,
		})
	}
	return workload.App{Name: "site", Services: []workload.Service{{Name: "web", Spec: spec}}}
}

func TestPlanHasTheUsersNames(t *testing.T) {
	edits := Edits{
		Mounted:   []compose.MountedPath{{Service: "web", Path: "html", Target: "/html"}},
		Delivered: []string{"web/conf/a"},
		Before:    map[string]string{"web/conf/a": "1\n", "web/conf/kept": "1\n", "html/same": "", "html/old": "x"},
		After:     map[string]string{"web/conf/a": "2\n", "web/conf/kept": "2\n", "html/same": "", "html/new": "x"},
	}
	got := edits.Show(compose.Summary(siteAt("a", "web+conf"), siteAt("b", "web+conf", "data")))
	want := []workload.Difference{
		{Key: "services.web.image", From: "nginx:1@aaaaaaaaaaaa", To: "nginx:1@bbbbbbbbbbbb"},
		{Key: "services.web.volumes", From: "['./web/conf:/0']", To: "['./web/conf:/0', './data:/1']"},
		{Key: "services.web", Content: "web/conf/a", Lines: "@@ -1,1 +1,1 @@\n-1\n+2"},
		{Key: "services.web", Content: "html/new"},
		{Key: "services.web", Content: "html/old"},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("plan (-want +got):\n%s", diff)
	}
}

func TestChangedLinesAreBounded(t *testing.T) {
	edits := Edits{Before: map[string]string{}, After: map[string]string{}}
	for n := range maxEditedFiles {
		file := fmt.Sprint("conf/", n)
		edits.Delivered = append(edits.Delivered, file)
		edits.Before[file] = ""
		edits.After[file] = strings.Repeat(strings.Repeat("é", 300)+"\n", 100)
	}
	total := 0
	for _, d := range edits.Show([]workload.Difference{{Key: "services.web", Content: "./conf"}}) {
		lines := strings.Count(d.Lines, "\n")
		total += lines
		if lines > maxFileLines || !strings.HasSuffix(d.Lines, " more lines") {
			t.Errorf("%s has %d lines, want at most %d and a count of the rest", d.Content, lines, maxFileLines)
		}
		if strings.Contains(d.Lines, strings.Repeat("é", maxLineLength)) {
			t.Errorf("%s has a whole long line, want at most %d characters", d.Content, maxLineLength)
		}
	}
	if total == 0 || total > maxPlanLines {
		t.Errorf("the plan has %d lines, want 1 to %d", total, maxPlanLines)
	}
}

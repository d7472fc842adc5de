package inventory

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// The kinds of data, as the mount of the service db at /data.
var (
	named     = workload.Mount{Type: workload.MountVolume, Source: "data", Target: "/data"}
	bind      = workload.Mount{Type: workload.MountBind, Source: "/srv/data", Target: "/data"}
	anonymous = workload.Mount{Type: workload.MountVolume, Target: "/data"}
	kinds     = map[string]workload.Mount{"named": named, "bind": bind, "anonymous": anonymous}
)

func shop(m workload.Mount, changes ...func(*workload.App)) workload.App {
	db := workload.Service{Name: "db", Mode: workload.ModeReplicated, Replicas: 1}
	db.Spec.Image = "postgres:18"
	db.Spec.Mounts = []workload.Mount{m}
	app := workload.App{Name: "shop", Services: []workload.Service{db}, Volumes: map[string]workload.Volume{}}
	for _, change := range changes {
		change(&app)
	}
	return app
}

// world is three boards, whose names are their IDs.
type world struct {
	Cluster
	location *Location
}

func newWorld() *world {
	w := &world{}
	w.Location = func(string) (Location, bool) {
		if w.location == nil {
			return Location{}, false
		}
		return *w.location, true
	}
	for _, name := range []string{"a", "b", "c"} {
		none := slices.Values([]workload.InstanceStatus{})
		w.Nodes = append(w.Nodes, Node{Node: &topology.Node{ID: name, Name: name}, Statuses: none})
	}
	return w
}

// store gives boards the files of both the named volume and the bind mount.
func (w *world) store(boards ...string) {
	for _, name := range boards {
		w.node(name).Volumes = []string{"piccolo-shop-data"}
		w.node(name).Paths = []workload.KeptPath{{App: "shop", Service: "db", Slot: "1", Path: "/srv/data"}}
	}
}

// run lets a service of the app run and write on a board.
func (w *world) run(app workload.App, service, board string) {
	i := app.Instance(*app.Service(service))
	i.ID, i.Slot = service+"-1", "1"
	status := workload.InstanceStatus{ID: i.ID, App: "shop", Service: service, Slot: "1", Container: "c"}
	if i.Spec.Mounts[0].Source == "" {
		status.Anonymous = []string{"/data"}
	}
	w.node(board).Planned = []workload.Instance{i}
	w.node(board).Statuses = slices.Values([]workload.InstanceStatus{status})
}

func (w *world) remove(others ...string) {
	w.Removed = []workload.LeftData{{
		Node: "x", Name: "x", Slots: []string{"shop/db/1"},
		Volumes: map[string]workload.LeftVolume{"piccolo-shop-data": {Others: others}},
	}}
}

func describe(versions []Version) string {
	var words []string
	for _, v := range versions {
		word := fmt.Sprintf("%s:%s", v.Place, v.Source)
		if v.Unsaved {
			word += "!"
		}
		words = append(words, word)
	}
	return strings.Join(words, " ")
}

func TestVersionsAndWhatAServiceStartsOn(t *testing.T) {
	replicated := func(a *workload.App) { a.Services[0].Replicas = 2 }
	tests := []struct {
		name     string
		change   func(*workload.App)
		facts    func(*world, workload.App)
		versions string // "!" marks an unsaved one
		action   Action
	}{
		{"new", nil, func(*world, workload.App) {}, "", Anywhere},
		{"left by a removed app", nil, func(w *world, _ workload.App) { w.store("b") }, "b:live", Use},
		{"unused on two boards", nil, func(w *world, _ workload.App) { w.store("a", "b") }, "a:live b:live", AskWhich},
		{"scaled down", nil, func(w *world, a workload.App) { w.store("a", "b"); w.run(a, "db", "b") }, "a:old! b:live", Use},
		{"a former replica", replicated, func(w *world, a workload.App) { w.store("a", "b"); w.run(a, "db", "b") }, "a:spare b:live", Use},
		{"on a removed board", nil, func(w *world, _ workload.App) { w.remove() }, "x:live", AskRemoved},
		{"scaled down, and then removed", nil, func(w *world, _ workload.App) { w.store("b"); w.remove("b") }, "x:live b:old!", AskRemoved},
		{"in use despite a removal", nil, func(w *world, a workload.App) { w.remove(); w.run(a, "db", "b") }, "b:live", Use},
		{"moved", nil, func(w *world, _ workload.App) {
			w.store("a", "b")
			w.location = &Location{Node: "b", Old: []string{"a"}, Saved: []string{"a"}}
		}, "b:live a:old", Use},
		{"restored while its board was lost, or moved by 1.0", nil, func(w *world, _ workload.App) {
			w.store("a", "b")
			w.location = &Location{Node: "b", Old: []string{"a"}}
		}, "b:live a:old!", Use},
		{"moved to a board that has joined again", nil, func(w *world, _ workload.App) {
			w.store("a", "c")
			w.remove()
			w.location = &Location{Node: "x", Old: []string{"a"}, Saved: []string{"a"}}
		}, "x:live a:old c:old!", AskRemoved},
	}
	for _, test := range tests {
		for _, mount := range []workload.Mount{named, bind} {
			app := shop(mount)
			if test.change != nil {
				test.change(&app)
			}
			w := newWorld()
			test.facts(w, app)
			p := w.Piece(&app, app.Data()[0])
			if got, action := describe(p.Versions), Choose(p).Action; got != test.versions || action != test.action {
				t.Errorf("%s, %s: got %q and action %d, want %q and %d", test.name, mount.Source, got, action, test.versions, test.action)
			}
		}
	}
}

func TestLocationDoesNotApplyToDisposableReplicas(t *testing.T) {
	spread := func(a *workload.App) {
		a.Services[0].Replicas = 2
		a.Services[0].Disposable = []string{"/data"}
	}
	w := newWorld()
	w.run(shop(bind), "db", "b")
	w.location = &Location{Node: "b", Old: []string{"a"}}
	app := shop(bind, spread)
	if p := w.Piece(&app, app.Data()[0]); p.Located || describe(p.Versions) != "b:live a:old" {
		t.Errorf("got %q and located: %t, want the live and the old version without a Location", describe(p.Versions), p.Located)
	}
	if got := problems(w, shop(bind), app); got != "" {
		t.Errorf("scaling: got %q, want no problem", got)
	}
	w.location.OnDisk = true
	if got := problems(w, shop(bind), app); !strings.Contains(got, "cannot run several instances") {
		t.Errorf("scaling away from a protected disk: got %q, want a refusal", got)
	}
}

func TestOnlyANewerVersionNeedsConsent(t *testing.T) {
	day := func(n int) time.Time { return time.Date(2026, 5, n, 0, 0, 0, 0, time.UTC) }
	on := func(place string, source Source, written time.Time) Version {
		return Version{Source: source, Node: place, Place: place, Written: written}
	}
	old, live, empty := on("a", Old, day(1)), on("b", Live, day(4)), Version{Source: Empty}
	backup := Version{Source: Backup, Place: "nas", Written: day(2)}
	unsaved, withoutClock, undated := on("c", Old, day(3)), on("c", Old, time.Unix(60, 0)), on("c", Old, time.Time{})
	unsaved.Unsaved, withoutClock.Unsaved, undated.Unsaved = true, true, true
	lost, blank := live, unsaved
	lost.Lost, blank.Blank = true, true

	for name, test := range map[string]struct {
		versions []Version
		chosen   Version
		want     string
	}{
		"the backup after a loss":         {[]Version{lost, old, backup}, backup, ""},
		"the old copy despite a backup":   {[]Version{lost, old, backup}, old, "nas:backup"},
		"nothing":                         {[]Version{lost, old, backup, unsaved}, empty, "c:old! nas:backup a:old"},
		"the backup despite a return":     {[]Version{old, backup, unsaved}, backup, "c:old!"},
		"the returned board":              {[]Version{old, backup, unsaved}, unsaved, ""},
		"a board whose clock was wrong":   {[]Version{backup, withoutClock}, backup, "c:old!"},
		"a board of an earlier release":   {[]Version{live, undated}, live, "c:old!"},
		"a board without files":           {[]Version{backup, blank}, backup, ""},
		"an old copy despite live files":  {[]Version{live, old}, old, "b:live"},
		"unsaved files despite new ones":  {[]Version{live, unsaved}, unsaved, "b:live"},
		"the mirror that is more current": {[]Version{on("a", Copy, day(2)), on("b", Copy, day(1))}, on("a", Copy, day(2)), ""},
		"the mirror that is behind":       {[]Version{on("a", Copy, day(2)), on("b", Copy, day(1))}, on("b", Copy, day(1)), "a:copy"},
	} {
		if got := describe(Piece{Versions: test.versions}.PassedOver(test.chosen)); got != test.want {
			t.Errorf("%s: passes over %q, want %q", name, got, test.want)
		}
	}
}

func TestWaitingServiceNamesItsChoicesBestFirst(t *testing.T) {
	app, w := shop(named), newWorld()
	w.store("a", "b", "c")
	w.remove()
	w.location = &Location{Node: "x", Old: []string{"a", "b"}, Saved: []string{"a"}}
	p := w.Piece(&app, app.Data()[0])
	want := "its volume shop/data was on removed node x: " +
		"use the files on c with `piccolo volume move shop/data c --no-copy`, " +
		"use the files on b with `piccolo volume move shop/data b --no-copy`, " +
		"restore a backup, " +
		"use the old copy on a with `piccolo volume move shop/data a --no-copy`, " +
		"or give up all the app's data from that node with `piccolo app start shop --empty`"
	if got := p.WhyWait(Choose(p), "restore a backup"); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestBoardWithTheRemovedNameIsOfferedFirst(t *testing.T) {
	app, w := shop(named), newWorld()
	w.store("a", "c")
	w.remove()
	w.Removed[0].Name = "c"
	w.location = &Location{Node: "x"} // both boards have joined again since
	if first := w.Piece(&app, app.Data()[0]).Alternatives()[0]; first.Place != "c" {
		t.Errorf("the first choice is on %s, want c", first.Place)
	}
}

func forbids(s *workload.Service, n *topology.Node) string {
	if s.Placement.Node != "" && s.Placement.Node != n.Name {
		return "is not " + s.Placement.Node
	}
	return ""
}

func problems(w *world, before, after workload.App) string {
	var all []string
	for _, p := range w.Check(Edit{Before: before, After: after, Forbids: forbids}) {
		all = append(all, p.Problem)
	}
	return strings.Join(all, "; ")
}

func TestEditsThatPartAServiceFromItsData(t *testing.T) {
	type edit = func(*workload.App)
	pin := func(board string) edit { return func(a *workload.App) { a.Services[0].Placement.Node = board } }
	scale := func(n int) edit { return func(a *workload.App) { a.Services[0].Replicas = n } }
	rename := func(a *workload.App) { a.Services[0].Name = "pg" }
	global := func(a *workload.App) { a.Services[0].Mode = workload.ModeGlobal }
	disposable := func(a *workload.App) { a.Services[0].Disposable = []string{"/data"} }
	mountOther := func(a *workload.App) {
		a.Services[0].Spec.Mounts = []workload.Mount{{Type: workload.MountVolume, Source: "other", Target: "/data"}}
	}
	keepName := func(a *workload.App) { a.Volumes["other"] = workload.Volume{Name: "piccolo-shop-data"} }
	remove := func(a *workload.App) {
		a.Services[0].Name, a.Services[0].Spec = "web", workload.ContainerSpec{Image: "nginx"}
	}

	const all = "named bind anonymous"
	for name, test := range map[string]struct {
		edits []edit
		// refused lists the kinds of data for which the problem is found.
		refused, problem string
	}{
		"nothing":                   {},
		"a pin to its node":         {edits: []edit{pin("a")}},
		"a pin elsewhere":           {[]edit{pin("b")}, all, "is on a, which is not b"},
		"no replica and a pin":      {[]edit{scale(0), pin("b")}, all, "is on a, which is not b"},
		"a rename and a pin":        {[]edit{rename, pin("b")}, all, "is on a, which is not b"},
		"two replicas":              {[]edit{scale(2)}, all, "cannot run several instances"},
		"two pinned replicas":       {[]edit{scale(2), pin("a")}, all, "cannot run several instances"},
		"a global service":          {[]edit{global}, all, "cannot run several instances"},
		"two disposable replicas":   {edits: []edit{scale(2), disposable}},
		"no replica":                {[]edit{scale(0)}, "anonymous", "would start again without it"},
		"a rename":                  {[]edit{rename}, "anonymous", "would start again without it"},
		"another volume":            {[]edit{mountOther}, all, "would start empty at /data"},
		"a rename and a new volume": {[]edit{rename, mountOther}, all, ""},
		"another key for a volume":  {[]edit{mountOther, keepName}, "bind anonymous", "would start empty at /data"},
		"a deliberate fresh start":  {edits: []edit{mountOther, disposable}},
		"the service's removal":     {edits: []edit{remove}},
	} {
		for kind, mount := range kinds {
			before, w := shop(mount), newWorld()
			w.run(before, "db", "a")
			got := problems(w, before, shop(mount, test.edits...))
			wantRefusal := strings.Contains(test.refused, kind)
			if (got != "") != wantRefusal || wantRefusal && !strings.Contains(got, test.problem) {
				t.Errorf("%s, %s: got %q, want a refusal (%t) with %q", name, kind, got, wantRefusal, test.problem)
			}

			w = newWorld() // the first deploy never got as far as a container
			w.run(before, "db", "a")
			w.node("a").Statuses = slices.Values([]workload.InstanceStatus{})
			staysPlanned := kind == "named" && strings.Contains(test.problem, "which is not b")
			if got := problems(w, before, shop(mount, test.edits...)); (got != "") != staysPlanned {
				t.Errorf("%s, %s without files: got %q, want a refusal: %t", name, kind, got, staysPlanned)
			}
		}
	}

	for _, mount := range []workload.Mount{named, bind} {
		w := newWorld()
		w.store("a")
		if got := problems(w, workload.App{}, shop(mount, pin("b"))); !strings.Contains(got, "is on a") {
			t.Errorf("%s of a removed app: got %q, want the pin to be refused", mount.Source, got)
		}
		if got := problems(w, shop(mount, pin("b")), shop(mount, pin("b"))); got != "" {
			t.Errorf("%s with a pin that was accepted before: got %q, want no problem", mount.Source, got)
		}
	}
}

func TestVolumeIsNotHandedToAServiceWithDataElsewhere(t *testing.T) {
	withWeb := func(mounts ...workload.Mount) func(*workload.App) {
		return func(a *workload.App) {
			web := workload.Service{Name: "web", Mode: workload.ModeReplicated, Replicas: 1}
			web.Spec.Mounts = append([]workload.Mount{{Type: workload.MountVolume, Source: "pages", Target: "/www"}}, mounts...)
			a.Services = append(a.Services, web)
		}
	}
	before, w := shop(named, withWeb()), newWorld()
	w.run(before, "db", "a")
	w.run(before, "web", "b")
	want := "web cannot have all its data: its volume shop/data is on a, but its volume shop/pages is on b"
	if got := problems(w, before, shop(named, withWeb(named))); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

package api

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
)

// This file filters responses by the user's rights. It hides other apps and, from viewers, container output.

func may(p auth.Principal, action auth.Action) bool {
	return auth.Authorize(p, action, auth.Filtered()) == nil
}

// seeText removes other apps from a text, and also container output and commands unless p may read logs.
func seeText(p auth.Principal, t workload.Text) workload.Text {
	if p.Limited() {
		t = t.WithoutOthers()
	}
	if p.Confined() && !may(p, auth.LogsRead) {
		t = t.WithoutOutput()
	}
	// A text with marks can still quote a record of formats 0 to 2, which has none.
	return workload.Text{Plain: seeUnmarked(p, t.Plain), Code: t.Code}
}

// seeMarked applies seeText to a text without a code.
func seeMarked(p auth.Principal, text *string, marks *workload.Marks) {
	*text = seeText(p, workload.Text{Plain: *text, Marks: *marks}).Plain
	*marks = ""
}

// visible returns the elements for which see returns true, including any redactions that see makes.
func visible[T any](p auth.Principal, list []T, see func(auth.Principal, *T) bool) []T {
	if !p.Confined() {
		return list
	}
	out := []T{}
	for _, x := range list {
		if see(p, &x) {
			out = append(out, x)
		}
	}
	return out
}

func seeApp(p auth.Principal, a *workload.AppStatus) bool {
	a.SetWhy(seeText(p, a.Why()))
	if !may(p, auth.LogsRead) {
		a.Log = nil
	}
	a.Services = visible(p, a.Services, func(p auth.Principal, s *workload.ServiceStatus) bool {
		s.SetWhy(seeText(p, s.Why()))
		return true
	})
	return p.Sees(a.Name)
}

func seeRevision(p auth.Principal, a *workload.App) bool {
	if !may(p, auth.ConfigsRead) {
		*a = a.Redacted()
	}
	return p.Sees(a.Name)
}

func seeInstance(p auth.Principal, i *workload.InstanceStatus) bool {
	i.SetWhy(seeText(p, i.Why()))
	if !may(p, auth.LogsRead) {
		i.Log = nil
	}
	return p.Sees(i.App)
}

func seeContainer(p auth.Principal, c *workload.Container) bool {
	return p.Sees(c.Labels[workload.LabelApp])
}

// seeAlert shows node alerts to all users, because a node's problems affect their apps too.
func seeAlert(p auth.Principal, a *workload.Alert) bool {
	if a.App != "" {
		seeMarked(p, &a.Message, &a.MessageMarks)
	}
	if a.HintMarks != "" {
		seeMarked(p, &a.Hint, &a.HintMarks)
	}
	return p.Sees(a.App) || a.App == "" && a.Node != ""
}

// seeApps returns the app names that p may see.
func seeApps(p auth.Principal, names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !p.Sees(name) })
}

func seeFile(p auth.Principal, f *workload.File) bool {
	sees := p.Sees(f.App) || slices.ContainsFunc(f.UsedBy, p.Sees)
	f.UsedBy = seeApps(p, f.UsedBy)
	return sees
}

// seeSelf removes the volumes and instances of other apps from a node's own status.
func seeSelf(p auth.Principal, self SelfStatus, instances []workload.InstanceStatus) SelfStatus {
	if !p.Limited() {
		return self
	}
	self.Volumes = slices.DeleteFunc(slices.Clone(self.Volumes), func(v string) bool {
		app, _, _ := strings.Cut(v, "/")
		return !p.Sees(app)
	})
	self.StoppedLocally = slices.DeleteFunc(slices.Clone(self.StoppedLocally), func(id string) bool {
		return !slices.ContainsFunc(instances, func(i workload.InstanceStatus) bool {
			return i.ID == id && p.Sees(i.App)
		})
	})
	return self
}

func seeChild(p auth.Principal, c *workload.ChildCluster) bool {
	c.Summary.Apps = visible(p, c.Summary.Apps, func(p auth.Principal, a *workload.AppSummary) bool {
		seeMarked(p, &a.Reason, &a.ReasonMarks)
		return true
	})
	return true
}

func seeClusterApp(p auth.Principal, a *workload.ClusterAppStatus) bool {
	a.Clusters = visible(p, a.Clusters, func(p auth.Principal, c *workload.ClusterAppState) bool {
		seeMarked(p, &c.Reason, &c.ReasonMarks)
		return true
	})
	return true
}

func seeEvent(p auth.Principal, e *Event) bool {
	app := e.App()
	if _, output := legacySubject(*e); (output || e.Data[workload.EventOutput] != "") && !may(p, auth.LogsRead) {
		return false
	}
	e.Message = seeText(p, workload.Text{Plain: e.Message, Marks: workload.Marks(e.Data[workload.EventMarks])}).Plain
	e.Data = maps.Clone(e.Data)
	delete(e.Data, workload.EventMarks)
	return e.Kind != "Audit" && (p.Sees(app) || slices.Contains([]string{"NodeStatus", "NodeRemoved"}, e.Kind))
}

// VisibleObject returns a watch stream object redacted for p, or false if p may not see it.
func VisibleObject(p auth.Principal, kind string, object json.RawMessage) (json.RawMessage, bool) {
	switch kind {
	case "node", "topology":
		return object, true
	case "app":
		return visibleJSON(p, object, seeApp)
	case "instance":
		return visibleJSON(p, object, seeInstance)
	case "container":
		return visibleJSON(p, object, seeContainer)
	case "alert":
		return visibleJSON(p, object, seeAlert)
	case "event":
		return visibleJSON(p, object, seeEvent)
	}
	return nil, false
}

func visibleJSON[T any](
	p auth.Principal,
	object json.RawMessage,
	see func(auth.Principal, *T) bool,
) (json.RawMessage, bool) {
	var x T
	if json.Unmarshal(object, &x) != nil || !see(p, &x) {
		return nil, false
	}
	out, err := JSON(x)
	return out, err == nil
}

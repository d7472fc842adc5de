package workload

import (
	"maps"
	"slices"
	"strings"
	"time"
)

// ClusterApp is an app that a parent cluster deploys to the children whose labels match its selector.
type ClusterApp struct {
	App App `json:"app"`
	// Files holds the secrets and configs whose content comes from the Compose file. The child stores each content as a
	// separate file and never replaces an existing one.
	Files []ClusterFile `json:"files,omitempty"`
	// Selector holds the labels that a child must have. An empty selector matches all children.
	Selector map[string]string `json:"selector,omitempty"`
	// Removed means that no child should run the app anymore.
	Removed bool `json:"removed,omitempty"`
	// Revision, By and CreatedAt are set by the parent's masters.
	Revision  ClusterRevision `json:"revision,omitzero"`
	By        string          `json:"by,omitempty"`
	CreatedAt time.Time       `json:"created_at,omitzero"`
}

// ClusterFile is a secret or config that comes with a ClusterApp.
type ClusterFile struct {
	Kind    FileKind `json:"kind"`
	Name    string   `json:"name"`
	Content []byte   `json:"content"`
}

// For reports whether the child with the given name and labels should run the app. The selector key "name" matches the
// child's name.
func (a ClusterApp) For(name string, labels map[string]string) bool {
	for key, value := range a.Selector {
		have, ok := labels[key]
		if key == "name" {
			have, ok = name, true
		}
		if !ok || have != value {
			return false
		}
	}
	return !a.Removed
}

// SelectorText formats a selector as comma-separated key=value pairs, or as AllClusters if it is empty.
func SelectorText(selector map[string]string) string {
	if len(selector) == 0 {
		return AllClusters
	}
	var out []string
	for _, key := range slices.Sorted(maps.Keys(selector)) {
		out = append(out, key+"="+selector[key])
	}
	return strings.Join(out, ",")
}

// AllClusters is the selector that every child matches.
const AllClusters = "all"

// ClusterRevision orders the revisions of a ClusterApp. A restore starts a new epoch. Children keep revisions that the
// parent lost in the restore until the app is deployed again.
type ClusterRevision struct {
	Epoch  uint64 `json:"epoch"`
	Number int    `json:"number"`
}

// After reports whether r is newer than o.
func (r ClusterRevision) After(o ClusterRevision) bool {
	return r.Epoch > o.Epoch || r.Epoch == o.Epoch && r.Number > o.Number
}

// ClusterAppStatus is the rollout status of a ClusterApp across the children.
type ClusterAppStatus struct {
	Name      string            `json:"name"`
	Selector  map[string]string `json:"selector"`
	Revision  ClusterRevision   `json:"revision"`
	By        string            `json:"by"`
	CreatedAt time.Time         `json:"created_at"`
	Clusters  []ClusterAppState `json:"clusters"`
}

// ClusterAppState is the state of an app in one child.
type ClusterAppState struct {
	Cluster string `json:"cluster"`
	// Current reports whether the child has the latest revision.
	Current bool `json:"current"`
	// State is empty if the child does not run the app.
	State AppState `json:"state,omitempty"`
	// Down reports that every service is down.
	Down bool `json:"down,omitempty"`
	// Failing reports that the app keeps failing although its instances are ready now.
	Failing bool `json:"failing,omitempty"`
	// Reason explains why the app is not in its desired state.
	Reason string `json:"reason,omitempty"`
	// ReasonMarks locates the parts of Reason that some users may not see.
	ReasonMarks Marks `json:"reason_marks,omitempty"`
}

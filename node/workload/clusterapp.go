package workload

import (
	"maps"
	"slices"
	"strings"
	"time"
)

// ClusterApp is an app that a parent has its children run: those whose labels match.
type ClusterApp struct {
	App App `json:"app"`
	// Files are the secrets and configs whose content its Compose file gives. Each content is a file of its own in the
	// child: none there is replaced.
	Files []ClusterFile `json:"files,omitempty"`
	// Selector are labels that a child must have; none: it is for all.
	Selector map[string]string `json:"selector,omitempty"`
	// Removed: no child is to run it any more.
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

// For reports whether a child with these labels is to run the app. The label name is the child's name.
func (a ClusterApp) For(name string, labels map[string]string) bool {
	for key, value := range a.Selector {
		if have, ok := labels[key]; key == "name" && value != name || key != "name" && (!ok || have != value) {
			return false
		}
	}
	return !a.Removed
}

// SelectorText is a selector as people write it.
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

// ClusterRevision orders what a parent has ever wanted of an app. After a restore a new epoch begins: what children
// have from before, and the parent has lost, stays until somebody deploys the app again.
type ClusterRevision struct {
	Epoch  uint64 `json:"epoch"`
	Number int    `json:"number"`
}

// After reports whether r is newer than o.
func (r ClusterRevision) After(o ClusterRevision) bool {
	return r.Epoch > o.Epoch || r.Epoch == o.Epoch && r.Number > o.Number
}

// ClusterAppStatus is how far the children are with a ClusterApp.
type ClusterAppStatus struct {
	Name      string            `json:"name"`
	Selector  map[string]string `json:"selector"`
	Revision  ClusterRevision   `json:"revision"`
	By        string            `json:"by"`
	CreatedAt time.Time         `json:"created_at"`
	Clusters  []ClusterAppState `json:"clusters"`
}

// ClusterAppState is an app in one child.
type ClusterAppState struct {
	Cluster string `json:"cluster"`
	// Current: the child has the newest revision.
	Current bool `json:"current"`
	// State of the app there; empty where it does not run.
	State AppState `json:"state,omitempty"`
	// Reason in words why it is not as wanted.
	Reason string `json:"reason,omitempty"`
}

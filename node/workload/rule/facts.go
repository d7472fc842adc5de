package rule

import (
	"math"
	"slices"
)

// Facts holds what the expressions of an app's rules can read, except for the time.
type Facts struct {
	// Signals holds the app's signals. An unknown signal is absent.
	Signals map[string]any
	// Node and Online are for rules that run on a node. Online means that the node is connected to a master.
	Node   Host
	Online bool
	// Service and Cluster are for the leader's rules. Cluster must list only the rule's own app and its instances.
	Service Service
	Cluster
}

// Host is the node that a rule runs on.
type Host struct {
	Name   string            `expr:"name"`
	Role   string            `expr:"role"`
	Labels map[string]string `expr:"labels"`
}

// Service is the service of a rule. CPU and Memory are means per instance, or NaN if they are unknown.
type Service struct {
	Replicas int     `expr:"replicas"`
	CPU      float64 `expr:"cpu"`    // percent of one CPU
	Memory   float64 `expr:"memory"` // MiB
}

// Time is the local time in the app's time zone.
type Time struct {
	Hour    int `expr:"hour"`
	Minute  int `expr:"minute"`
	Weekday int `expr:"weekday"` // 0 is Sunday
}

// Cluster is the state of the cluster as seen by rules. An unknown metric is NaN, so that threshold comparisons are
// false.
type Cluster struct {
	Nodes     []Node     `expr:"nodes"`
	Apps      []App      `expr:"apps"`
	Instances []Instance `expr:"instances"`
	// Secrets is visible only to alert rules.
	Secrets []Secret `expr:"secrets"`
}

// Node is a node as seen by rules. Percentages range from 0 to 100.
type Node struct {
	Name            string            `expr:"name"`
	Role            string            `expr:"role"`
	Status          string            `expr:"status"`
	Labels          map[string]string `expr:"labels"`
	Lost            bool              `expr:"lost"`
	CPU             float64           `expr:"cpu"`
	Load            float64           `expr:"load"`
	Memory          float64           `expr:"memory"`
	MemoryAvailable float64           `expr:"memory_available"` // MiB
	Disk            float64           `expr:"disk"`
	Temperature     float64           `expr:"temperature"`
	Flash           float64           `expr:"flash"` // MB written per day

	ID string `expr:"-"`
}

// App is an app as seen by rules.
type App struct {
	Name   string `expr:"name"`
	State  string `expr:"state"`
	Wanted int    `expr:"wanted"`
	Good   int    `expr:"good"`
}

// Instance is an instance as seen by rules.
type Instance struct {
	App      string  `expr:"app"`
	Service  string  `expr:"service"`
	Node     string  `expr:"node"`
	State    string  `expr:"state"`
	Restarts int     `expr:"restarts"`
	Failures int     `expr:"failures"`
	CPU      float64 `expr:"cpu"`    // percent of one CPU
	Memory   float64 `expr:"memory"` // MiB
	// NoRoom means that the instance does not run because no node has enough unreserved memory or CPU.
	NoRoom bool `expr:"no_room"`

	Slot   string `expr:"-"`
	NodeID string `expr:"-"`
	// NoData means that the instance's node is lost, or that its usage was requested but is missing.
	NoData bool `expr:"-"`
}

// Secret is a secret as seen by alert rules.
type Secret struct {
	Name string `expr:"name"`
	// Age is the number of days since the content last changed.
	Age float64 `expr:"age"`
}

// Unheard reports whether the usage of a live node is still unknown.
func (c Cluster) Unheard() bool {
	return slices.ContainsFunc(c.Nodes, func(n Node) bool { return math.IsNaN(n.CPU) && !n.Lost })
}

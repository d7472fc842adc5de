package workload

import (
	"encoding/json"
	"maps"
	"slices"
	"time"

	"piccolo.io/piccolo/topology"
)

// App is what a Compose file describes, at one revision: every variable is
// filled in, and every default that depends on nothing but the file. A revision
// never changes.
type App struct {
	// Name is a label of RFC 1123, unique in the cluster.
	Name string `json:"name"`
	// Revision counts from 1; 0 before the masters have taken it.
	Revision int `json:"revision"`
	// Services are ordered by name.
	Services []Service `json:"services"`
	// Volumes and Networks that services name, by their name in the file.
	Volumes  map[string]Volume  `json:"volumes,omitempty"`
	Networks map[string]Network `json:"networks,omitempty"`
	// CreatedAt, By (a principal) and Reason ("deploy", "rollback to 3", …) are
	// set by the masters.
	CreatedAt time.Time `json:"created_at,omitzero"`
	By        string    `json:"by,omitempty"`
	Reason    string    `json:"reason,omitempty"`
	// Parent is the id of the parent cluster that has given the app to this one, empty for one of its own. It is set by
	// the masters, too.
	Parent string `json:"parent,omitempty"`
}

// Clone shares nothing with a.
func (a App) Clone() App {
	b, err := json.Marshal(a)
	if err != nil {
		panic(err) // a struct of plain values
	}
	var out App
	if err := json.Unmarshal(b, &out); err != nil {
		panic(err)
	}
	return out
}

// Service is the one of that name, nil for none.
func (a App) Service(name string) *Service {
	if i := slices.IndexFunc(a.Services, func(s Service) bool { return s.Name == name }); i >= 0 {
		return &a.Services[i]
	}
	return nil
}

// Service is one entry of an App.
type Service struct {
	Name string        `json:"name"`
	Spec ContainerSpec `json:"spec"`
	Mode Mode          `json:"mode"`
	// Replicas of a replicated service; 0 runs none.
	Replicas  int       `json:"replicas"`
	Placement Placement `json:"placement,omitzero"`
	// Update and Rollback say how a new revision and the return to an older one
	// replace what runs.
	Update   Update `json:"update"`
	Rollback Update `json:"rollback"`
	// DependsOn are services of the same app that come first.
	DependsOn []Dependency `json:"depends_on,omitempty"`
	// Exclusive: of one slot no two instances run at any time, whatever is cut.
	Exclusive bool `json:"exclusive,omitempty"`
	// MoveAfter is how long a lost node keeps its instances before they are
	// started elsewhere; an exclusive service waits for its lease at least.
	MoveAfter topology.Duration `json:"move_after"`
	// Web is nil where no host's name leads to the service.
	Web *Web `json:"web,omitempty"`
	// Metrics is nil where the service has none of its own.
	Metrics *MetricsEndpoint `json:"metrics,omitempty"`
	// Logs is zero where the cluster's target counts.
	Logs topology.LogTarget `json:"logs,omitzero"`
}

// SendsLogs reports whether a service has this target.
func (a App) SendsLogs(t topology.LogTarget) bool {
	return slices.ContainsFunc(a.Services, func(s Service) bool { return s.Logs == t })
}

// HasVolume reports whether one of the app's volumes has this name on the boards.
func (a App) HasVolume(name string) bool {
	for key, v := range a.Volumes {
		if VolumeName(a.Name, key, v) == name {
			return true
		}
	}
	return false
}

// Mode is how many instances a service has.
type Mode string

const (
	// ModeReplicated: as many as Replicas says.
	ModeReplicated Mode = "replicated"
	// ModeGlobal: one on each node that the constraints allow.
	ModeGlobal Mode = "global"
)

// Placement is where instances may run.
type Placement struct {
	// Constraints all hold.
	Constraints []Constraint `json:"constraints,omitempty"`
	// Spread are node labels over whose values instances are spread, the most
	// important first.
	Spread []string `json:"spread,omitempty"`
	// MaxPerNode is 0 for no bound.
	MaxPerNode int `json:"max_per_node,omitempty"`
	// Node is the name or id of the only node, empty for any.
	Node string `json:"node,omitempty"`
	// Beside are services of the same app that this one reaches by name: those of them
	// that have one instance, as it has itself, are rather placed together. Where no
	// network of theirs leads to all nodes, it stays where their data lie.
	Beside []string `json:"beside,omitempty"`
	// DevicesAlone: no other service uses one of this service's devices on the
	// same node.
	DevicesAlone bool `json:"devices_alone,omitempty"`
}

// SiteConstraint is the key of a constraint that holds at one site.
const SiteConstraint = "node.site"

// Site is the only one at which the service may run, empty for any.
func (p Placement) Site() string {
	for _, c := range p.Constraints {
		if c.Key == SiteConstraint && !c.Not {
			return c.Value
		}
	}
	return ""
}

// Constraint is one of Swarm's, such as node.labels.zone==roof, or of a site.
type Constraint struct {
	// Key is node.id, node.hostname, node.role, node.platform.os,
	// node.platform.arch, SiteConstraint or node.labels.LABEL.
	Key   string `json:"key"`
	Value string `json:"value"`
	// Not: != instead of ==.
	Not bool `json:"not,omitempty"`
}

// String is the constraint as it is written in a file.
func (c Constraint) String() string {
	if c.Not {
		return c.Key + "!=" + c.Value
	}
	return c.Key + "==" + c.Value
}

// Order of an update.
type Order string

const (
	// OrderAuto is OrderStartFirst where two instances can run beside each other
	// on one node (no fixed port, device, named volume), else OrderStopFirst.
	OrderAuto       Order = ""
	OrderStartFirst Order = "start-first"
	OrderStopFirst  Order = "stop-first"
)

// FailureAction is what happens when an update fails.
type FailureAction string

const (
	FailureRollback FailureAction = "rollback"
	FailurePause    FailureAction = "pause"
	FailureContinue FailureAction = "continue"
)

// Update is how instances are replaced by those of another revision.
type Update struct {
	// Parallelism is how many are replaced at a time; 0 is all.
	Parallelism int `json:"parallelism"`
	// Delay between one batch and the next.
	Delay topology.Duration `json:"delay,omitempty"`
	// Monitor is how long a new instance must run before it counts as good. One
	// with a health check counts once it is healthy.
	Monitor topology.Duration `json:"monitor"`
	// MaxFailureRatio of the new instances that may fail, 0 to 1.
	MaxFailureRatio float64       `json:"max_failure_ratio,omitempty"`
	FailureAction   FailureAction `json:"failure_action"`
	Order           Order         `json:"order,omitempty"`
}

// Condition of a Dependency, in Compose's words.
type Condition string

const (
	ConditionStarted   Condition = "service_started"
	ConditionHealthy   Condition = "service_healthy"
	ConditionCompleted Condition = "service_completed_successfully"
)

// Dependency on another service of the app.
type Dependency struct {
	Service   string    `json:"service"`
	Condition Condition `json:"condition"`
	// Optional: a missing or failed one is passed over.
	Optional bool `json:"optional,omitempty"`
}

// Volume is a named volume of an app. Its data lie on one node.
type Volume struct {
	// Name on the node; piccolo's own choice where empty.
	Name string `json:"name,omitempty"`
	// External ones must be there; piccolo neither makes nor removes them.
	External   bool              `json:"external,omitempty"`
	Driver     string            `json:"driver,omitempty"`
	DriverOpts map[string]string `json:"driver_opts,omitempty"`
	Labels     map[string]string `json:"labels,omitempty"`
	// Floating: an instance may start on another node with an empty volume.
	Floating bool `json:"floating,omitempty"`
}

// Network is one that an app's containers on one node share.
type Network struct {
	// Name on the node; piccolo's own choice where empty.
	Name     string `json:"name,omitempty"`
	External bool   `json:"external,omitempty"`
	Internal bool   `json:"internal,omitempty"`
	// OfApp says that Name is APP_NETWORK, the network of another app. Set by the masters.
	OfApp bool `json:"of_app,omitempty"`
	// Driver is bridge where empty.
	Driver     string            `json:"driver,omitempty"`
	DriverOpts map[string]string `json:"driver_opts,omitempty"`
	Labels     map[string]string `json:"labels,omitempty"`
	// IPv6, and Subnets in CIDR form, as the file says. Gateways are those of them that
	// have another one than their first address.
	IPv6     bool     `json:"ipv6,omitempty"`
	Subnets  []string `json:"subnets,omitempty"`
	Gateways []string `json:"gateways,omitempty"`
	// Number on the cluster's network, in a node's plan; 0 for a network of one node.
	Number int `json:"number,omitempty"`
}

// WithoutTmpfsOptions is a copy of the app without the options of its tmpfs mounts, and what
// those were.
func (a App) WithoutTmpfsOptions() (App, []string) {
	var left []string
	a = a.Clone()
	for _, s := range a.Services {
		for i, m := range s.Spec.Mounts {
			if m.Type != MountTmpfs {
				continue
			}
			for _, option := range m.Options {
				if !slices.Contains(left, option) {
					left = append(left, option)
				}
			}
			s.Spec.Mounts[i].Options = nil
		}
	}
	return a, left
}

// AppRecord is what people want of an app: which revision, and whether it runs.
// The API writes it.
type AppRecord struct {
	Name string `json:"name"`
	// Revision that is wanted.
	Revision int `json:"revision"`
	// Stopped: its containers are to be stopped, and to stay.
	Stopped bool `json:"stopped,omitempty"`
	// Turns is how often a restart of each service was asked for.
	Turns map[string]int `json:"turns,omitempty"`
	// Generation counts the changes that the API made to the record.
	Generation int64 `json:"generation,omitempty"`
}

// TakeBack asks for the revision that runs, where piccolo has gone back to it by
// itself: who starts or restarts an app does not ask for what failed once more.
// It reports whether there was one.
func (r *AppRecord) TakeBack(rollout Rollout) bool {
	if !rollout.WentBack(*r) {
		return false
	}
	r.Revision, r.Turns = rollout.Good, maps.Clone(rollout.GoodTurns)
	return true
}

// RevisionsKept of each app, besides the one that runs.
const RevisionsKept = 10

// RolloutState is where an app's change stands.
type RolloutState string

const (
	// RolloutUpdating: instances of Revision are replacing others.
	RolloutUpdating RolloutState = "Updating"
	// RolloutDone: all instances are of Revision and good.
	RolloutDone RolloutState = "Done"
	// RolloutRollingBack: Revision failed, and Good is coming back. With
	// RolloutRolledBack it is back.
	RolloutRollingBack RolloutState = "RollingBack"
	RolloutRolledBack  RolloutState = "RolledBack"
	// RolloutPaused: Revision failed, and a person decides.
	RolloutPaused RolloutState = "Paused"
)

// Rollout is how far the scheduler is with what an AppRecord wants. The
// scheduler writes it, when its state changes and not for each instance.
type Rollout struct {
	App string `json:"app"`
	// Revision that is, or was, put in place, with the Turns of its record.
	Revision int            `json:"revision"`
	Turns    map[string]int `json:"turns,omitempty"`
	State    RolloutState   `json:"state"`
	// Good is the newest revision that was Done and has been seen to run, with its Turns; 0
	// for none.
	Good      int            `json:"good,omitempty"`
	GoodTurns map[string]int `json:"good_turns,omitempty"`
	// Before is the revision that was Good before that; 0 for none.
	Before int `json:"before,omitempty"`
	// Reason of a failure in words, and the last lines of what failed.
	Reason string    `json:"reason,omitempty"`
	Log    []string  `json:"log,omitempty"`
	Since  time.Time `json:"since"`
}

// WentBack reports whether what r wants has failed, and an older revision runs or
// is coming back instead.
func (o Rollout) WentBack(r AppRecord) bool {
	return o.of(r) && o.Good > 0 && (o.State == RolloutRollingBack || o.State == RolloutRolledBack)
}

// StandingTurns are those with which the containers of r run: a restart that has failed
// is no part of what comes next.
func (o Rollout) StandingTurns(r AppRecord) map[string]int {
	if o.WentBack(r) {
		return maps.Clone(o.GoodTurns)
	}
	return maps.Clone(r.Turns)
}

// Failed reports whether what r wants has failed and is not being tried any more.
func (o Rollout) Failed(r AppRecord) bool {
	return o.WentBack(r) || o.of(r) && o.State == RolloutPaused
}

// of reports whether this is the rollout of what r wants.
func (o Rollout) of(r AppRecord) bool {
	return o.Revision == r.Revision && maps.Equal(o.Turns, r.Turns)
}

package workload

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"piccolo.io/piccolo/node/workload/keptproject"
	"piccolo.io/piccolo/node/workload/metrics"
	"piccolo.io/piccolo/topology"
)

// App is one immutable revision of a Compose file, with all variables substituted and all defaults applied that depend
// only on the file.
type App struct {
	// Name is an RFC 1123 label, unique in the cluster.
	Name string `json:"name"`
	// Revision starts at 1. It is 0 until the masters accept the app.
	Revision int `json:"revision"`
	// Services is sorted by name.
	Services []Service `json:"services"`
	// Volumes and Networks hold those that the services use, keyed by their name in the file.
	Volumes  map[string]Volume  `json:"volumes,omitempty"`
	Networks map[string]Network `json:"networks,omitempty"`
	// Protections is keyed by Mount.Source: a volume's name in the file, or a host path. Changing it restarts nothing.
	Protections map[string]Protection `json:"protections,omitempty"`
	// Timezone is the IANA time zone of the app's rules; empty means UTC.
	Timezone string `json:"timezone,omitempty"`
	// Signals holds the values that rules can read, by name. Broker delivers those that have a topic.
	Signals map[string]Signal `json:"signals,omitempty"`
	Broker  *Broker           `json:"broker,omitempty"`
	// StaysLocal keeps an app whose networks are limited to one node, as in the first release, from joining the cluster
	// network. It is part of a deploy request only, and is never stored.
	StaysLocal bool `json:"stays_local,omitempty"`
	// Original is the text of the user's Compose file, for the console's editor. It is part of a deploy request only.
	// The masters keep the latest one apart from the revisions.
	Original string `json:"original,omitempty"`
	// Project has the files that the app was read from. It is part of a deploy request only. The masters keep it apart
	// from the revision, and set ProjectID to refer to it.
	Project   *keptproject.Project `json:"project,omitempty"`
	ProjectID string               `json:"project_id,omitempty"`
	// CreatedAt, By (a principal) and Reason ("deploy", "rollback to 3", …) are
	// set by the masters.
	CreatedAt time.Time `json:"created_at,omitzero"`
	By        string    `json:"by,omitempty"`
	Reason    string    `json:"reason,omitempty"`
	// ReasonCode identifies the reason for programs.
	ReasonCode ReasonCode `json:"reason_code,omitempty"`
	// Failed means that the revision's rollout was rolled back or paused. It is set only in a list of revisions, and is
	// never stored.
	Failed bool `json:"failed,omitempty"`
	// Parent is the ID of the parent cluster that deployed the app, or empty for a local app. The masters set it.
	Parent string `json:"parent,omitempty"`
	// FileVersions holds, by FileRef, the versions of the secrets and configs that were replaced after this revision
	// used them. The masters set it.
	FileVersions map[string]string `json:"file_versions,omitempty"`
}

const (
	// MaxOriginal is the size of the largest App.Original that is kept, in bytes.
	MaxOriginal = 64 << 10
)

// Clone returns a deep copy of a.
func (a App) Clone() App {
	b, err := json.Marshal(a)
	if err != nil {
		panic(err) // plain data always marshals
	}
	var out App
	if err := json.Unmarshal(b, &out); err != nil {
		panic(err)
	}
	return out
}

// Service returns the named service, or nil.
func (a App) Service(name string) *Service {
	if i := slices.IndexFunc(a.Services, func(s Service) bool { return s.Name == name }); i >= 0 {
		return &a.Services[i]
	}
	return nil
}

// Service is one service of an App.
type Service struct {
	Name string        `json:"name"`
	Spec ContainerSpec `json:"spec"`
	Mode Mode          `json:"mode"`
	// Replicas is the number of instances of a replicated service. It may be 0.
	Replicas  int       `json:"replicas"`
	Placement Placement `json:"placement,omitzero"`
	// Update and Rollback control how instances are replaced by a newer and by an older revision.
	Update   Update `json:"update"`
	Rollback Update `json:"rollback"`
	// DependsOn lists the services of the same app that must start first.
	DependsOn []Dependency `json:"depends_on,omitempty"`
	// Exclusive guarantees that two instances of a slot never run at once, even during a network partition.
	Exclusive bool `json:"exclusive,omitempty"`
	// MoveAfter is how long to wait before rescheduling the instances of a lost node. An exclusive service waits at
	// least until its lease expires.
	MoveAfter topology.Duration `json:"move_after"`
	// Web is nil if no hostname is routed to the service.
	Web *Web `json:"web,omitempty"`
	// Metrics is nil if the service exposes no metrics.
	Metrics *metrics.MetricsEndpoint `json:"metrics,omitempty"`
	// Logs overrides the cluster's log target unless it is zero.
	Logs topology.LogTarget `json:"logs,omitzero"`
	// Rules and Autoscale are not part of Spec, so changing them restarts nothing.
	Rules     []Rule     `json:"rules,omitempty"`
	Autoscale *Autoscale `json:"autoscale,omitempty"`
	Priority  Priority   `json:"priority,omitempty"`
	// ImageChoice says who chose the digest in Spec.Image. The masters set it. It is empty if the image has no digest,
	// and in the revisions of format 5 and older.
	ImageChoice ImageChoice `json:"image_choice,omitempty"`
	// Disposable lists the paths in the container whose files the service may start without, such as caches.
	Disposable []string `json:"disposable,omitempty"`
}

// ImageChoice is how the user has named an image that a revision refers to by its digest.
type ImageChoice string

const (
	// ChosenByTag means that the masters have added the digest, so an update may replace it.
	ChosenByTag ImageChoice = "tag"
	// ChosenByDigest means that the user has pinned the image.
	ChosenByDigest ImageChoice = "digest"
)

// Priority decides which services run when the nodes have too little room for all.
type Priority string

const (
	PriorityLow    Priority = "low"
	PriorityNormal Priority = ""
	PriorityHigh   Priority = "high"
)

// Rank returns -1 for PriorityLow, 1 for PriorityHigh and 0 otherwise.
func (p Priority) Rank() int {
	switch p {
	case PriorityLow:
		return -1
	case PriorityHigh:
		return 1
	}
	return 0
}

// SendsLogs reports whether any service sends its logs to t.
func (a App) SendsLogs(t topology.LogTarget) bool {
	return slices.ContainsFunc(a.Services, func(s Service) bool { return s.Logs == t })
}

// HasVolume reports whether one of the app's volumes has the given name on the nodes.
func (a App) HasVolume(name string) bool {
	for key, v := range a.Volumes {
		if VolumeName(a.Name, key, v) == name {
			return true
		}
	}
	return false
}

// Mode determines how many instances a service has.
type Mode string

const (
	// ModeReplicated runs Replicas instances.
	ModeReplicated Mode = "replicated"
	// ModeGlobal runs one instance on each node that satisfies the constraints.
	ModeGlobal Mode = "global"
)

// Placement restricts where instances may run.
type Placement struct {
	// Constraints must all be satisfied.
	Constraints []Constraint `json:"constraints,omitempty"`
	// Spread lists the node labels to spread instances across, most important first.
	Spread []string `json:"spread,omitempty"`
	// MaxPerNode limits the instances per node; 0 means no limit.
	MaxPerNode int `json:"max_per_node,omitempty"`
	// Node pins the service to the node with this name or ID; empty means any node.
	Node string `json:"node,omitempty"`
	// Beside lists the services of the same app that this service connects to by name. If both have a single instance,
	// the scheduler prefers the same node for them. If they share no cluster-wide network, this service stays on the
	// node that holds their data.
	Beside []string `json:"beside,omitempty"`
	// DevicesAlone keeps other services on the same node from using this service's devices.
	DevicesAlone bool `json:"devices_alone,omitempty"`
	// Floating lets the service run on a node that does not have the files of its bind mounts.
	Floating bool `json:"floating,omitempty"`
}

// SiteConstraint is the constraint key that selects a site.
const SiteConstraint = "node.site"

// Site returns the site that the service is restricted to, or "" if there is none.
func (p Placement) Site() string {
	for _, c := range p.Constraints {
		if c.Key == SiteConstraint && !c.Not {
			return c.Value
		}
	}
	return ""
}

// Constraint is a Swarm placement constraint, such as node.labels.zone==roof, or a site constraint.
type Constraint struct {
	// Key is node.id, node.hostname, node.role, node.platform.os,
	// node.platform.arch, SiteConstraint or node.labels.LABEL.
	Key   string `json:"key"`
	Value string `json:"value"`
	// Not selects != instead of ==.
	Not bool `json:"not,omitempty"`
}

// String returns the constraint in Compose syntax.
func (c Constraint) String() string {
	if c.Not {
		return c.Key + "!=" + c.Value
	}
	return c.Key + "==" + c.Value
}

// Order specifies whether an update starts the new instance or stops the old one first.
type Order string

const (
	// OrderAuto means OrderStartFirst if two instances can run on one node (no fixed port, device or named volume), and
	// OrderStopFirst otherwise.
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

// Update configures how instances are replaced by those of another revision.
type Update struct {
	// Parallelism is the number of instances replaced at a time; 0 means all.
	Parallelism int `json:"parallelism"`
	// Delay is the wait between batches.
	Delay topology.Duration `json:"delay,omitempty"`
	// Monitor is how long a new instance must run before it counts as ready. An instance with a health check counts as
	// soon as it is healthy.
	Monitor topology.Duration `json:"monitor"`
	// MaxFailureRatio is the fraction of new instances that may fail, from 0 to 1.
	MaxFailureRatio float64       `json:"max_failure_ratio,omitempty"`
	FailureAction   FailureAction `json:"failure_action"`
	Order           Order         `json:"order,omitempty"`
}

// Condition is a Compose depends_on condition.
type Condition string

const (
	ConditionStarted   Condition = "service_started"
	ConditionHealthy   Condition = "service_healthy"
	ConditionCompleted Condition = "service_completed_successfully"
)

// Dependency is a dependency on another service of the app.
type Dependency struct {
	Service   string    `json:"service"`
	Condition Condition `json:"condition"`
	// Optional ignores the dependency if it is missing or has failed.
	Optional bool `json:"optional,omitempty"`
}

// Volume is a named volume of an app. Its data is stored on one node.
type Volume struct {
	// Name is the volume's name on the node. If it is empty, Piccolo generates one.
	Name string `json:"name,omitempty"`
	// External marks a volume that must already exist. Piccolo neither creates nor removes it.
	External   bool              `json:"external,omitempty"`
	Driver     string            `json:"driver,omitempty"`
	DriverOpts map[string]string `json:"driver_opts,omitempty"`
	Labels     map[string]string `json:"labels,omitempty"`
	// Floating allows an instance to start on another node with an empty volume.
	Floating bool `json:"floating,omitempty"`
	// Adopted means that the masters have added the volume in the place of an anonymous one, to protect its files. The
	// Compose file does not mention it.
	Adopted bool `json:"adopted,omitempty"`
}

// Network is a network that an app's containers share.
type Network struct {
	// Name is the network's name on the node. If it is empty, Piccolo generates one.
	Name     string `json:"name,omitempty"`
	External bool   `json:"external,omitempty"`
	Internal bool   `json:"internal,omitempty"`
	// OfApp means that Name has the form APP_NETWORK and refers to another app's network. The masters set it.
	OfApp bool `json:"of_app,omitempty"`
	// Driver defaults to bridge.
	Driver     string            `json:"driver,omitempty"`
	DriverOpts map[string]string `json:"driver_opts,omitempty"`
	Labels     map[string]string `json:"labels,omitempty"`
	// IPv6 and Subnets (in CIDR notation) come from the file. Gateways lists only the gateways that are not the first
	// address of their subnet.
	IPv6     bool     `json:"ipv6,omitempty"`
	Subnets  []string `json:"subnets,omitempty"`
	Gateways []string `json:"gateways,omitempty"`
	// Number identifies the network within the cluster network. It is set in a node's plan, and is 0 for a node-local
	// network.
	Number int `json:"number,omitempty"`
}

// AppRecord is the desired state of an app: its revision and whether it runs. The API writes it.
type AppRecord struct {
	Name string `json:"name"`
	// Revision is the desired revision.
	Revision int `json:"revision"`
	// FirstRevision is set if the app was created while a removed app of the same name had instances left. Those have
	// lower revisions.
	FirstRevision int `json:"first_revision,omitempty"`
	// Stopped means that the app's containers should be stopped but not removed.
	Stopped bool `json:"stopped,omitempty"`
	// StoppedServices lists the services that are stopped individually, sorted.
	StoppedServices []string `json:"stopped_services,omitempty"`
	// Replicas holds the replica counts that rules have chosen, by service. They override those of the revision.
	Replicas map[string]int `json:"replicas,omitempty"`
	// Source is set while the app is deployed from a Git repository.
	Source *Source `json:"source,omitempty"`
	// Turns counts the requested restarts of each service.
	Turns map[string]int `json:"turns,omitempty"`
	// Generation counts the changes that the API made to the record.
	Generation int64 `json:"generation,omitempty"`
}

// Stops reports whether a service is stopped, either individually or with its app.
func (r AppRecord) Stops(service string) bool {
	return r.Stopped || slices.Contains(r.StoppedServices, service)
}

// Expect returns an error unless revision is 0 or the desired revision.
func (r AppRecord) Expect(revision int) error {
	if revision == 0 || revision == r.Revision {
		return nil
	}
	return fmt.Errorf("%w: revision %d is no longer current: load the app's file again and repeat the edit",
		topology.ErrTransition, revision)
}

// TakeBack resets the record to the running revision after an automatic rollback, so that starting or restarting the
// app does not retry the failed revision. It reports whether there was such a rollback.
func (r *AppRecord) TakeBack(rollout Rollout) bool {
	if !rollout.WentBack(*r) {
		return false
	}
	r.Revision = rollout.Good
	r.Turns = maps.Clone(rollout.GoodTurns)
	return true
}

// RevisionsKept is the number of revisions kept per app, in addition to the running one.
const RevisionsKept = 10

// RolloutState is the state of a Rollout.
type RolloutState string

const (
	// RolloutUpdating means that instances of Revision are replacing the others.
	RolloutUpdating RolloutState = "Updating"
	// RolloutDone means that all instances run Revision and are ready.
	RolloutDone RolloutState = "Done"
	// RolloutRollingBack means that Revision failed and Good is being restored. RolloutRolledBack means that Good has
	// been restored.
	RolloutRollingBack RolloutState = "RollingBack"
	RolloutRolledBack  RolloutState = "RolledBack"
	// RolloutPaused means that Revision failed and the user must decide how to proceed.
	RolloutPaused RolloutState = "Paused"
)

// Rollout is the scheduler's progress toward an AppRecord. The scheduler writes it when State changes, not for each
// instance.
type Rollout struct {
	App string `json:"app"`
	// Revision and Turns are the values of the record that is or was rolled out.
	Revision int            `json:"revision"`
	Turns    map[string]int `json:"turns,omitempty"`
	State    RolloutState   `json:"state"`
	// Good is the latest revision that reached Done and was seen running, or 0. GoodTurns holds its Turns.
	Good      int            `json:"good,omitempty"`
	GoodTurns map[string]int `json:"good_turns,omitempty"`
	// Before is the previous value of Good, or 0.
	Before int `json:"before,omitempty"`
	// Proven is set during a rollback to a revision that has only replaced secrets, and has not been seen running. It
	// is the revision to continue to if that one does not work.
	Proven int `json:"proven,omitempty"`
	// Reason describes a failure, and Log holds the last output lines of the failed container.
	Reason string    `json:"reason,omitempty"`
	Log    []string  `json:"log,omitempty"`
	Since  time.Time `json:"since"`
	// ReasonCode identifies the cause for programs.
	ReasonCode ReasonCode `json:"reason_code,omitempty"`
	// ReasonMarks locates the parts of Reason that some users may not see.
	ReasonMarks Marks `json:"reason_marks,omitempty"`
	// Stalled is why Good does not become ready during a rollback. The rollback still ends if the cause goes away.
	Stalled string `json:"stalled,omitempty"`
	// Failures describes the latest revisions that were rolled back automatically or replaced while paused, at most
	// RevisionsKept.
	Failures []RolloutFailure `json:"failures,omitempty"`
}

// RolloutFailure names the service that made a revision fail. Service is empty if the rollout was paused.
type RolloutFailure struct {
	Revision int    `json:"revision"`
	Service  string `json:"service"`
	// Ran is false if the service got no container, for example because its image could not be pulled.
	Ran bool `json:"ran,omitempty"`
}

// FailedRevision reports whether the rollout of a revision was rolled back or paused. A failed restart does not count.
func (o Rollout) FailedRevision(revision int) bool {
	if revision == o.Good {
		return false
	}
	return revision == o.Revision && o.State != RolloutUpdating && o.State != RolloutDone ||
		slices.ContainsFunc(o.Failures, func(f RolloutFailure) bool { return f.Revision == revision })
}

// Undoing names the rollback of a failed rollout. A restart has no revision of its own.
func (o Rollout) Undoing() string {
	if o.Good == o.Revision {
		return "undoing the restart"
	}
	return fmt.Sprintf("the rollback to revision %d", o.Good)
}

// Paused reports whether the update or its rollback has failed, and the user must decide how to proceed.
func (o Rollout) Paused() bool { return o.State == RolloutPaused || o.Stalled != "" }

// WentBack reports whether the rollout of r failed and an older revision has been or is being restored.
func (o Rollout) WentBack(r AppRecord) bool {
	return o.of(r) && o.Good > 0 && (o.State == RolloutRollingBack || o.State == RolloutRolledBack)
}

// StandingTurns returns the restart counts that the containers of r run with. A restart that was rolled back is not
// counted.
func (o Rollout) StandingTurns(r AppRecord) map[string]int {
	if o.WentBack(r) {
		return maps.Clone(o.GoodTurns)
	}
	return maps.Clone(r.Turns)
}

// Failed reports whether the rollout of r failed and is no longer being attempted.
func (o Rollout) Failed(r AppRecord) bool {
	return o.WentBack(r) || o.of(r) && o.State == RolloutPaused
}

// of reports whether o is the rollout of r.
func (o Rollout) of(r AppRecord) bool {
	return o.Revision == r.Revision && maps.Equal(o.Turns, r.Turns)
}

package workload

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"piccolo.io/piccolo/topology"
)

const (
	// DependencyTimeout limits the wait for a dependency on another node, if the dependency is optional, or the start
	// is a cold one or a job's run.
	DependencyTimeout = 2 * time.Minute
)

// Instance is one container of a service, as specified in a node's plan.
type Instance struct {
	// ID is unique on the node and is also the container's name; see InstanceID.
	ID      string `json:"id"`
	App     string `json:"app"`
	Service string `json:"service"`
	// Slot is "1" to Replicas for a replicated service, and the node ID for a global one. In the steady state each slot
	// has one instance.
	Slot string `json:"slot"`
	// Revision is the app revision. An instance that is unchanged in a newer revision keeps its ID and its container.
	Revision int           `json:"revision"`
	Spec     ContainerSpec `json:"spec"`
	// FirstRevision is that of the AppRecord.
	FirstRevision int `json:"first_revision,omitempty"`
	// Volumes and Networks hold the definitions that Spec refers to.
	Volumes  map[string]Volume  `json:"volumes,omitempty"`
	Networks map[string]Network `json:"networks,omitempty"`
	// Host is the container's host number in its subnets of the cluster network, or 0.
	Host int `json:"host,omitempty"`
	// Range is the address range of the cluster network, if the instance is on it or on the host network. Only the node
	// sets it; see Plan.OnNode.
	Range topology.NetworkRange `json:"-"`
	// DependsOn is enforced by the node for the instances in its own plan. Hold, if set, explains why the container
	// must not be created yet: it waits for a dependency on another node.
	DependsOn []Dependency `json:"depends_on,omitempty"`
	Hold      string       `json:"hold,omitempty"`
	// NoWait starts the instance regardless of DependsOn, because it replaces an instance that has run or because
	// replicas on other nodes satisfy its dependencies. It is cleared once the instance has started, so that the next
	// cold start respects the order.
	NoWait bool `json:"no_wait,omitempty"`
	// Awaits names the dependencies that run only on other nodes. Before a cold start of an existing container, the
	// node waits up to DependencyTimeout until those nodes report them. That needs no master.
	Awaits []string `json:"awaits,omitempty"`
	// Missing lists dependencies that are down. While this instance is failing, those are the direct and indirect ones
	// that have no ready instance, and its restart back-off ends when one leaves the list. Otherwise it is set only for
	// a job, whose runs wait for the services in Awaits that do not satisfy their conditions.
	Missing []string `json:"missing,omitempty"`
	// DataOn names the removed node that held the instance's data. While it is set, missing bind mount directories are
	// not created.
	DataOn string `json:"data_on,omitempty"`
	// Disposable is that of the service.
	Disposable []string `json:"disposable,omitempty"`
	// Homes overrides the sources of mounts, by Mount.Source. A change recreates the container. Wait, if set, is why a
	// Home keeps the instance stopped.
	Homes map[string]MountHome `json:"homes,omitempty"`
	Wait  string               `json:"wait,omitempty"`
	// Exclusive instances are stopped when the node's lease expires without contact with a master.
	Exclusive bool `json:"exclusive,omitempty"`
	// Stopped means that the container should exist but not run. StopMark distinguishes successive stop requests: it is
	// the revision of the last plan in which the instance was not stopped.
	Stopped  bool  `json:"stopped,omitempty"`
	StopMark int64 `json:"stop_mark,omitempty"`
	// Finish means that a drain or a move waits for this job. The node reports its runs without delay, and lets the one
	// in progress end before it applies Stopped. StopMark is set even without Stopped, so that the report confirms
	// this.
	Finish bool `json:"finish,omitempty"`
	// ServedUntil is when the job stopped on its previous node, if it had to stop before it moved. This node makes up
	// the due times since then.
	ServedUntil time.Time `json:"served_until,omitzero"`
	// Lingers is the time that the exclusive instance replaced by this one on the same node may need to stop. It is 0
	// if there is none or once that instance is known to be gone.
	Lingers topology.Duration `json:"lingers,omitempty"`
	// Logs is the service's log target. It is not part of Spec, so changing it restarts nothing.
	Logs topology.LogTarget `json:"logs,omitzero"`
	// Website is set if a probe requests the port of the service's website. That probe uses its host name.
	Website Website `json:"website,omitzero"`
	// Gate, if set, keeps the container idle until a rule starts it.
	Gate Gate `json:"gate,omitempty"`
	// BrokerSecret is the app's Broker.Secret, if the service has rules that may read MQTT signals on the node.
	BrokerSecret string `json:"broker_secret,omitempty"`
	// Priority is that of the service. Displaced means that the instance is stopped to make room for a higher one.
	Priority  Priority `json:"priority,omitempty"`
	Displaced bool     `json:"displaced,omitempty"`
}

// Instance returns an instance with the fields that all instances of s share in this revision.
func (a App) Instance(s Service) Instance {
	i := Instance{
		App:       a.Name,
		Service:   s.Name,
		Revision:  a.Revision,
		Spec:      s.Spec,
		DependsOn: s.DependsOn,
		Exclusive: s.Exclusive,
		Logs:      s.Logs,
	}
	i.Gate = s.Gate()
	i.Priority = s.Priority
	i.Disposable = s.Disposable
	if w := s.Web; w != nil && (s.Spec.Live.requests(w.Target()) || s.Spec.Ready.requests(w.Target())) {
		i.Website = Website{w.Host, w.Target()}
	}
	if a.Broker != nil && slices.ContainsFunc(s.Rules, func(r Rule) bool { return r.Do.OnNode() && r.When != "" }) {
		i.BrokerSecret = a.Broker.Secret
	}
	for _, m := range s.Spec.Mounts {
		if v, ok := a.Volumes[m.Source]; ok && m.Type == MountVolume {
			if i.Volumes == nil {
				i.Volumes = map[string]Volume{}
			}
			i.Volumes[m.Source] = v
		}
	}
	for _, n := range s.Spec.Networks {
		if network, ok := a.Networks[n.Name]; ok {
			if i.Networks == nil {
				i.Networks = map[string]Network{}
			}
			network.Number = 0 // format 1 masters stored the number sent by the client
			i.Networks[n.Name] = network
		}
	}
	return i
}

// InstanceID returns app-service-slot followed by 8 hex digits. The digits distinguish different specs, and app and
// service names that look the same when joined.
func InstanceID(app, service, slot, hash string) string {
	sum := sha256.Sum256([]byte(app + "/" + service + "/" + hash))
	return app + "-" + service + "-" + slot + "-" + hex.EncodeToString(sum[:4])
}

// MayBeInstanceID reports whether a container's name ends like a result of InstanceID.
func MayBeInstanceID(name string) bool {
	sum, err := hex.DecodeString(name[strings.LastIndex(name, "-")+1:])
	return err == nil && len(sum) == 4
}

// Labels on the containers that Piccolo creates. Piccolo never touches a container unless LabelCluster holds this
// cluster's ID.
const (
	LabelCluster  = "io.piccolo.cluster"
	LabelApp      = "io.piccolo.app"
	LabelService  = "io.piccolo.service"
	LabelSlot     = "io.piccolo.slot"
	LabelInstance = "io.piccolo.instance"
	LabelHash     = "io.piccolo.hash"
	LabelRevision = "io.piccolo.revision"
	// LabelExclusive is "true" on the container of an exclusive instance. The node uses it if its plan is unreadable.
	LabelExclusive = "io.piccolo.exclusive"
	// LabelFiles holds the container's secrets and configs as JSON. The node uses it after the plan has replaced the
	// instance.
	LabelFiles = "io.piccolo.files"
	// LabelNetwork is the ID of the container whose network this container shares.
	LabelNetwork = "io.piccolo.network"
	// LabelDevices holds the major and minor numbers of the container's devices.
	LabelDevices = "io.piccolo.devices"
	// LabelHomes is the Instance.HomesMark that the container was created with.
	LabelHomes = "io.piccolo.homes"
	// LabelDefinition is set on networks and holds the app's network definition as JSON.
	LabelDefinition = "io.piccolo.definition"
)

// mounted is the JSON value of LabelFiles.
type mounted struct {
	Secrets []SecretUse `json:"secrets,omitempty"`
	Configs []SecretUse `json:"configs,omitempty"`
}

// FilesLabel returns the value of LabelFiles, or "" if the container has no secrets or configs.
func (s ContainerSpec) FilesLabel() string {
	if len(s.Secrets)+len(s.Configs) == 0 {
		return ""
	}
	b, err := json.Marshal(mounted{s.Secrets, s.Configs})
	if err != nil {
		panic(err) // plain data always marshals
	}
	return string(b)
}

// Labelled returns a partial Instance reconstructed from a container's labels.
func Labelled(labels map[string]string) Instance {
	i := Instance{
		ID:      labels[LabelInstance],
		App:     labels[LabelApp],
		Service: labels[LabelService],
		Slot:    labels[LabelSlot],
	}
	var m mounted
	if json.Unmarshal([]byte(labels[LabelFiles]), &m) == nil { // no valid label means no files
		i.Spec.Secrets = m.Secrets
		i.Spec.Configs = m.Configs
	}
	return i
}

// InstanceState is the lifecycle state of an instance.
type InstanceState string

const (
	// StatePending means that the instance is not yet scheduled, or is waiting on its node for something it needs.
	StatePending  InstanceState = "Pending"
	StatePulling  InstanceState = "Pulling"
	StateStarting InstanceState = "Starting"
	// StateRunning means that the instance has no health check, or no health check result yet.
	StateRunning   InstanceState = "Running"
	StateHealthy   InstanceState = "Healthy"
	StateUnhealthy InstanceState = "Unhealthy"
	// StateBackOff means that the container exited or failed to start, and will be retried.
	StateBackOff  InstanceState = "BackOff"
	StateStopping InstanceState = "Stopping"
	// StateStopped means that the container stopped as intended.
	StateStopped InstanceState = "Stopped"
	// StateIdle means that the container exists and waits for a rule to start it.
	StateIdle InstanceState = "Idle"
	// StateFailed means that the container failed and will not be restarted.
	StateFailed InstanceState = "Failed"
	// StateLost means that the node is lost, so the state is unknown.
	StateLost InstanceState = "Lost"
)

// Runs reports whether the container is known to be running.
func (s InstanceState) Runs() bool {
	return s == StateRunning || s == StateHealthy || s == StateUnhealthy || s == StateStopping
}

// Reasons for instances that the user stopped or restarted directly on their node, that cannot move off a node in
// Maintenance, or that were displaced.
const (
	StoppedLocally       = "stopped locally"
	RestartedLocally     = "restarted locally"
	StoppedInMaintenance = "stopped while its node is in Maintenance"
	StoppedForPriority   = "stopped to make room for a service with a higher priority"
)

// LocalAction is an action that the user can apply to instances directly on their node, without a master.
type LocalAction string

const (
	LocalStop    LocalAction = "stop"
	LocalStart   LocalAction = "start"
	LocalRestart LocalAction = "restart"
)

// LocalChange is the result of a LocalAction.
type LocalChange struct {
	// Instances lists the changed instances. It is empty if all were already in the requested state.
	Instances []InstanceStatus
	// Unkept, if set, explains why the change could not be saved to disk. The change then lasts only until the daemon
	// exits.
	Unkept string
}

// InstanceStatus is the status of an instance as reported by its node, or by the masters if it is unscheduled.
type InstanceStatus struct {
	ID       string        `json:"id"`
	App      string        `json:"app"`
	Service  string        `json:"service"`
	Slot     string        `json:"slot"`
	Revision int           `json:"revision"`
	Image    string        `json:"image"`
	State    InstanceState `json:"state"`
	// Reason explains the state. It may be empty.
	Reason string `json:"reason,omitempty"`
	// ReasonCode identifies the cause for programs.
	ReasonCode ReasonCode `json:"reason_code,omitempty"`
	// ReasonMarks locates the parts of Reason that some users may not see.
	ReasonMarks Marks `json:"reason_marks,omitempty"`
	// Since is when the instance entered its state.
	Since time.Time `json:"since"`
	// Halted confirms that the node has applied a plan that stops the instance, and that the container is not running.
	// StopMark is the Instance.StopMark of that plan.
	Halted   bool  `json:"halted,omitempty"`
	StopMark int64 `json:"stop_mark,omitempty"`
	// Homes is the Instance.HomesMark of the node's plan.
	Homes string `json:"homes,omitempty"`
	// NoVolumes confirms that the running container mounts no volume, not even one that its image declares.
	NoVolumes bool `json:"no_volumes,omitempty"`
	// Anonymous lists the targets of the instance's anonymous volumes, including those that its image declares.
	Anonymous []string `json:"anonymous,omitempty"`
	// Unwritten lists those of them that the node watches, and to which nothing has been written.
	Unwritten []string `json:"unwritten,omitempty"`
	// HealthyWithin is the Deadline of the container's health check, from the Compose file or the image. It is 0 if
	// there is no check and nil if the node does not report it.
	HealthyWithin *topology.Duration `json:"healthy_within,omitempty"`
	// Container is the Podman ID, or empty if there is no container. StartedAt refers to the current run, and ExitCode
	// to the last finished run.
	Container string `json:"container,omitempty"`
	// PID is the container's main process while it runs, and Paused reports whether it is paused. Neither is sent to
	// the masters.
	PID       int        `json:"-"`
	Paused    bool       `json:"-"`
	StartedAt *time.Time `json:"started_at,omitempty"`
	ExitCode  int        `json:"exit_code"`
	// Completed means that the container exited successfully and will not be restarted. It stays set after the
	// container is removed.
	Completed bool `json:"completed,omitempty"`
	// Restarts counts Piccolo's restarts since the container was created. Failures counts consecutive failures and is
	// reset after a healthy period.
	Restarts int `json:"restarts"`
	Failures int `json:"failures"`
	// Log holds the last lines of a failed container, at most MaxFailureLog.
	Log []string `json:"log,omitempty"`
	// Node and NodeName are set in responses that cover several nodes.
	Node     string `json:"node,omitempty"`
	NodeName string `json:"node_name,omitempty"`
	// Preparing means that the instance has no node yet because its protected data is being prepared. It is not sent.
	Preparing bool `json:"-"`
}

// Checked reports whether the container has a health check. If the node does not report this, it falls back to file,
// the check in the Compose file, which may be nil.
func (i InstanceStatus) Checked(file *HealthCheck) bool {
	if i.HealthyWithin != nil {
		return *i.HealthyWithin > 0
	}
	return file != nil && (len(file.Test) == 0 || file.Test[0] != "NONE")
}

// Compare orders instances for display: by app, service and slot.
func (i InstanceStatus) Compare(o InstanceStatus) int {
	number := func(slot string) int { n, _ := strconv.Atoi(slot); return n }
	return cmp.Or(
		strings.Compare(i.App, o.App),
		strings.Compare(i.Service, o.Service),
		cmp.Compare(number(i.Slot), number(o.Slot)),
		strings.Compare(i.NodeName, o.NodeName),
		strings.Compare(i.ID, o.ID),
	)
}

// MaxFailureLog and MaxFailureLine limit the lines, and the bytes per line, that a report includes for a failed
// container.
const (
	MaxFailureLog  = 10
	MaxFailureLine = 200
)

// StateNone is the state before a node knows an instance and after the instance is removed.
const StateNone InstanceState = ""

// InstanceStates returns all states in lifecycle order.
func InstanceStates() []InstanceState {
	return []InstanceState{
		StatePending, StatePulling, StateStarting, StateRunning, StateHealthy, StateUnhealthy,
		StateBackOff, StateStopping, StateIdle, StateStopped, StateFailed, StateLost,
	}
}

// LifeSignal is an event in an instance's lifecycle.
type LifeSignal string

const (
	LifePlanned LifeSignal = "planned"   // added to the node's plan, or its container was found
	LifeWaits   LifeSignal = "waits"     // waiting for another instance, a port, a device or a master
	LifePull    LifeSignal = "pull"      // pulling the image
	LifeStart   LifeSignal = "start"     // creating or starting the container
	LifeStarted LifeSignal = "started"   // the container is running
	LifeWell    LifeSignal = "well"      // the health check passed
	LifeIll     LifeSignal = "ill"       // the health check used up its retries
	LifeRetry   LifeSignal = "retry"     // exited or failed to start; will be retried
	LifeStop    LifeSignal = "stop"      // stopping the container
	LifeIdle    LifeSignal = "idle"      // waiting for a rule to start the container
	LifeDone    LifeSignal = "done"      // exited as intended, or does not need to run
	LifeGivenUp LifeSignal = "given up"  // exited; will not be restarted
	LifeGone    LifeSignal = "gone"      // the container was removed
	LifeLost    LifeSignal = "node lost" // the node is unreachable
	LifeHeard   LifeSignal = "heard"     // the node reports again; the actual state follows immediately
)

// ErrLife is returned for a transition that Life does not list.
var ErrLife = errors.New("invalid state transition")

// LifeStep is a state transition: Signal moves an instance from any state in From to state To.
type LifeStep struct {
	From   []InstanceState
	Signal LifeSignal
	To     InstanceState
}

// Life returns all valid state transitions.
func Life() []LifeStep {
	starting := []InstanceState{StatePending, StatePulling, StateStarting}
	running := []InstanceState{StateRunning, StateHealthy, StateUnhealthy}
	inactive := []InstanceState{StateBackOff, StateIdle, StateStopped, StateFailed}
	activeOr := func(others ...InstanceState) []InstanceState { return slices.Concat(starting, running, others) }
	known := slices.DeleteFunc(InstanceStates(), func(s InstanceState) bool { return s == StateLost })
	return []LifeStep{
		{Signal: LifePlanned, To: StatePending, From: []InstanceState{StateNone}},
		{Signal: LifeWaits, To: StatePending, From: slices.Concat(inactive, []InstanceState{StatePulling, StateStarting})},
		{Signal: LifePull, To: StatePulling, From: append([]InstanceState{StatePending}, inactive...)},
		{Signal: LifeStart, To: StateStarting, From: slices.Concat([]InstanceState{StatePending, StatePulling}, inactive)},
		{Signal: LifeStarted, To: StateRunning, From: slices.Concat(starting, inactive, []InstanceState{StateStopping})},
		{Signal: LifeWell, To: StateHealthy, From: []InstanceState{StateRunning, StateUnhealthy}},
		{Signal: LifeIll, To: StateUnhealthy, From: []InstanceState{StateRunning, StateHealthy}},
		{Signal: LifeRetry, To: StateBackOff, From: activeOr(StateStopping, StateIdle, StateStopped, StateFailed)},
		{Signal: LifeStop, To: StateStopping, From: activeOr(inactive...)},
		{Signal: LifeIdle, To: StateIdle, From: activeOr(StateStopping, StateBackOff, StateStopped, StateFailed)},
		{Signal: LifeDone, To: StateStopped, From: activeOr(StateStopping, StateBackOff, StateIdle, StateFailed)},
		{Signal: LifeGivenUp, To: StateFailed, From: activeOr(StateStopping, StateBackOff, StateIdle, StateStopped)},
		{Signal: LifeGone, To: StateNone, From: known},
		{Signal: LifeLost, To: StateLost, From: known},
		{Signal: LifeHeard, To: StatePending, From: []InstanceState{StateLost}},
	}
}

// Next returns the state that follows a signal. For an invalid transition it returns s and an error that wraps ErrLife.
func (s InstanceState) Next(signal LifeSignal) (InstanceState, error) {
	for _, step := range Life() {
		if step.Signal == signal && slices.Contains(step.From, s) {
			return step.To, nil
		}
	}
	return s, fmt.Errorf("%q: %w: the instance is %s", signal, ErrLife, cmp.Or(s, "unknown"))
}

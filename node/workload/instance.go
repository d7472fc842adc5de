package workload

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"piccolo.io/piccolo/topology"
)

// Instance is one container of a service on one node, as the node's plan asks
// for it.
type Instance struct {
	// ID is unique on its node and the container's name there; see InstanceID.
	ID      string `json:"id"`
	App     string `json:"app"`
	Service string `json:"service"`
	// Slot is "1" to Replicas of a replicated service, and the node's id of a
	// global one. At rest there is one instance of each slot.
	Slot string `json:"slot"`
	// Revision of the app that asks for it. An instance that a newer revision
	// asks for unchanged keeps its ID and its container.
	Revision int           `json:"revision"`
	Spec     ContainerSpec `json:"spec"`
	// Volumes and Networks that Spec names.
	Volumes  map[string]Volume  `json:"volumes,omitempty"`
	Networks map[string]Network `json:"networks,omitempty"`
	// Host is the container's number in its pieces of the cluster's network, 0 for none.
	Host int `json:"host,omitempty"`
	// Range of the cluster's network, where the instance is on it. Only its node sets it; see Plan.OnNode.
	Range topology.NetworkRange `json:"-"`
	// DependsOn is obeyed by the node for instances of its own plan. Hold says
	// why a container that is not there yet must not be made yet: a dependency
	// on another node. It is empty otherwise.
	DependsOn []Dependency `json:"depends_on,omitempty"`
	Hold      string       `json:"hold,omitempty"`
	// NoWait starts the instance regardless of DependsOn: it replaces one that has run,
	// or replicas on other nodes meet its dependencies. It is cleared once the instance
	// has started, so that a cold start is ordered again.
	NoWait bool `json:"no_wait,omitempty"`
	// Missing lists the direct and indirect dependencies that have no ready instance, while
	// this instance is failing. Its restart back-off ends when one leaves the list.
	Missing []string `json:"missing,omitempty"`
	// DataOn names the node that had its files and was removed: a directory that it
	// mounts here and that is missing is not made, since its data are there.
	DataOn string `json:"data_on,omitempty"`
	// Exclusive: stopped when the node has not heard a master for the time of its
	// lease.
	Exclusive bool `json:"exclusive,omitempty"`
	// Stopped: the container is to be there and not to run. StopMark tells one word
	// to stop from another: it is the revision of the last plan that said otherwise.
	Stopped  bool  `json:"stopped,omitempty"`
	StopMark int64 `json:"stop_mark,omitempty"`
	// Lingers is how long an exclusive instance whose place it has taken on its node
	// may need to end, as long as that may not be over; 0 for none.
	Lingers topology.Duration `json:"lingers,omitempty"`
	// Logs is the service's own target. It is no part of Spec: another one restarts nothing.
	Logs topology.LogTarget `json:"logs,omitzero"`
}

// Instance is what every instance of a service has of the app's revision.
func (a App) Instance(s Service) Instance {
	i := Instance{App: a.Name, Service: s.Name, Revision: a.Revision, Spec: s.Spec, DependsOn: s.DependsOn, Exclusive: s.Exclusive, Logs: s.Logs}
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
			network.Number = 0 // masters of format 1 stored a client's
			i.Networks[n.Name] = network
		}
	}
	return i
}

// InstanceID names an instance: app-service-slot and 8 digits that differ for
// different specs, and for services whose names look the same when they are joined.
func InstanceID(app, service, slot, hash string) string {
	sum := sha256.Sum256([]byte(app + "/" + service + "/" + hash))
	return fmt.Sprintf("%s-%s-%s-%x", app, service, slot, sum[:4])
}

// Labels of the containers that piccolo makes. A container without LabelCluster
// and this cluster's id is never touched.
const (
	LabelCluster  = "io.piccolo.cluster"
	LabelApp      = "io.piccolo.app"
	LabelService  = "io.piccolo.service"
	LabelSlot     = "io.piccolo.slot"
	LabelInstance = "io.piccolo.instance"
	LabelHash     = "io.piccolo.hash"
	LabelRevision = "io.piccolo.revision"
	// LabelExclusive is "true" on the container of an exclusive instance, for a node
	// whose plan cannot be read.
	LabelExclusive = "io.piccolo.exclusive"
	// LabelFiles has the container's secrets and configs as JSON, for a node whose plan
	// has another one in its place.
	LabelFiles = "io.piccolo.files"
	// LabelNetwork is the id of the container whose network this one uses.
	LabelNetwork = "io.piccolo.network"
	// LabelDevices has the kernel's numbers of the container's devices.
	LabelDevices = "io.piccolo.devices"
	// LabelDefinition has, on a network, what an app says of it, as JSON.
	LabelDefinition = "io.piccolo.definition"
)

// mounted is LabelFiles.
type mounted struct {
	Secrets []SecretUse `json:"secrets,omitempty"`
	Configs []SecretUse `json:"configs,omitempty"`
}

// FilesLabel is LabelFiles of a container with this spec, "" where it has no files.
func (s ContainerSpec) FilesLabel() string {
	if len(s.Secrets)+len(s.Configs) == 0 {
		return ""
	}
	b, err := json.Marshal(mounted{s.Secrets, s.Configs})
	if err != nil {
		panic(err) // a struct of plain values
	}
	return string(b)
}

// Labelled is what the labels of a container tell of its instance.
func Labelled(labels map[string]string) Instance {
	i := Instance{ID: labels[LabelInstance], App: labels[LabelApp], Service: labels[LabelService], Slot: labels[LabelSlot]}
	var m mounted
	if json.Unmarshal([]byte(labels[LabelFiles]), &m) == nil { // else it has no files
		i.Spec.Secrets, i.Spec.Configs = m.Secrets, m.Configs
	}
	return i
}

// InstanceState is where an instance stands in its life.
type InstanceState string

const (
	// StatePending: not on a node yet, or waiting there for what it needs.
	StatePending  InstanceState = "Pending"
	StatePulling  InstanceState = "Pulling"
	StateStarting InstanceState = "Starting"
	// StateRunning: it has no health check, or none has passed or failed yet.
	StateRunning   InstanceState = "Running"
	StateHealthy   InstanceState = "Healthy"
	StateUnhealthy InstanceState = "Unhealthy"
	// StateBackOff: it has ended or could not be started, and is tried again.
	StateBackOff  InstanceState = "BackOff"
	StateStopping InstanceState = "Stopping"
	// StateStopped: it has ended as it should.
	StateStopped InstanceState = "Stopped"
	// StateFailed: it has ended and is not started again.
	StateFailed InstanceState = "Failed"
	// StateLost: its node is, and nobody knows.
	StateLost InstanceState = "Lost"
)

// Runs reports whether its container runs, as far as is known.
func (s InstanceState) Runs() bool {
	return s == StateRunning || s == StateHealthy || s == StateUnhealthy || s == StateStopping
}

// Reasons of instances that a person has told something on their machine itself, or
// whose node is in Maintenance and has what binds them to it.
const (
	StoppedLocally       = "stopped locally"
	RestartedLocally     = "restarted locally"
	StoppedInMaintenance = "stopped while its node is in Maintenance"
)

// LocalAction is what a person may do to a node's own instances on the machine
// itself, with no master.
type LocalAction string

const (
	LocalStop    LocalAction = "stop"
	LocalStart   LocalAction = "start"
	LocalRestart LocalAction = "restart"
)

// LocalChange is what a LocalAction has done.
type LocalChange struct {
	// Instances that it has changed, none where all was so already.
	Instances []InstanceStatus
	// Unkept says why the word is not on the disk, empty where it is: then it holds
	// until the daemon ends.
	Unkept string
}

// InstanceStatus is what a node reports of an instance, or the masters say of
// one that is on no node.
type InstanceStatus struct {
	ID       string        `json:"id"`
	App      string        `json:"app"`
	Service  string        `json:"service"`
	Slot     string        `json:"slot"`
	Revision int           `json:"revision"`
	Image    string        `json:"image"`
	State    InstanceState `json:"state"`
	// Reason in words; empty where the state says all.
	Reason string `json:"reason,omitempty"`
	// Since is when it came into its state.
	Since time.Time `json:"since"`
	// Halted: the node obeys a plan in which it is Stopped, and knows that its
	// container does not run. StopMark is that of the plan's word.
	Halted   bool  `json:"halted,omitempty"`
	StopMark int64 `json:"stop_mark,omitempty"`
	// HealthyWithin is the Deadline of the health check that is made of its container,
	// the file's or the image's; 0 where none is, nil where the node does not say.
	HealthyWithin *topology.Duration `json:"healthy_within,omitempty"`
	// Container is Podman's id, empty where there is none; StartedAt is of its
	// present run, and ExitCode of the last one that ended.
	Container string `json:"container,omitempty"`
	// PID of the container's first process while it runs, and whether somebody has paused it, for the node itself.
	PID       int        `json:"-"`
	Paused    bool       `json:"-"`
	StartedAt *time.Time `json:"started_at,omitempty"`
	ExitCode  int        `json:"exit_code"`
	// Completed: it ended well and is not started again, also where its container has
	// been removed since.
	Completed bool `json:"completed,omitempty"`
	// Restarts by piccolo since the container was made. Failures are those in a
	// row, which a healthy time resets.
	Restarts int `json:"restarts"`
	Failures int `json:"failures"`
	// Log is the last lines of a container that failed, at most MaxFailureLog.
	Log []string `json:"log,omitempty"`
	// Node and NodeName are set by whoever answers for several nodes.
	Node     string `json:"node,omitempty"`
	NodeName string `json:"node_name,omitempty"`
}

// Checked reports whether a health check is made of its container. Where the node does
// not say, that of the file counts, nil for none.
func (i InstanceStatus) Checked(file *HealthCheck) bool {
	if i.HealthyWithin != nil {
		return *i.HealthyWithin > 0
	}
	return file != nil && (len(file.Test) == 0 || file.Test[0] != "NONE")
}

// Compare orders instances as people read them: by app, service and slot.
func (i InstanceStatus) Compare(o InstanceStatus) int {
	number := func(slot string) int { n, _ := strconv.Atoi(slot); return n }
	return cmp.Or(strings.Compare(i.App, o.App), strings.Compare(i.Service, o.Service), cmp.Compare(number(i.Slot), number(o.Slot)),
		strings.Compare(i.NodeName, o.NodeName), strings.Compare(i.ID, o.ID))
}

// MaxFailureLog bounds the lines, and MaxFailureLine the bytes of each, that a
// report has of a failed container.
const (
	MaxFailureLog  = 10
	MaxFailureLine = 200
)

// StateNone is before an instance is known to a node and after it is gone.
const StateNone InstanceState = ""

// InstanceStates lists every state in the order of an instance's life.
func InstanceStates() []InstanceState {
	return []InstanceState{
		StatePending, StatePulling, StateStarting, StateRunning, StateHealthy, StateUnhealthy, StateBackOff, StateStopping,
		StateStopped, StateFailed, StateLost,
	}
}

// LifeSignal is something that happened to an instance.
type LifeSignal string

const (
	LifePlanned LifeSignal = "planned"   // the node's plan has it, or a container of it was found
	LifeWaits   LifeSignal = "waits"     // for another instance, a port, a device, a master
	LifePull    LifeSignal = "pull"      // its image is being fetched
	LifeStart   LifeSignal = "start"     // its container is being made or started
	LifeStarted LifeSignal = "started"   // its container runs
	LifeWell    LifeSignal = "well"      // its health check passed
	LifeIll     LifeSignal = "ill"       // its health check failed as often as it may
	LifeRetry   LifeSignal = "retry"     // it ended or could not be started, and is tried again
	LifeStop    LifeSignal = "stop"      // its container is told to end
	LifeDone    LifeSignal = "done"      // it ended as it should, or need not run
	LifeGivenUp LifeSignal = "given up"  // it ended and is not started again
	LifeGone    LifeSignal = "gone"      // its container is removed
	LifeLost    LifeSignal = "node lost" // nobody hears its node
	LifeHeard   LifeSignal = "heard"     // its node tells of it again, at once in what state it is
)

// ErrLife is returned for a signal that the table does not list.
var ErrLife = errors.New("not possible in this state")

// LifeStep is one line of an instance's life: in any of the states From, the
// signal leads to the state To.
type LifeStep struct {
	From   []InstanceState
	Signal LifeSignal
	To     InstanceState
}

// Life returns the whole table. What it does not list is refused.
func Life() []LifeStep {
	living := []InstanceState{StateRunning, StateHealthy, StateUnhealthy}
	resting := []InstanceState{StateBackOff, StateStopped, StateFailed}
	coming := []InstanceState{StatePending, StatePulling, StateStarting}
	known := slices.DeleteFunc(InstanceStates(), func(s InstanceState) bool { return s == StateLost })
	return []LifeStep{
		{[]InstanceState{StateNone}, LifePlanned, StatePending},
		{slices.Concat(resting, []InstanceState{StatePulling, StateStarting}), LifeWaits, StatePending},
		{append([]InstanceState{StatePending}, resting...), LifePull, StatePulling},
		{slices.Concat([]InstanceState{StatePending, StatePulling}, resting), LifeStart, StateStarting},
		{slices.Concat(coming, resting, []InstanceState{StateStopping}), LifeStarted, StateRunning},
		{[]InstanceState{StateRunning, StateUnhealthy}, LifeWell, StateHealthy},
		{[]InstanceState{StateRunning, StateHealthy}, LifeIll, StateUnhealthy},
		{slices.Concat(coming, living, []InstanceState{StateStopping, StateStopped, StateFailed}), LifeRetry, StateBackOff},
		{slices.Concat(coming, living, resting), LifeStop, StateStopping},
		{slices.Concat(coming, living, []InstanceState{StateStopping, StateBackOff, StateFailed}), LifeDone, StateStopped},
		{slices.Concat(coming, living, []InstanceState{StateStopping, StateBackOff, StateStopped}), LifeGivenUp, StateFailed},
		{known, LifeGone, StateNone},
		{known, LifeLost, StateLost},
		{[]InstanceState{StateLost}, LifeHeard, StatePending},
	}
}

// Next is the state after a signal. A refused one gives an error that wraps
// ErrLife, and the state unchanged.
func (s InstanceState) Next(signal LifeSignal) (InstanceState, error) {
	for _, step := range Life() {
		if step.Signal == signal && slices.Contains(step.From, s) {
			return step.To, nil
		}
	}
	return s, fmt.Errorf("%q: %w: the instance is %s", signal, ErrLife, cmp.Or(s, "unknown"))
}

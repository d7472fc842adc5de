package workload

import (
	"slices"
	"time"

	"piccolo.io/piccolo/topology"
)

// Limits on rules and signals.
const (
	// MaxRules and MaxSignals apply to one app, and MaxClusterRules to all apps together.
	MaxRules, MaxSignals, MaxClusterRules = 50, 32, 500
	// MaxSignalValue limits a text value, in bytes.
	MaxSignalValue = 256
)

// Rule is a trigger and an action on the rule's own service. A rule without a trigger acts only on request. Package
// rule validates and evaluates it.
type Rule struct {
	// Name is unique within the service. In a Compose file, it defaults to Do.
	Name string `json:"name"`
	// At is a schedule of five cron fields, in the app's time zone.
	At string `json:"at,omitempty"`
	// When turns the rule on once it has been true for For. Clear turns it off, and defaults to When being false.
	When  string            `json:"when,omitempty"`
	For   topology.Duration `json:"for,omitempty"`
	Clear string            `json:"clear,omitempty"`
	// Every repeats the action while the rule is on.
	Every topology.Duration `json:"every,omitempty"`
	// Late is the maximum age of a missed due time that is still served; 0 means the action's default.
	Late topology.Duration `json:"late,omitempty"`

	Do RuleAction `json:"do"`
	// Command is the command of DoExec. Timeout limits a run of DoRun or DoExec; 0 means one hour.
	Command []string          `json:"command,omitempty"`
	Timeout topology.Duration `json:"timeout,omitempty"`
	// User runs the command of DoExec, as NAME[:GROUP]. The default is the container's user.
	User string `json:"user,omitempty"`
	// Wait is how long a tag must keep a new digest before DoUpdate adopts it.
	Wait topology.Duration `json:"wait,omitempty"`
	// To is the number of replicas at which DoGrow and DoShrink stop.
	To int `json:"to,omitempty"`
	// Signal names the boolean signal of DoSet.
	Signal string `json:"signal,omitempty"`
	// Message and Severity describe the alert of DoAlert. Severity defaults to warning.
	Message  string   `json:"message,omitempty"`
	Severity Severity `json:"severity,omitempty"`
}

// RuleAction is the action of a Rule.
type RuleAction string

const (
	DoRun     RuleAction = "run"     // start the service's container once
	DoExec    RuleAction = "exec"    // run a command in the running container
	DoEnable  RuleAction = "enable"  // run the container only while the rule is on
	DoRestart RuleAction = "restart" // restart the service
	DoUpdate  RuleAction = "update"  // adopt a new image
	DoCheck   RuleAction = "check"   // announce a new image
	DoGrow    RuleAction = "grow"    // add a replica
	DoShrink  RuleAction = "shrink"  // remove a replica
	DoAlert   RuleAction = "alert"   // keep an alert active while the rule is on
	DoSet     RuleAction = "set"     // keep a signal true while the rule is on
)

// OnNode reports whether rules with this action run on the service's nodes rather than on the leader.
func (a RuleAction) OnNode() bool { return a == DoRun || a == DoExec || a == DoEnable }

// Signal is a named value that an app's rules read. It comes from MQTT if Topic is set, from a service's metrics if
// Metric is set, and from the API otherwise.
type Signal struct {
	// Default is a string, float64 or bool, and determines the signal's type.
	Default any `json:"default"`
	// Topic is an exact MQTT topic. Field selects a field of a JSON payload, with dots between nested names.
	Topic string `json:"topic,omitempty"`
	Field string `json:"field,omitempty"`
	// Expires is the time without a message after which the signal returns to Default; 0 means never.
	Expires topology.Duration `json:"expires,omitempty"`
	// Metric names a gauge of Service, which is summed over its instances.
	Service string `json:"service,omitempty"`
	Metric  string `json:"metric,omitempty"`
}

// Broker is the MQTT broker of an app's signals: either a service of the app or a URL.
type Broker struct {
	Service string `json:"service,omitempty"`
	Port    int    `json:"port,omitempty"`
	// URL has the form mqtt://HOST[:PORT] or mqtts://HOST[:PORT].
	URL string `json:"url,omitempty"`
	// Secret names a secret that contains USER:PASSWORD.
	Secret string `json:"secret,omitempty"`
}

// Autoscale is shorthand for a grow and a shrink rule. It has exactly one target: CPU, Memory or Signal.
type Autoscale struct {
	Min int `json:"min"`
	Max int `json:"max"`
	// CPU is the mean usage per instance in percent of one CPU, and Memory in MiB.
	CPU    float64 `json:"cpu,omitempty"`
	Memory float64 `json:"memory,omitempty"`
	// PerInstance is the share of the numeric Signal that one instance can handle.
	Signal      string  `json:"signal,omitempty"`
	PerInstance float64 `json:"per_instance,omitempty"`
}

// Gate marks an instance whose container starts only when a rule says so.
type Gate string

const (
	// GateJob starts the container for each run of a DoRun rule.
	GateJob Gate = "job"
	// GateRule runs the container while a DoEnable rule is on.
	GateRule Gate = "rule"
)

// Does reports whether the service has a rule with the given action.
func (s Service) Does(action RuleAction) bool {
	return slices.ContainsFunc(s.Rules, func(r Rule) bool { return r.Do == action })
}

// IsJob reports whether the service's container runs only when a DoRun rule starts it.
func (s Service) IsJob() bool { return s.Does(DoRun) }

// Gate returns the gate of the service's instances, or "" if they always run.
func (s Service) Gate() Gate {
	switch {
	case s.IsJob():
		return GateJob
	case s.Does(DoEnable):
		return GateRule
	}
	return ""
}

// RuleCount returns the number of the app's rules. Autoscale counts as two.
func (a App) RuleCount() (n int) {
	for _, s := range a.Services {
		n += len(s.Rules)
		if s.Autoscale != nil {
			n += 2
		}
	}
	return n
}

// RuleStatus is the status of a rule as shown to users.
type RuleStatus struct {
	App     string     `json:"app"`
	Service string     `json:"service"`
	Name    string     `json:"name"`
	Do      RuleAction `json:"do"`
	// Trigger describes when the rule acts.
	Trigger string `json:"trigger"`
	// State is on, off, waiting, running, unknown or suspended.
	State string `json:"state"`
	// Problem explains why the rule cannot be evaluated or cannot act.
	Problem string `json:"problem,omitempty"`
	// Node is the name of the node that runs the rule. It is empty for the leader's rules.
	Node string `json:"node,omitempty"`
	// Next is the next due time, if there is one.
	Next time.Time `json:"next,omitzero"`
	// Skipped counts the runs that were due while the previous run was still in progress.
	Skipped int `json:"skipped,omitempty"`
	// Values holds the values that the rule's expressions read. An unknown value is nil.
	Values map[string]any `json:"values,omitempty"`
	// Runs lists the latest runs, newest first.
	Runs []RuleRun `json:"runs,omitempty"`
}

// RuleRun is the result of one action of a rule.
type RuleRun struct {
	Start    time.Time         `json:"start"`
	Duration topology.Duration `json:"duration"`
	ExitCode int               `json:"exit_code"`
	// Error is empty if the run succeeded. Message describes what the run did.
	Error   string `json:"error,omitempty"`
	Message string `json:"message,omitempty"`
	// ErrorMarks locates the parts of Error that some users may not see.
	ErrorMarks Marks `json:"error_marks,omitempty"`
	// Output holds the last lines of output.
	Output []string `json:"output,omitempty"`
}

package action

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
)

// Table holds the leader's actions and built-in rules. It must be complete before the master runs.
type Table struct {
	Do map[workload.RuleAction]Func
	// Builtins are called after every change of nodes, reports, apps or records, and must not block.
	Builtins []func() []Builtin
}

// Func performs an action, and describes what it changed. An empty message means that there was nothing to do. Only one
// action runs at a time for each app.
//
// The first transaction in ctx also writes the audit entry. Change the app with [Call.Change].
type Func func(ctx context.Context, c Call) (message string, err error)

// Call is one run of an action.
type Call struct {
	// App is the revision that the app runs or is changing to, and must not be modified. It is zero for the
	// cluster's rules.
	App workload.App
	// Rules lists the app's rules that are due and have this action.
	Rules []Rule
	// By is "rule APP/SERVICE/NAME", or the user if Manual is set.
	By     string
	Manual bool
	// Writer is that of the leader, and Served records the due times or the manual run that the call serves.
	Writer records.Writer
	Served []records.Write
}

// Change returns the transaction in which the action changes its app. reason is stored if that creates a revision.
func (c Call) Change(reason string) apps.Change {
	return apps.Change{By: c.By, Reason: reason, Writer: c.Writer, With: c.Served}
}

// Rule is a rule with its service, which is empty for a built-in rule.
type Rule struct {
	Service string
	workload.Rule
}

// Builtin is a rule that is not in a Compose file. It stays active while its app is stopped.
type Builtin struct {
	// App is empty for a rule of the cluster.
	App  string
	Rule workload.Rule
	// Trigger describes the trigger for the user. The default is derived from Rule.
	Trigger string
	// Due is optional and replaces the trigger of Rule. It reports whether to act now, and otherwise the delay until
	// the next check, or 0 to wait for a change. It must not block.
	Due func() (due bool, again time.Duration)
}

// ErrLater means that an action cannot run yet. It is retried without counting as a failure.
var ErrLater = apps.ErrBusy

// Later returns ErrLater with a reason.
func Later(why string) error { return fmt.Errorf("%w: %s", ErrLater, why) }

// Failures is the error of an action that has failed only for some services, by name. The rules of the other services
// succeed with the action's message.
type Failures map[string]error

func (f Failures) Error() string {
	var texts []string
	for _, service := range slices.Sorted(maps.Keys(f)) {
		texts = append(texts, f[service].Error())
	}
	return strings.Join(texts, "; ")
}

func (f Failures) Unwrap() []error { return slices.Collect(maps.Values(f)) }

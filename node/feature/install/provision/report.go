package provision

import (
	"fmt"
	"slices"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/topology"
)

// State is the result of a run for one board.
type State string

const (
	// StateReady means that the node is Ready or in maintenance.
	StateReady State = "ready"
	// StatePlanned and StateMember occur in a dry run: the board would be installed, or is already a node.
	StatePlanned State = "planned"
	StateMember  State = "member"
	// StateRefused means that the board was rejected and not changed.
	StateRefused State = "refused"
	// StateFailed means that the last of the board's steps failed.
	StateFailed State = "failed"
	// StateWaiting means that the board is prepared but has no master to join.
	StateWaiting State = "waiting"
)

// Report describes what a run did, or what a dry run would do.
type Report struct {
	Release string `json:"release"`
	DryRun  bool   `json:"dry_run"`
	// Cluster is the name of the cluster that was created or extended.
	Cluster string    `json:"cluster,omitempty"`
	Boards  []Outcome `json:"boards"`
	// RecoveryKey is the local file to which this run moved the recovery key.
	RecoveryKey string   `json:"recovery_key_file,omitempty"`
	Warnings    []string `json:"warnings,omitempty"`
	// Failures lists the errors that are not specific to one board.
	Failures []Failure `json:"errors,omitempty"`
}

// Outcome is the result for one board.
type Outcome struct {
	Address  string        `json:"address"`
	Name     string        `json:"name,omitempty"`
	Role     topology.Role `json:"role,omitempty"`
	System   string        `json:"system,omitempty"`
	State    State         `json:"state"`
	Steps    []string      `json:"steps,omitempty"`
	Warnings []string      `json:"warnings,omitempty"`
	Failure  *Failure      `json:"error,omitempty"`
}

// Failure is an error in a form suitable for display and for JSON output.
type Failure struct {
	Kind   api.Kind `json:"kind"`
	Detail string   `json:"detail"`
	Hint   string   `json:"hint,omitempty"`
}

func failureOf(err error) *Failure {
	e := api.Classify(err)
	return &Failure{e.Kind, api.Words(e.Message), e.Hint}
}

// AddFailure adds an error that is not specific to one board, unless it is nil.
func (r *Report) AddFailure(err error) {
	if err != nil {
		r.Failures = append(r.Failures, *failureOf(err))
	}
}

// FirstFailure returns the first failure, or nil if there is none. Refused and failed boards take precedence over
// boards that are waiting for them.
func (r Report) FirstFailure() *Failure {
	for _, states := range [][]State{{StateRefused, StateFailed}, {StateWaiting}} {
		if i := slices.IndexFunc(r.Boards, func(b Outcome) bool { return slices.Contains(states, b.State) }); i >= 0 {
			return r.Boards[i].Failure
		}
	}
	if len(r.Failures) > 0 {
		return &r.Failures[0]
	}
	return nil
}

func (r *run) report(boards []*target) Report {
	report := Report{Release: r.opts.Release.Manifest.Version, DryRun: r.opts.DryRun, Cluster: r.identity.Cluster}
	for _, b := range boards {
		report.Boards = append(report.Boards, r.outcome(b))
	}
	if report.FirstFailure() == nil && r.masters < r.opts.Masters {
		report.Warnings = append(report.Warnings, fmt.Sprintf("the cluster has %d of %d masters, "+
			"because existing nodes keep their roles: run `piccolo node promote NODE` to add one",
			r.masters, r.opts.Masters))
	}
	return report
}

func (r *run) outcome(b *target) Outcome {
	o := Outcome{Address: b.Address, Name: b.Name, Role: b.role, Steps: b.steps, Warnings: b.warnings}
	if b.facts != nil {
		o.System = b.facts.system
	}
	if m := b.member(); m != nil {
		o.Name = m.Name
		o.Role = m.Role
		if have, offered := b.facts.program.Version, r.opts.Release.Manifest.Version; b.err == nil && have != offered {
			o.Warnings = append(o.Warnings, fmt.Sprintf("the node keeps piccolo %s: "+
				"run `piccolo upgrade` to upgrade the cluster to %s", have, offered))
		}
	} else if offered := r.opts.Release.Manifest.Version; b.err == nil && r.version != "" && r.version != offered {
		o.Warnings = append(o.Warnings, fmt.Sprintf("the board gets piccolo %s, but the masters run %s: "+
			"run `piccolo upgrade` to bring all nodes to the same release", offered, r.version))
	}
	switch {
	case b.node != nil:
		o.State = StateReady
		o.Name = b.node.Name
		o.Role = b.node.Role
		o.Warnings = append(o.Warnings, differences(b.Board, *b.node)...)
	case b.waits:
		o.State = StateWaiting
		o.Role = b.Role
	case b.err != nil && len(b.steps) == 0 && b.nodeID == "":
		o.State = StateRefused
		o.Role = ""
	case b.err != nil:
		o.State = StateFailed
		if b.nodeID == "" {
			o.Role = ""
		}
	case b.member() != nil:
		o.State = StateMember
	default:
		o.State = StatePlanned
	}
	if b.err != nil {
		o.Failure = failureOf(b.err)
	}
	return o
}

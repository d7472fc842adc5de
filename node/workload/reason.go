package workload

// ReasonCode identifies a reason for programs. Reasons that no program acts on have none.
type ReasonCode string

// Codes of an instance's reason. An app's reason has the code of the instance that it quotes.
const (
	// ReasonNoRoom means that a node could run the instance if it had more unreserved memory or CPU.
	ReasonNoRoom         ReasonCode = "no_room"
	ReasonDisplaced      ReasonCode = "displaced"
	ReasonStoppedLocally ReasonCode = "stopped_locally"
	ReasonMaintenance    ReasonCode = "maintenance"
	ReasonDaemonStopped  ReasonCode = "daemon_stopped"
	// ReasonImpaired means that the instance is Unhealthy although no health check has failed: it is paused, or its
	// node has a fault.
	ReasonImpaired ReasonCode = "impaired"
	// ReasonOutOfMemory means that the instance's last run was killed for lack of memory. It stays during the next run.
	ReasonOutOfMemory ReasonCode = "out_of_memory"
	// ReasonPlanPending means that the node has not applied the plan with the instance yet.
	ReasonPlanPending ReasonCode = "plan_pending"

	ReasonPullNotFound     ReasonCode = "pull_not_found"
	ReasonPullUnauthorized ReasonCode = "pull_unauthorized"
	ReasonPullNoRegistry   ReasonCode = "pull_no_registry"
	ReasonPullLimit        ReasonCode = "pull_limit"
	ReasonPullBadTLS       ReasonCode = "pull_bad_tls"
	// ReasonPullFailed is any other failure to pull the image.
	ReasonPullFailed ReasonCode = "pull_failed"
)

// Codes of other reasons.
const (
	// ReasonCannotMove marks an outage that lasts until the user intervenes.
	ReasonCannotMove ReasonCode = "cannot_move"
	// ReasonImageUpdate marks a revision that an update rule created.
	ReasonImageUpdate ReasonCode = "image_update"
	// ReasonIdentityInUse and ReasonUnknownNode are why the masters refuse a node.
	ReasonIdentityInUse ReasonCode = "identity_in_use"
	ReasonUnknownNode   ReasonCode = "unknown_node"
)

// Say is like the function Say, but the result has the code c.
func (c ReasonCode) Say(parts ...any) Text { return Say(Text{Code: c}, Say(parts...)) }

// Unhealthy returns the reason for an instance whose health check failed the given number of consecutive times,
// followed by the check's output.
func Unhealthy(times int, output string) Text {
	why := Say(checkFailed, "once")
	if times != 1 {
		why = Say(checkFailed, times, " times in a row")
	}
	if output != "" {
		why = Say(why, Output(": "+output))
	}
	return why
}

// MemoryHint returns what to do about an instance with ReasonOutOfMemory.
func (i InstanceStatus) MemoryHint() string {
	return "raise the memory limit of " + i.App + "/" + i.Service + ", or free memory on its node; " +
		"`piccolo top` shows the usage"
}

// Why returns the instance's reason.
func (i InstanceStatus) Why() Text {
	return withLegacyCode(Text{i.Reason, i.ReasonCode, i.ReasonMarks})
}

// SetWhy replaces the instance's reason.
func (i *InstanceStatus) SetWhy(t Text) {
	i.Reason, i.ReasonCode, i.ReasonMarks = t.Plain, t.Code, t.Marks
}

// Why returns the rollout's reason.
func (o Rollout) Why() Text { return withLegacyCode(Text{o.Reason, o.ReasonCode, o.ReasonMarks}) }

// SetWhy replaces the rollout's reason.
func (o *Rollout) SetWhy(t Text) { o.Reason, o.ReasonCode, o.ReasonMarks = t.Plain, t.Code, t.Marks }

// Why returns the app's reason.
func (s AppStatus) Why() Text { return withLegacyCode(Text{s.Reason, s.ReasonCode, s.ReasonMarks}) }

// SetWhy replaces the app's reason.
func (s *AppStatus) SetWhy(t Text) { s.Reason, s.ReasonCode, s.ReasonMarks = t.Plain, t.Code, t.Marks }

// Why returns why the service is down.
func (s ServiceStatus) Why() Text { return withLegacyCode(Text{s.Down, s.DownCode, s.DownMarks}) }

// SetWhy sets why the service is down.
func (s *ServiceStatus) SetWhy(t Text) { s.Down, s.DownCode, s.DownMarks = t.Plain, t.Code, t.Marks }

// Why returns why the run failed.
func (r RuleRun) Why() Text { return Text{Plain: r.Error, Marks: r.ErrorMarks} }

// SetWhy sets why the run failed.
func (r *RuleRun) SetWhy(t Text) { r.Error, r.ErrorMarks = t.Plain, t.Marks }

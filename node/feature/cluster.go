package feature

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/topology"
)

// Homes lets a feature override where data is. homes returns the overrides by [workload.Data.Key], and the overrides of
// several callers are combined in order by [workload.Home.Merge]. It is called for every schedule, concurrently and on
// every master, so it must not block, nor call Candidates or ask for the status of apps.
//
// No plan is written from records that have changed since, unless their kind is Unplanned. So once a record with a Wait
// is stored and Fresh has returned, Users can only shrink.
func (h *Host) Homes(homes func() map[string]workload.Home) {
	if h.master != nil {
		h.appHooks.Homes = append(h.appHooks.Homes, homes)
	}
}

// Plan adds the JSON form of plan's result to each node's plan, unless it is null. [Node.OnPlan] receives it. The
// rules for the function are those of Homes.
func (h *Host) Plan(name string, plan func(node string) any) {
	h.PlanWith(name, func(map[string][]workload.Instance) func(string) any { return plan })
}

// PlanWith is like Plan for parts that depend on the instances of the new plans. plan must not modify the instances.
func (h *Host) PlanWith(name string, plan apps.PlanHook) {
	if h.master != nil {
		h.appHooks.Plans[name] = plan
	}
}

// Replan causes a schedule, which a change of an Unplanned record does not.
func (h *Host) Replan() {
	if h.master != nil {
		h.apps.Replan()
	}
}

// Admit lets a feature refuse a deploy, dry run, scaling or rollback before anything changes.
func (h *Host) Admit(check func(workload.App) error) {
	if h.master != nil {
		h.appHooks.Admit = append(h.appHooks.Admit, check)
	}
}

// Suspend lets a feature announce a planned outage of the whole cluster. The rules for the function are those of Homes,
// and the feature must call Changed when its result changes.
func (h *Host) Suspend(suspension func() apps.Suspension) {
	if h.master != nil {
		h.appHooks.Suspension = suspension
	}
}

// Suspension returns the planned outage of the cluster. A loop that acts on lost nodes or stopped services waits while
// it is active.
func (h *Host) Suspension() apps.Suspension {
	if h.master == nil {
		return apps.Suspension{}
	}
	return h.appHooks.Suspension()
}

// KeepImages protects images from removal. users names what needs the image with a digest, and must not block.
func (h *Host) KeepImages(users func(digest string) []string) {
	if h.master != nil {
		h.appHooks.ImageUsers = append(h.appHooks.ImageUsers, users)
	}
}

// Quota is like Admit, but applies only to users who are limited to some apps. check must not block.
func (h *Host) Quota(check func(workload.App) error) {
	h.service.Quotas = append(h.service.Quotas, check)
}

// Alerts keeps each alert that list returns active until list stops returning it. An alert's ID must distinguish it
// from the others of its Kind, and defaults to its Node. The leader calls list after any change, and at least hourly.
func (h *Host) Alerts(list func() []workload.Alert) { h.AlertsAfter(0, list) }

// AlertsAfter is like Alerts, but raises an alert only once list has returned it for the given time.
func (h *Host) AlertsAfter(delay time.Duration, list func() []workload.Alert) {
	h.Hooks.Alerts = append(h.Hooks.Alerts, master.AlertSource{Delay: delay, List: list})
}

// Changed makes this master evaluate the functions passed to Homes, Plan, Alerts and Reconcile again. Changes of
// records do that automatically.
func (h *Host) Changed() { h.master.Notify(master.FeaturesChanged) }

// Fresh blocks until this master's memory has every write that any master has acknowledged.
func (h *Host) Fresh(ctx context.Context) error { return h.master.Fresh(ctx) }

// Reported returns the value that a node last passed to [Node.Report], or false if there is none. The report of a lost
// node stays available.
func Reported[T any](h *Host, node, name string) (T, bool) {
	var value T
	err := json.Unmarshal(h.ReportOf(node).Features[name], &value)
	return value, err == nil
}

// Apps returns the revisions that the apps run or are changing to, sorted by name. For an app that was rolled back
// automatically, that is the earlier revision. An app whose revision is unreadable is omitted.
// The revisions must not be modified.
func (h *Host) Apps() []workload.App { return h.apps.Standing() }

// Rollout returns an app's record and rollout, or false if there is no such app.
func (h *Host) Rollout(app string) (workload.AppRecord, workload.Rollout, bool) {
	return h.apps.Rollout(app)
}

// Candidates returns the IDs of the Ready nodes that can run the given services together, regardless of their data.
// Nodes that already run them come first, then a node that they are pinned to. The app need not be deployed.
func (h *Host) Candidates(app workload.App, services []string) []string {
	return h.apps.Candidates(app, services)
}

// Users returns the IDs of the nodes, including lost ones, on which an instance that mounts the data with the given key
// is planned to run or is not known to have stopped.
func (h *Host) Users(key string) []string { return h.apps.Users(key) }

// Outlives reports whether an app still runs on a node that is lost only because its daemon is stopped or restarting.
// No change is signaled when that ends.
func (h *Host) Outlives(n topology.Node, app string) bool { return h.apps.Outlives(n, app) }

// MissingData returns the app data that was on removed nodes and has not returned.
func (h *Host) MissingData() []workload.LeftData { return h.apps.MissingData() }

// Addresses returns the floating addresses, with the nodes that hold them or could.
func (h *Host) Addresses() []workload.ClusterAddress { return h.addresses() }

// Stats returns the usage of the containers on the given nodes, by container ID. It omits nodes that do not respond.
func (h *Host) Stats(ctx context.Context, nodes []topology.Node) map[string]workload.ContainerStats {
	return h.master.StatsOf(ctx, nodes)
}

// Audited returns a context whose first store transaction also writes e to the audit log. It is for changes that no
// user has requested.
func (h *Host) Audited(ctx context.Context, e auth.AuditEntry) context.Context {
	e.At = h.Now()
	e.Outcome = auth.OutcomeOK
	ctx, _ = h.audit.Attach(ctx, e)
	return ctx
}

// UpdateAdminToken changes a stored administrator token. See [master.Master.UpdateAdminToken].
func (h *Host) UpdateAdminToken(ctx context.Context, id string, change func(*auth.APIRecord) error) error {
	return h.master.UpdateAdminToken(ctx, id, change)
}

// OwnPlan returns the plan of this master's node. It must not be modified.
func (h *Host) OwnPlan() workload.Plan { return h.PlanOf(h.Self()) }

// Date returns the current date and whether it is known. Schedules must use it instead of Now.
func (h *Host) Date() (time.Time, bool) { return h.master.Date() }

// Epoch returns the cluster's epoch.
func (h *Host) Epoch() workload.Epoch { return h.master.Epoch() }

// Event adds a line to the cluster's events.
func (h *Host) Event(e workload.Event) { h.master.LogEvent(e) }

// Open calls the handler that a node has registered with [Node.Handle], from any master. node is an ID. The stream ends
// when ctx is done, and the caller must close it.
func (h *Host) Open(ctx context.Context, node, name string, request any) (Stream, error) {
	n, err := h.Cluster.Node(node)
	if err != nil {
		return nil, err
	}
	body, err := json.Marshal(request)
	if err != nil {
		return nil, fmt.Errorf("encode the %s request: %w", name, err)
	}
	r := streamproto.StreamRequest{Feature: &streamproto.FeatureRequest{Name: name, Body: body}}
	if err := r.Validate(); err != nil {
		return nil, err
	}
	w, err := h.streams.OpenStream(ctx, n.ID, r)
	if err != nil {
		return nil, err
	}
	c := stream.NewConn(w)
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	return &call{duplex: duplex{conn: c, out: streamproto.PieceStdin}, ctx: ctx, node: n.Name, stop: stop}, nil
}

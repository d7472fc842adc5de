package lastlog

import (
	"context"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// name identifies the nodes' handler, their directory and their part of the plan.
const name = "previous-logs"

// PreviousLogQuery selects an app or one of its services.
type PreviousLogQuery struct {
	App string `json:"app" path:"app"`
	// Service defaults to all services.
	Service string `json:"service,omitempty" query:"service"`
}

// Read returns the last lines of the container that each node last removed from each slot, or of its last crash if its
// log is in memory, in time order. A node that cannot be read is reported in a line with the stream "piccolo".
var Read = op.Op[PreviousLogQuery, []streamproto.LogLine]{
	ID:      "readPreviousLogs",
	Route:   "GET /api/v1/apps/{app}/previous-logs",
	Summary: "read the last output of replaced containers",
	Needs:   auth.LogsRead, On: func(q PreviousLogQuery) auth.Resource { return auth.OfApp(q.App) },
}

// Serve adds the feature to a node.
func Serve(h *feature.Host) {
	h.Reconcile((&forgetter{h: h}).step, master.AppsChanged|master.NodesChanged)
	h.PlanWith(name, func(map[string][]workload.Instance) func(string) any {
		var part any
		if storage := h.Topology().Config.LogStorage; storage != "" {
			part = storage
		}
		return func(string) any { return part }
	})
	readPrevious := func(ctx context.Context, _ auth.Principal, q PreviousLogQuery) ([]streamproto.LogLine, error) {
		nodes := slices.DeleteFunc(h.Cluster.Nodes(), func(n topology.Node) bool {
			return n.Status == topology.StatusPending
		})
		var lines []streamproto.LogLine
		for _, a := range feature.Ask[[]streamproto.LogLine](ctx, h, nodes, name, q) {
			if a.Err != nil {
				text := api.Classify(a.Err).Message
				a.Value = []streamproto.LogLine{{Time: h.Now(), Stream: streamproto.FromPiccolo, Text: text}}
			}
			for _, l := range a.Value {
				l.Node = a.Node.ID
				l.NodeName = a.Node.Name
				lines = append(lines, l)
			}
		}
		if len(lines) == 0 {
			return nil, api.NotFoundf("no node has output of a replaced container of %.80q",
				strings.TrimSuffix(q.App+"/"+q.Service, "/")).
				WithHint("omit --previous to read the current containers, including their earlier runs")
		}
		lean.SortStableFunc(lines, func(a, b streamproto.LogLine) int { return a.Time.Compare(b.Time) })
		return lines, nil
	}
	op.Handle(h.Router, Read, readPrevious)
}

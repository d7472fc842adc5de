package pulls

import (
	"context"
	"encoding/json"
	"io"
	"slices"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const name = "pulls"

// Pull is the image download that a node is working on. Its other downloads wait for that one.
type Pull struct {
	// Node is the node's ID.
	Node string `json:"node"`
	// Bytes is the amount received so far.
	Bytes int64 `json:"bytes"`
}

// List returns the downloads on the nodes where an app's instances are Pulling. It omits nodes that do not respond.
var List = op.Op[string, []Pull]{
	ID: "listPulls", Route: "GET /api/v1/apps/{app}/pulls", Summary: "show the progress of image downloads",
	Needs: auth.AppsRead, On: auth.OfApp,
}

// Serve adds the feature to a node.
func Serve(h *feature.Host) {
	op.Handle(h.Router, List, func(ctx context.Context, _ auth.Principal, app string) ([]Pull, error) {
		instances := h.Status().Placed(app)
		list := []Pull{}
		nodes := slices.DeleteFunc(h.Cluster.Nodes(), func(n topology.Node) bool {
			pullsHere := func(i workload.InstanceStatus) bool {
				return i.Node == n.ID && i.State == workload.StatePulling
			}
			return !slices.ContainsFunc(instances, pullsHere)
		})
		for _, a := range feature.Ask[int64](ctx, h, nodes, name, op.None{}) {
			if a.Err == nil {
				list = append(list, Pull{Node: a.Node.ID, Bytes: a.Value})
			}
		}
		return list, nil
	})
}

// ServeNode answers the masters' questions.
func ServeNode(n *feature.Node) {
	n.Handle(name, func(_ context.Context, _ json.RawMessage, s io.ReadWriter) error {
		return json.NewEncoder(s).Encode(n.Podman.Downloaded())
	})
}

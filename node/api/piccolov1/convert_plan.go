package piccolov1

import (
	"encoding/json"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/split"
	"piccolo.io/piccolo/topology"
)

// FromPlan converts p to its wire form. It returns nil for a plan with revision 0.
func FromPlan(p workload.Plan) *Plan {
	if p.Revision == 0 {
		return nil
	}
	x := &Plan{
		Node:              p.Node,
		Revision:          p.Revision,
		Name:              p.Name,
		Labels:            p.Labels,
		HeartbeatInterval: durationpb.New(time.Duration(p.HeartbeatInterval)),
		LogLevel:          p.LogLevel,
		Role:              string(p.Role),
		Supersedes:        p.Supersedes,
	}
	for _, i := range p.Instances {
		x.Instances = append(x.Instances, optionalJSON(&i))
	}
	x.Network = optionalJSON(p.Network)
	x.Upgrade = optionalJSON(p.Upgrade)
	x.Features = convertValues[[]byte](p.Features)
	if len(p.Standby) > 0 {
		x.Standby = optionalJSON(&p.Standby)
	}
	return x
}

// convertValues converts between maps of byte slices. It returns nil for an empty map.
func convertValues[To, From ~[]byte](in map[string]From) map[string]To {
	if len(in) == 0 {
		return nil
	}
	out := make(map[string]To, len(in))
	for key, value := range in {
		out[key] = To(value)
	}
	return out
}

// optionalJSON encodes value as JSON. It returns nil for nil.
func optionalJSON[T any](value *T) []byte {
	if value == nil {
		return nil
	}
	b, err := json.Marshal(value)
	if err != nil {
		panic(err) // cannot happen for a struct of plain values
	}
	return b
}

// ToPlan converts x from its wire form; a nil plan has revision 0. An undecodable instance is an error, because
// applying the rest of the plan would stop its container.
func (x *Plan) ToPlan() (workload.Plan, error) {
	if x == nil {
		return workload.Plan{}, nil
	}
	p := workload.Plan{
		Node:              x.GetNode(),
		Revision:          x.GetRevision(),
		Name:              x.GetName(),
		Labels:            x.GetLabels(),
		HeartbeatInterval: topology.Duration(x.GetHeartbeatInterval().AsDuration()),
		LogLevel:          x.GetLogLevel(),
		Role:              topology.Role(x.GetRole()),
		Supersedes:        x.GetSupersedes(),
	}
	for n, b := range x.GetInstances() {
		var i workload.Instance
		if err := json.Unmarshal(b, &i); err != nil {
			return p, fmt.Errorf("plan %d: instance %d: %w: %w", p.Revision, n, topology.ErrInvalid, err)
		}
		p.Instances = append(p.Instances, i)
	}
	if b := x.GetNetwork(); len(b) > 0 {
		if err := json.Unmarshal(b, &p.Network); err != nil {
			return p, fmt.Errorf("plan %d: network: %w: %w", p.Revision, topology.ErrInvalid, err)
		}
	}
	p.Features = convertValues[json.RawMessage](x.GetFeatures())
	if b := x.GetStandby(); len(b) > 0 {
		if err := json.Unmarshal(b, &p.Standby); err != nil {
			return p, fmt.Errorf("plan %d: standby: %w: %w", p.Revision, topology.ErrInvalid, err)
		}
	}
	if b := x.GetUpgrade(); len(b) > 0 {
		if err := json.Unmarshal(b, &p.Upgrade); err != nil {
			return p, fmt.Errorf("plan %d: upgrade: %w: %w", p.Revision, topology.ErrInvalid, err)
		}
	}
	if err := split.Restore(&p, x.GetCompressed()); err != nil {
		return p, fmt.Errorf("plan %d: %w: %w", p.Revision, topology.ErrInvalid, err)
	}
	return p, nil
}

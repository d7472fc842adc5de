package workload

import "encoding/json"

// Scheduling limits. Every instance carries a copy of its service's definition, so both the number of instances and
// their size in bytes are limited.
const (
	MaxAppInstances     = 1000
	MaxAppBytes         = 1 << 20
	MaxClusterInstances = 2000
	MaxClusterBytes     = 2 << 20
	// A node's plan is a single store value of at most 1 MiB, including the cluster network. Its report lists at most
	// 500 instances, including those that are stopping.
	MaxNodeInstances = 400
	MaxNodeBytes     = 768 << 10
)

// Footprint is the number and size of instances in the plans.
type Footprint struct {
	Instances int
	Bytes     int64
}

// Plus returns the sum of f and o.
func (f Footprint) Plus(o Footprint) Footprint {
	return Footprint{Instances: f.Instances + o.Instances, Bytes: f.Bytes + o.Bytes}
}

// Max returns the larger value of each field.
func (f Footprint) Max(o Footprint) Footprint {
	return Footprint{Instances: max(f.Instances, o.Instances), Bytes: max(f.Bytes, o.Bytes)}
}

// Footprint returns the app's footprint in a cluster with the given number of nodes. A service without instances counts
// with the size of one, because the masters store its definition.
func (a App) Footprint(nodes int) Footprint {
	var sum Footprint
	for _, s := range a.Services {
		n := s.Replicas
		if s.Mode == ModeGlobal {
			n = nodes
		}
		sum = sum.Plus(Footprint{Instances: n, Bytes: int64(max(n, 1)) * a.Instance(s).Size()})
	}
	return sum
}

// Size returns the length of the instance's JSON encoding in bytes.
func (i Instance) Size() int64 {
	b, _ := json.Marshal(i) // plain data always marshals
	return int64(len(b))
}

package workload

import "encoding/json"

// Limits of what the masters plan. Every instance carries a copy of its service's definition, so both the number of
// instances and their size in bytes are bounded.
const (
	MaxAppInstances     = 1000
	MaxAppBytes         = 1 << 20
	MaxClusterInstances = 2000
	MaxClusterBytes     = 2 << 20
	// A node's plan is one value of the store, at most 1 MiB with the cluster's network, and its report lists at
	// most 500 instances, including those that are stopping.
	MaxNodeInstances = 400
	MaxNodeBytes     = 768 << 10
)

// Footprint is what instances occupy in the plans.
type Footprint struct {
	Instances int
	Bytes     int64
}

// Plus returns the sum of both.
func (f Footprint) Plus(o Footprint) Footprint {
	return Footprint{Instances: f.Instances + o.Instances, Bytes: f.Bytes + o.Bytes}
}

// Max returns the larger value of each field.
func (f Footprint) Max(o Footprint) Footprint {
	return Footprint{Instances: max(f.Instances, o.Instances), Bytes: max(f.Bytes, o.Bytes)}
}

// Footprint returns that of all instances of the app in a cluster of that many nodes. A service without instances
// counts with the size of one, because the masters keep its definition.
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

// Size returns the bytes of the instance as JSON.
func (i Instance) Size() int64 {
	b, _ := json.Marshal(i) // plain values
	return int64(len(b))
}

package split

import (
	"encoding/json"
	"fmt"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/deflate"
)

const (
	// minServices is the size of the service table from which compressing a sent plan is worth its CPU time.
	minServices = 16
	// incomplete is the role in the rest of a plan. A node that gets the rest alone rejects it for its role, and keeps
	// its current plan.
	incomplete topology.Role = "compressed by a newer piccolo"
)

// Table splits off the networks and services of a plan.
func Table(p workload.Plan) (workload.Plan, [][]byte) {
	if p.Network == nil {
		return p, nil
	}
	rest, table := cutTable(p)
	return rest, [][]byte{append(table, '}')}
}

// cutTable leaves the JSON object open.
func cutTable(p workload.Plan) (workload.Plan, []byte) {
	network := *p.Network
	table := fmt.Appendf(nil, `{"role":%s,"network":{"networks":%s,"services":%s}`,
		encode(p.Role), encode(network.Networks), encode(network.Services))
	network.Networks = nil
	network.Services = nil
	p.Role = incomplete
	p.Network = &network
	return p, table
}

// Containers splits off the containers of a report.
func Containers(r workload.Report) (workload.Report, [][]byte) {
	if len(r.Containers) == 0 {
		return r, nil
	}
	parts := appendList([][]byte{[]byte(`{"containers":`)}, len(r.Containers), func(i int) (any, string) {
		return &r.Containers[i], r.Containers[i].Labels[workload.LabelApp]
	})
	r.Containers = []workload.Container{}
	return r, parts
}

// Compress prepares a plan for a node. It returns p and nil if the plan is small.
func Compress(p workload.Plan) (rest workload.Plan, compressed []byte) {
	if p.Network == nil || len(p.Network.Services) < minServices {
		return p, nil
	}
	rest, table := cutTable(p)
	rest.Instances = nil
	if len(p.Instances) == 0 {
		return rest, deflate.Parts([][]byte{append(table, '}')})
	}
	parts := [][]byte{append(table, `,"instances":`...)}
	instance := func(i int) (any, string) { return &p.Instances[i], p.Instances[i].App }
	return rest, deflate.Parts(appendList(parts, len(p.Instances), instance))
}

// Restore reverses Compress.
func Restore(rest *workload.Plan, compressed []byte) error {
	if len(compressed) == 0 {
		return nil
	}
	text, err := deflate.Expand(compressed)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, rest)
}

// appendList appends a JSON array of n > 0 elements, and closes the object. Only neighbors of the same app share a
// part.
func appendList(parts [][]byte, n int, element func(i int) (value any, app string)) [][]byte {
	separator := byte('[')
	last := ""
	for i := range n {
		value, app := element(i)
		if app != last || app == "" {
			parts = append(parts, nil)
		}
		part := &parts[len(parts)-1]
		*part = append(append(*part, separator), encode(value)...)
		separator = ','
		last = app
	}
	parts[len(parts)-1] = append(parts[len(parts)-1], "]}"...)
	return parts
}

func encode(value any) []byte {
	b, _ := json.Marshal(value) // the master has encoded the whole plan or report before
	return b
}

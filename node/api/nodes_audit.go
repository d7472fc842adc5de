package api

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"piccolo.io/piccolo/topology"
)

// operation describes the patch for the audit log.
func (patch NodePatch) operation() string {
	var changes []string
	if patch.Status != nil {
		changes = append(changes, statusOperation(*patch.Status))
	}
	if patch.Role != nil {
		changes = append(changes, "set node role "+string(*patch.Role))
	}
	if patch.Name != nil {
		changes = append(changes, "rename node to "+*patch.Name)
	}
	for _, key := range slices.Sorted(maps.Keys(patch.Labels)) {
		if value := patch.Labels[key]; value != nil {
			changes = append(changes, "set node label "+key+"="+*value)
		} else {
			changes = append(changes, "remove node label "+key)
		}
	}
	if patch.LogLevel != nil {
		changes = append(changes, fmt.Sprintf("set node log level %q", *patch.LogLevel))
	}
	if patch.Ports != nil {
		changes = append(changes, fmt.Sprintf("set node ports %q", *patch.Ports))
	}
	if patch.PublicPorts != nil {
		changes = append(changes, fmt.Sprintf("set node public ports %q", *patch.PublicPorts))
	}
	if patch.Supersedes != nil {
		changes = append(changes, fmt.Sprint("replace the node's own plan ", *patch.Supersedes))
	}
	if len(changes) == 0 {
		return "change node"
	}
	return strings.Join(changes, ", ")
}

func statusOperation(status topology.NodeStatus) string {
	switch status {
	case topology.StatusMaintenance:
		return "drain node"
	case topology.StatusReady:
		return "resume node"
	case topology.StatusInitializing:
		return "approve node"
	}
	return "set node status " + string(status)
}

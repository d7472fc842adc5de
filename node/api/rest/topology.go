package rest

import (
	"encoding/json"
	"strconv"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/topology"
)

// format returns the format that the client has declared, or 0.
func (c call) format() int {
	format, _ := strconv.Atoi(c.Header.Get(api.FormatHeader))
	return format
}

// putTopology replaces the topology, but preserves settings that an older client does not know.
func (h *Handler) putTopology(c call) error {
	body, err := readBody(c, maxBody, "application/json")
	if err != nil {
		return err
	}
	var t topology.ClusterTopology
	if err := unmarshal(body, &t); err != nil {
		return err
	}
	var sent struct {
		Config map[string]json.RawMessage `json:"config"`
	}
	if err := json.Unmarshal(body, &sent); err != nil {
		return explainJSON(err)
	}
	unknown := api.UnknownSettings(c.format(), func(name string) bool { return sent.Config[name] != nil })
	change := api.TopologyChange{Topology: t, Keep: unknown}
	t, err = api.PutTopology.Run(c.Context(), h.opts.Service.Router, c.principal, change)
	return answer(c, t, err)
}

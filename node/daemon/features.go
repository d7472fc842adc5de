package daemon

import (
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/expected"
	"piccolo.io/piccolo/node/feature/silence"
	"piccolo.io/piccolo/node/master"
)

// ServeFeatures adds the features to a node's API and control plane. m is nil on a sub.
func ServeFeatures(s *api.Service, m *master.Master) {
	h := feature.NewHost(s, m)
	expected.Serve(h)
	silence.Serve(h)
}

package api_test

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// unkeeping is a sub whose disk takes nothing any more, and which has only the app shop.
type unkeeping struct{}

func (unkeeping) Act(app string, _ []string, _ workload.LocalAction) (workload.LocalChange, error) {
	if app != "shop" {
		return workload.LocalChange{}, api.NotFoundf("it has no instance on this node")
	}
	return workload.LocalChange{Instances: []workload.InstanceStatus{{ID: "shop-web-1"}}, Unkept: "no space left on device"}, nil
}

func TestLocalActionReportsThatItWasNotSaved(t *testing.T) {
	s := newSnapshot().serve(t, false)
	s.LocalWork = unkeeping{}
	root := auth.Local("n-sub", topology.RoleSub)
	if d, err := api.StopApp.Run(t.Context(), s.Router, root, api.StopRequest{App: "shop"}); err != nil || !d.Changed || d.Unkept != "no space left on device" {
		t.Errorf("StopApp = %+v, %v, want a change that was not saved because the disk is full", d, err)
	}
	_, err := api.StopApp.Run(t.Context(), s.Router, root, api.StopRequest{App: "farm"})
	if e := api.Classify(err); e == nil || e.Kind != api.KindNotFound || !strings.Contains(e.Hint, "piccolo app ls") {
		t.Errorf("error = %+v, want KindNotFound with a hint to run piccolo app ls", e)
	}
}

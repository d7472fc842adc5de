package placement_test

import (
	"fmt"
	"testing"
)

func TestRolloutRemembersFailures(t *testing.T) {
	s := three()
	for _, images := range [][2]string{{"v1", "v1"}, {"v2", "bad-crash"}, {"bad-pull", "v1"}, {"v3", "v3"}} {
		s.deploy(app("web", service("api", images[0], 1), service("front", images[1], 1)))
		s.turns(30)
	}
	same(t, "failures", fmt.Sprint(s.rollouts["web"].Failures), "[{2 front true} {3 api false}]")
}

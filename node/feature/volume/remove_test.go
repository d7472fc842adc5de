package volume

import "testing"

func TestRemovalSparesFilesThatAServiceNeeds(t *testing.T) {
	for name, c := range map[string]struct {
		facts  removalFacts
		needed bool
		want   removalVerdict
	}{
		"left by a removed app":   {want: deleteCopy},
		"needed by a stopped app": {needed: true, want: refuseInUse},
		"mounted":                 {facts: removalFacts{inUse: true}, want: refuseInUse},
		"old copy":                {facts: removalFacts{isOld: true}, needed: true, want: deleteCopy},
		"--old, old copy":         {facts: removalFacts{onlyOld: true, isOld: true}, want: deleteCopy},
		"--old, mounted old copy": {facts: removalFacts{onlyOld: true, isOld: true, inUse: true}, want: refuseInUse},
		"--old, current files":    {facts: removalFacts{onlyOld: true, inUse: true}, want: deleteReplaced},
		"--old, lost node":        {facts: removalFacts{onlyOld: true, nodeLost: true}, want: refuseLostNode},
	} {
		c.facts.neededByApp = func() bool { return c.needed }
		if got := c.facts.decide(); got != c.want {
			t.Errorf("%s: verdict = %q, want %q", name, got, c.want)
		}
	}
}

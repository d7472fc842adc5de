package agent

import (
	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/store/cache"
)

// This file reads the records of earlier formats.

// formerAnonymousName is the cache entry in which format 3 kept the names of anonymous volumes, by slot and target.
const formerAnonymousName = "anonymous"

// withFormerAnonymous adds the volumes in formerAnonymousName to list.
func (a *Agent) withFormerAnonymous(list runner.Anonymous) runner.Anonymous {
	former, _ := cache.Load[map[string]map[string]string](a.opts.Cache, formerAnonymousName) // usually missing
	for slot, names := range former.Value {
		for target, name := range names {
			for i, v := range list { // from before a rollback to format 3
				if v.Slot == slot && v.Target == target && v.Name != name && !v.Old() {
					list[i].Left = a.opts.Now()
				}
			}
			if list.Index(name) < 0 {
				list = append(list, runner.AnonymousVolume{Name: name, Slot: slot, Target: target})
			}
		}
	}
	return list
}

package apps

import (
	"reflect"
	"sync"
	"time"

	"piccolo.io/piccolo/node/workload"
)

// unplacedAge limits the age of the cache, because a schedule also depends on the time.
const unplacedAge = time.Second

// unplacedCache holds the unplaced instances for one state of the scheduler's inputs.
type unplacedCache struct {
	// revisions is the sum of the mirrors' revisions, none of which decreases.
	revisions int64
	made      time.Time
	homes     map[string]workload.Home
	instances func() []workload.InstanceStatus
}

// unplacedInstances returns the instances that cannot be placed. Finding them takes a whole schedule, so all callers
// share one for each change. The result must not be modified.
func (m *Manager) unplacedInstances() []workload.InstanceStatus {
	revisions := m.opts.Nodes.Seen() + m.opts.Plans.Seen() + m.opts.Reports.Seen()
	for _, t := range m.Mirrors() {
		revisions += t.Seen()
	}
	homes := m.Hooks.homes()
	c := m.unplaced.Load()
	if c == nil || c.revisions != revisions || time.Since(c.made) > unplacedAge || !reflect.DeepEqual(c.homes, homes) {
		c = &unplacedCache{revisions, time.Now(), homes, sync.OnceValue(func() []workload.InstanceStatus {
			s, err := m.situation(nil)
			if err != nil || len(s.Targets) == 0 {
				return nil
			}
			s.Homes = homes
			return s.Schedule().Pending
		})}
		m.unplaced.Store(c)
	}
	return c.instances()
}

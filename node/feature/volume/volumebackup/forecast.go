package volumebackup

import "piccolo.io/piccolo/node/workload/loss"

// Describe adds the targets to the facts of a forecast and, on the leader, the times of the backups.
func (s *Service) Describe(c *loss.Cluster) {
	c.BackupTargets = map[string]string{}
	for _, r := range s.targets.Values() {
		c.BackupTargets[r.Name] = r.Node
		if n, err := s.h.Cluster.Node(r.Node); r.Node != "" && err == nil { // it may have been renamed
			c.BackupTargets[r.Name] = n.Name
		}
	}
	c.Backups = map[string]loss.Backup{}
	tasks := s.tasks()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range tasks {
		l := s.laneOf(t)
		leads := l.term != nil && l.term.Err() == nil
		st := l.states[t.key()]
		if !leads || st == nil || t.name == clusterName {
			continue
		}
		// After a damaged or unfinished backup, the time of the last good one is unknown.
		if st.listed && !st.repeat {
			c.Backups[t.data.Key] = loss.Backup{At: st.Last}
		}
	}
}

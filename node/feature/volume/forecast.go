package volume

import (
	"slices"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload/loss"
)

// describeData adds the disks and the backups to the facts of a forecast.
func (s *server) describeData(c *loss.Cluster) {
	c.Disks = s.disks.ForForecast()
	s.backups.Describe(c)
}

// confirmProtection lets the forecast decide which disks of a response are protected.
func (s *server) confirmProtection(p auth.Principal, list []VolumeCopy) {
	if !slices.ContainsFunc(list, func(c VolumeCopy) bool { return c.Disk != nil }) {
		return
	}
	f, _ := s.Forecast() // after an error it is empty, and confirms nothing
	risks := f.Visible(p).DataRisks()
	for _, c := range list {
		if c.Disk != nil {
			c.Disk.Confirm(c.App, risks)
		}
	}
}

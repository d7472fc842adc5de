package apps

import (
	"maps"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// namesFree rejects volume and network names that collide with another app's. Names that the app already uses stay
// allowed.
func (m *Manager) namesFree(app workload.App) error {
	var now []workload.App
	if r, ok := m.apps.Get(app.Name); ok {
		now = m.current(r.Value)
	}
	for _, key := range slices.Sorted(maps.Keys(app.Volumes)) {
		name := workload.VolumeName(app.Name, key, app.Volumes[key])
		hasVolume := func(a workload.App) bool { return a.HasVolume(name) }
		if app.Volumes[key].Name != "" || slices.ContainsFunc(now, hasVolume) {
			continue
		}
		if other := m.generatesVolume(name, app.Name); other != "" {
			cause := topology.Invalidf("volume %s would be named %s on the nodes, which is a volume of app %s",
				key, name, other)
			return records.Refusef("rename the volume; to share it, give it `name: "+name+"`", "%w", cause)
		}
	}
	for _, claim := range app.NameClaims() {
		service, owner, _ := strings.Cut(claim.Name, ".")
		r, ok := m.apps.Get(owner)
		if !ok || owner == app.Name || slices.ContainsFunc(now, func(a workload.App) bool { return a.Claims(claim) }) {
			continue
		}
		onNetwork := func(a workload.App) bool { return a.Service(service) != nil && a.UsesNetwork(claim.Network) }
		if slices.ContainsFunc(m.current(r.Value), onNetwork) {
			cause := topology.Invalidf("%s on network %s is the name of service %s of app %s",
				claim.Name, claim.Network, service, owner)
			return records.Refusef("use another alias or hostname", "%w", cause)
		}
	}
	return nil
}

// generatesVolume returns an app other than except that has a volume with this generated name in a stored revision.
func (m *Manager) generatesVolume(name, except string) string {
	for _, r := range m.revisions.All() {
		for key, v := range r.Value.Volumes {
			if r.Value.Name != except && v.Name == "" && workload.VolumeName(r.Value.Name, key, v) == name {
				return r.Value.Name
			}
		}
	}
	return ""
}

package disk

import (
	"slices"

	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
)

// followNames makes the names of the volumes on an app's disks follow its Compose file.
func (p *pass) followNames(app workload.App) {
	data := app.Data()
	for _, r := range p.All() {
		if r.App != app.Name || !r.Verified(p.clusterEpoch()) {
			continue
		}
		outdated := func(v Volume) bool { return v.Name != v.nameIn(data) }
		if !slices.ContainsFunc(r.Volumes, outdated) {
			continue
		}
		err := p.edit(r.ID, func(r *Record) {
			for n, v := range r.Volumes {
				r.Volumes[n].Name = v.nameIn(data)
			}
		})
		if err != nil {
			p.again = loop.Earlier(p.again, retryDelay)
		}
	}
}

// nameIn returns the name that a volume should have beside an app's data. A named volume follows its key in the Compose
// file. One that the app no longer mounts gives up its name if other data has taken it.
func (v Volume) nameIn(data []workload.Data) string {
	mounted := slices.IndexFunc(data, func(d workload.Data) bool { return d.Key == v.Key })
	nameTaken := slices.ContainsFunc(data, func(d workload.Data) bool { return d.Name == v.Name })
	switch {
	case mounted >= 0 && v.Path == "":
		return data[mounted].Name
	case mounted < 0 && nameTaken:
		return v.Dir
	}
	return v.Name
}

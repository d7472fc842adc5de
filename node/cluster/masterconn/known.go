package masterconn

import (
	"slices"

	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/cache"
)

// KeptView returns the view cached on disk. If the cache is unreadable it returns an empty view; the agent reports that
// error.
func KeptView(dir *datadir.Dir) workload.View {
	kept, err := cache.New(cache.Options{Dir: dir.Join(datadir.CacheDir)})
	if err != nil {
		return workload.View{}
	}
	view, err := cache.Load[workload.View](kept, "view")
	if err != nil {
		return workload.View{}
	}
	return view.Value
}

// Known returns the API addresses of the other masters, as saved before the node last stopped.
func Known(dir *datadir.Dir, m datadir.Membership) []string {
	return Others(m, append(KeptView(dir).Masters(), m.Masters...))
}

// Others returns addresses without duplicates and without the node's own address.
func Others(m datadir.Membership, addresses []string) []string {
	own := workload.HostPort(m.Address, m.APIPort)
	var out []string
	for _, a := range addresses {
		if a != own && !slices.Contains(out, a) {
			out = append(out, a)
		}
	}
	return out
}

package masterconn

import (
	"slices"

	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/cache"
)

// KeptView is the cluster as the masters told last, read from the disk; empty if that cannot be read, of
// which the agent tells.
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

// Known are the API addresses of the other masters, as the node of a data directory was told before
// it stopped.
func Known(dir *datadir.Dir, m datadir.Membership) []string {
	return Others(m, append(KeptView(dir).Masters(), m.Masters...))
}

// Others are the addresses that are not the node's own, each once.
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

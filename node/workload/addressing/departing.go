package addressing

import (
	"maps"
	"slices"

	"piccolo.io/piccolo/node/workload"
)

// WithDeparting returns apps with the stopped and removed services that must stay reachable until their dependents have
// stopped. apps holds the revisions that should run, and stopped names those that have given up their ports.
//
// If the whole app departs, such a service also keeps its published ports, which dependents on the host network use. It
// loses its website, its aliases if it was removed, and whatever another service claims.
func WithDeparting(apps []workload.App, stopped map[string]bool, plans map[string][]workload.Instance) []workload.App {
	existing := len(apps)
	apps = slices.Clone(apps)
	for _, i := range ordered(plans) {
		at := slices.IndexFunc(apps, func(a workload.App) bool { return a.Name == i.App })
		if at < 0 {
			at = len(apps)
			apps = append(apps, workload.App{Name: i.App})
		}
		app := &apps[at]
		if app.Service(i.Service) == nil {
			if hasAlias(*app, i.Service) {
				continue
			}
			addService(app, i)
		}
		wholeApp := stopped[i.App] || at >= existing
		if wholeApp && !i.Stopped && !portsTaken(apps, i.Spec) {
			app.Services = slices.Clone(app.Services)
			app.Service(i.Service).Spec.Ports = i.Spec.Ports
		}
	}
	return apps
}

// ordered returns the planned instances that have a dependency or are one, in a stable order.
func ordered(plans map[string][]workload.Instance) []*workload.Instance {
	type service struct{ app, name string }
	needed := map[service]bool{}
	for _, plan := range plans {
		for _, i := range plan {
			for _, d := range i.DependsOn {
				needed[service{i.App, d.Service}] = true
			}
		}
	}
	var out []*workload.Instance
	for _, node := range slices.Sorted(maps.Keys(plans)) {
		for n, i := range plans[node] {
			if len(i.DependsOn) > 0 || needed[service{i.App, i.Service}] {
				out = append(out, &plans[node][n])
			}
		}
	}
	return out
}

// addService adds the service of an instance to app, with only its networks.
func addService(app *workload.App, i *workload.Instance) {
	s := workload.Service{Name: i.Service, Spec: workload.ContainerSpec{NetworkMode: i.Spec.NetworkMode}}
	for _, use := range i.Spec.Networks {
		s.Spec.Networks = append(s.Spec.Networks, workload.NetworkUse{Name: use.Name, Cluster: use.Cluster})
	}
	networks := map[string]workload.Network{}
	maps.Copy(networks, i.Networks)
	maps.Copy(networks, app.Networks)
	app.Networks = networks
	app.Services = append(slices.Clip(app.Services), s)
}

// hasAlias reports whether a service of app answers to name, as one that was renamed may.
func hasAlias(app workload.App, name string) bool {
	for _, s := range app.Services {
		for _, use := range s.Spec.Networks {
			if slices.Contains(aliases(app.Name, s, use), name) {
				return true
			}
		}
	}
	return false
}

// portsTaken reports whether a service of apps publishes one of the ports of spec.
func portsTaken(apps []workload.App, spec workload.ContainerSpec) bool {
	for _, app := range apps {
		for _, s := range app.Services {
			if _, collides := spec.Collides(s.Spec); collides {
				return true
			}
		}
	}
	return false
}

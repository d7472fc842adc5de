package workload

import (
	"cmp"
	"slices"
)

// ScaledByRules reports whether rules choose the service's number of replicas.
func (s Service) ScaledByRules() bool {
	return s.Autoscale != nil || s.Does(DoGrow) || s.Does(DoShrink)
}

// WithReplicas returns the app with the replica counts that its rules have chosen; see AppRecord.Replicas. The result
// shares memory with a.
func (a App) WithReplicas(chosen map[string]int) App {
	if !slices.ContainsFunc(a.Services, Service.ScaledByRules) {
		return a
	}
	a.Services = slices.Clone(a.Services)
	for i, s := range a.Services {
		n, ok := chosen[s.Name]
		switch {
		case s.Autoscale != nil:
			a.Services[i].Replicas = min(max(cmp.Or(n, s.Replicas), s.Autoscale.Min), s.Autoscale.Max)
		case ok && s.ScaledByRules():
			a.Services[i].Replicas = n
		}
	}
	return a
}

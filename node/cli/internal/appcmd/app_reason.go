package appcmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/workload"
)

// BriefReason returns the app's reason, or a shorter one if the table of instances has the explanation. It keeps the
// reason of a failed update, whose instances may be gone.
func BriefReason(d api.AppDetail) string {
	firstDeployFailed := d.State == workload.AppPaused && d.Running == 0
	if firstDeployFailed && d.ReasonCode != "" {
		for _, i := range d.Instances {
			if i.ReasonCode == d.ReasonCode {
				return "the deploy failed at service " + i.Service
			}
		}
	}
	if d.State != workload.AppDegraded || d.Running != d.Revision {
		return d.Reason
	}

	brief := workload.AppStatus{Services: slices.Clone(d.Services)}
	var good, wanted int
	shortened := false
	for n, s := range d.Services {
		good += s.Good
		wanted += s.Wanted
		if s.Down != "" && instancesExplainOutage(s.Name, d.Instances) {
			brief.Services[n].Down = d.Name + "/" + s.Name + " is down"
			shortened = true
		}
	}
	if !shortened {
		return d.Reason
	}
	ready := fmt.Sprintf("%d of %d instances are ready", good, wanted)
	return strings.Join(append(workload.Outages(brief), ready), ". ")
}

// instancesExplainOutage reports whether all instances of a service are in a state whose reason its outage quotes.
func instancesExplainOutage(service string, instances []workload.InstanceStatus) bool {
	found := false
	for _, i := range instances {
		if i.Service != service {
			continue
		}
		waits := i.State == workload.StatePending && i.Reason != ""
		if !waits && i.ReasonCode != workload.ReasonImpaired {
			return false
		}
		found = true
	}
	return found
}

// degradedReason returns the reason of a degraded app. That reason explains only the services that are down, so one
// line follows for each instance that another service is missing.
func degradedReason(d api.AppDetail) string {
	lines := []string{cmp.Or(d.Reason, "not all instances are ready")}
	for _, s := range d.Services {
		if s.Good >= s.Wanted || s.Down != "" {
			continue
		}
		for _, i := range d.Instances {
			if i.Service == s.Name && !i.Ready() && !i.Completed {
				lines = append(lines, instanceLine(i))
			}
		}
	}
	return strings.Join(lines, "\n  ")
}

// instanceLine returns an instance's service, state, node and reason.
func instanceLine(i workload.InstanceStatus) string {
	line := i.Service + " is " + string(i.State)
	if i.NodeName != "" {
		line += " on " + i.NodeName
	}
	if i.Reason != "" {
		line += ": " + i.Reason
	}
	return display.Sanitize(line)
}

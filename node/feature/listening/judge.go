package listening

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload"
)

const (
	// portClosed is the kind of this package's problems.
	portClosed = "PortClosed"
	// startTime is how long a container that does not listen is assumed to be starting.
	startTime = 2 * time.Minute
	// minRange consecutive ports are a range. Servers open those on demand, as for passive FTP.
	minRange = 4
	// portsShown limits the ports in a message.
	portsShown = 4
)

// subject is a running container that publishes ports.
type subject struct {
	run
	app, service, node string
	age                time.Duration
	// ports are its published container ports, and previous those of the app's previous revision.
	ports, previous  []int
	previousRevision int
}

func (s subject) ref() string { return s.app + "/" + s.service }

// judge returns the subject's problem, if it has one. While it may be starting, only signs of a mistake are reported,
// so that routine deploys, moves and reboots of a slow service stay quiet.
func (s subject) judge(found sockets) (api.StatusProblem, bool) {
	closed := without(s.ports, found.Open)
	if len(closed) == 0 {
		return api.StatusProblem{}, false
	}
	starting := s.age < startTime
	newlyPublished := len(without(closed, s.previous)) > 0
	loopbackOnly := len(without(closed, found.Loopback)) == 0
	unpublished := without(found.Open, s.ports)
	p := api.StatusProblem{
		Kind:     portClosed,
		Severity: workload.SeverityWarning,
		App:      s.app,
		Message:  s.ref() + " publishes container " + portList(closed),
	}
	switch {
	case loopbackOnly:
		p.Message += ", but listens there only on localhost"
		p.Hint = "configure " + s.service + " to listen on 0.0.0.0, and deploy again"
	case starting && !newlyPublished:
		return api.StatusProblem{}, false
	case len(unpublished) > 0:
		p.Message += ", but listens on " + portList(found.Open)
		p.Hint = "correct the number after the colon in `ports` of " + s.service + ", and deploy again"
	case starting:
		p.Severity = workload.SeverityInfo
		p.Message = s.ref() + " does not listen on " + portList(closed) + " yet"
		p.Hint = "it may still be starting, so check again with `piccolo app show " + s.app + "`"
	case len(found.Open) > 0:
		p.Message += ", but listens only on " + portList(found.Open)
		p.Hint = "remove what " + s.service + " does not use from its `ports`, and deploy again"
	default:
		p.Message += ", but listens on no port"
		p.Hint = "run `piccolo logs " + s.ref() + "` to see whether it is still starting"
	}
	return p, true
}

// publishedPorts returns the sorted container ports on which a service is expected to listen.
func publishedPorts(app workload.App, service string) []int {
	var all []int
	for _, s := range app.Services {
		if s.Name != service || s.IsJob() || s.Spec.NetworkMode == "host" {
			continue
		}
		for _, p := range s.Spec.Ports {
			if cmp.Or(p.Protocol, "tcp") == "tcp" {
				all = append(all, p.ContainerPort)
			}
		}
	}
	slices.Sort(all)
	all = slices.Compact(all)
	var single []int
	for len(all) > 0 {
		length := 1
		for length < len(all) && all[length] == all[0]+length {
			length++
		}
		if length < minRange {
			single = append(single, all[:length]...)
		}
		all = all[length:]
	}
	return single
}

func without(ports, others []int) []int {
	return slices.DeleteFunc(slices.Clone(ports), func(port int) bool { return slices.Contains(others, port) })
}

func portList(ports []int) string {
	if len(ports) == 1 {
		return "port " + strconv.Itoa(ports[0])
	}
	var shown []string
	for _, port := range ports[:min(len(ports), portsShown)] {
		shown = append(shown, strconv.Itoa(port))
	}
	text := "ports " + strings.Join(shown, ", ")
	if len(ports) > portsShown {
		text += fmt.Sprintf(" and %d more", len(ports)-portsShown)
	}
	return text
}

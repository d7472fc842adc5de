package runner

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// noReason is the empty reason.
var noReason workload.Text

var pullCodes = []struct {
	err  error
	code workload.ReasonCode
}{
	{podman.ErrImageNotFound, workload.ReasonPullNotFound},
	{podman.ErrUnauthorized, workload.ReasonPullUnauthorized},
	{podman.ErrNoRegistry, workload.ReasonPullNoRegistry},
	{podman.ErrPullLimit, workload.ReasonPullLimit},
	{podman.ErrBadTLS, workload.ReasonPullBadTLS},
}

// failure formats err as a single-line status reason.
func failure(err error) workload.Text {
	cause, command := podman.CutCommand(clip(strings.ReplaceAll(podman.Cause(err), "\n", " "), maxReason))
	why := workload.Say(cause, workload.Output(command))
	for _, c := range pullCodes {
		if errors.Is(err, c.err) {
			return c.code.Say(why)
		}
	}
	return why
}

// startFailure returns the status reason for a failed start.
func startFailure(err error, s workload.ContainerSpec) workload.Text {
	if address := missingAddress(err, s); address != "" {
		return workload.Say(fmt.Sprintf("this node does not have the address %s; "+
			"try: change or remove it in `ports`, or pin the service to a node that has it", address))
	}
	return failure(err)
}

// missingAddress returns the host address of the published port that Podman could not bind, or "" for any other error.
func missingAddress(err error, s workload.ContainerSpec) string {
	missing := podman.MissingAddress(err)
	for _, p := range s.Ports {
		if ip, err := netip.ParseAddr(p.HostIP); err == nil && ip.Unmap() == missing {
			return p.HostIP
		}
	}
	return ""
}

// maxReason is the maximum length of a status reason in bytes.
const maxReason = 500

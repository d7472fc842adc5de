package validate

import (
	"cmp"
	"encoding/json"
	"maps"
	"math"
	"net/netip"
	"slices"
	"strings"
	"unicode"

	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/backuprecord"
	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/topology"
)

// Limits on input from nodes.
const (
	// maxString and maxMessage are in bytes.
	maxString  = 256
	maxMessage = 1 << 10
	// maxContainers limits a report. A typical board runs tens of containers.
	maxContainers      = 1000
	maxContainerLabels = 64
	maxContainerPorts  = 256
	maxNodeAlerts      = 64
	maxFindings        = 64
	maxFeatures        = 8
	// maxCSR is in bytes, well above the size of a request for an Ed25519 or RSA key.
	maxCSR = 16 << 10
)

// validAddress checks that a node can be reached at ip. Loopback is allowed because a cluster may run on one machine.
func validAddress(field, ip string) error {
	addr, err := netip.ParseAddr(ip)
	if err != nil || addr.IsUnspecified() || addr.IsMulticast() || validText(field, ip) != nil {
		return topology.Invalidf("invalid %s %q: must be a unicast IP address", field, topology.Shorten(ip))
	}
	return nil
}

// validText checks that s is short and has no control characters.
func validText(field, s string) error {
	switch {
	case len(s) > maxString:
		return topology.Invalidf("%s has %d bytes, at most %d are allowed", field, len(s), maxString)
	case s != tidy(s, maxString):
		return topology.Invalidf("%s %q contains invalid characters", field, topology.Shorten(s))
	}
	return nil
}

// validTexts validates alternating field names and values.
func validTexts(pairs ...string) error {
	for i := 0; i < len(pairs); i += 2 {
		if err := validText(pairs[i], pairs[i+1]); err != nil {
			return err
		}
	}
	return nil
}

func validPlatform(p topology.Platform) error {
	return validTexts(
		"platform.os", p.OS,
		"platform.arch", p.Arch,
		"platform.variant", p.Variant,
		"platform.kernel", p.Kernel,
		"platform.model", p.Model,
	)
}

func validResources(r topology.Resources) error {
	if r.CPU < 0 || r.Memory < 0 || r.Disk < 0 {
		return topology.Invalidf("resources must not be negative")
	}
	return nil
}

// Message sanitizes human-readable text to at most 1 KiB without control characters.
func Message(s string) string { return tidy(s, maxMessage) }

// tidy truncates s to limit bytes and replaces control characters with spaces.
func tidy(s string, limit int) string {
	s = strings.Map(func(r rune) rune {
		// Bidirectional controls can reverse a line in a terminal.
		if unicode.IsControl(r) || r == '\u2028' || r == '\u2029' || unicode.Is(unicode.Bidi_Control, r) {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(s[:min(len(s), limit)], "�"))
	if len(s) > limit {
		s = strings.ToValidUTF8(s[:limit], "")
	}
	return s
}

// Hello validates the first message of a session.
func Hello(h workload.Hello) error {
	texts := validTexts("node_id", h.Node, "instance", h.Instance, "machine_id", h.MachineID, "version", h.Version)
	return cmp.Or(texts, validAddress("ip_address", h.IP))
}

// Heartbeat rejects non-finite usage values and sanitizes the error message.
func Heartbeat(h workload.Heartbeat) (workload.Heartbeat, error) {
	u := h.Usage
	metrics := []float64{u.CPUPercent, u.Load1, u.DiskUsedPercent, u.FlashMBPerDay}
	if u.Temperature != nil {
		metrics = append(metrics, *u.Temperature)
	}
	for _, f := range metrics {
		if math.IsNaN(f) || math.IsInf(f, 0) {
			return h, topology.Invalidf("usage contains a value that is not a finite number")
		}
	}
	h.ApplyError = tidy(h.ApplyError, maxMessage)
	return h, tidyHeld(h.Held)
}

// tidyHeld validates the description of the backup that a node holds.
func tidyHeld(h *backuprecord.Held) error {
	if h == nil {
		return nil
	}
	complete := h.Revision >= 1 && h.Epoch >= 1 && h.Bytes >= 1 && !h.Time.IsZero()
	validRecipient := len(h.Recipient) <= maxString && strings.HasPrefix(h.Recipient, "age1")
	if !complete || !validRecipient {
		return topology.Invalidf("invalid description of the held backup")
	}
	return nil
}

// Report rejects a malformed report and returns a sanitized copy of a valid one. It does not modify the caller's data.
func Report(r workload.Report) (workload.Report, error) {
	switch {
	case len(r.Containers) > maxContainers:
		return r, topology.Invalidf("too many containers in report (%d): the limit is %d",
			len(r.Containers), maxContainers)
	case len(r.Alerts) > maxNodeAlerts:
		return r, topology.Invalidf("too many alerts in report (%d): the limit is %d", len(r.Alerts), maxNodeAlerts)
	}
	for name, b := range r.Features {
		if len(r.Features) > maxFeatures || validText("feature", name) != nil ||
			len(b) > workload.MaxFeatureBytes || !json.Valid(b) {
			return r, topology.Invalidf("invalid report of feature %q", topology.Shorten(name))
		}
	}
	for _, c := range r.Conditions {
		if !c.FromNode() {
			return r, topology.Invalidf("condition %s can only be set by a master", c)
		}
	}
	texts := validTexts("version", r.Version, "podman_version", r.PodmanVersion)
	if err := cmp.Or(validWork(r), texts, validPlatform(r.Platform), validResources(r.Resources)); err != nil {
		return r, err
	}
	if pki.CheckKey(r.Node, r.Key) != nil { // without a valid key, other nodes do not relay this node's plan
		r.Key = nil
	}
	r.Containers = slices.Clone(r.Containers)
	r.Alerts = slices.Clone(r.Alerts)
	for i := range r.Containers {
		tidyContainer(&r.Containers[i])
	}
	tidyInstances(&r)
	if u := r.Upgrade; u != nil {
		r.Upgrade = &upgradeplan.UpgradeProgress{
			ID:      tidy(u.ID, maxString),
			State:   upgradeplan.StepState(tidy(string(u.State), maxString)),
			Message: tidy(u.Message, maxMessage),
		}
	}
	for i := range r.Alerts {
		a := &r.Alerts[i]
		a.Kind = tidy(a.Kind, maxString)
		a.Node = ""
		a.NodeName = ""
		a.ID = r.Node + "/" + a.Kind // the prefix prevents collisions with the alerts of other nodes and of masters
		a.Severity = workload.Severity(tidy(string(a.Severity), maxString))
		a.Message = tidy(a.Message, maxMessage)
		a.Hint = tidy(a.Hint, maxMessage)
	}
	return r, nil
}

func tidyContainer(c *workload.Container) {
	for _, s := range []*string{&c.ID, &c.Name, &c.Image, &c.State, &c.Health} {
		*s = tidy(*s, maxString)
	}
	// The master that serves the request sets these fields.
	c.Node = ""
	c.NodeName = ""
	c.Stats = nil
	c.Ports = slices.Clone(c.Ports[:min(len(c.Ports), maxContainerPorts)])
	for i := range c.Ports {
		c.Ports[i].HostIP = tidy(c.Ports[i].HostIP, maxString)
		c.Ports[i].Protocol = tidy(c.Ports[i].Protocol, maxString)
	}
	if c.Labels == nil {
		return
	}
	labels := map[string]string{}
	var own, others []string // Piccolo's own labels come first: they assign the container to its app
	for _, k := range slices.Sorted(maps.Keys(c.Labels)) {
		if strings.HasPrefix(k, "io.piccolo.") {
			own = append(own, k)
		} else {
			others = append(others, k)
		}
	}
	for _, k := range append(own, others...) {
		if len(labels) == maxContainerLabels {
			break
		}
		labels[tidy(k, maxString)] = tidy(c.Labels[k], maxString)
	}
	c.Labels = labels
}

// Stats sanitizes a container usage response.
func Stats(a *workload.StatsAnswer) {
	a.Error = tidy(a.Error, maxMessage)
	for id, s := range a.Stats {
		if math.IsNaN(s.CPUPercent) || math.IsInf(s.CPUPercent, 0) {
			s.CPUPercent = 0
			a.Stats[id] = s
		}
	}
}

// Registration checks everything that does not need the store.
func Registration(r workload.Registration) error {
	if err := cmp.Or(topology.ValidateName(r.Name), topology.ValidateLabels(r.Labels)); err != nil {
		return topology.Invalidf("%w", err)
	}
	if !r.Role.Valid() {
		return topology.Invalidf("invalid role %q: use sub or master", topology.Shorten(string(r.Role)))
	}
	texts := validTexts("hostname", r.Hostname, "version", r.Version, "machine_id", r.MachineID)
	address := validAddress("ip_address", r.IP)
	if err := cmp.Or(address, texts, validPlatform(r.Platform), validResources(r.Resources)); err != nil {
		return err
	}
	macs := strings.Join(r.Hardware.MACs, " ")
	if err := validTexts("hardware.serial", r.Hardware.Serial, "hardware.macs", macs); err != nil {
		return err
	}
	if len(r.Readiness) > maxFindings {
		return topology.Invalidf("too many readiness findings (%d): the limit is %d", len(r.Readiness), maxFindings)
	}
	if err := CSR(r.CSR); err != nil {
		return err
	}
	id, err := pki.ParseCSR(r.CSR)
	if err != nil {
		return topology.Invalidf("credentials.csr: %w", err)
	}
	if id != r.NodeID {
		return topology.Invalidf("node_id %q is not the id of the key in credentials.csr (%s)",
			topology.Shorten(r.NodeID), id)
	}
	return nil
}

// CSR rejects an oversized certificate request.
func CSR(csr []byte) error {
	if len(csr) > maxCSR {
		return topology.Invalidf("credentials.csr has %d bytes, at most %d are allowed", len(csr), maxCSR)
	}
	return nil
}

// MaxInstances limits the instances in a report.
const MaxInstances = 500

// Limits on the other lists in a report.
const (
	maxDevices  = 500
	maxVolumes  = 1000
	maxNetworks = 1000
	maxSubnets  = 500
)

// validWork validates the instances and name lists of a report.
func validWork(r workload.Report) error {
	for _, list := range []struct {
		what       string
		have, most int
	}{
		{"instances", len(r.Instances), MaxInstances},
		{"devices", len(r.Devices), maxDevices},
		{"volumes", len(r.Volumes), maxVolumes},
		{"networks", len(r.Networks), maxNetworks},
		{"shares", len(r.Shares), workload.MaxShares},
		{"subnets", len(r.Subnets), maxSubnets},
		{"LANs", len(r.LANs), maxSubnets},
		{"addresses", len(r.Addresses), maxSubnets},
	} {
		if list.have > list.most {
			return topology.Invalidf("too many %s in report (%d): the limit is %d", list.what, list.have, list.most)
		}
	}
	for _, i := range r.Instances {
		err := validTexts(
			"instance id", i.ID,
			"app", i.App,
			"service", i.Service,
			"slot", i.Slot,
			"state", string(i.State),
			"container", i.Container,
			"homes", i.Homes,
		)
		if err != nil {
			return err
		}
	}
	for point, source := range r.Shares {
		if err := validTexts("mount point", point, "share", source); err != nil {
			return err
		}
	}
	for _, name := range slices.Concat(r.Devices, r.Volumes, r.Networks, r.Subnets, r.LANs, r.Addresses) {
		if err := validText("name", name); err != nil {
			return err
		}
	}
	return nil
}

// tidyInstances sanitizes the human-readable fields of instances.
func tidyInstances(r *workload.Report) {
	r.Instances = slices.Clone(r.Instances)
	for n := range r.Instances {
		i := &r.Instances[n]
		i.Node, i.NodeName = "", "" // set by the master that serves the request
		i.Image = tidy(i.Image, maxString)
		i.Reason = tidy(i.Reason, maxMessage)
		i.ReasonCode = workload.ReasonCode(tidy(string(i.ReasonCode), maxString))
		i.ReasonMarks = workload.Marks(tidy(string(i.ReasonMarks), maxString))
		i.Anonymous = slices.Clone(i.Anonymous[:min(len(i.Anonymous), workload.MaxAnonymous)])
		for n, target := range i.Anonymous {
			i.Anonymous[n] = tidy(target, maxString)
		}
		i.Unwritten = slices.Clone(i.Unwritten[:min(len(i.Unwritten), workload.MaxAnonymous)])
		for n, target := range i.Unwritten {
			i.Unwritten[n] = tidy(target, maxString)
		}
		i.Log = slices.Clone(i.Log[:min(len(i.Log), workload.MaxFailureLog)])
		for l := range i.Log {
			i.Log[l] = tidy(i.Log[l], workload.MaxFailureLine)
		}
	}
}

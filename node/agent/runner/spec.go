package runner

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology/lean"
)

// usedVolumes returns the instance's volumes by Compose name, except external ones, which the node does not create.
func usedVolumes(i workload.Instance) map[string]workload.Volume {
	out := map[string]workload.Volume{}
	for _, m := range i.Spec.Mounts {
		if v := i.Volumes[m.Source]; m.Type == workload.MountVolume && m.Source != "" && !v.External {
			out[m.Source] = v
		}
	}
	return out
}

// usedNetworks returns the instance's networks by Compose name, except external ones, which the node does not create.
func usedNetworks(i workload.Instance) map[string]workload.Network {
	out := map[string]workload.Network{}
	for _, use := range i.Spec.Networks {
		if n := i.Networks[use.Name]; !n.External {
			out[use.Name] = n
		}
	}
	return out
}

func volumeOf(cluster, app, name string, v workload.Volume) podman.Volume {
	return podman.Volume{
		Name: workload.VolumeName(app, name, v), Driver: v.Driver, Options: v.DriverOpts,
		Labels: labelled(v.Labels, map[string]string{workload.LabelCluster: cluster, workload.LabelApp: app}),
	}
}

func networkOf(cluster, app, name string, n workload.Network) podman.Network {
	out := podman.Network{
		Name:     workload.NetworkName(app, name, n),
		Driver:   n.Driver,
		Internal: n.Internal,
		IPv6:     n.IPv6,
		DNS:      true,
		Options:  n.DriverOpts,
		Labels:   labelled(n.Labels, map[string]string{workload.LabelCluster: cluster, workload.LabelApp: app, workload.LabelDefinition: definition(n)}),
	}
	for _, s := range n.Subnets {
		subnet := podman.Subnet{Subnet: s}
		for _, g := range n.Gateways {
			if workload.Within(g, s) {
				subnet.Gateway = g
			}
		}
		out.Subnets = append(out.Subnets, subnet)
	}
	return out
}

// labelled merges two sets of labels. Piccolo's labels take precedence.
func labelled(own, piccolos map[string]string) map[string]string {
	out := map[string]string{}
	maps.Copy(out, own)
	maps.Copy(out, piccolos)
	return out
}

// specOf converts an instance to a Podman spec.
func specOf(cluster string, i workload.Instance, files Files) (podman.Spec, error) {
	s := i.Spec
	out := podman.Spec{
		Name:        i.ID,
		Image:       s.Image,
		Command:     s.Command,
		Entrypoint:  s.Entrypoint,
		Env:         s.Env,
		Annotations: s.Annotations,
		Hostname:    s.Hostname,
		Domainname:  s.Domainname,
		User:        s.User,
		Groups:      s.GroupAdd,
		WorkDir:     s.WorkingDir,
		TTY:         s.TTY,
		Stdin:       s.StdinOpen,
		Init:        s.Init,
		Expose:      s.Expose,
		NetworkMode: s.NetworkMode,
		ExtraHosts:  s.ExtraHosts,
		DNS:         s.DNS,
		DNSSearch:   s.DNSSearch,
		DNSOptions:  s.DNSOptions,
		Privileged:  s.Privileged,
		CapAdd:      s.CapAdd,
		CapDrop:     s.CapDrop,
		SecurityOpt: s.SecurityOpt,
		ReadOnly:    s.ReadOnly,
		PIDHost:     s.PIDMode == "host",
		IPCHost:     s.IPCMode == "host",
		Sysctls:     s.Sysctls,
		ShmSize:     s.ShmSize,
		OOMScoreAdj: s.OOMScoreAdj,
		Umask:       s.Umask,
		Limits:      podman.Limits{CPU: s.Limits.CPU, Memory: s.Limits.Memory, PIDs: s.Limits.PIDs},
		StopSignal:  s.StopSignal,
		StopTimeout: time.Duration(s.StopGrace),
		Labels:      labels(cluster, i),
	}
	out.Ports = portsOf(s)
	out.CDI = s.CDI
	if s.Egress != nil { // packet sockets bypass the rules
		out.CapDrop = append(slices.Clone(s.CapDrop), "NET_RAW")
	}
	for _, n := range s.Networks {
		out.Networks = append(out.Networks, podman.NetworkUse{
			Name:    workload.NetworkName(i.App, n.Name, i.Networks[n.Name]),
			Aliases: aliases(i, n),
			IPv4:    n.IPv4Address,
			IPv6:    n.IPv6Address,
			MAC:     n.MACAddress,
		})
	}
	for _, d := range s.Devices {
		out.Devices = append(out.Devices, podman.Device{Source: d.Source, Target: d.Target, Permissions: d.Permissions})
	}
	for name, u := range s.Ulimits {
		if out.Ulimits == nil {
			out.Ulimits = map[string]podman.Ulimit{}
		}
		out.Ulimits[name] = podman.Ulimit{Soft: u.Soft, Hard: u.Hard}
	}
	if h := s.Health; h != nil {
		out.Health = &podman.HealthCheck{
			Test:          h.Test,
			Interval:      time.Duration(h.Interval),
			StartInterval: time.Duration(h.StartInterval),
			Timeout:       time.Duration(h.Timeout),
			Retries:       h.Retries,
			StartPeriod:   time.Duration(h.StartPeriod),
		}
	}
	if l := s.Logging; l != nil {
		out.LogDriver = l.Driver
		out.LogOptions = l.Options
	}
	var err error
	if out.Env, err = environment(s, files); err != nil {
		return out, err
	}
	out.Mounts, err = mounts(i, files)
	return out, err
}

// environment returns the container's variables, including those from secrets. It does not modify s, which is part of
// the plan.
func environment(s workload.ContainerSpec, files Files) (map[string]string, error) {
	env := maps.Clone(s.Env)
	for _, use := range s.Secrets {
		if use.Env == "" {
			continue
		}
		path, err := files.Path(workload.KindSecret, use)
		if err != nil {
			return nil, err
		}
		content, err := os.ReadFile(path)
		if err != nil {
			return nil, fmt.Errorf("read secret %s: %w", use.Name, err)
		}
		if err := use.CheckContent(content); err != nil {
			return nil, err
		}
		if env == nil {
			env = map[string]string{}
		}
		env[use.Env] = string(content)
	}
	return env, nil
}

func portsOf(s workload.ContainerSpec) (out []podman.Port) {
	for _, p := range s.Ports {
		out = append(out, podman.Port{
			HostIP:        p.HostIP,
			HostPort:      uint16(p.HostPort),
			ContainerPort: uint16(p.ContainerPort),
			Protocol:      p.Protocol,
		})
	}
	return out
}

func labels(cluster string, i workload.Instance) map[string]string {
	own := map[string]string{
		workload.LabelCluster:  cluster,
		workload.LabelApp:      i.App,
		workload.LabelService:  i.Service,
		workload.LabelSlot:     i.Slot,
		workload.LabelInstance: i.ID,
		workload.LabelHash:     i.Spec.Hash(),
		workload.LabelRevision: fmt.Sprint(i.Revision),
	}
	if mark := i.HomesMark(); mark != "" {
		own[workload.LabelHomes] = mark
	}
	if mark := namesMark(i); mark != "" {
		own[labelNames] = mark
	}
	if i.Exclusive {
		own[workload.LabelExclusive] = "true"
	}
	if len(i.Spec.Devices) > 0 {
		own[workload.LabelDevices] = deviceNumbers(i.Spec.Devices)
	}
	if files := i.Spec.FilesLabel(); files != "" {
		own[workload.LabelFiles] = files
	}
	return labelled(i.Spec.Labels, own)
}

// aliases returns the instance's DNS names on a network: SERVICE, SERVICE.APP for networks shared between apps, and the
// aliases from the Compose file.
func aliases(i workload.Instance, n workload.NetworkUse) []string {
	if i.Service == "" { // a one-off command
		return nil
	}
	out := []string{i.Service, i.Service + "." + i.App}
	if n.NoServiceName {
		out = out[1:]
	}
	for _, a := range i.Aliases(n) {
		if !slices.Contains(out, a) {
			out = append(out, a)
		}
	}
	return out
}

// mounts returns the mounts from the Compose file, plus bind mounts for the instance's secrets and configs.
func mounts(i workload.Instance, files Files) ([]podman.Mount, error) {
	var out []podman.Mount
	for _, m := range i.Spec.Mounts {
		source := m.Source
		if m.Type == workload.MountVolume && source != "" {
			source = workload.VolumeName(i.App, source, i.Volumes[source])
		}
		out = append(out, podman.Mount{
			Type:        podman.MountType(m.Type),
			Source:      source,
			Target:      m.Target,
			ReadOnly:    m.ReadOnly,
			CreatePath:  m.CreatePath,
			Propagation: m.Propagation,
			SELinux:     m.SELinux,
			NoCopy:      m.NoCopy,
			Subpath:     m.Subpath,
			Size:        m.Size,
			Mode:        m.Mode,
			Group:       m.Group,
			Options:     m.Options,
		})
	}
	usesByKind := map[workload.FileKind][]workload.SecretUse{
		workload.KindSecret: i.Spec.Secrets,
		workload.KindConfig: i.Spec.Configs,
	}
	for kind, uses := range usesByKind {
		for _, use := range uses {
			if !use.Mounted() {
				continue
			}
			path, err := files.Path(kind, use)
			if err != nil {
				return nil, fmt.Errorf("mount %s %s: %w", kind, use.Name, err)
			}
			// Several containers may share the file.
			out = append(out, podman.Mount{
				Type:     podman.MountBind,
				Source:   path,
				Target:   use.Target,
				ReadOnly: true,
				SELinux:  "z",
			})
		}
	}
	lean.SortStableFunc(out, func(a, b podman.Mount) int { return strings.Compare(a.Target, b.Target) })
	return out, nil
}

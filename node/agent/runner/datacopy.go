package runner

import "piccolo.io/piccolo/node/workload"

// DataCopy is a temporary copy of a service's data, for one command.
type DataCopy struct {
	// PathOf returns the host path that takes the place of a mount's source, or "" if the copy lacks that data.
	PathOf func(workload.Mount) (string, error)
	// Delete is called when the command's container is gone.
	Delete func()
}

// ClaimData returns the copy with an ID, if it was made for a command like that container and has not been claimed.
type ClaimData func(id, container string) (DataCopy, bool)

// SetDataCopies enables commands on copies of data. It must be called before Run.
func (w *Runner) SetDataCopies(claim ClaimData) { w.claimData = claim }

// isolate returns a command's instance with the copy instead of its data, and with no other way to the live services:
// no network, no device, and no namespace or path of the host. Even a read-only directory can have a service's socket.
// The project's read-only files stay, because they are mounted as secrets.
func (c DataCopy) isolate(i workload.Instance) (workload.Instance, error) {
	var mounts []workload.Mount
	for _, m := range i.Spec.Only(0).Mounts {
		path, err := c.PathOf(m)
		switch {
		case err != nil:
			return i, err
		case m.Source == "": // it is created with the container
			mounts = append(mounts, m)
		case path != "":
			mounts = append(mounts, workload.Mount{
				Type: workload.MountBind, Source: path, Target: m.Target, ReadOnly: m.ReadOnly, SELinux: "z",
			})
		case m.Type == workload.MountVolume:
			mounts = append(mounts, workload.Mount{Type: workload.MountVolume, Target: m.Target, NoCopy: m.NoCopy})
		}
	}

	i.Homes = nil
	i.Volumes = nil
	i.Networks = nil
	i.Exclusive = false
	i.Range = workload.Instance{}.Range
	s := &i.Spec
	s.Mounts = mounts
	s.NetworkMode = "none"
	s.Privileged = false
	s.PIDMode = ""
	s.IPCMode = ""
	s.Devices = nil
	s.CDI = nil
	s.Health = nil
	return i, nil
}

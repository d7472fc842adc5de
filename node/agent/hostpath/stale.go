package hostpath

import (
	"fmt"
	"maps"
	"slices"

	"github.com/moby/sys/mountinfo"

	"piccolo.io/piccolo/node/workload"
)

// Running is an instance and the main process of its container.
type Running struct {
	workload.Instance
	PID int
}

// Stale is a disk that was unmounted under a running container, which still has the old file system.
type Stale struct {
	Instance, Point string
	// Returned is set if a disk is mounted at Point again.
	Returned bool
}

// device identifies a mounted file system.
type device struct{ major, minor int }

func isDisk(m *mountinfo.Info) bool {
	return m.FSType != "overlay" && m.FSType != "autofs" && !slices.Contains(volatile, m.FSType)
}

// disks returns the file systems that can hold data, with one of their mount points.
func (t mountTable) disks() map[device]string {
	out := map[device]string{}
	for point, m := range t {
		if isDisk(m) {
			d := device{major: m.Major, minor: m.Minor}
			out[d] = max(out[d], point)
		}
	}
	return out
}

// hostSources omits an instance's volumes, which Podman may mount from anywhere.
func hostSources(i workload.Instance) []source {
	return slices.DeleteFunc(sourcesOf(i), func(s source) bool { return s.volume != "" })
}

// Stale returns the stale disks of the running instances. Calls must not overlap.
func (p *Paths) Stale(running []Running) (stale []Stale, _ error) {
	running = slices.DeleteFunc(running, func(r Running) bool { return len(hostSources(r.Instance)) == 0 })
	if p == nil || len(running) == 0 {
		return nil, nil
	}
	host, err := readMounts(p.opts.Mountinfo)
	if err != nil {
		return nil, err
	}
	disks := host.disks()
	intact := map[int]bool{}
	for _, r := range running {
		intact[r.PID] = p.intact[r.PID] && maps.Equal(disks, p.disks)
		if intact[r.PID] {
			continue
		}
		inside, err := readMounts(fmt.Sprintf("%s/%d/mountinfo", p.opts.Proc, r.PID))
		if err != nil { // it has exited
			continue
		}
		found, isStale := p.stale(r.Instance, host, inside)
		intact[r.PID] = !isStale
		if isStale {
			stale = append(stale, found)
		}
	}
	p.disks = disks
	p.intact = intact
	return stale, nil
}

// stale compares a container's mounts with the host's. A disk that only hides the container's directory is not stale:
// a new container would find other files there.
func (p *Paths) stale(i workload.Instance, host, inside mountTable) (_ Stale, ok bool) {
	delete(inside, "/")
	held := inside.disks()
	mounted := host.disks()
	if !slices.ContainsFunc(slices.Collect(maps.Keys(held)), func(d device) bool { return mounted[d] == "" }) {
		return Stale{}, false
	}
	p.mu.Lock()
	points := union(plannedMounts(p.opts.Etc), p.memory.Mounts)
	p.mu.Unlock()
	for _, s := range hostSources(i) {
		path, err := p.resolve(s, host)
		if err != nil {
			continue
		}
		if point, _ := p.lacking(path, host, points); point != "" {
			return Stale{Instance: i.ID, Point: point}, true
		}
		over, _ := host.over(path)
		for point, m := range host {
			used := point == over && point != "/" || within(point, path) && slices.Contains(points, point)
			if used && isDisk(m) && held[device{major: m.Major, minor: m.Minor}] == "" {
				return Stale{Instance: i.ID, Point: point, Returned: true}, true
			}
		}
	}
	return Stale{}, false
}

// WatchMounts calls changed immediately and after every mount or unmount, until stop is called.
func WatchMounts(changed func()) (stop func(), err error) {
	return watchMounts("/proc/self/mountinfo", changed)
}

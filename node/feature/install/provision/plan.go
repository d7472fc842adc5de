package provision

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/docker/go-units"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/topology"
)

// The limits of `piccolo check`, which can only be asked when the board has been changed already.
const (
	minMemory     = 384 << 20
	minDataDisk   = 256 << 20
	minPodmanDisk = 512 << 20
	minPodman     = 4
	// minDebian is the first with such a Podman.
	minDebian = 12
	// maxSkew from this machine keeps any two boards within the five minutes that a join allows.
	maxSkew = 2 * time.Minute
	// packagesSize is Podman with all that it needs, downloaded and unpacked.
	packagesSize = 300 << 20
)

// work is what a board that belongs to no cluster needs before it can join one.
type work struct {
	packages []string
	// arch names the tarball to install; empty if that is done.
	arch string
}

// assess decides what a board needs, or why it must be left alone.
func assess(address string, f *facts, m release.Manifest) (work, error) {
	if built, err := time.Parse(time.RFC3339, f.program.Built); err == nil && f.program.Version != m.Version && built.After(m.Time) {
		return work{}, api.Conflictf("the board has piccolo %s, and release %s is older", f.program.Version, m.Version).
			WithHint("name that release or a newer one with --release")
	}
	switch {
	case f.member != nil && f.program.Version == "":
		return work{}, api.Conflictf("the board is node %s of cluster %s, but /usr/local/bin/piccolo does not run", f.member.Name, f.member.Cluster).
			WithHint("install the cluster's release there with install.sh")
	case f.member != nil:
		return work{}, nil
	case f.leftover != "":
		return work{}, api.Conflictf("%s holds data of an earlier cluster (%s)", f.dataDir, f.leftover).
			WithHint("save what you need of it; `piccolo reset` on the board deletes it")
	}
	if err := checkSystem(f); err != nil {
		return work{}, err
	}
	arch, err := chooseTarball(f, m)
	if err != nil {
		return work{}, err
	}
	if f.skew.Abs() > maxSkew {
		return work{}, api.Unavailablef("the board's clock is %s this machine's", describeSkew(f.skew)).
			WithHint("wait until it has the time from the network, or set it: ssh -t %s sudo date -s @$(date +%%s)", sshAddress(address))
	}
	w := work{packages: f.missing}
	var size int64
	if len(w.packages) > 0 {
		size += packagesSize
	}
	if t := m.Tarballs[arch]; f.tarball != t.Digest || f.program.Version != m.Version {
		w.arch = arch
		size += t.UnpackedSize
	}
	return w, checkSpace(f, size)
}

// sshAddress is the address as a person gives it to ssh.
func sshAddress(address string) string {
	if args, _ := sshTarget(address); slices.Contains(args, "-p") {
		return "ssh://" + strings.TrimPrefix(address, "ssh://")
	}
	return address
}

func describeSkew(skew time.Duration) string {
	if skew < 0 {
		return strings.ToLower(units.HumanDuration(-skew)) + " behind"
	}
	return strings.ToLower(units.HumanDuration(skew)) + " ahead of"
}

func checkSystem(f *facts) error {
	const newer = "write Raspberry Pi OS or Debian, 12 or later, to the card"
	system := cmp.Or(f.system, f.kernel)
	debian := f.systemID == "debian" || f.systemID == "raspbian"
	switch {
	case f.kernel != "Linux" || !f.systemd:
		return api.Invalidf("%s is not Linux with systemd", system).WithHint(newer)
	case f.podman > 0 && f.podman < minPodman, f.podman == 0 && debian && f.systemVersion > 0 && f.systemVersion < minDebian:
		return api.Invalidf("the Podman of %s is older than %d.0", system, minPodman).WithHint(newer)
	case len(f.missing) > 0 && !f.apt:
		return api.Invalidf("Podman is missing, and %s has no apt-get", system).WithHint("install podman, netavark, aardvark-dns and nftables there")
	case f.memory < minMemory:
		return api.Invalidf("the board has %s of memory, and needs %s", units.BytesSize(float64(f.memory)), units.BytesSize(minMemory)).
			WithHint("a smaller gpu_mem in config.txt, or a larger board")
	}
	return nil
}

func chooseTarball(f *facts, m release.Manifest) (string, error) {
	arch, err := release.Arch(f.machine, f.bits)
	if err != nil {
		return "", api.Invalidf("%w", err)
	}
	if _, ok := m.Tarballs[arch]; ok {
		return arch, nil
	}
	if _, ok := m.Tarballs["armv6"]; ok && arch == "armv7" {
		return "armv6", nil
	}
	why := "its processor is " + f.machine
	if f.bits == 32 && strings.HasSuffix(f.machine, "64") {
		why = "it runs a 32-bit system on a 64-bit kernel"
	}
	return "", api.NotFoundf("the board needs the %s tarball (%s), and release %s has none", arch, why, m.Version).
		WithHint("`make release ARCH=%s` builds it, too", strings.Join(append(slices.Sorted(maps.Keys(m.Tarballs)), arch), ","))
}

// checkSpace refuses a board that would fail `piccolo check` once size bytes are installed.
func checkSpace(f *facts, size int64) error {
	for _, d := range []struct {
		path string
		volume
		need int64
	}{{"/var/lib/containers", f.podmanDisk, minPodmanDisk}, {f.dataDir, f.dataDisk, minDataDisk}, {"/usr/local", f.systemDisk, 0}} {
		if d.device == f.systemDisk.device {
			d.need += size
		}
		if !d.writable {
			return api.Unavailablef("%s cannot be written", d.path).WithHint("is the card damaged, or mounted read-only? `dmesg` there tells")
		}
		if d.free < d.need {
			return api.Unavailablef("the card is too full: %s has %s free, and needs %s", d.path, units.BytesSize(float64(d.free)), units.BytesSize(float64(d.need))).
				WithHint("free some space, or use a larger card")
		}
	}
	return nil
}

// candidate is a board with what is known and decided about it.
type candidate struct {
	Board
	// facts are nil if it could not be inspected.
	facts *facts
	work  work
	// err is why it is refused, or has failed.
	err error
}

func (c *candidate) member() *membership {
	if c.facts == nil {
		return nil
	}
	return c.facts.member
}

func (c *candidate) refuse(err error) { c.err = cmp.Or(c.err, err) }

// masterOrder is the order in which boards become masters: those that are to be one, those that may, the subs.
func masterOrder(a, b Board) int {
	rank := map[topology.Role]int{topology.RoleMaster: 0, "": 1, topology.RoleSub: 2}
	return rank[a.Role] - rank[b.Role]
}

// existingCluster is the one that the list continues, or nil: that of its leading board, if a master of it is listed,
// or the one that a run with the same leading board has made. Any other board may be one that was used before, and must not
// draw the rest into its cluster. name is what the user asked for, if anything.
// Of two, it is the one with more of the boards: the leading board may have made its own, and lost power at once.
func existingCluster(ordered []*candidate, name string) (found *membership) {
	size := func(m *membership) (n int) {
		for _, c := range ordered {
			if m != nil && c.member() != nil && c.member().ClusterID == m.ClusterID {
				n++
			}
		}
		return n
	}
	for i, c := range ordered {
		m := c.member()
		if m == nil || name != "" && name != m.Cluster {
			continue
		}
		masterListed := slices.ContainsFunc(ordered, func(o *candidate) bool {
			return o.member() != nil && o.member().ClusterID == m.ClusterID && o.member().Role == topology.RoleMaster
		})
		if (i == 0 && masterListed || c.facts.origin == ordered[0].Address) && size(m) > size(found) {
			found = m
		}
	}
	return found
}

// refuseStrangers refuses members of other clusters, and boards that are another one of the list.
func refuseStrangers(boards []*candidate, clusterID string) {
	for i, c := range boards {
		if c.facts == nil {
			continue
		}
		m := c.member()
		if m != nil && m.ClusterID != clusterID {
			c.err = api.Conflictf("the board belongs to another cluster: it is node %s of %s (%s)", m.Name, m.Cluster, m.ClusterID).
				WithHint("`piccolo leave` on the board takes it out; to add boards to that cluster, name its master first, and no other --cluster")
		}
		for _, earlier := range boards[:i] {
			switch {
			case earlier.facts == nil:
			case c.facts.identity != "" && c.facts.identity == earlier.facts.identity:
				c.refuse(api.Invalidf("this is the same board as %s", earlier.Address).WithHint("name it once"))
			case m != nil && earlier.member() != nil && m.ID == earlier.member().ID:
				c.refuse(api.Conflictf("the card is a copy of that of %s: both are node %s", earlier.Address, m.Name).WithHint("`piccolo reset` on the copy clears it"))
			}
		}
	}
}

// assignNames gives each board its node's name, and refuses those whose name another board or one of the nodes has.
func assignNames(boards []*candidate, nodes []topology.Node) {
	var fresh []*candidate
	unnamed := map[*candidate]bool{}
	for _, c := range boards {
		if c.err == nil && c.member() == nil {
			unnamed[c] = c.Name == ""
			c.Name = cmp.Or(c.Name, topology.NameFrom(c.facts.hostname))
			fresh = append(fresh, c)
		}
	}
	for _, c := range fresh {
		hint := fmt.Sprintf("give it a name of its own: write NAME=%s, or name: in the file", c.Address)
		twin := slices.IndexFunc(fresh, func(o *candidate) bool { return o != c && o.Name == c.Name })
		taken := slices.ContainsFunc(nodes, func(n topology.Node) bool { return n.Name == c.Name || slices.Contains(n.FormerNames, c.Name) })
		switch {
		case unnamed[c] && (topology.ValidateName(c.Name) != nil || c.Name == "localhost"):
			c.refuse(api.Invalidf("the host name %q cannot be a node's name", topology.Shorten(c.facts.hostname)).WithHint("%s", hint))
		case unnamed[c] && twin >= 0:
			c.refuse(api.Conflictf("the board is called %s, and so is %s", c.Name, fresh[twin].Address).WithHint("%s", hint))
		case taken && !c.facts.nodeKey: // else the node may be this board, whose join was interrupted
			c.refuse(api.Conflictf("the cluster has a node called %s already", c.Name).
				WithHint("%s; if it was this board before its card was written anew: piccolo node rm %s", hint, c.Name))
		}
	}
}

// roleFor is the role of a board that joins while the cluster has so many masters.
func roleFor(b Board, masters, wanted int) topology.Role {
	if b.Role == "" && masters < wanted {
		return topology.RoleMaster
	}
	return cmp.Or(b.Role, topology.RoleSub)
}

// differences are what the user asked for and a member has not: a run changes no member.
func differences(b Board, n topology.Node) (warnings []string) {
	if b.Name != "" && b.Name != n.Name {
		warnings = append(warnings, fmt.Sprintf("it keeps its name: `piccolo node rename %s %s` changes that", n.Name, b.Name))
	}
	if b.Role != "" && b.Role != n.Role {
		verb := map[topology.Role]string{topology.RoleMaster: "promote", topology.RoleSub: "demote"}[b.Role]
		warnings = append(warnings, fmt.Sprintf("it stays a %s: `piccolo node %s %s` changes that", n.Role, verb, n.Name))
	}
	var labels []string
	for key, value := range b.Labels {
		if have, ok := n.Labels[key]; !ok || have != value {
			labels = append(labels, key+"="+value)
		}
	}
	if slices.Sort(labels); len(labels) > 0 {
		warnings = append(warnings, fmt.Sprintf("it keeps its labels: `piccolo node label %s %s` changes that", n.Name, strings.Join(labels, " ")))
	}
	return warnings
}

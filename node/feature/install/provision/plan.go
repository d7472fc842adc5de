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

// These limits duplicate those of `piccolo check`, which cannot run until the board has been modified.
const (
	minMemory     = 384 << 20
	minDataDisk   = 256 << 20
	minPodmanDisk = 512 << 20
	minPodman     = 4
	// minDebian is the first Debian release that ships minPodman.
	minDebian = 12
	// maxSkew is the maximum clock offset from this machine. It keeps any two boards within the five minutes that a
	// join allows.
	maxSkew = 2 * time.Minute
	// packagesSize is the space needed to download and unpack Podman and its dependencies.
	packagesSize = 300 << 20
)

// work lists what must be installed on a board before it can join a cluster.
type work struct {
	packages []string
	// arch selects the tarball to install. It is empty if the release is already installed.
	arch string
}

// assess returns the work that a board needs, or an error if the board must not be changed.
func assess(address string, f *facts, m release.Manifest) (work, error) {
	built, parseErr := time.Parse(time.RFC3339, f.program.Built)
	if parseErr == nil && f.program.Version != m.Version && built.After(m.Time) {
		return work{}, api.Conflictf("the board has piccolo %s, and release %s is older", f.program.Version, m.Version).
			WithHint("specify that release or a newer one with --release")
	}
	switch {
	case f.member != nil && f.program.Version == "":
		return work{}, api.Conflictf("the board is node %s of cluster %s, but /usr/local/bin/piccolo does not run",
			f.member.Name, f.member.Cluster).
			WithHint("install the cluster's release on the board with install.sh")
	case f.member != nil:
		return work{}, nil
	case f.leftover != "":
		return work{}, api.Conflictf("%s contains data from an earlier cluster (%s)", f.dataDir, f.leftover).
			WithHint("save any data that you need, then run `piccolo reset` on the board to delete it")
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
			WithHint("wait for the clock to synchronize, or set it: ssh -t %s sudo date -s @$(date +%%s)",
				sshAddress(address))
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
	case f.podman > 0 && f.podman < minPodman,
		f.podman == 0 && debian && f.systemVersion > 0 && f.systemVersion < minDebian:
		return api.Invalidf("the Podman version in %s is older than %d.0", system, minPodman).WithHint(newer)
	case len(f.missing) > 0 && !f.apt:
		return api.Invalidf("Podman is missing, and %s has no apt-get", system).
			WithHint("install podman, netavark, aardvark-dns and nftables on the board")
	case f.memory < minMemory:
		return api.Invalidf("the board has %s of memory, and needs %s",
			units.BytesSize(float64(f.memory)), units.BytesSize(minMemory)).
			WithHint("reduce gpu_mem in config.txt, or use a board with more memory")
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
	return "", api.NotFoundf("the board needs the %s tarball (%s), which release %s does not include",
		arch, why, m.Version).
		WithHint("put that tarball, "+release.ManifestFile+" and its signature next to this binary, "+
			"or run `make release ARCH=%s`", strings.Join(append(slices.Sorted(maps.Keys(m.Tarballs)), arch), ","))
}

// checkSpace returns an error if the board would fail `piccolo check` after size more bytes are installed.
func checkSpace(f *facts, size int64) error {
	for _, d := range []struct {
		path string
		volume
		need int64
	}{
		{"/var/lib/containers", f.podmanDisk, minPodmanDisk},
		{f.dataDir, f.dataDisk, minDataDisk},
		{"/usr/local", f.systemDisk, 0},
	} {
		if d.device == f.systemDisk.device {
			d.need += size
		}
		if !d.writable {
			return api.Unavailablef("%s is not writable", d.path).
				WithHint("run `dmesg` on the board to check whether the SD card is damaged or mounted read-only")
		}
		if d.free < d.need {
			return api.Unavailablef("not enough disk space: %s has %s free, and needs %s",
				d.path, units.BytesSize(float64(d.free)), units.BytesSize(float64(d.need))).
				WithHint("free some space, or use a larger SD card")
		}
	}
	return nil
}

// candidate is a board with its inspection results and planned work.
type candidate struct {
	Board
	// facts is nil if the board could not be inspected.
	facts *facts
	work  work
	// err is the reason why the board was refused or failed.
	err error
}

func (c *candidate) member() *membership {
	if c.facts == nil {
		return nil
	}
	return c.facts.member
}

func (c *candidate) refuse(err error) { c.err = cmp.Or(c.err, err) }

// masterOrder sorts boards in the order in which they become masters: explicit masters, boards without a role, subs.
func masterOrder(a, b Board) int {
	rank := map[topology.Role]int{topology.RoleMaster: 0, "": 1, topology.RoleSub: 2}
	return rank[a.Role] - rank[b.Role]
}

// existingCluster returns the cluster that this run continues, or nil. That is either the first board's cluster, if one
// of its masters is listed, or a cluster created by a run with the same first board. Any other board may have been used
// elsewhere, and must not pull the rest into its cluster. name is the requested cluster name, if any.
//
// If two clusters qualify, the one with more listed boards wins: the first board may have created its own cluster and
// lost power immediately.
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

// refuseStrangers refuses members of other clusters and duplicates of boards earlier in the list.
func refuseStrangers(boards []*candidate, clusterID string) {
	for i, c := range boards {
		if c.facts == nil {
			continue
		}
		m := c.member()
		if m != nil && m.ClusterID != clusterID {
			c.err = api.Conflictf("the board belongs to another cluster: it is node %s of %s (%s)",
				m.Name, m.Cluster, m.ClusterID).
				WithHint("run `piccolo leave` on the board to remove it; " +
					"to add boards to that cluster instead, list its master first and do not set a different --cluster")
		}
		for _, earlier := range boards[:i] {
			switch {
			case earlier.facts == nil:
			case c.facts.identity != "" && c.facts.identity == earlier.facts.identity:
				c.refuse(api.Invalidf("this is the same board as %s", earlier.Address).WithHint("list it only once"))
			case m != nil && earlier.member() != nil && m.ID == earlier.member().ID:
				c.refuse(api.Conflictf("the SD card is a copy of the one in %s: both are node %s",
					earlier.Address, m.Name).
					WithHint("run `piccolo reset` on the copy"))
			}
		}
	}
}

// assignNames sets each board's node name, and refuses boards whose name is used by another board or an existing node.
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
		hint := fmt.Sprintf("give the board a unique name: use NAME=%s, or set name: in the file", c.Address)
		twin := slices.IndexFunc(fresh, func(o *candidate) bool { return o != c && o.Name == c.Name })
		usesName := func(n topology.Node) bool { return n.Name == c.Name || slices.Contains(n.FormerNames, c.Name) }
		taken := slices.ContainsFunc(nodes, usesName)
		switch {
		case unnamed[c] && (topology.ValidateName(c.Name) != nil || c.Name == "localhost"):
			c.refuse(api.Invalidf("the host name %q is not a valid node name", topology.Shorten(c.facts.hostname)).
				WithHint("%s", hint))
		case unnamed[c] && twin >= 0:
			c.refuse(api.Conflictf("the name %s is also used by %s", c.Name, fresh[twin].Address).WithHint("%s", hint))
		case taken && !c.facts.nodeKey: // with a key, the node may be this board after an interrupted join
			c.refuse(api.Conflictf("a node named %s already exists", c.Name).
				WithHint("%s; if this board replaces that node, run `piccolo node replace %s %s`",
					hint, c.Name, c.Address))
		}
	}
}

// roleFor returns the role of a joining board, given the current and wanted numbers of masters.
func roleFor(b Board, masters, wanted int) topology.Role {
	if b.Role == "" && masters < wanted {
		return topology.RoleMaster
	}
	return cmp.Or(b.Role, topology.RoleSub)
}

// differences returns a warning for each requested setting that an existing node lacks. A run never changes a node.
func differences(b Board, n topology.Node) (warnings []string) {
	if b.Name != "" && b.Name != n.Name {
		warnings = append(warnings, fmt.Sprintf("the node keeps its name: run `piccolo node rename %s %s` to change it",
			n.Name, b.Name))
	}
	if b.Role != "" && b.Role != n.Role {
		verb := map[topology.Role]string{topology.RoleMaster: "promote", topology.RoleSub: "demote"}[b.Role]
		warnings = append(warnings, fmt.Sprintf("the node remains a %s: run `piccolo node %s %s` to change its role",
			n.Role, verb, n.Name))
	}
	var labels []string
	for key, value := range b.Labels {
		if have, ok := n.Labels[key]; !ok || have != value {
			labels = append(labels, key+"="+value)
		}
	}
	slices.Sort(labels)
	if len(labels) > 0 {
		warnings = append(warnings, fmt.Sprintf("the node keeps its labels: "+
			"run `piccolo node label %s %s` to change them", n.Name, strings.Join(labels, " ")))
	}
	return warnings
}

package life

import (
	"compress/gzip"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"aead.dev/minisign"

	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/node/host/release/pack"
	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

// impact is what an operation on the cluster may do to the apps.
type impact int

const (
	// unnoticed: every command succeeds, and no alert is raised.
	unnoticed impact = iota
	// planned: services move or stop for a time, so other commands may fail. No alert is raised.
	planned
	// faulty: alerts may be raised too, but must end.
	faulty
	// outage is like faulty, but the users cannot work meanwhile.
	outage
)

// clusterOperation is something that the administrator does, or that happens to a board.
type clusterOperation struct {
	name   string
	weight int
	impact impact
	do     func(*user)
}

var clusterOperations = []clusterOperation{
	{"drain", 3, planned, func(u *user) {
		board := u.anyBoard(0).Name
		defer u.piccolo("node resume %s", board)
		u.piccolo("node maintenance %s --yes --wait", board)
	}},
	{"reboot", 3, planned, func(u *user) {
		u.reboot(func(board *lab.Host) { u.piccolo("node reboot %s --yes", board.Name) })
	}},
	{"reboot on schedule", 1, planned, (*user).rebootOnSchedule},
	{"promote and demote", 2, unnoticed, func(u *user) {
		sub := u.withRole(topology.RoleSub)
		master := u.withRole(topology.RoleMaster)
		u.rolesChange.Store(true)
		u.piccolo("node promote %s", sub)
		u.piccolo("node demote %s", master)
		u.piccolo("node ls") // refreshes the laptop's list of masters
	}},
	{"replace a board", 1, planned, (*user).replaceBoard},
	{"replace the keys", 1, outage, (*user).replaceKeys},
	{"stall a card", 3, unnoticed, func(u *user) {
		board, seconds := u.anyBoard(0), 1+u.random.IntN(5)
		u.log("# the card of %s stalls for %d s", board.Name, seconds)
		u.on(board, "", fmt.Sprintf("trap 'fsfreeze -u /.lab/data' EXIT; trap '' TERM; fsfreeze -f /.lab/data; sleep %d", seconds))
	}},
	{"fault", 6, faulty, func(u *user) {
		u.changeBoard()
		require(harness, u.Fault(u.ctx, u.random, u.boards(), u.log))
	}},
}

// anyBoard returns a random board, except for the first few.
func (u *user) anyBoard(except int) *lab.Host {
	boards := u.boards()[except:]
	return boards[u.random.IntN(len(boards))]
}

// withRole returns the name of a random node. The first board keeps its role, because the checks read from it.
func (u *user) withRole(role topology.Role) string {
	var names []string
	for _, n := range read[[]topology.Node](u.world, "nodes") {
		if n.Role == role && n.Name != u.boards()[0].Name {
			names = append(names, n.Name)
		}
	}
	if len(names) == 0 {
		fail(asExpected, "the cluster has no other %s", role)
	}
	slices.Sort(names)
	return names[u.random.IntN(len(names))]
}

// on runs a script on a board.
func (u *user) on(board *lab.Host, stdin, script string) string {
	return must(u.Lab.Run(u.ctx, strings.NewReader(stdin), "exec", board.Name, "--", "sh", "-ec", script))
}

// prepare makes a new board trust the forge.
func (u *user) prepare(board *lab.Host) {
	u.on(board, u.forge.certificate, `cat >/etc/ssl/certs/forge.pem
		systemctl is-system-running --wait || true
		mkdir -p /mnt/usb
		sync -f /etc`)
}

// reboot calls start for a random board, and switches the board on again, because a lab board stays off after it shuts down.
func (u *user) reboot(start func(*lab.Host)) {
	board := u.anyBoard(0)
	process := fmt.Sprint("/proc/", must(board.Init()))
	started := make(chan error, 1)
	go func() {
		started <- poll(u.ctx, commandLimit, board.Name+" reboots", func() error {
			if _, err := os.Stat(process); err == nil {
				return fmt.Errorf("%s exists", process)
			}
			return u.Lab.Do(u.ctx, "start", board.Name)
		})
	}()
	start(board)
	require(greenIsTrue, <-started)
}

func (u *user) rebootOnSchedule() {
	schedule := func(at string) {
		t := read[topology.ClusterTopology](u.world, "topology")
		t.Config.Reboot.At = at
		u.write("topology.json", string(must(json.Marshal(t))))
		u.piccolo("topology apply topology.json")
	}
	u.reboot(func(board *lab.Host) {
		u.on(board, "", "touch /run/reboot-required; systemctl restart piccolo") // which saves five minutes until its next check
		u.nodesReady()
		schedule("* * * * *")
	})
	u.nodesReady()
	u.piccolo("node reboot") // waits for the end
	schedule("")
}

func (u *user) replaceBoard() {
	old := u.anyBoard(1)
	role := read[topology.Node](u.world, "nodes/"+old.Name).Role
	u.Lab.Hosts = append(u.Lab.Hosts, u.Lab.Host(len(u.Lab.Hosts)+1, 0))
	fresh := u.Lab.Hosts[len(u.Lab.Hosts)-1]
	require(harness, u.Lab.Do(u.ctx, "add", "--base", "trixie", "--data-mb", fmt.Sprint(u.Lab.DataMB)))
	u.prepare(fresh)
	u.log("# %s joins as a %s", fresh.Name, role)
	u.Lab.Tokens = must(u.boards()[0].JoinTokens(u.ctx))
	require(asExpected, u.Lab.Join(u.ctx, fresh, role))
	u.active.Store(append(slices.DeleteFunc(slices.Clone(u.boards()), func(h *lab.Host) bool { return h == old }), fresh))
	u.piccolo("node maintenance %s --yes --wait --move-volumes", old.Name)
	u.saveOldCopies(old.Name)
	u.piccolo("node rm %s --yes", old.Name)
	require(harness, u.Lab.Do(u.ctx, "power-cut", old.Name))
	u.piccolo("node ls")
}

// upgrade signs a release of the binary under test, and installs it with the cluster's own release.
func (u *user) upgrade() {
	var built struct{ Version string }
	require(harness, json.Unmarshal([]byte(must(shell(u.ctx, u.dir, u.Binary+" version -o json"))), &built))
	root, dir := filepath.Join(u.Lab.Path, "../../.."), filepath.Join(u.dir, u.name, "dist")
	manifest, files := must(pack.NewManifest(root, built.Version, time.Now())), must(pack.Source(root))
	for _, name := range []string{"completions/piccolo.bash", "completions/_piccolo", "completions/piccolo.fish", "licenses/modules.txt"} {
		files[name] = []byte("# a release for tests\n")
	}
	files["piccolo"] = must(os.ReadFile(u.Binary))
	public, private, err := minisign.GenerateKey(nil)
	require(harness, err)
	require(harness, os.Mkdir(dir, 0o755))
	u.write("dist/install.sh", string(files["install.sh"]))
	require(harness, pack.Tarball(dir, &manifest, release.OwnArch(), files, gzip.BestSpeed))
	require(harness, pack.Finish(dir, manifest, &private))
	u.on(u.boards()[0], "", "piccolo upgrade trust "+public.String())
	u.piccolo("upgrade dist --watch 3s")
}

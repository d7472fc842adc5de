package life

import (
	"compress/gzip"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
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
	// labOnly marks an operation that needs real software.
	labOnly bool
}

var clusterOperations = []clusterOperation{
	{name: "drain", weight: 3, impact: planned, do: func(u *user) {
		board := u.anyBoard(0)
		defer u.piccolo("node resume %s", board)
		u.piccolo("node maintenance %s --yes --wait", board)
	}},
	{name: "reboot", weight: 3, impact: planned, do: func(u *user) {
		u.reboot(func(board string) { u.piccolo("node reboot %s --yes", board) })
	}},
	{name: "reboot on schedule", weight: 1, impact: planned, do: (*user).rebootOnSchedule, labOnly: true},
	{name: "shut down", weight: 1, impact: outage, do: (*user).shutDown},
	{name: "promote and demote", weight: 2, impact: unnoticed, do: func(u *user) {
		sub := u.withRole(topology.RoleSub)
		master := u.withRole(topology.RoleMaster)
		u.rolesChange.Store(true)
		u.piccolo("node promote %s", sub)
		u.piccolo("node demote %s", master)
		u.piccolo("node ls") // refreshes the laptop's list of masters
	}},
	{name: "replace a board", weight: 1, impact: planned, do: (*user).replaceBoard, labOnly: true},
	{name: "replace the keys", weight: 1, impact: outage, do: (*user).replaceKeys, labOnly: true},
	{name: "stall a card", weight: 3, impact: unnoticed, do: func(u *user) {
		board, seconds := u.anyBoard(0), 1+u.random.IntN(5)
		u.log("# the card of %s stalls for %d s", board, seconds)
		require(harness, u.site.Stall(board, seconds))
	}},
	{name: "silent share", weight: 1, impact: faulty, do: (*user).silenceShare, labOnly: true},
	{name: "fault", weight: 6, impact: faulty, do: func(u *user) {
		require(harness, u.site.Fault(u.random, u.log, u.takeForecast))
	}},
	{name: "lose a board", weight: 2, impact: outage, do: func(u *user) { u.loseBoard(u.anyBoard(0)) }},
}

// anyBoard returns a random board, except for the first few.
func (u *user) anyBoard(except int) string {
	boards := u.site.Boards()[except:]
	return boards[u.random.IntN(len(boards))]
}

// withRole returns the name of a random node. In a lab, the first board keeps its role, because the checks read from it.
func (u *user) withRole(role topology.Role) string {
	var names []string
	for _, n := range read[[]topology.Node](u.world, "nodes") {
		if n.Role == role && (n.Name != u.site.Boards()[0] || !u.inLab()) {
			names = append(names, n.Name)
		}
	}
	if len(names) == 0 {
		fail(asExpected, "the cluster has no other %s", role)
	}
	slices.Sort(names)
	return names[u.random.IntN(len(names))]
}

// reboot calls start for a random board, which must then reboot.
func (u *user) reboot(start func(board string)) {
	board := u.anyBoard(0)
	rebooted, started := must(u.site.ExpectReboot(board)), make(chan error, 1)
	go func() { started <- poll(u.ctx, commandLimit, board+" reboots", rebooted) }()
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
	u.reboot(func(board string) {
		u.on(u.host(board), "", "touch /run/reboot-required; systemctl restart piccolo") // which saves five minutes until its next check
		u.nodesReady()
		schedule("* * * * *")
	})
	u.nodesReady()
	u.piccolo("node reboot") // waits for the end
	schedule("")
}

func (u *user) replaceBoard() {
	old := u.host(u.anyBoard(1))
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
	for _, name := range []string{
		"completions/piccolo.bash", "completions/_piccolo", "completions/piccolo.fish",
		"licenses/modules.txt", "man/piccolo.1",
	} {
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

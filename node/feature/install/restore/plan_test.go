package restore

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/install/provision"
	"piccolo.io/piccolo/node/feature/volume"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

var restoredAt = time.Unix(1e9, 0)

func node(name string, role topology.Role, ip string) topology.Node {
	return topology.Node{ID: "old-" + name, Name: name, Role: role, IP: ip, Status: topology.StatusReady}
}

// seen returns a node whose last heartbeat was that long after the restore.
func seen(n topology.Node, after time.Duration) topology.Node {
	n.LastHeartbeat = new(restoredAt.Add(after))
	return n
}

func lost(n topology.Node, after time.Duration) topology.Node {
	n.Status = topology.StatusNotReady
	n.Reasons = topology.Reasons{}.With(topology.ReasonUnreachable)
	n.LostSince = new(restoredAt.Add(after))
	return n
}

func blank(name, hostname, host string) provision.Inspected {
	return provision.Inspected{Board: provision.Board{Address: host, Name: name}, Hostname: hostname, Host: host}
}

func describe(p Plan) string {
	var parts []string
	for _, a := range p.Boards {
		parts = append(parts, strings.TrimSpace(fmt.Sprint(a.Name, " ", a.Role, " ", a.Old.ID)))
	}
	return strings.Join(append(parts, p.WithoutBoard...), ", ")
}

func oldNodes() []topology.Node {
	attic := node("attic", topology.RoleSub, "10.0.0.1")
	attic.FormerNames = []string{"loft"}
	return []topology.Node{attic, node("shed", topology.RoleMaster, "10.0.0.3"), node("hall", topology.RoleMaster, "10.0.0.2")}
}

func TestBoardsReplaceNodesByNameThenAddressThenOrder(t *testing.T) {
	for want, boards := range map[string][]provision.Inspected{
		"hall master old-hall, shed master old-shed, attic": {blank("", "pi", "a"), blank("", "pi", "b")},
		"hall master old-hall, attic sub old-attic, shed master old-shed": {
			blank("", "pi", "a"), blank("", "pi", "10.0.0.1"), blank("", "shed", "10.0.0.2"),
		},
		"shed master old-shed, hall master old-hall, attic sub old-attic, spare sub": {
			blank("", "hall", "a"), blank("hall", "pi", "b"), blank("loft", "pi", "c"), blank("", "spare", "d"),
		},
		"cellar sub, hall master old-hall, shed, attic": {blank("cellar", "hall", "a"), blank("", "pi", "b")},
	} {
		if got := describe(assign(boards, oldNodes(), nil)); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestBackupIsRestoredOnTheSuccessorOfAMaster(t *testing.T) {
	boards := []provision.Inspected{blank("attic", "pi", "a"), blank("", "pi", "b")}
	if got, err := assign(boards, oldNodes(), nil).firstMaster(); got != 1 || err != nil {
		t.Errorf("got board %d, %v, want 1", got, err)
	}
	_, err := assign(boards[:1], oldNodes(), nil).firstMaster()
	if err == nil || !strings.Contains(err.Error(), "hall, shed") {
		t.Errorf("got %v, want an error that names the masters", err)
	}
}

func TestRepeatedRunReplacesOnlyWhatIsLeft(t *testing.T) {
	inBackup := oldNodes()
	attic, shed := inBackup[0], inBackup[1]
	hall := seen(topology.Node{ID: "new-hall", Name: "hall", Role: topology.RoleMaster}, time.Minute)
	newShed := seen(topology.Node{ID: "new-shed", Name: "shed", Role: topology.RoleMaster}, time.Minute)
	leaving := lost(shed, 0)
	leaving.Status = topology.StatusTerminating
	boards := []provision.Inspected{{NodeID: hall.ID}, blank("", "pi", "b")}
	for name, c := range map[string]struct {
		current []topology.Node
		want    string
	}{
		"not removed yet":     {[]topology.Node{hall, lost(shed, 0), seen(attic, -time.Hour)}, "shed master old-shed, attic"},
		"being removed":       {[]topology.Node{hall, leaving, attic}, "shed master old-shed, attic"},
		"removed, not joined": {[]topology.Node{hall, attic}, "shed master old-shed, attic"},
		"replaced by another": {[]topology.Node{hall, newShed, attic}, "attic sub old-attic"},
		"the sub survives":    {[]topology.Node{hall, newShed, seen(attic, time.Second)}, "pi sub"},
	} {
		got := describe(assign(boards, replaceable(inBackup, c.current, boards, restoredAt), c.current))
		if want := "hall master old-hall, " + c.want; got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}

func TestNodeIsDeadOnlyAfterItHadTimeToReconnect(t *testing.T) {
	sub, master := oldNodes()[0], oldNodes()[1]
	for name, c := range map[string]struct {
		node         topology.Node
		elapsed      time.Duration
		probed, want bool
	}{
		"a master that did not answer":  {lost(master, 0), 0, true, true},
		"a master that was not asked":   {lost(master, 0), time.Second, false, false},
		"a master that has returned":    {lost(seen(master, time.Second), 2*time.Second), 3 * time.Second, true, false},
		"a sub that is not lost yet":    {sub, time.Hour, true, false},
		"a sub that was lost before":    {lost(sub, -time.Hour), time.Second, true, false},
		"a sub that has never answered": {lost(sub, 30*time.Second), time.Minute, true, true},
		"a sub that is restarting":      {lost(seen(sub, time.Hour), time.Hour), time.Hour + time.Second, false, false},
		"a sub that has died since":     {lost(seen(sub, time.Hour), time.Hour), 2 * time.Hour, false, true},
	} {
		if got := isDead(c.node, restoredAt, restoredAt.Add(c.elapsed), c.probed); got != c.want {
			t.Errorf("%s: dead = %t, want %t", name, got, c.want)
		}
	}
}

func TestMissingListsCausesBeforeEffects(t *testing.T) {
	o := outcome{
		nodes: []topology.Node{oldNodes()[0], lost(oldNodes()[1], 0)},
		volumes: []volume.Restored{
			{Volume: "shop/db", Time: restoredAt},
			{Volume: "shop/cache", Skipped: "its data is missing, and it has no backups"},
			{Volume: "shop/files", Error: "damaged"},
			{Volume: "image blog:1", Error: "damaged"},
		},
		images: []api.ImageStatus{
			{Image: workload.Image{Ref: "shop:2", Newest: true, UsedBy: []string{"shop"}}, Missing: true},
			{Image: workload.Image{Ref: "blog:1", Newest: true, UsedBy: []string{"blog"}}, Missing: true},
			{Image: workload.Image{Ref: "unused:1", Newest: true}, Missing: true},
		},
		apps: []workload.AppStatus{
			{Name: "shop", Services: []workload.ServiceStatus{{Name: "db", Wanted: 1, Good: 1}, {Name: "web", Down: "down"}}},
			{Name: "old", State: workload.AppStopped, Services: []workload.ServiceStatus{{Name: "web", Down: "stopped"}}},
		},
		instances: []workload.InstanceStatus{{App: "shop", Node: "n-1", State: workload.StatePulling}},
	}
	var got []string
	for _, m := range o.missing() {
		got = append(got, m.Kind+" "+m.Name)
	}
	want := []string{
		"node shed", "volume shop/cache", "volume shop/files", "image blog:1", "image shop:2", "service shop/web",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if o.isStarting() {
		t.Error("the run waits for an image that no master has")
	}
	if o.images = nil; !o.isStarting() {
		t.Error("the run does not wait for a download")
	}
}

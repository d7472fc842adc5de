package restore

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/install/provision"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// Plan says what a restore will do.
type Plan struct {
	// BackupTime is the time of the backup to restore. It is zero if the cluster is running already.
	BackupTime time.Time    `json:"backup_time,omitzero"`
	Boards     []Assignment `json:"boards"`
	// WithoutBoard names the nodes that no board replaces.
	WithoutBoard []string `json:"without_board,omitempty"`
}

// Assignment says which node a board becomes.
type Assignment struct {
	Address string        `json:"address"`
	Name    string        `json:"name"`
	Role    topology.Role `json:"role"`
	// Joined means that the board is this node already.
	Joined bool `json:"joined,omitempty"`
	// Old is the node whose place the board takes. It is zero for an additional node.
	Old topology.Node `json:"old,omitzero"`
}

// assign decides which board replaces which of the old nodes. current lists the nodes of a running cluster.
//
// A board replaces the node that the user has named, or else the one with its host name, or else the one with its
// address. The other boards take the remaining nodes in order, masters first.
func assign(boards []provision.Inspected, old, current []topology.Node) (p Plan) {
	p.Boards = make([]Assignment, len(boards))
	free := slices.Clone(old)
	lean.SortFunc(free, mastersFirst)
	take := func(i int, matches func(topology.Node) bool) {
		if at := slices.IndexFunc(free, matches); at >= 0 {
			p.Boards[i].Old = free[at]
			p.Boards[i].Name = cmp.Or(p.Boards[i].Name, free[at].Name)
			free = slices.Delete(free, at, at+1)
		}
	}

	for i, b := range boards {
		a := &p.Boards[i]
		*a = Assignment{Address: b.Address, Name: b.Name, Role: b.Role, Joined: b.NodeID != ""}
		if n, isNode := nodeWithID(current, b.NodeID); isNode {
			a.Name = n.Name
			a.Role = n.Role
		}
		take(i, func(n topology.Node) bool { return n.Called(a.Name) })
		if a.Old.ID != "" && !a.Joined {
			a.Name = a.Old.Name // the user may have given a former name
		}
	}
	for _, matches := range []func(provision.Inspected, topology.Node) bool{
		func(b provision.Inspected, n topology.Node) bool { return n.Called(b.Hostname) },
		func(b provision.Inspected, n topology.Node) bool { return n.IP == b.Host },
		func(provision.Inspected, topology.Node) bool { return true },
	} {
		for i, b := range boards {
			if p.Boards[i].Name == "" && !p.Boards[i].Joined {
				take(i, func(n topology.Node) bool { return matches(b, n) })
			}
		}
	}

	for i := range p.Boards {
		a := &p.Boards[i]
		a.Name = cmp.Or(a.Name, boards[i].Hostname)
		a.Role = cmp.Or(a.Role, a.Old.Role, topology.RoleSub)
	}
	for _, n := range free {
		p.WithoutBoard = append(p.WithoutBoard, n.Name)
	}
	return p
}

func mastersFirst(a, b topology.Node) int {
	rank := map[topology.Role]int{topology.RoleMaster: 0, topology.RoleSub: 1}
	return cmp.Or(rank[a.Role]-rank[b.Role], strings.Compare(a.Name, b.Name))
}

func nodeWithID(nodes []topology.Node, id string) (topology.Node, bool) {
	for _, n := range nodes {
		if n.ID == id {
			return n, true
		}
	}
	return topology.Node{}, false
}

// firstMaster returns the board on which the backup is restored. It cannot take a sub's name, because that sub may have
// survived.
func (p Plan) firstMaster() (int, error) {
	for i, a := range p.Boards {
		if a.Role == topology.RoleMaster && a.Old.Role != topology.RoleSub {
			return i, nil
		}
	}
	return 0, api.Invalidf("none of the boards replaces a master").
		WithHint("give one of them the name of a master, as in NAME=%s; the nodes without a board are %s",
			p.Boards[0].Address, strings.Join(p.WithoutBoard, ", "))
}

// apply returns the boards with their names and roles, and with the labels of the old nodes.
func (p Plan) apply(boards []provision.Inspected) (list []provision.Board) {
	for i, a := range p.Boards {
		b := boards[i].Board
		b.Name = a.Name
		b.Role = a.Role
		b.Labels = map[string]string{}
		maps.Copy(b.Labels, a.Old.Labels)
		maps.Copy(b.Labels, boards[i].Labels)
		list = append(list, b)
	}
	return list
}

// replaceable returns the nodes that boards may replace: those in the backup, and those of the running cluster, except
// for the ones that have been seen alive since the restore. A replaced node keeps its entry from the backup, for the
// board that has joined in its place.
func replaceable(inBackup, current []topology.Node, boards []provision.Inspected, restored time.Time) []topology.Node {
	isListed := func(n topology.Node) bool {
		return slices.ContainsFunc(boards, func(b provision.Inspected) bool { return b.NodeID == n.ID })
	}
	var old []topology.Node
	for _, n := range current {
		if isMember(n) && !isListed(n) && !isAlive(n, restored) {
			old = append(old, n)
		}
	}
	for _, n := range inBackup {
		keepsName := func(o topology.Node) bool {
			return isMember(o) && (o.ID == n.ID || o.Called(n.Name) && !isListed(o))
		}
		if isMember(n) && !slices.ContainsFunc(current, keepsName) {
			old = append(old, n)
		}
	}
	return old
}

func isMember(n topology.Node) bool {
	return n.Status != topology.StatusPending && n.Status != topology.StatusTerminating
}

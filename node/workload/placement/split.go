package placement

import (
	"fmt"
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// piece is a volume or host path of an instance, and the only node that has its current files.
type piece struct {
	key   string
	board *board
	// placed means that the user has moved or restored it there.
	placed bool
}

// splitData returns a reason if the requested instance has data on two nodes, because the user has restored only a part
// of it from a lost node.
func (p *planner) splitData(q request, homes []home) string {
	pieces := p.piecesOf(q, homes)
	first := slices.IndexFunc(pieces, func(c piece) bool { return c.placed && !c.board.Lost })
	if first < 0 {
		return ""
	}
	with := pieces[first].board
	other := slices.IndexFunc(pieces, func(c piece) bool { return c.board != with })
	if other < 0 {
		return ""
	}

	data := q.slot.service.app.def.Data()
	at := slices.IndexFunc(data, func(d workload.Data) bool { return d.Key == pieces[other].key })
	if at < 0 { // only an earlier revision mounts it
		return ""
	}
	volume := data[at].App + "/" + data[at].Name
	apart := pieces[other].board
	if apart.Lost {
		keep := "bring the node back"
		if data[at].Protection.Backup.To != "" {
			keep = "restore that volume too"
		}
		return fmt.Sprintf("its volume %s is on %s, which is lost, and its other data is on %s: "+
			"%s, or run `piccolo node rm %[2]s` if the node will not return",
			volume, apart.Node.Name, with.Node.Name, keep)
	}
	return fmt.Sprintf("its volume %s is on %s, and its other data is on %s: run `piccolo volume move %[1]s %[3]s`",
		volume, apart.Node.Name, with.Node.Name)
}

// piecesOf returns the requested instance's data that is on a single member. It returns nothing if some of the data is
// protected or must wait, because the user has nothing to do then.
func (p *planner) piecesOf(q request, homes []home) (pieces []piece) {
	if len(p.Homes) == 0 || q.def.Mode == workload.ModeGlobal {
		return nil
	}
	for _, m := range q.def.Spec.Mounts {
		key := m.DataKey(q.slot.service.app.Record.Name, q.volumes)
		h := p.Homes[key]
		if p.protected[key] || h.Dir != "" || h.Wait != "" {
			return nil
		}
		if key == "" {
			continue
		}
		c := piece{key: key}
		if h.Node != "" {
			c.placed = true
			c.board = p.boardOf(h.Node)
		} else {
			c.board = onlyBoard(homes, key, m.HostPath(q.volumes))
		}
		if c.board != nil && c.board.Node.Status != topology.StatusTerminating {
			pieces = append(pieces, c)
		}
	}
	return pieces
}

// onlyBoard returns the node with the given volume or host path, or nil unless there is exactly one.
func onlyBoard(homes []home, volume, path string) *board {
	for _, h := range homes {
		matches := h.name == volume || path != "" && h.path == path
		if !matches || len(h.boards) != 1 {
			continue
		}
		for b := range h.boards {
			return b
		}
	}
	return nil
}

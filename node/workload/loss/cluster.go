package loss

import (
	"maps"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

// Cluster is the complete input of a forecast.
type Cluster struct {
	placement.Situation
	Disks []Disk
	// Backups holds what is known about the scheduled backups, by workload.Data.Key. It may lack some.
	Backups map[string]Backup
	// BackupTargets holds the name of the node that has each target's directory, or "" for a server.
	BackupTargets map[string]string
	Addresses     []workload.ClusterAddress
	// MissingImages lists the images that a node neither has nor can get, by node ID. A registry's image is listed only
	// if DNS needs it; see placement.NeededForDNS.
	MissingImages map[string][]string
}

// Disk is the disk of some protected volumes. Nodes are given by their IDs.
type Disk struct {
	ID, App string
	// Volumes holds the names of the data on the disk, by workload.Data.Key.
	Volumes map[string]string
	Writer  string
	// Mirrored means that the user has asked for copies. Copies lists the nodes that have one, in any state.
	Mirrored bool
	Copies   []string
	// Successors lists the copies that would take over without a user, in the order in which the masters try them.
	Successors []string
	MaxLoss    topology.Duration
}

// Backup is the state of the backups of some data.
type Backup struct {
	// At is the time of the newest backup, or zero if there is none.
	At time.Time `json:"at,omitzero"`
}

// WithDisks returns the cluster after an app's disks have become the given ones, and its data is ready for its
// revision.
func (c Cluster) WithDisks(app workload.App, disks []Disk) Cluster {
	others := slices.DeleteFunc(slices.Clone(c.Disks), func(d Disk) bool { return d.App == app.Name })
	c.Disks = append(others, disks...)
	homes := map[string]workload.Home{}
	maps.Copy(homes, c.Homes)
	for _, d := range app.Data() {
		homes[d.Key] = workload.Home{Node: homes[d.Key].Node}
	}
	for _, d := range disks {
		for key := range d.Volumes {
			homes[key] = workload.Home{Node: d.Writer, Dir: key, Standby: d.Copies}
		}
	}
	c.Homes = homes
	return c
}

// Drained returns the cluster after the drain of the node with the given ID. The instances that a drain stops count as
// running, so that the loss of the node lists them.
func (c Cluster) Drained(node string) Cluster {
	before := c.board(node).Assigned
	c.Situation = c.Situation.Drained(node)
	stayed := c.board(node).Assigned
	for n, i := range stayed {
		ran := func(old workload.Instance) bool { return old.ID == i.ID && !old.Stopped }
		stayed[n].Stopped = !slices.ContainsFunc(before, ran)
	}
	c.Disks = slices.Clone(c.Disks)
	for n, d := range c.Disks {
		for key := range d.Volumes {
			if writer := c.Homes[key].Node; writer != d.Writer {
				c.Disks[n].Writer = writer
				c.Disks[n].Copies = append(without(d.Copies, []string{writer}), d.Writer)
				c.Disks[n].Successors = append(without(d.Successors, []string{writer}), d.Writer)
			}
		}
	}
	return c
}

// board returns the node with the given ID. One that was removed counts as lost.
func (c *Cluster) board(id string) *placement.Board {
	for i := range c.Boards {
		if c.Boards[i].Node.ID == id {
			return &c.Boards[i]
		}
	}
	return &placement.Board{Node: topology.Node{ID: id, Name: "a removed node"}, Lost: true}
}

func (c *Cluster) name(id string) string { return c.board(id).Node.Name }

// names returns the distinct names of some nodes, sorted.
func (c *Cluster) names(ids []string) (names []string) {
	for _, id := range ids {
		names = append(names, c.name(id))
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// list names some nodes in a sentence.
func (c *Cluster) list(ids []string) string { return strings.Join(c.names(ids), ", ") }

// diskOf returns the disk that has the data with the given key, or nil.
func (c *Cluster) diskOf(key string) *Disk {
	for i := range c.Disks {
		if _, ok := c.Disks[i].Volumes[key]; ok {
			return &c.Disks[i]
		}
	}
	return nil
}

func (c *Cluster) lacksImage(node, image string) bool {
	return slices.Contains(c.MissingImages[node], image)
}

// without returns the elements of list that are not in others, and within those that are.
func without(list, others []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(s string) bool { return slices.Contains(others, s) })
}

func within(list, others []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(s string) bool { return !slices.Contains(others, s) })
}

package loss_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/loss"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

// cluster is a loss.Cluster that a test changes as a user would. Its nodes are pi1, pi2 and so on, with 1000 MiB each.
type cluster struct {
	loss.Cluster
	t testing.TB
}

func newCluster(t testing.TB, nodes, masters int) *cluster {
	c := &cluster{t: t}
	for i := range nodes {
		name := fmt.Sprint("pi", i+1)
		c.Boards = append(c.Boards, placement.Board{Reported: true, Node: topology.Node{
			ID:        id(name),
			Name:      name,
			Role:      topology.RoleSub,
			Status:    topology.StatusReady,
			Format:    topology.Format,
			Labels:    map[string]string{},
			Platform:  topology.Platform{OS: "linux", Arch: "arm64"},
			Resources: topology.Resources{CPU: 4, Memory: 1000},
		}})
		if i < masters {
			c.run("piccolo node promote " + name)
		}
	}
	return c
}

func id(name string) string { return "id-" + name }

func (c *cluster) board(name string) *placement.Board {
	return &c.Boards[slices.IndexFunc(c.Boards, func(b placement.Board) bool { return b.Node.Name == name })]
}

// run applies the commands that remedies name.
func (c *cluster) run(commands string) {
	c.t.Helper()
	for command := range strings.SplitSeq(commands, " && ") {
		words := strings.Fields(command)
		switch strings.Join(words[:3], " ") {
		case "piccolo node promote":
			c.board(words[3]).Node.Role = topology.RoleMaster
			c.assignSeats()
		case "piccolo node resume":
			c.board(words[3]).Node.Status = topology.StatusReady
		case "piccolo node label":
			key, value, _ := strings.Cut(words[4], "=")
			c.board(words[3]).Node.Labels[key] = value
		case "piccolo image push":
			for node, images := range c.MissingImages {
				c.MissingImages[node] = slices.DeleteFunc(images, func(image string) bool { return image == words[3] })
			}
		default:
			c.t.Fatalf("unknown command %q", command)
		}
	}
}

func (c *cluster) assignSeats() {
	var masters []*topology.Node
	for i := range c.Boards {
		if n := &c.Boards[i].Node; n.Role == topology.RoleMaster {
			n.Seat = topology.SeatStandby
			masters = append(masters, n)
		}
	}
	for _, n := range masters[:topology.Voters(len(masters))] {
		n.Seat = topology.SeatVoter
	}
}

// web returns a Compose file whose service web has the given lines.
func web(lines ...string) string {
	return "volumes: {data: {}}\nservices:\n  web:\n    image: localhost/web:1\n    " + strings.Join(lines, "\n    ")
}

func reserves(megabytes int) string {
	return fmt.Sprintf("deploy: {resources: {reservations: {memory: %dM}}}", megabytes)
}

func load(t testing.TB, name, file string) workload.App {
	t.Helper()
	options := compose.Options{Files: []string{"-"}, Stdin: strings.NewReader(file), Dir: t.TempDir(), ProjectName: name}
	result, err := compose.Load(t.Context(), options)
	if err != nil {
		t.Fatalf("load %s: %v", file, err)
	}
	return result.App
}

// deploy runs an app on the given nodes. The first is the writer of its protected data, and the next nodes of the cluster
// get the copies.
func (c *cluster) deploy(name, file string, nodes ...string) {
	c.t.Helper()
	app := load(c.t, name, file)
	at := slices.IndexFunc(c.Targets, func(t placement.Target) bool { return t.Record.Name == name })
	if at < 0 {
		at = len(c.Targets)
		c.Targets = append(c.Targets, placement.Target{Record: workload.AppRecord{Name: name}})
	}
	target := &c.Targets[at]
	target.Record.Revision++
	app.Revision = target.Record.Revision
	if target.Good != nil {
		target.Good = new(*target.Good)
	}
	target.Wanted = app
	c.Cluster = c.WithDisks(app, c.disksFor(app, nodes[0]))

	before := slices.Clone(c.Boards)
	for i, b := range c.Boards {
		if !slices.Contains(nodes, b.Node.Name) {
			c.Boards[i].Node.Status = topology.StatusNotReady
		}
	}
	c.Situation = c.Settled()
	for i, b := range c.Boards {
		c.Boards[i].Node.Status = before[i].Node.Status
		for instance, status := range b.Statuses {
			status.Container, status.NoVolumes = "container", true
			b.Statuses[instance] = status
		}
	}
}

func (c *cluster) disksFor(app workload.App, writer string) (disks []loss.Disk) {
	at := slices.IndexFunc(c.Boards, func(b placement.Board) bool { return b.Node.Name == writer })
	for _, d := range app.Data() {
		if !d.Protection.Mirrored() {
			continue
		}
		disk := loss.Disk{App: app.Name, Volumes: map[string]string{d.Key: d.Name}, Writer: id(writer), Mirrored: true}
		for i := range *d.Protection.Copies {
			disk.Copies = append(disk.Copies, c.Boards[(at+1+i)%len(c.Boards)].Node.ID)
		}
		disk.Successors = disk.Copies
		disk.MaxLoss = d.Protection.MaxLoss
		disks = append(disks, disk)
	}
	return disks
}

func (c *cluster) lose(node string) loss.Loss { return c.Nodes(id(node)).Nodes[0] }

// brief lists the fates in a loss, each with its nodes and its cause.
func brief(l loss.Loss) string {
	var parts []string
	add := func(name string, fate loss.Fate, cause loss.Cause, nodes ...string) {
		words := fmt.Sprintln(name, fate, strings.Join(nodes, ","), cause)
		parts = append(parts, strings.Join(strings.Fields(words), " "))
	}
	for _, s := range l.Services {
		add(s.Ref(), s.Fate, s.Cause, s.Nodes...)
	}
	for _, d := range l.Data {
		add(d.Ref(), d.Fate, d.Cause, d.Node)
	}
	for _, e := range l.Endpoints {
		add(e.Name, e.Fate, e.Cause, e.Nodes...)
	}
	return strings.Join(parts, "; ")
}

func (c *cluster) want(node, want string) {
	c.t.Helper()
	if l := c.lose(node); brief(l) != want {
		c.t.Errorf("the loss of %s:\n got %s\nwant %s\n%+v", node, brief(l), want, l)
	}
}

package main

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

// waitLimit bounds every wait for something that ought to happen within
// seconds; what takes longer counts as missed.
const waitLimit = time.Minute

// session is one run of the program.
type session struct {
	opts   options
	report *report
	talk   io.Writer
}

// shape is what a cluster is made of.
type shape struct {
	// nodes of which this many are masters.
	nodes, masters int
	// link is the profile of all links where it is not the usual one.
	link string
	// images: there are the lab's images on each board and no containers.
	images bool
	// systemd runs the boards, as it runs those that people have.
	systemd bool
	// base is the system of such boards, if not the default.
	base string
	// late is how many of the boards, the last ones, do not join at the start.
	late int
	// dataMB is the size of the data disks, if not the default.
	dataMB int
	// cards puts the data and the volumes of each sub on a model of an SD card.
	cards bool
	// simulated is the number of simulated subs that the group adds.
	simulated int
}

func (s shape) String() string {
	text := fmt.Sprintf("%d nodes", s.nodes)
	if s.masters > 1 {
		text += fmt.Sprintf(", %d of them masters", s.masters)
	}
	if s.systemd {
		text += " with systemd"
	}
	if s.images {
		text += ", without containers"
	}
	if s.cards {
		text += ", on cards"
	}
	if s.simulated > 0 {
		text += fmt.Sprintf(", and %d simulated", s.simulated)
	}
	if s.link != "" {
		text += ", link " + s.link
	}
	return text
}

// delayed reports whether the boards are as far apart as the profile expects.
func (s shape) delayed() bool { return s.link == "wan" }

// group is one kind of measurement.
type group struct {
	name string
	in   where
	do   func(context.Context, *session, *cluster) error
}

// where a group is measured.
type where int

const (
	first   where = iota // in the cluster of the first size
	every                // in those of every size
	three                // in one of five nodes with three masters
	two                  // in one of two masters, of which one is the standby
	loaded               // in one of five nodes without containers
	users                // in one of two nodes with systemd, without containers
	apart                // in one without containers, whose subs become clusters of their own
	spread               // in one of six nodes without containers, of which three join at other sites
	linked               // in one of three nodes for each other profile of links
	stored               // in one of three nodes with systemd and room for protected volumes
	carded               // in the same with models of SD cards
	shelved              // in one of a single master with room for a photo library
	homely               // in one of three nodes with systemd, which simulated subs join later
	copying              // in one of three nodes with room for copies of that library, beside a laptop
	docked               // in one of three nodes beside a laptop, all with Docker
	solo                 // in one of a single master, for each number of simulated subs
	mixed                // in one of two nodes, beside two unused boards and an emulated one
)

// groups in the order in which they run: the idle cluster before it has been
// shaken.
func groups() []group {
	return []group{
		{"idle", every, measureIdle},
		{"rest", every, measureREST},
		{"plan", every, measurePlan},
		{"container", first, measureContainers},
		{"join", first, measureJoin},
		{"detect", every, measureDetect},
		{"disturb", first, measureDisturbed},
		{"restart", first, measureRestart},
		{"size", first, measureSize},
		{"masters", three, measureIdle},
		{"leader", three, measureLeader},
		{"replace", three, measureReplace},
		{"recover", two, measureRecover},
		{"writes", loaded, measureWrites},
		{"apps", loaded, measureApps},
		{"network", loaded, measureNetwork},
		{"offline", loaded, measureOffline},
		{"board", users, measureBoard},
		{"clusters", apart, measureClusters},
		{"sites", spread, measureSites},
		{"links", linked, measureLinks},
		{"commits", stored, measureCommits},
		{"volumes", stored, measureVolumes},
		{"cards", carded, measureCommits},
		{"bulk", carded, measureBulk},
		{"bulk-2gb", carded, measureLargeBulk},
		{"backups", shelved, measureBackups},
		{"listings", homely, measureListings},
		{"transfers", copying, measureTransfers},
		{"projects", copying, measureProjects},
		{"push", docked, measureImagePush},
		{"scale", solo, measureScale},
		{"arm", mixed, measureARM},
	}
}

func groupNames() []string {
	var names []string
	for _, g := range groups() {
		names = append(names, g.name)
	}
	return names
}

func (s *session) say(format string, args ...any) {
	fmt.Fprintf(s.talk, "%s bench: "+format+"\n", append([]any{time.Now().Format(time.TimeOnly)}, args...)...)
}

// fail records that something could not be measured.
func (s *session) fail(name string, err error) {
	s.say("%s: %v", name, err)
	s.report.Failures = append(s.report.Failures, name+": "+err.Error())
}

// all measures every group in clusters of every size. A group that fails does not keep the others from running.
func (s *session) all(ctx context.Context) {
	for _, p := range s.places() {
		var todo []group
		for _, g := range groups() {
			if slices.Contains(s.opts.only, g.name) && slices.Contains(p.groups, g.in) {
				todo = append(todo, g)
			}
		}
		if len(todo) == 0 || ctx.Err() != nil {
			continue
		}
		if err := s.inCluster(ctx, p.shape, todo); err != nil {
			s.fail(fmt.Sprintf("cluster of %s", p.shape), err)
		}
	}
}

// place is a cluster and what is measured in it.
type place struct {
	shape  shape
	groups []where
}

func (s *session) places() (out []place) {
	for i, n := range s.opts.nodes {
		p := place{shape{nodes: n, masters: 1}, []where{every}}
		if i == 0 {
			p.groups = append(p.groups, first)
		}
		out = append(out, p)
	}
	out = append(out, place{shape{nodes: 5, masters: 3}, []where{three}})
	out = append(out, place{shape{nodes: 2, masters: 2}, []where{two}})
	out = append(out, place{shape{nodes: replicas, masters: 1, images: true}, []where{loaded}})
	out = append(out, place{shape{nodes: 2, masters: 1, images: true, systemd: true}, []where{users}})
	out = append(out, place{shape{nodes: s.opts.children + 1, masters: 1, images: true}, []where{apart}})
	out = append(out, place{shape{nodes: 6, masters: 1, images: true, late: 3}, []where{spread}})
	out = append(out, place{shape{nodes: 3, masters: 1, images: true, systemd: true, dataMB: 6144}, []where{stored}})
	out = append(out, place{shape{nodes: 3, masters: 1, images: true, systemd: true, cards: true}, []where{carded}})
	out = append(out, place{shape{nodes: 1, masters: 1, images: true, dataMB: libraryDiskMB(s.opts)}, []where{shelved}})
	household := shape{nodes: 3, masters: 1, images: true, systemd: true, dataMB: 6144, simulated: householdSubs}
	out = append(out, place{household, []where{homely}})
	out = append(out, place{shape{nodes: 4, masters: 1, images: true, late: 1, dataMB: transfersDiskMB(s.opts)}, []where{copying}})
	withDocker := shape{nodes: 4, masters: 1, images: true, late: 1, systemd: true, base: "docker", dataMB: 6144}
	out = append(out, place{withDocker, []where{docked}})
	for _, l := range links() {
		out = append(out, place{shape{nodes: 3, masters: 1, link: l.profile}, []where{linked}})
	}
	for _, n := range s.opts.simulated {
		out = append(out, place{shape{nodes: 1, masters: 1, images: true, simulated: n}, []where{solo}})
	}
	out = append(out, place{shape{nodes: 4, masters: 1, images: true, late: 2}, []where{mixed}})
	return out
}

func (s *session) inCluster(ctx context.Context, is shape, todo []group) (err error) {
	s.say("a cluster of %s", is)
	binary, err := s.binaryFor(ctx, is)
	if err != nil {
		return err
	}
	c := &cluster{s: s, is: is, size: is.nodes, lab: s.opts.lab.NewCluster(labOwner, binary)}
	defer func() {
		if downErr := c.down(ctx); err == nil {
			err = downErr
		}
	}()
	if err := c.start(ctx); err != nil {
		return err
	}
	for _, g := range todo {
		if ctx.Err() != nil {
			return nil
		}
		name := fmt.Sprintf("%s with %s", g.name, is)
		s.say("%s (load %.1f)", name, lab.LoadAverage()[0])
		if err := g.do(ctx, s, c); err != nil && ctx.Err() == nil {
			s.fail(name, err)
			if err := c.healthy(ctx); err != nil && ctx.Err() == nil {
				return fmt.Errorf("the cluster does not recover after %s: %w", name, err)
			}
		}
	}
	return nil
}

// pause lets the cluster settle between two events, for a time that differs,
// so that the events fall on all phases of its clocks.
func pause(ctx context.Context) error {
	return lab.Sleep(ctx, 300*time.Millisecond+time.Duration(rand.Int64N(int64(400*time.Millisecond))))
}

// poll asks until ok says yes, every few milliseconds: for what has no event
// outside the cluster.
func poll(ctx context.Context, what string, every time.Duration, ok func() (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, waitLimit)
	defer cancel()
	tick := time.NewTicker(every)
	defer tick.Stop()
	for {
		yes, err := ok()
		if yes {
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			if err != nil {
				return fmt.Errorf("wait until %s: %w: last: %w", what, ctx.Err(), err)
			}
			return fmt.Errorf("wait until %s: %w", what, ctx.Err())
		}
	}
}

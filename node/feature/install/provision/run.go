package provision

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"sync"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/topology"
)

// Options of a run.
type Options struct {
	Boards []Board
	// Release is what boards get. The caller has verified its signature.
	Release *release.Set
	DryRun  bool
	// SSH are options for the program ssh.
	SSH []string
	// SudoPassword is tried on each board whose sudo asks for one.
	SudoPassword string
	// AskPassword asks a person for the password of sudo on a board; nil if there is nobody.
	AskPassword func(ctx context.Context, address string) (string, error)
	// Progress gets a line for each step of a board, one at a time.
	Progress func(address, text string)

	// Join is the cluster that the boards are added to, and JoinID its id. Without it they make a cluster, or continue theirs.
	Join   Cluster
	JoinID string
	// Name of the cluster; it may be empty for a new one.
	Name string

	// The rest counts without Join only.

	// Network is the range of a new cluster, or empty.
	Network string
	// Masters is how many the cluster is to have; 0 is those that Boards name, or else one.
	Masters int
	// KnowsClusters: this machine has logged in to a cluster before, so a master that does not answer may well have one.
	KnowsClusters bool
	// Login logs this machine in.
	Login func(ctx context.Context, cluster string, m *Master) error
	// KeyDir is where the recovery key is kept.
	KeyDir string
}

// target is a board during a run. One goroutine at a time works on it.
type target struct {
	*candidate
	shell    *shell
	prepared chan struct{}
	nodeID   string
	// node is set when it is Ready.
	node            *topology.Node
	role            topology.Role
	steps, warnings []string
	// waits: nothing is wrong with the board, but it has no master.
	waits bool
}

type run struct {
	opts     Options
	terminal *terminal
	// boards are in masterOrder.
	boards []*target
	// tarballs are the paths of those that were checked.
	tarballs map[string]string
	origin   string
	// identity of the cluster; its ClusterID is empty until there is one.
	identity membership
	// cluster is nil while no master can be asked; master is the same, if it is asked by ssh.
	cluster Cluster
	master  *Master
	// masters is how many the cluster has.
	masters int
	// version is what a master of an existing cluster runs.
	version string
	// noFounding is why no new cluster may be made.
	noFounding error
}

// Run makes nodes of the boards. An error means that no board was touched; what became of each is in the report.
func Run(ctx context.Context, o Options) (Report, error) {
	if err := o.validate(); err != nil {
		return Report{}, err
	}
	r, listed, closeAll, err := newRun(o)
	if err != nil {
		return Report{}, err
	}
	defer closeAll()
	r.inspect(ctx, listed)
	r.plan(ctx)
	if o.DryRun {
		r.rehearse()
		return r.report(listed), nil
	}
	r.carryOut(ctx)
	report := r.report(listed)
	if r.master != nil && ctx.Err() == nil {
		r.handOver(ctx, &report)
	}
	return report, nil
}

// newRun logs in nowhere yet. listed are its boards in the user's order.
func newRun(o Options) (r *run, listed []*target, closeAll func(), err error) {
	dir, err := socketDir()
	if err != nil {
		return nil, nil, nil, fmt.Errorf("make a directory for ssh's sockets: %w", err)
	}
	r = &run{opts: o, terminal: &terminal{print: o.Progress}, tarballs: map[string]string{}, cluster: o.Join}
	for i, b := range o.Boards {
		conn := &connection{address: b.Address, options: o.SSH, socket: filepath.Join(dir, strconv.Itoa(i))}
		listed = append(listed, &target{candidate: &candidate{Board: b}, shell: &shell{connection: conn}, prepared: make(chan struct{})})
	}
	r.boards = slices.SortedStableFunc(slices.Values(listed), func(a, b *target) int { return masterOrder(a.Board, b.Board) })
	return r, listed, func() {
		for _, b := range r.boards {
			b.shell.close()
		}
		_ = os.RemoveAll(dir) // it is empty, and temporary
	}, nil
}

func (o *Options) validate() error {
	if err := validateBoards(o.Boards); err != nil {
		return err
	}
	roles := map[topology.Role]int{}
	for _, b := range o.Boards {
		roles[b.Role]++
	}
	named, open := roles[topology.RoleMaster], roles[""]
	switch {
	case o.Join != nil:
	case named+open == 0:
		return api.Invalidf("every board is to be a sub, and a cluster needs a master").WithHint("`piccolo node add` adds boards to a cluster that is there")
	case o.Masters == 0:
		o.Masters = max(named, 1)
	case o.Masters < named:
		return api.Invalidf("--masters is %d, but %d boards have the role master", o.Masters, named)
	case o.Masters > named+open:
		return api.Invalidf("--masters is %d, but only %d of the boards can be masters", o.Masters, named+open)
	}
	if _, err := exec.LookPath("ssh"); err != nil {
		return api.Unavailablef("this machine has no ssh").WithHint("install OpenSSH's client: apt-get install openssh-client")
	}
	return nil
}

// inspect logs in to one board after the other, since each login may ask a question.
func (r *run) inspect(ctx context.Context, boards []*target) {
	p := &passwords{ask: r.opts.AskPassword}
	if r.opts.SudoPassword != "" {
		p.known = []string{r.opts.SudoPassword}
	}
	var all sync.WaitGroup
	defer all.Wait()
	for _, b := range boards {
		if b.err = ctx.Err(); b.err != nil {
			continue
		}
		r.terminal.progress(b.Address, "log in")
		if b.err = b.shell.open(ctx); b.err == nil {
			b.err = b.shell.becomeRoot(ctx, p)
		}
		if b.err == nil {
			all.Go(func() { b.facts, b.err = b.shell.inspect(ctx) })
		}
	}
}

// plan refuses what can be refused before anything changes.
func (r *run) plan(ctx context.Context) {
	var all []*candidate
	for _, b := range r.boards {
		all = append(all, b.candidate)
		if b.err == nil {
			b.work, b.err = assess(b.Address, b.facts, r.opts.Release.Manifest)
		}
		if arch := b.work.arch; b.err == nil && arch != "" && r.tarballs[arch] == "" {
			if path, err := r.opts.Release.Check(arch); err != nil {
				b.err = api.Invalidf("%w", err)
			} else {
				r.tarballs[arch] = path
			}
		}
	}
	if r.opts.Join != nil {
		r.identity = membership{Cluster: r.opts.Name, ClusterID: r.opts.JoinID}
	} else {
		r.origin = all[0].Address
		if m := existingCluster(all, r.opts.Name); m != nil {
			r.identity = *m
		}
	}
	refuseStrangers(all, r.identity.ClusterID)
	if r.opts.Join == nil {
		r.findMaster(all)
	}
	var nodes []topology.Node
	if r.cluster != nil {
		nodes, _ = r.cluster.Nodes(ctx) // its daemon may have to be started first; a join refuses a name that is taken, too
	}
	assignNames(all, nodes)
	if r.cluster == nil && r.identity.ClusterID != "" {
		for _, c := range all { // whether the release suits that cluster is not known
			c.refuse(r.noFounding)
		}
	}
	if i := slices.IndexFunc(nodes, func(n topology.Node) bool { return n.Role == topology.RoleMaster }); i >= 0 {
		r.version = nodes[i].Version
		m := r.opts.Release.Manifest
		for _, c := range all {
			if err := m.CheckMasters(r.version, nodes[i].Format); err != nil && c.member() == nil {
				c.refuse(api.Conflictf("%w", err))
			} else if c.err == nil && c.member() == nil && m.Version != r.version {
				r.terminal.progress(c.Address, fmt.Sprintf("gets piccolo %s, and the masters run %s", m.Version, r.version))
			}
		}
	}
	r.masters = max(r.masters, countMasters(nodes))
	for _, b := range r.boards {
		if b.err != nil {
			r.terminal.progress(b.Address, "left as it is: "+api.Classify(b.err).Message)
		} else if m := b.member(); m != nil {
			b.nodeID = m.ID
		}
	}
}

// findMaster chooses the board through which an existing cluster is asked, or says why no new one may be made.
func (r *run) findMaster(all []*candidate) {
	for _, b := range r.boards {
		m := b.member()
		if m == nil || m.ClusterID != r.identity.ClusterID || m.Role != topology.RoleMaster {
			continue
		}
		r.masters++
		if b.err == nil && r.master == nil {
			r.useMaster(b, m)
		}
	}
	silent := slices.IndexFunc(all[:r.opts.Masters], func(c *candidate) bool { return c.facts == nil })
	switch {
	case r.identity.ClusterID != "":
		r.noFounding = api.Unavailablef("no master of cluster %s could be used", r.identity.Cluster).WithHint("the same command goes on when one can")
	case silent >= 0 && r.opts.KnowsClusters:
		r.noFounding = api.Unavailablef("%s may be the master of a cluster already, so no new one is made", all[silent].Address).
			WithHint("the same command goes on when that board can be used; or leave it out")
	}
}

func (r *run) useMaster(b *target, m *membership) {
	r.identity = *m
	r.master = &Master{Fingerprint: m.Fingerprint, Node: m.ID, Host: b.shell.host, shell: b.shell}
	r.cluster = r.master
}

func countMasters(nodes []topology.Node) (n int) {
	for _, node := range nodes {
		if node.Role == topology.RoleMaster {
			n++
		}
	}
	return n
}

func (r *run) step(b *target, text string) {
	b.steps = append(b.steps, text)
	r.terminal.progress(b.Address, text)
}

// fail keeps a board's error, and reports whether it has one.
func (r *run) fail(b *target, err error) bool {
	if err != nil {
		b.err = err
		r.terminal.progress(b.Address, "failed: "+api.Classify(err).Message)
	}
	return b.err != nil
}

// carryOut prepares all boards side by side. Masters enrol one after the other, as the store takes them; a sub joins as
// soon as it is prepared.
func (r *run) carryOut(ctx context.Context) {
	var all sync.WaitGroup
	defer all.Wait()
	for _, b := range r.boards {
		all.Go(func() {
			defer close(b.prepared)
			if b.err == nil {
				r.fail(b, r.prepare(ctx, b))
			}
		})
	}
	for _, b := range r.boards {
		if b.member() != nil {
			<-b.prepared // no token can be made before the masters run
		}
	}
	// In masterOrder no new master follows a new sub, so that r.cluster stays as it is once a sub has been started.
	for _, b := range r.boards {
		if b.member() != nil {
			continue
		}
		if b.role = roleFor(b.Board, r.masters, r.opts.Masters); b.role == topology.RoleSub {
			all.Go(func() { r.finish(ctx, b) })
			continue
		}
		if <-b.prepared; b.err == nil && r.cluster == nil && r.noFounding == nil {
			r.fail(b, r.found(ctx, b))
		}
		// The place of a board that the user has chosen stays free for it.
		if r.finish(ctx, b); b.nodeID != "" || b.Role == topology.RoleMaster {
			r.masters++
		}
	}
	for _, b := range r.boards {
		if b.member() != nil {
			all.Go(func() { r.finish(ctx, b) })
		}
	}
}

// finish makes a Ready node of a board when it is prepared.
func (r *run) finish(ctx context.Context, b *target) {
	<-b.prepared
	switch {
	case b.err != nil:
	case r.cluster == nil:
		r.wait(b)
	case b.nodeID == "" && r.fail(b, r.join(ctx, b, b.role)):
	default:
		r.fail(b, r.awaitReady(ctx, b))
	}
}

func (r *run) wait(b *target) {
	b.waits = true
	b.err = cmp.Or[error](r.noFounding, api.Unavailablef("the cluster has no master yet").WithHint("the same command goes on when a master can be made"))
}

const foundStep = "make the cluster"

// found makes the cluster. If that fails, the next board may try only when this one is known to have none.
func (r *run) found(ctx context.Context, b *target) error {
	r.step(b, foundStep)
	args := []string{"init"}
	if r.opts.Name != "" {
		args = append(args, "--cluster="+r.opts.Name)
	}
	if r.opts.Network != "" {
		args = append(args, "--network="+r.opts.Network)
	}
	err := r.enrol(ctx, b, "", args...)
	f, unknown := b.shell.inspect(ctx)
	if err == nil && unknown == nil && f.member != nil {
		r.useMaster(b, f.member)
	} else if unknown != nil || f.member != nil {
		r.noFounding = api.Unavailablef("%s has begun to make the cluster, and failed", b.Address).WithHint("the same command goes on when that board is well")
	}
	return cmp.Or(err, unknown)
}

// rehearse lists the steps that carryOut would take.
func (r *run) rehearse() {
	founded := r.cluster != nil
	for _, b := range r.boards {
		if b.err != nil && b.member() == nil && b.Role == topology.RoleMaster {
			r.masters++
		}
		if b.err != nil || b.member() != nil {
			continue
		}
		b.steps = r.plannedSteps(b)
		b.role = roleFor(b.Board, r.masters, r.opts.Masters)
		switch {
		case founded:
			b.steps = append(b.steps, joinStep(b.role))
		case b.role == topology.RoleMaster && r.noFounding == nil:
			b.steps, founded = append(b.steps, foundStep), true
		default:
			r.wait(b)
			continue
		}
		if b.role == topology.RoleMaster {
			r.masters++
		}
	}
}

// handOver gives this machine what belongs to the cluster's owner.
func (r *run) handOver(ctx context.Context, report *Report) {
	for _, b := range r.boards {
		if b.nodeID == "" || b.err != nil && b.shell != r.master.shell {
			continue
		}
		if b.facts.identity != "" && b.facts.identity == ownIdentity() { // the key would stay on its card, and its warning end
			report.Warnings = append(report.Warnings, b.Address+" is this machine: if "+b.facts.dataDir+"/recovery.key is there, move it off the board")
			continue
		}
		path, err := r.moveRecoveryKey(ctx, b)
		report.RecoveryKey = cmp.Or(path, report.RecoveryKey)
		report.addFailure(during("fetch the recovery key from "+b.Address, err))
	}
	report.addFailure(during("log this machine in", r.opts.Login(ctx, r.identity.Cluster, r.master)))
}

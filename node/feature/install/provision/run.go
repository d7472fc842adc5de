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
	"piccolo.io/piccolo/topology/lean"
)

// Options configures a run.
type Options struct {
	Boards []Board
	// Release is the release to install. The caller must have verified its signature.
	Release *release.Set
	DryRun  bool
	// SSH holds extra arguments for ssh.
	SSH []string
	// SudoPassword is tried on each board where sudo requires a password.
	SudoPassword string
	// AskPassword prompts the user for a board's sudo password. It is nil in a non-interactive run.
	AskPassword func(ctx context.Context, address string) (string, error)
	// Progress is called with one line for each step of a board. Calls are serialized.
	Progress func(address, text string)

	// Join is the cluster to add the boards to, and JoinID is its ID. If Join is nil, the boards create a cluster or
	// continue their existing one.
	Join   Cluster
	JoinID string
	// Name is the cluster name. It may be empty for a new cluster.
	Name string
	// Replaces is set if the only board takes the place of a node of Join.
	Replaces *Predecessor

	// The remaining fields apply only if Join is nil.

	// Network is the optional address range of a new cluster.
	Network string
	// Masters is the wanted number of masters. If 0, it is the number of Boards with the master role, and at least one.
	Masters int
	// KnowsClusters is set if this machine has logged in to a cluster before. An unreachable master may then already
	// have a cluster.
	KnowsClusters bool
	// Login logs this machine in to the cluster.
	Login func(ctx context.Context, cluster string, m *Master) error
	// KeyDir is the directory in which the recovery key is saved.
	KeyDir string
}

// target is the state of a board during a run. Only one goroutine uses it at a time.
type target struct {
	*candidate
	shell    *shell
	prepared chan struct{}
	nodeID   string
	// node is set once the node is Ready.
	node            *topology.Node
	role            topology.Role
	steps, warnings []string
	// replaces is the node whose place the board takes, if any.
	replaces *Predecessor
	// waits is set if the board is prepared but has no master to join.
	waits bool
}

type run struct {
	opts     Options
	terminal *terminal
	// boards is sorted by masterOrder.
	boards []*target
	// tarballs maps architectures to the paths of verified tarballs.
	tarballs map[string]string
	origin   string
	// identity identifies the cluster. Its ClusterID is empty until the cluster exists.
	identity membership
	// cluster is nil while no master is available. master is the same value if the cluster is accessed over ssh.
	cluster Cluster
	master  *Master
	// masters is the current number of masters.
	masters int
	// version is the version that a master of the existing cluster runs.
	version string
	// noFounding is the reason why a new cluster must not be created.
	noFounding error
}

// Run turns the boards into nodes and reports the result for each. If it returns an error, no board was changed.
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

// newRun prepares a run without connecting to any board. listed holds the boards in the user's order.
func newRun(o Options) (r *run, listed []*target, closeAll func(), err error) {
	dir, err := socketDir()
	if err != nil {
		return nil, nil, nil, fmt.Errorf("create a directory for ssh control sockets: %w", err)
	}
	r = &run{opts: o, terminal: &terminal{print: o.Progress}, tarballs: map[string]string{}, cluster: o.Join}
	for i, b := range o.Boards {
		conn := &connection{address: b.Address, options: o.SSH, socket: filepath.Join(dir, strconv.Itoa(i))}
		listed = append(listed, &target{
			candidate: &candidate{Board: b},
			shell:     &shell{connection: conn},
			prepared:  make(chan struct{}),
			replaces:  o.Replaces,
		})
	}
	byMasterOrder := func(a, b *target) int { return masterOrder(a.Board, b.Board) }
	r.boards = lean.SortedStableFunc(slices.Values(listed), byMasterOrder)
	return r, listed, func() {
		for _, b := range r.boards {
			b.shell.close()
		}
		_ = os.RemoveAll(dir) // an empty temporary directory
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
	named := roles[topology.RoleMaster]
	open := roles[""]
	switch {
	case o.Join != nil:
	case named+open == 0:
		return api.Invalidf("all boards have the role sub, but a cluster needs a master").
			WithHint("run `piccolo node add` to add boards to an existing cluster")
	case o.Masters == 0:
		o.Masters = max(named, 1)
	case o.Masters < named:
		return api.Invalidf("--masters is %d, but %d boards have the role master", o.Masters, named)
	case o.Masters > named+open:
		return api.Invalidf("--masters is %d, but only %d of the boards can be masters", o.Masters, named+open)
	}
	if _, err := exec.LookPath("ssh"); err != nil {
		return api.Unavailablef("ssh is not installed on this machine").
			WithHint("install the OpenSSH client: apt-get install openssh-client")
	}
	return nil
}

// inspect logs in to the boards one at a time, because each login may prompt the user.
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

func (r *run) candidates() (all []*candidate) {
	for _, b := range r.boards {
		all = append(all, b.candidate)
	}
	return all
}

// assessAll decides what must be installed on each board, and checks the tarballs for that.
func (r *run) assessAll() {
	for _, b := range r.boards {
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
}

// plan validates the boards and decides their work before anything is changed.
func (r *run) plan(ctx context.Context) {
	r.assessAll()
	all := r.candidates()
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
		nodes, _ = r.cluster.Nodes(ctx) // the daemon may not be running yet; join also rejects a duplicate name
	}
	if old := r.opts.Replaces; old != nil {
		nodes = slices.DeleteFunc(nodes, func(n topology.Node) bool { return n.ID == old.Node.ID })
		all[0].refuse(old.checkSuccessor(all[0].facts, nodes))
	}
	assignNames(all, nodes)
	if r.cluster == nil && r.identity.ClusterID != "" {
		for _, c := range all { // cannot check that the release is compatible with that cluster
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
				message := fmt.Sprintf("gets piccolo %s, but the masters run %s", m.Version, r.version)
				r.terminal.progress(c.Address, message)
			}
		}
	}
	r.masters = max(r.masters, countMasters(nodes))
	for _, b := range r.boards {
		if b.err != nil {
			r.terminal.progress(b.Address, "skipped: "+api.Classify(b.err).Message)
		} else if m := b.member(); m != nil {
			b.nodeID = m.ID
		}
	}
}

// findMaster selects the board through which an existing cluster is accessed, and records any reason not to create a
// new cluster.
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
		r.noFounding = api.Unavailablef("no master of cluster %s is available", r.identity.Cluster).
			WithHint("rerun the command when a master is available")
	case silent >= 0 && r.opts.KnowsClusters:
		r.noFounding = api.Unavailablef("%s may already be the master of a cluster, so no new cluster is created",
			all[silent].Address).
			WithHint("rerun the command when that board is available, or omit the board")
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

// fail records err for a board, and reports whether the board has failed.
func (r *run) fail(b *target, err error) bool {
	if err != nil {
		b.err = err
		r.terminal.progress(b.Address, "failed: "+api.Classify(err).Message)
	}
	return b.err != nil
}

// carryOut prepares all boards in parallel. Masters enroll one at a time, as the store requires. A sub joins as soon as
// it is prepared.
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
			<-b.prepared // creating a token requires running masters
		}
	}
	// In masterOrder no new master follows a new sub, so r.cluster does not change once a sub's goroutine has started.
	for _, b := range r.boards {
		if b.member() != nil {
			continue
		}
		if b.role = roleFor(b.Board, r.masters, r.opts.Masters); b.role == topology.RoleSub {
			all.Go(func() { r.finish(ctx, b) })
			continue
		}
		<-b.prepared
		if b.err == nil && r.cluster == nil && r.noFounding == nil {
			r.fail(b, r.found(ctx, b))
		}
		// A board that the user chose as a master counts even if it failed, so that no other board replaces it.
		r.finish(ctx, b)
		if b.nodeID != "" || b.Role == topology.RoleMaster {
			r.masters++
		}
	}
	for _, b := range r.boards {
		if b.member() != nil {
			all.Go(func() { r.finish(ctx, b) })
		}
	}
}

// finish waits until a board is prepared, joins it if necessary, and waits until its node is Ready.
func (r *run) finish(ctx context.Context, b *target) {
	<-b.prepared
	switch {
	case b.err != nil:
	case r.cluster == nil:
		r.wait(b)
	case b.nodeID == "" && r.fail(b, r.removePredecessor(ctx, b)):
	case b.nodeID == "" && r.fail(b, r.join(ctx, b, b.role)):
	default:
		r.fail(b, r.awaitReady(ctx, b))
	}
}

func (r *run) wait(b *target) {
	b.waits = true
	noMaster := api.Unavailablef("the cluster has no master yet").
		WithHint("rerun the command when a board can become the master")
	b.err = cmp.Or[error](r.noFounding, noMaster)
}

const foundStep = "create the cluster"

// found creates the cluster on b. After a failure, the next board may try only if b is known to have no cluster.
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
		r.noFounding = api.Unavailablef("%s failed while creating the cluster", b.Address).
			WithHint("fix that board and rerun the command")
	}
	return cmp.Or(err, unknown)
}

// rehearse records the steps that carryOut would perform.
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
		if old := r.opts.Replaces; old != nil {
			b.steps = append(b.steps, old.removeStep())
		}
		b.role = roleFor(b.Board, r.masters, r.opts.Masters)
		switch {
		case founded:
			b.steps = append(b.steps, joinStep(b.role))
		case b.role == topology.RoleMaster && r.noFounding == nil:
			b.steps = append(b.steps, foundStep)
			founded = true
		default:
			r.wait(b)
			continue
		}
		if b.role == topology.RoleMaster {
			r.masters++
		}
	}
}

// handOver moves the recovery key to this machine and logs this machine in.
func (r *run) handOver(ctx context.Context, report *Report) {
	for _, b := range r.boards {
		if b.nodeID == "" || b.err != nil && b.shell != r.master.shell {
			continue
		}
		if b.facts.identity != "" && b.facts.identity == ownIdentity() {
			// moving the key would silence its warning but leave it on the same SD card
			report.Warnings = append(report.Warnings,
				b.Address+" is this machine: if "+b.facts.dataDir+"/recovery.key exists, move it off the board")
			continue
		}
		path, err := r.moveRecoveryKey(ctx, b)
		report.RecoveryKey = cmp.Or(path, report.RecoveryKey)
		report.AddFailure(during("fetch the recovery key from "+b.Address, err))
	}
	report.AddFailure(during("log this machine in", r.opts.Login(ctx, r.identity.Cluster, r.master)))
}

package provision

import (
	"cmp"
	"context"
	"io"
	"strings"
	"sync"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/topology"
)

// Batch is a run whose steps the caller takes one by one, to restore a cluster instead of creating one. Unlike Run, it
// goes on only while every board can. Boards are identified by their index in Options.Boards.
type Batch struct {
	// Close logs out of the boards.
	Close func()

	r      *run
	boards []*target
}

// Connect logs in to the boards and inspects them, and changes nothing. It fails unless each board is blank, or belongs
// to the cluster with the given CA fingerprint and one of that cluster's masters is listed too.
func Connect(ctx context.Context, o Options, fingerprint string) (*Batch, error) {
	if err := o.validate(); err != nil {
		return nil, err
	}
	r, listed, closeAll, err := newRun(o)
	if err != nil {
		return nil, err
	}
	r.opts.Masters = 0 // each board gets the role of the node that it replaces
	r.origin = listed[0].Address
	r.inspect(ctx, listed)
	r.assessAll()
	for _, b := range r.boards {
		m := b.member()
		if r.master == nil && m != nil && m.Fingerprint == fingerprint && m.Role == topology.RoleMaster {
			r.useMaster(b, m)
		}
	}
	refuseStrangers(r.candidates(), r.identity.ClusterID)

	for _, b := range listed {
		switch m := b.member(); {
		case m == nil:
		case m.Fingerprint != fingerprint:
			b.err = api.Conflictf("the board belongs to another cluster: it is node %s of %s", m.Name, m.Cluster).
				WithHint("omit the board, or run `piccolo leave` on it")
		case r.master == nil:
			b.err = api.Conflictf("the board is still node %s of this cluster", m.Name).
				WithHint("list one of its masters too; if none is left, omit the board, which reconnects by itself")
		default:
			b.nodeID = m.ID
		}
	}
	batch := &Batch{Close: closeAll, r: r, boards: listed}
	if err := batch.failure("cannot use"); err != nil {
		closeAll()
		return nil, err
	}
	return batch, nil
}

// failure returns one error that names every board that has failed, or nil.
func (s *Batch) failure(what string) error {
	var first *api.Error
	var causes []string
	for _, b := range s.boards {
		if b.err != nil {
			first = cmp.Or(first, api.Classify(b.err))
			causes = append(causes, what+" "+b.Address+": "+api.Classify(b.err).Message)
		}
	}
	if first == nil {
		return nil
	}
	e := *first
	e.Message = strings.Join(causes, "; ")
	return &e
}

// Inspected is a board, and what Connect has found on it.
type Inspected struct {
	Board
	// Hostname is the board's own host name, and Host is the host that ssh connects to.
	Hostname, Host string
	// NodeID is set if the board is a node already.
	NodeID string
}

// Boards describes the boards.
func (s *Batch) Boards() (list []Inspected) {
	for _, b := range s.boards {
		list = append(list, Inspected{b.Board, topology.NameFrom(b.facts.hostname), b.shell.host, b.nodeID})
	}
	return list
}

// HasMaster reports whether one of the boards is a master of the cluster.
func (s *Batch) HasMaster() bool { return s.r.master != nil }

// Nodes asks that master for the cluster's nodes. It starts the master's daemon, which an interrupted restore may not
// have done.
func (s *Batch) Nodes(ctx context.Context) ([]topology.Node, error) {
	if !s.r.opts.DryRun {
		if _, err := s.r.master.shell.do(ctx, piccolo("join")); err != nil {
			return nil, during("start the master", err)
		}
	}
	nodes, err := s.r.master.Nodes(ctx)
	return nodes, during("query the master", err)
}

// Assign gives the blank boards their names, roles and labels, and checks the names.
func (s *Batch) Assign(boards []Board) error {
	for i, b := range s.boards {
		if b.member() == nil {
			b.Board = boards[i]
			b.role = b.Role
		}
	}
	assignNames(s.r.candidates(), nil)
	return s.failure("cannot use")
}

// Prepare installs Piccolo on the boards, and checks them.
func (s *Batch) Prepare(ctx context.Context) error {
	var all sync.WaitGroup
	for _, b := range s.boards {
		all.Go(func() {
			defer close(b.prepared)
			s.r.fail(b, s.r.prepare(ctx, b))
		})
	}
	all.Wait()
	return s.failure("cannot prepare")
}

// restoreScript reads the backup from its input and the key from a pipe, so that the key is never on the board's card.
const restoreScript = `key=$1 && shift && exec 3<&0 && ` +
	`printf %s "$key" | piccolo -o json backup restore - --key /dev/fd/4 "$@" 4<&0 <&3`

// Restore restores the cluster's backup on a board, which becomes its only master.
func (s *Batch) Restore(ctx context.Context, board int, backup io.Reader, key clusterbackup.Key) error {
	b := s.boards[board]
	s.r.step(b, "restore the cluster")
	err := s.r.enrolWith(ctx, b, script{text: restoreScript, args: []string{string(key.Encode())}, stdin: backup})
	if err != nil {
		return during("restore the cluster on "+b.Address, err)
	}
	f, err := b.shell.inspect(ctx)
	if err != nil {
		return err
	}
	if f.member == nil {
		return api.Unavailablef("%s is no master after the restore", b.Address).WithHint("rerun the command")
	}
	s.r.useMaster(b, f.member)
	return nil
}

// Login logs this machine in to the cluster.
func (s *Batch) Login(ctx context.Context) error {
	return during("log this machine in", s.r.opts.Login(ctx, s.r.identity.Cluster, s.r.master))
}

// Join joins the blank boards, and waits until all boards are Ready. replaces has the node whose name a board needs, if
// there is one. Report has the failures.
func (s *Batch) Join(ctx context.Context, replaces map[int]*Predecessor) {
	var blank []*target
	for i, b := range s.boards {
		if b.nodeID == "" {
			b.replaces = replaces[i]
			blank = append(blank, b)
		} else {
			s.r.finish(ctx, b)
		}
	}
	for _, b := range blank { // one at a time, as the store requires of masters
		s.r.finish(ctx, b)
	}
}

// Report returns the result for each board.
func (s *Batch) Report() Report { return s.r.report(s.boards) }

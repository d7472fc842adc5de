package monitor

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// judgeAgain is the pause before the judge looks again at a node whose new
// state the store did not take.
const judgeAgain = time.Second

// stateJudge is the one who writes the states of nodes, beside administrators and
// the nodes' own goodbyes. It keeps each state equal to what topology.Judge
// makes of the facts, and is woken whenever one of them changes: the order in
// which they arrive does not matter.
type stateJudge struct {
	leader *leaderTerm
	// dirty are the nodes to look at.
	dirty *loop.Marks

	mu sync.Mutex
	// verdicts are what the monitor has found out.
	verdicts map[string]verdict
}

// verdict is what the monitor has confirmed of a node and no sign of life has
// disproved.
type verdict struct{ unreachable, missed, late bool }

func newStateJudge(o *leaderTerm) *stateJudge {
	return &stateJudge{leader: o, dirty: loop.NewMarks(), verdicts: map[string]verdict{}}
}

// setVerdict keeps a verdict and has the node judged by it.
func (j *stateJudge) setVerdict(id string, change func(*verdict)) {
	j.mu.Lock()
	v := j.verdicts[id]
	change(&v)
	j.verdicts[id] = v
	j.mu.Unlock()
	j.dirty.Add(id)
}

// alive takes a sign of life: what it disproves is forgotten. A node that is
// lost and back all the time stays lost until its pace allows another change.
func (j *stateJudge) alive(id string) {
	j.mu.Lock()
	v := j.verdicts[id]
	j.mu.Unlock()
	if (v.unreachable || v.missed) && j.leader.m.opts.Cluster.MayReturn(id) {
		j.setVerdict(id, func(v *verdict) { v.unreachable, v.missed = false, false })
		return
	}
	j.dirty.Add(id)
}

// reached takes an answer of the node's machine, which is no heartbeat: what it
// disproves is that the node cannot be reached.
func (j *stateJudge) reached(id string) {
	if j.leader.m.opts.Cluster.MayReturn(id) {
		j.setVerdict(id, func(v *verdict) { v.unreachable = false })
	}
}

func (j *stateJudge) forget(id string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	delete(j.verdicts, id)
	j.dirty.Remove(id)
}

// run works until ctx ends. A new leader stands by what the one before it has
// written, until a sign of life disproves it.
func (j *stateJudge) run(ctx context.Context) error {
	for _, r := range j.leader.m.opts.Nodes.All() {
		reasons := r.Value.Reasons
		j.setVerdict(r.Key, func(v *verdict) {
			v.unreachable = v.unreachable || reasons.Has(topology.ReasonUnreachable)
			v.missed = v.missed || reasons.Has(topology.ReasonHeartbeatMissed)
		})
	}
	for {
		ids, ok := j.dirty.Next(ctx)
		if !ok {
			return nil
		}
		failed := false
		for _, id := range ids {
			if err := j.judge(ctx, id); err != nil && ctx.Err() == nil {
				if errors.Is(err, store.ErrDeposed) {
					return err
				}
				j.leader.m.opts.Logger.Warn("state of a node not written, trying again", "node", j.leader.m.opts.Nodes.NameOf(id), "error", err)
				j.dirty.Add(id)
				failed = true
			}
		}
		if failed {
			wake.Sleep(ctx, judgeAgain)
		}
	}
}

// judge brings one node's state in line with the facts. It writes nothing when
// it is.
func (j *stateJudge) judge(ctx context.Context, id string) error {
	m := j.leader.m
	r, ok := m.opts.Nodes.Get(id)
	if !ok {
		return nil
	}
	facts := j.facts(r.Value)
	if _, changed, err := topology.Judge(r.Value, facts, m.opts.Now()); err != nil || !changed {
		return err
	}
	_, err := m.opts.Cluster.ChangeNode(ctx, id, func(n *topology.Node) error {
		next, _, err := topology.Judge(*n, facts, m.opts.Now())
		if err != nil {
			return err
		}
		*n = next
		return nil
	}, store.WithTerm(j.leader.term), store.Urgent())
	if errors.Is(err, store.ErrNotFound) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("judge node %s: %w", r.Value.Name, err)
	}
	return nil
}

func (j *stateJudge) facts(n topology.Node) topology.Facts {
	j.mu.Lock()
	v := j.verdicts[n.ID]
	j.mu.Unlock()
	f := j.leader.m.opts.Cluster.Facts(n)
	f.Unreachable, f.HeartbeatMissed, f.Late = v.unreachable, v.missed, v.late
	return f
}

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

// judgeAgain is the retry delay after a node's state could not be written.
const judgeAgain = time.Second

// stateJudge writes node states. The only other writers are administrators and nodes that announce their shutdown. It
// runs topology.Judge whenever a fact changes, so the order of changes does not matter.
type stateJudge struct {
	leader *leaderTerm
	// dirty holds the nodes to evaluate.
	dirty *loop.Marks

	mu       sync.Mutex
	verdicts map[string]verdict
	// ownHeartbeat is the time of the last heartbeat of the leader's own agent, or the start of the term.
	ownHeartbeat time.Time
}

// verdict holds the failures of a node that the monitor has confirmed and that no later contact has disproved.
type verdict struct{ unreachable, missed, late bool }

func newStateJudge(o *leaderTerm) *stateJudge {
	return &stateJudge{leader: o, dirty: loop.NewMarks(), verdicts: map[string]verdict{}, ownHeartbeat: time.Now()}
}

// ownSilence returns how long the leader's own agent has been silent in this term.
func (j *stateJudge) ownSilence() time.Duration {
	j.mu.Lock()
	defer j.mu.Unlock()
	return time.Since(j.ownHeartbeat)
}

// setVerdict updates a node's verdict and schedules its evaluation.
func (j *stateJudge) setVerdict(id string, change func(*verdict)) {
	j.mu.Lock()
	v := j.verdicts[id]
	change(&v)
	j.verdicts[id] = v
	j.mu.Unlock()
	j.dirty.Add(id)
}

// alive clears the failures that a heartbeat disproves. A flapping node stays lost until its rate limit allows another
// state change.
func (j *stateJudge) alive(id string) {
	j.mu.Lock()
	if id == j.leader.m.opts.Self {
		j.ownHeartbeat = time.Now()
	}
	v := j.verdicts[id]
	j.mu.Unlock()
	if (v.unreachable || v.missed) && j.leader.m.opts.Cluster.MayReturn(id) {
		j.setVerdict(id, func(v *verdict) {
			v.unreachable = false
			v.missed = false
		})
		return
	}
	j.dirty.Add(id)
}

// reached handles a probe reply. It clears the unreachable verdict but not a missed heartbeat.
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

// run evaluates nodes until ctx is done. A new leader keeps its predecessor's verdicts until they are disproved.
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
				j.leader.m.opts.Logger.Warn("cannot write node state, retrying",
					"node", j.leader.m.opts.Nodes.NameOf(id), "error", err)
				j.dirty.Add(id)
				failed = true
			}
		}
		if failed {
			wake.Sleep(ctx, judgeAgain)
		}
	}
}

// judge updates a node's state from the current facts. It writes only if the state changes.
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
	_, err := m.opts.Cluster.ChangeNode(ctx, id, func(n *topology.Node) (err error) {
		*n, _, err = topology.Judge(*n, facts, m.opts.Now())
		return err
	}, store.WithTerm(j.leader.term), store.Urgent())
	if errors.Is(err, store.ErrNotFound) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("update state of node %s: %w", r.Value.Name, err)
	}
	return nil
}

func (j *stateJudge) facts(n topology.Node) topology.Facts {
	j.mu.Lock()
	v := j.verdicts[n.ID]
	j.mu.Unlock()
	f := j.leader.m.opts.Cluster.Facts(n)
	f.Unreachable = v.unreachable
	f.HeartbeatMissed = v.missed
	f.Late = v.late
	return f
}

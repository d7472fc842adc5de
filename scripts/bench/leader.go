package main

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/topology"
)

// writeTry bounds one attempt to write while there may be no leader.
const writeTry = time.Second

// measureLeader loses the leader of three masters and writes through another
// one until that is accepted.
func measureLeader(ctx context.Context, s *session, c *cluster) error {
	for _, name := range []string{"kill -9", "SIGSTOP", "unplug"} {
		s.say("  %s", name)
		if err := s.loseLeaders(ctx, c, faultNamed(name)); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

func (s *session) loseLeaders(ctx context.Context, c *cluster, f fault) error {
	accepted := newFigure(c, "leader lost by "+f.name+" → write accepted", "s", atMost(1, "p99 ≤ 1 s"))
	defer accepted.add(s)
	alarms := 0
	for i := range s.opts.runs {
		if err := c.master().MastersVote(ctx, waitLimit, c.is.masters); err != nil {
			return err
		}
		leader, other, err := c.leader(ctx)
		if err != nil {
			return err
		}
		if err := pause(ctx); err != nil {
			return err
		}
		w, err := watch(ctx, other.api)
		if err != nil {
			return err
		}
		from, err := f.lose(ctx, c, leader)
		if err == nil {
			var at time.Time
			at, err = c.write(ctx, other, i)
			accepted.sample(at.Sub(from))
		}
		if err == nil {
			err = pause(ctx)
		}
		alarms += w.falseAlarms(leader.Name)
		w.close()
		if err != nil {
			return err
		}
		if _, err := f.restore(ctx, c, leader); err != nil {
			return err
		}
		if err := c.healthy(ctx); err != nil {
			return err
		}
	}
	if alarms > 0 {
		accepted.note("%d times another node was NotReady too", alarms)
	}
	return nil
}

// write labels a node through a master, as often as it takes, and returns when
// that was acknowledged.
func (c *cluster) write(ctx context.Context, by *board, turn int) (time.Time, error) {
	value := strconv.Itoa(turn)
	patch := api.NodePatch{Labels: map[string]*string{"bench": &value}}
	var at time.Time
	err := poll(ctx, by.Name+" accepts a write", time.Millisecond, func() (bool, error) {
		try, cancel := context.WithTimeout(ctx, writeTry)
		defer cancel()
		_, err := by.api.PatchNode(try, c.subs()[0].Name, patch)
		at = time.Now()
		return err == nil, err
	})
	return at, err
}

// leader returns the master that leads, and another one.
func (c *cluster) leader(ctx context.Context) (leader, other *board, err error) {
	err = poll(ctx, "one of the masters leads", 50*time.Millisecond, func() (bool, error) {
		st, err := c.master().api.Status(ctx)
		if err != nil {
			return false, err
		}
		leader, other = nil, nil
		for _, b := range c.masters() {
			if b.Name == st.Value.Self.Leader {
				leader = b
			} else {
				other = b
			}
		}
		return leader != nil, nil
	})
	return leader, other, err
}

// seated waits until a board has this seat in the store.
func (c *cluster) seated(ctx context.Context, b *board, seat topology.Seat) error {
	return poll(ctx, fmt.Sprintf("the membership of %s is %q", b.Name, seat), 20*time.Millisecond, func() (bool, error) {
		n, err := c.master().api.Node(ctx, b.Name)
		return err == nil && n.Value.Seat == seat, err
	})
}

// measureReplace gives the seat of a lost master to a sub, and takes both back.
func measureReplace(ctx context.Context, s *session, c *cluster) error {
	f := newFigure(c, "sub replaces a lost master → it votes", "s", none)
	defer f.add(s)
	sub, master := topology.RoleSub, topology.RoleMaster
	kill := faultNamed("kill -9")
	lost, heir := c.masters()[c.is.masters-1], c.subs()[0]
	for range (s.opts.runs + 2) / 3 {
		if err := c.master().MastersVote(ctx, waitLimit, c.is.masters); err != nil {
			return err
		}
		if _, err := kill.lose(ctx, c, lost); err != nil {
			return err
		}
		if err := pause(ctx); err != nil {
			return err
		}
		from := time.Now()
		if err := c.setRoles(ctx, map[*board]topology.Role{lost: sub, heir: master}, lost, heir); err != nil {
			return err
		}
		if err := c.seated(ctx, heir, topology.SeatVoter); err != nil {
			return err
		}
		f.sample(time.Since(from))
		if _, err := kill.restore(ctx, c, lost); err != nil {
			return err
		}
		if err := c.healthy(ctx); err != nil {
			return err
		}
		if err := c.setRoles(ctx, map[*board]topology.Role{heir: sub, lost: master}, heir, lost); err != nil {
			return err
		}
		if err := c.seated(ctx, heir, topology.SeatNone); err != nil {
			return err
		}
		if err := c.seated(ctx, lost, topology.SeatVoter); err != nil {
			return err
		}
	}
	return nil
}

// setRoles changes roles in this order, each as soon as it is accepted.
func (c *cluster) setRoles(ctx context.Context, roles map[*board]topology.Role, order ...*board) error {
	for _, b := range order {
		role := roles[b]
		err := poll(ctx, fmt.Sprintf("%s may become a %s", b.Name, role), 100*time.Millisecond, func() (bool, error) {
			_, err := c.master().api.PatchNode(ctx, b.Name, api.NodePatch{Role: &role})
			return err == nil, err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// measureRecover unplugs the active one of two masters and makes the standby the
// master, as a person would. The lost one comes back as the next standby.
func measureRecover(ctx context.Context, s *session, c *cluster) error {
	f := newFigure(c, "standby: piccolo recover → it is the master", "s", atMost(5, "≤ 5 s"))
	defer f.add(s)
	unplug := faultNamed("unplug")
	active, standby := c.masters()[0], c.masters()[1]
	for range (s.opts.runs + 2) / 3 {
		if err := c.seated(ctx, standby, topology.SeatStandby); err != nil {
			return err
		}
		if err := pause(ctx); err != nil {
			return err
		}
		if _, err := unplug.lose(ctx, c, active); err != nil {
			return err
		}
		took, err := c.recover(ctx, standby)
		if err != nil {
			return withConsole(standby, err)
		}
		f.sample(took)
		if _, err := unplug.restore(ctx, c, active); err != nil {
			return err
		}
		if err := c.healthy(ctx); err != nil {
			return err
		}
		active, standby = standby, active
	}
	return nil
}

// recover types `piccolo recover` on a standby as soon as that knows of its loss, and
// returns the time that the command tells: from a person's yes until it is the master.
func (c *cluster) recover(ctx context.Context, standby *board) (time.Duration, error) {
	err := poll(ctx, standby.Name+" has lost the active master", 50*time.Millisecond, func() (bool, error) {
		st, err := standby.api.Stale().Status(ctx)
		return err == nil && st.Value.Self.Store != nil && st.Value.Self.Store.State == api.StoreNoMajority, err
	})
	if err != nil {
		return 0, err
	}
	out, err := c.lab.Run(ctx, nil, "exec", standby.Name, "--", "piccolo", "recover", "--yes", "-o", "json")
	if err != nil {
		return 0, err
	}
	var told struct{ Seconds float64 }
	if err := json.Unmarshal([]byte(out), &told); err != nil {
		return 0, fmt.Errorf("parse the output of piccolo recover: %w", err)
	}
	return time.Duration(told.Seconds * float64(time.Second)), nil
}

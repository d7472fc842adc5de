package place

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/inventory"
	"piccolo.io/piccolo/store/cache"
	"piccolo.io/piccolo/topology"
)

// An earlier clone of a node's card has the node's identity, but older files. To recognize it, the leader stamps the
// card whenever a clone would begin to lack something that the list has: when data arrives there, and after a backup.

const (
	// stampName identifies the stamp in reports, streams and a node's cache.
	stampName = "card-stamp"
	// cardsFormat is the first format that has the records of cards.
	cardsFormat = 6
)

// stamp is a Unix time that grows with each stamping, whatever the leader's clock says. A new card has 0.
type stamp int64

// card is what the masters know of a node's card.
type card struct {
	Stamp stamp `json:"stamp"`
	// Data holds the keys of the plain data that was live on the card then, each with the time of its newest backup.
	Data map[string]time.Time `json:"data,omitempty"`
}

// stampRequest asks a node to store Next, unless its stamp is lower than Expected. The answer is the stamp that it has.
type stampRequest struct {
	Expected stamp `json:"expected"`
	Next     stamp `json:"next"`
}

// serveStamp stores and reports the stamp of the node's card.
func serveStamp(n *feature.Node) {
	saved, err := cache.Load[stamp](n.Cache, stampName)
	// A damaged stamp is no sign of a clone.
	known := err == nil && !saved.Fallback || errors.Is(err, cache.ErrNotFound)
	have := saved.Value
	n.Report(stampName, have)

	var mu sync.Mutex
	n.Handle(stampName, func(_ context.Context, body json.RawMessage, s io.ReadWriter) error {
		var r stampRequest
		if err := json.Unmarshal(body, &r); err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		if isClone := known && have < r.Expected; !isClone {
			next := max(have, r.Next)
			if _, err := cache.Save(n.Cache, stampName, next); err != nil {
				return err
			}
			have = next
			known = true
			n.Report(stampName, have)
		}
		return json.NewEncoder(s).Encode(have)
	})
}

// stampCards keeps the stamps current, and acts on a card whose stamp has gone back.
func (s *Service) stampCards(ctx context.Context, w records.Writer) (again time.Duration) {
	if topology.Understood(s.h.Masters(), cardsFormat, "") != nil {
		return 0
	}
	var failed error
	for _, r := range s.cards.All() {
		// A node that runs 1.0 again cannot be checked, and will have written since its stamp.
		if _, hasStamp := feature.Reported[stamp](s.h, r.Key, stampName); !hasStamp || !s.isMember(r.Key) {
			failed = errors.Join(failed, w.Commit(ctx, s.cards.Delete(r.Key, r.Revision)))
		}
	}

	live := s.liveOnCards()
	for _, n := range s.h.Cluster.Nodes() {
		if reported, hasStamp := feature.Reported[stamp](s.h, n.ID, stampName); hasStamp && !n.Lost() {
			failed = errors.Join(failed, s.stampCard(ctx, w, n, reported, live[n.ID]))
		}
	}
	if failed != nil {
		return searchPause
	}
	return 0
}

// liveOnCards returns the volumes whose only live version is on a node's own storage, by the ID of that node.
func (s *Service) liveOnCards() map[string][]Volume {
	live := map[string][]Volume{}
	list := s.Inventory()
	for _, v := range s.All() {
		p := list.Piece(v.Data)
		current := p.Current()
		if !v.TiedToNode() || p.Kind != inventory.Single || p.Disposable || len(current) != 1 {
			continue
		}
		node := current[0].Node
		if onFileServer := v.Path != "" && s.h.ReportOf(node).Shares.Locate(v.Path) != ""; !onFileServer {
			live[node] = append(live[node], v)
		}
	}
	return live
}

// stampCard stamps a node's card if its data has changed, and checks it if the node has reported an earlier stamp. The
// report may only be late, so the node's answer decides.
func (s *Service) stampCard(ctx context.Context, w records.Writer, n topology.Node, reported stamp, live []Volume) error {
	r, _ := s.cards.Get(n.ID)
	before := r.Value
	after := card{Stamp: before.Stamp, Data: map[string]time.Time{}}
	for _, v := range live {
		after.Data[v.Key] = before.Data[v.Key] // a new leader learns of the backups only gradually
		if backup, _ := s.Backup(v.Data); backup.Written.After(before.Data[v.Key]) {
			after.Data[v.Key] = backup.Written
		}
	}
	changed := !maps.EqualFunc(before.Data, after.Data, time.Time.Equal)
	if changed {
		after.Stamp = max(before.Stamp+1, reported+1, stamp(s.h.Now().Unix()))
	} else if reported >= before.Stamp {
		return nil
	}

	request := stampRequest{Expected: before.Stamp, Next: after.Stamp}
	answer := feature.Ask[stamp](ctx, s.h, []topology.Node{n}, stampName, request)[0]
	switch {
	case answer.Err != nil:
		return answer.Err
	case answer.Value < before.Stamp:
		isNew := func(v Volume) bool {
			_, stamped := before.Data[v.Key]
			return !stamped
		}
		if err := s.demoteClone(ctx, w, n, answer.Value, slices.DeleteFunc(live, isNew)); err != nil {
			return err
		}
		after = card{Stamp: answer.Value}
	case !changed:
		return nil
	}
	return w.Commit(ctx, s.cards.Put(n.ID, r.Revision, after))
}

// demoteClone records that the live version of some volumes is on the card that a node had before, so that their
// services wait for the user's choice. The clone's files become an old version.
func (s *Service) demoteClone(ctx context.Context, w records.Writer, n topology.Node, has stamp, volumes []Volume) error {
	clone := inventory.Clone{Node: n.ID, After: n.CreatedAt}
	if has != 0 {
		clone.After = time.Unix(int64(has), 0).UTC()
	}
	otherCard := choice{node: n.ID + "-card"} // not the ID of a member
	for _, v := range volumes {
		r, _ := s.locations.Get(recordKey(v.Key)) // read first, so that any later change is a conflict
		p := s.Inventory().Piece(v.Data)
		if here, _ := p.On(n.ID); here.Source != inventory.Live {
			continue
		}
		l := s.locationAfter(otherCard, r.Value, p)
		l.Clone = clone
		if err := w.Commit(ctx, s.locations.Put(recordKey(v.Key), r.Revision, l)); err != nil {
			return err
		}
	}
	s.h.Event(workload.Event{
		Kind: "NodeCardCloned", Node: n.Name, Severity: workload.SeverityWarning,
		Message: n.Name + " has started from an earlier clone of its card, so its plain data lacks the later writes",
	})
	return nil
}

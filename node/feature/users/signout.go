package users

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/store"
)

const (
	// maxEnded limits the sessions that the record of one user or key lists.
	maxEnded = 32
	// signOutSlack is how long a record outlasts its sessions, because another master's clock may be behind.
	signOutSlack = time.Hour
	// signOutRetry is the delay after a store error.
	signOutRetry = 2 * time.Second
)

// signOutKind has no Format, so that a master before format 6 does not prevent a sign-out. Such a master does not read
// the records, and cannot open the cookies to which they refer.
var signOutKind = records.Kind{
	Prefix:    "sign-outs",
	Tag:       "sign-outs",
	Noun:      "recent sign-out",
	Full:      "each is deleted 13 hours after its session began",
	Limit:     1000,
	Unplanned: true,
}

// endedSessions holds the console sessions from which one user or key has signed out. Times are Unix seconds.
type endedSessions struct {
	// Expiries holds the expiry of each session, by its ID.
	Expiries map[string]int64 `json:"expiries,omitempty"`
	// Through ends every session that expires no later. It replaces the oldest entries when there are too many, so
	// that no number of sign-outs can revive a session or affect another user.
	Through int64 `json:"through,omitempty"`
}

func (e endedSessions) has(id string, expiry time.Time) bool {
	_, listed := e.Expiries[id]
	return listed || expiry.Unix() <= e.Through
}

// with returns the union of two records, and modifies neither.
func (e endedSessions) with(other endedSessions) endedSessions {
	both := endedSessions{Expiries: map[string]int64{}, Through: max(e.Through, other.Through)}
	maps.Copy(both.Expiries, e.Expiries)
	maps.Copy(both.Expiries, other.Expiries)
	if excess := len(both.Expiries) - maxEnded; excess > 0 {
		oldestFirst := slices.Sorted(maps.Values(both.Expiries))
		both.Through = max(both.Through, oldestFirst[excess-1])
	}
	maps.DeleteFunc(both.Expiries, func(_ string, expiry int64) bool { return expiry <= both.Through })
	return both
}

func (e endedSessions) equal(other endedSessions) bool {
	return e.Through == other.Through && maps.Equal(e.Expiries, other.Expiries)
}

// neededUntil returns the time after which no master accepts any of the sessions anyway.
func (e endedSessions) neededUntil() time.Time {
	last := e.Through
	for _, expiry := range e.Expiries {
		last = max(last, expiry)
	}
	return time.Unix(last, 0).Add(signOutSlack)
}

// signOuts implements api.SignOuts. It stores the sessions that have ended instead of those that are open, so that
// users can sign in while the masters have no quorum.
type signOuts struct {
	h      *feature.Host
	stored *records.Set[endedSessions]
	// failed has capacity 1, and starts the retries.
	failed chan struct{}

	mu sync.Mutex
	// unstored holds the sign-outs on this master that the store has not accepted yet, by user.
	unstored map[string]endedSessions
}

func serveSignOuts(h *feature.Host) *signOuts {
	s := &signOuts{
		h:        h,
		stored:   feature.Open[endedSessions](h, signOutKind),
		failed:   make(chan struct{}, 1),
		unstored: map[string]endedSessions{},
	}
	h.APIHooks.SignOuts = s
	h.Add(master.Controller{Run: s.retry})
	h.Reconcile(s.prune, 0, s.stored)
	return s
}

func (s *signOuts) End(ctx context.Context, user, id string, expiry time.Time) error {
	s.mu.Lock()
	ended := s.unstored[user].with(endedSessions{Expiries: map[string]int64{id: expiry.Unix()}})
	s.unstored[user] = ended
	s.mu.Unlock()
	err := s.save(ctx, user, ended)
	if err != nil {
		wake.Up(s.failed)
	}
	return err
}

func (s *signOuts) Ended(ctx context.Context, user, id string, expiry time.Time) (bool, error) {
	s.mu.Lock()
	endedHere := s.unstored[user].has(id, expiry)
	s.mu.Unlock()
	if endedHere {
		return true, nil
	}
	ended, err := s.stored.Credential(ctx, user)
	if isAbsent(err) {
		return false, nil
	}
	return ended.has(id, expiry), err
}

// isAbsent counts a damaged record as missing. Nothing deletes it, so it would otherwise lock its user out for good.
func isAbsent(err error) bool {
	return errors.Is(err, store.ErrNotFound) || errors.Is(err, store.ErrUnreadable)
}

// save adds sessions to a user's record, and then removes them from unstored.
func (s *signOuts) save(ctx context.Context, user string, ended endedSessions) error {
	err := loop.Retry(func() error {
		old, err := s.stored.Read(ctx, user)
		if err != nil && !isAbsent(err) {
			return err
		}
		return records.Commit(ctx, s.stored.Put(user, old.Revision, old.Value.with(ended)))
	}, store.ErrConflict, store.ErrExists, store.ErrNotFound)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.unstored[user].equal(ended) { // otherwise a later call saves the rest
		delete(s.unstored, user)
	}
	return nil
}

// retry saves the sign-outs that the store has refused, until it accepts them or their sessions have expired.
func (s *signOuts) retry(ctx context.Context) error {
	var again time.Duration
	for loop.Wait(ctx, s.failed, again) {
		s.mu.Lock()
		maps.DeleteFunc(s.unstored, func(_ string, e endedSessions) bool { return s.h.Now().After(e.neededUntil()) })
		unstored := maps.Clone(s.unstored)
		s.mu.Unlock()
		again = 0
		for user, ended := range unstored {
			if err := s.save(ctx, user, ended); err != nil {
				s.h.Logger.Debug("cannot store a sign-out", "user", user, "error", err)
				again = signOutRetry
			}
		}
	}
	return nil
}

// prune deletes the records whose sessions have all expired, and returns the time until the next one is due.
func (s *signOuts) prune(ctx context.Context, w records.Writer) (again time.Duration) {
	now, known := s.h.Date()
	for _, r := range s.stored.All() {
		left := r.Value.neededUntil().Sub(now)
		switch {
		case !known:
			return signOutSlack
		case left > 0:
			again = loop.Earlier(again, left)
		default:
			if err := w.Commit(ctx, s.stored.Delete(r.Key, r.Revision)); err != nil {
				again = loop.Earlier(again, signOutRetry)
			}
		}
	}
	return again
}

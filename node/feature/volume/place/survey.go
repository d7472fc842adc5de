package place

import (
	"context"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/inventory"
)

const (
	// surveyTime limits the wait for the nodes. What they have not measured by then is unknown.
	surveyTime = 10 * time.Second
	// searchPause is the delay before a node that did not answer is asked for a host path again.
	searchPause = 10 * time.Second
)

// Survey returns the versions of a plain volume, including its backup, with what the nodes say about them now. It also
// finds files that no report or record has yet, such as those of a board that has just joined again. The nodes in also
// are searched in any case.
func (s *Service) Survey(ctx context.Context, v Volume, also ...string) inventory.Piece {
	ctx, cancel := context.WithTimeout(ctx, surveyTime)
	defer cancel()
	list := s.Inventory()
	p := list.Piece(v.Data)
	// If one of these nodes does not answer, it still counts as having files.
	likely := inventory.Nodes(p.Versions)
	for _, n := range list.Nodes {
		_, listed := p.On(n.ID)
		if !listed && !n.Lost && (s.mayHaveReturned(p, n) || slices.Contains(also, n.ID)) {
			found := inventory.Version{Source: inventory.Old, Node: n.ID, Place: n.Name, Unsaved: !p.Disposable}
			p.Versions = append(p.Versions, found)
			if s.hadFiles(p, n) {
				likely = append(likely, n.ID)
			}
		}
	}

	var wg sync.WaitGroup
	for at := range p.Versions {
		version := &p.Versions[at]
		if version.Lost || version.Removed {
			continue
		}
		wg.Go(func() {
			node := transfer.On(s.h, version.Node)
			found, err := node.HasFiles(ctx, v.Place) // it answers even if the files take long to measure
			if !found {
				version.Blank = err == nil || !slices.Contains(likely, version.Node)
				return
			}
			if u, err := node.Stat(ctx, v.Place); err == nil {
				version.Blank = u.Empty
				version.Bytes = &u.Bytes
				if !version.Cloned { // its service has touched the files since the node started
					version.Written = u.Written
				}
			}
		})
	}
	wg.Wait()

	if backup, ok := s.Backup(v.Data); ok {
		p.Versions = append(p.Versions, backup)
	}
	return p
}

// mayHaveReturned reports whether files that a node has in the place of a piece would be a version of it. Any board may
// have unrelated files at a host path, so that needs a sign: the board's name, or a path that only this app uses.
func (s *Service) mayHaveReturned(p inventory.Piece, n inventory.Node) bool {
	if p.Kind != inventory.Single || p.Path == "" {
		return p.Kind == inventory.Single
	}
	if n.Shares.Locate(p.Path) != "" { // a file server has only one version
		return false
	}
	isMissing := slices.ContainsFunc(p.Versions, func(v inventory.Version) bool { return v.Removed })
	return isMissing && workload.IsOwnPath(p.App, p.Path) || s.hadFiles(p, n)
}

// hadFiles reports whether a node of that name has had a version of the piece.
func (s *Service) hadFiles(p inventory.Piece, n inventory.Node) bool {
	l, _ := s.Location(p.Key) // zero if it has none
	wasRemoved := func(v inventory.Version) bool { return v.Removed && v.Place == n.Name }
	return slices.Contains(l.Boards, n.Name) || slices.ContainsFunc(p.Versions, wasRemoved)
}

// search is the question whether a node has the host path with a key.
type search struct{ node, key string }

// findReturned records the host paths of boards that have joined again. Nodes report only their volumes.
func (s *Service) findReturned(ctx context.Context, w records.Writer) (again time.Duration) {
	asked := map[search]bool{}
	defer func() { s.asked = asked }()
	if len(s.locations.All())+len(s.h.MissingData()) == 0 {
		return 0
	}
	list := s.Inventory()
	for _, v := range s.All() {
		if v.Path == "" || !v.TiedToNode() {
			continue
		}
		p := list.Piece(v.Data)
		for _, n := range list.Nodes {
			q := search{n.ID, v.Key}
			if _, listed := p.On(n.ID); listed || n.Lost || !s.mayHaveReturned(p, n) {
				continue
			}
			asked[q] = s.asked[q] || s.searchNode(ctx, w, v, n) == nil
			if !asked[q] {
				again = searchPause
			}
		}
	}
	return again
}

// searchNode records the files that a node has at a host path.
func (s *Service) searchNode(ctx context.Context, w records.Writer, v Volume, n inventory.Node) error {
	ctx, cancel := context.WithTimeout(ctx, surveyTime)
	defer cancel()
	if found, err := transfer.On(s.h, n.ID).HasFiles(ctx, v.Place); err != nil || !found {
		return err
	}

	r, _ := s.locations.Get(recordKey(v.Key)) // read first, so that any later change is a conflict
	p := s.Inventory().Piece(v.Data)
	live := p.Where(func(v inventory.Version) bool { return v.Source == inventory.Live })
	_, listed := p.On(n.ID)
	startsByItself := !p.Located && slices.Contains(s.Nodes(v.Data), n.ID)
	if listed || startsByItself || len(live) != 1 {
		return nil
	}
	c := choice{node: live[0].Node}
	if neverMoved := !p.Located; neverMoved && live[0].Removed && live[0].Place == n.Name {
		c.node = n.ID // there is no other version
	}
	p.Versions = append(p.Versions, inventory.Version{Source: inventory.Old, Node: n.ID, Place: n.Name, Unsaved: true})
	return w.Commit(ctx, s.locations.Put(recordKey(v.Key), r.Revision, s.locationAfter(c, r.Value, p)))
}

package tree

import "path"

// States is what decides a delivery.
type States struct {
	// Base is what was delivered last, and Target is what is to be delivered. An entry that only Base has is
	// removed, so Target must include those that are to stay: see Left.
	Base, Target Tree
	// Node returns the node's entry at a path. Written reports whether anything on the node differs from Base.
	// Plan may call it for each change.
	Node    func(name string) Entry
	Written func() bool
	// The user has decided to Overwrite some paths whatever they contain, and to Keep others.
	Overwrite, Keep Tree
	// Allowed lists the binary files that may be replaced as if they were text.
	Allowed Tree
	// Rollback means that the node has had Target before.
	Rollback bool
	// Restored means that a restore has taken the node's files back to before the app's delivery.
	Restored bool
}

// Change replaces, adds or removes an entry on the node.
type Change struct {
	Path       string
	Have, Want Entry
	// Removes means that Have is more than an earlier version of Want, and may exist nowhere else.
	Removes bool
}

// Plan returns the changes that make the node follow the project, parents first. conflicts has those of them that need
// the user's consent.
func (s States) Plan() (changes []Change, conflicts Tree) {
	conflicts = Tree{}
	replacedDirs := Tree{}
	for _, name := range s.editedPaths().Paths() {
		if s.Keep.Has(name) || replacedDirs.Has(name) {
			continue
		}
		was := s.Base[name]
		have := s.Node(name)
		want := s.Target[name]
		dirIsGone := want.Sum == "" && was.Sum == Dir && have.Sum != Dir
		if have.Same(want) || want.Sum == Unknown || dirIsGone {
			continue
		}
		c := Change{Path: name, Have: have, Want: want}
		_, forced := s.Overwrite[name]
		c.Removes = want.Sum == "" || forced || c.changesKind()
		changes = append(changes, c)
		if c.replacesDir() {
			replacedDirs[name] = have
		}
		if !forced && s.needsConsent(c) {
			conflicts[name] = have
		}
	}
	return changes, conflicts
}

// replacesDir reports whether a directory goes with all its contents. One that is only removed stays unless it is
// empty.
func (c Change) replacesDir() bool { return c.Have.Sum == Dir && c.Want.Sum != "" }

// changesKind reports whether Want may be a placeholder instead of an edit, such as a link to where the user has moved
// a directory, or a Git LFS pointer for a photo.
func (c Change) changesKind() bool {
	if c.Want.Sum == "" {
		return false
	}
	noLongerFile := c.Have.IsFile() && !c.Want.IsFile()
	noLongerBinary := c.Have.Binary && !c.Want.Binary
	return c.replacesDir() || noLongerFile || noLongerBinary
}

// needsConsent reports whether a change could destroy something that the project does not have: the service's own edit,
// restored data, or a part of a database.
func (s States) needsConsent(c Change) bool {
	if c.Have.Sum == c.Want.Sum { // only the mode changes
		return false
	}
	bothChanged := c.Have.Sum != s.Base[c.Path].Sum
	undoesRestore := s.Restored && c.Have.Sum != "" && c.Want.Sum != ""
	hidesRemoval := c.changesKind() && !s.Rollback
	if bothChanged || undoesRestore || hidesRemoval {
		return true
	}
	// A binary file may be part of a database, which breaks if only some of its files are replaced.
	_, allowed := s.Allowed[c.Path]
	mayBeDatabase := (c.Have.Binary || c.Want.Binary) && !allowed
	return (mayBeDatabase || c.replacesDir()) && s.Written()
}

// editedPaths returns the paths that differ between Base and Target, and the directories that their files need.
func (s States) editedPaths() Tree {
	paths := Tree{}
	for name, was := range s.Base {
		if s.Target[name].Sum == "" {
			paths[name] = was
		}
	}
	for name, want := range s.Target {
		if want.Same(s.Base[name]) {
			continue
		}
		paths[name] = want
		for want.Sum != "" && name != "." {
			name = path.Dir(name)
			paths[name] = s.Target[name]
		}
	}
	return paths
}

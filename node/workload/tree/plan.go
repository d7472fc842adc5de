package tree

import "path"

// States is what decides a delivery.
type States struct {
	// Base is what was delivered last, and Target is what is to be delivered.
	Base, Target Tree
	// Node returns the node's entry at a path. Written reports whether anything on the node differs from Base.
	Node    func(name string) Entry
	Written func() bool
	// The user has decided to Overwrite some paths whatever they contain, and to Keep others.
	Overwrite, Keep Tree
	// Allowed lists the binary files that may be replaced as if they were text.
	Allowed Tree
}

// Change replaces, adds or removes an entry on the node.
type Change struct {
	Path       string
	Have, Want Entry
}

// Plan returns the changes that make the node follow the project, parents first. conflicts has those of them that need
// the user's consent: the node has changed the file too, or it is binary and may belong to files that the service wrote.
func (s States) Plan() (changes []Change, conflicts Tree) {
	conflicts = Tree{}
	replaced, written, asked := Tree{}, false, false
	for _, name := range s.edited().Paths() {
		if s.Keep.Has(name) || replaced.Has(name) {
			continue
		}
		was, have, want := s.Base[name], s.Node(name), s.Target[name]
		if have.Same(want) || want.Sum == Unknown || want.Sum == "" && was.Sum == Dir && have.Sum != Dir {
			continue
		}
		changes = append(changes, Change{name, have, want})
		whole := have.Sum == Dir && want.Sum != "" // a removed directory stays unless it is empty
		if whole {
			replaced[name] = have
		}
		_, forced := s.Overwrite[name]
		_, allowed := s.Allowed[name]
		risky := whole || (have.Binary || want.Binary) && have.Sum != want.Sum && !allowed
		if risky && !forced && !asked {
			written, asked = s.Written(), true
		}
		if !forced && (have.Sum != was.Sum && have.Sum != want.Sum || risky && written) {
			conflicts[name] = have
		}
	}
	return changes, conflicts
}

// edited returns the paths that differ between Base and Target, and the directories that their files need.
func (s States) edited() Tree {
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
		for paths[name] = want; want.Sum != "" && name != "."; {
			name = path.Dir(name)
			paths[name] = s.Target[name]
		}
	}
	return paths
}

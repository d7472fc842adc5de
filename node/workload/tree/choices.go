package tree

import (
	"maps"
	"path"
	"slices"
	"strings"
)

// Choices holds the user's decisions about a delivery. Each path also stands for everything below it, so "." selects
// all files. If several paths match a file, the longest one decides, and Keep wins a tie.
type Choices struct {
	// Overwrite resolves conflicts with the project's version.
	Overwrite []string `json:"overwrite,omitempty"`
	// Keep resolves conflicts with the node's version, and prevents removals.
	Keep []string `json:"keep,omitempty"`
	// Remove removes the files that the project no longer has.
	Remove []string `json:"remove,omitempty"`
}

// IsZero reports whether the user has decided nothing.
func (c Choices) IsZero() bool { return len(c.Overwrite)+len(c.Keep)+len(c.Remove) == 0 }

// WithDefault adds the decision to overwrite or to keep the files that no path names.
func (c Choices) WithDefault(overwrite, keep bool) Choices {
	if slices.Contains(c.Overwrite, ".") || slices.Contains(c.Keep, ".") {
		return c
	}
	if overwrite {
		c.Overwrite = append([]string{"."}, c.Overwrite...)
	}
	if keep {
		c.Keep = append([]string{"."}, c.Keep...)
	}
	return c
}

// longestMatch is 0 if none of the paths contains name, and grows with the length of the longest one that does.
func longestMatch(paths []string, name string) int {
	best := 0
	for _, p := range paths {
		if p == "." {
			best = max(best, 1)
		} else if strings.HasPrefix(name+"/", p+"/") {
			best = max(best, 1+len(p))
		}
	}
	return best
}

// Removes reports whether the user has asked for the removal of a file that the project no longer has.
func (c Choices) Removes(name string) bool {
	return longestMatch(c.Remove, name) > longestMatch(c.Keep, name)
}

// Keeps reports whether a path of Keep contains the file.
func (c Choices) Keeps(name string) bool { return longestMatch(c.Keep, name) > 0 }

// Resolve divides conflicts by the user's decision.
func (c Choices) Resolve(conflicts Tree) (overwrite, keep, undecided Tree) {
	overwrite = Tree{}
	keep = Tree{}
	undecided = Tree{}
	for name, e := range conflicts {
		switch {
		case longestMatch(c.Overwrite, name) > longestMatch(c.Keep, name):
			overwrite[name] = e
		case c.Keeps(name):
			keep[name] = e
		default:
			undecided[name] = e
		}
	}
	return overwrite, keep, undecided
}

// Without returns the entries whose paths are not in other.
func (t Tree) Without(other Tree) Tree {
	rest := Tree{}
	for name, e := range t {
		if _, ok := other[name]; !ok {
			rest[name] = e
		}
	}
	return rest
}

// With returns the entries of both trees. For a path that both have, it takes that of other.
func (t Tree) With(other Tree) Tree {
	both := Tree{}
	maps.Copy(both, t)
	maps.Copy(both, other)
	return both
}

// Contains reports whether the tree has the same version of every entry of other.
func (t Tree) Contains(other Tree) bool {
	for name, e := range other {
		if !e.Same(t[name]) {
			return false
		}
	}
	return true
}

// Left returns the delivered entries that stay on a node although the project lacks them: all but those in remove, and
// those whose directory the project has replaced with a file.
func Left(delivered, project, remove Tree) Tree {
	left := Tree{}
	for name := range delivered.Without(project).Without(remove) {
		// Go up to the first parent that the project has. The entry can stay only if that is still a directory.
		withParents := Tree{}
		for ; name != "." && project[name].Sum == ""; name = path.Dir(name) {
			withParents[name] = delivered[name]
		}
		if project[name].Sum == Dir {
			maps.Copy(left, withParents)
		}
	}
	return left
}

// Summary describes a set of files for a message.
type Summary struct {
	Files int   `json:"files,omitempty"`
	Bytes int64 `json:"bytes,omitempty"`
	// First is the path that sorts first.
	First string `json:"first,omitempty"`
}

// Add counts an entry, unless it is a directory or is missing.
func (s *Summary) Add(name string, e Entry) {
	if e.Sum == "" || e.Sum == Dir {
		return
	}
	s.Files++
	s.Bytes += e.Size
	if s.First == "" || name < s.First {
		s.First = name
	}
}

package packs

import "fmt"

// links resolves the hard links of one walk that cannot be passed on as they are. Most can, so a volume with very many
// of them needs no more memory than another.
type links struct {
	// origins has, by line, the entry that created the file.
	origins map[int]*entry
	// firstNames has, by the line of their origin, the files visited so far.
	firstNames map[int]string
}

// linkTarget returns the name to which a hard link refers.
func (e entry) linkTarget() string {
	name, _ := unescape(e.data) // an invalid one matches no file
	return name
}

// unreliableTargets returns the names that links below top refer to, unless the walk is certain to visit that name before
// the link, and with the same content.
func (x *Index) unreliableTargets(top string) (map[string]bool, error) {
	targets := map[string]bool{}
	// An amendment can link to a name that is itself a link.
	for _, e := range x.amendments {
		if e.kind == kindHardLink {
			targets[e.linkTarget()] = true
		}
	}
	err := x.eachLine(func(e entry) error {
		if e.kind != kindHardLink {
			return nil
		}
		target := e.linkTarget()
		_, targetAmended := x.amendments[target]
		isAmendment := x.firstAmendment > 0 && e.number >= x.firstAmendment
		leavesWalk := isWithin(e.name, top) && !isWithin(target, top)
		isTargetItself := targets[e.name]
		if targetAmended || isAmendment || leavesWalk || isTargetItself {
			targets[target] = true
		}
		return nil
	})
	return targets, err
}

// traceLinks prepares a walk of top. A link refers to the file that had a name at that line, even if the name is deleted
// later.
func (x *Index) traceLinks(top string) (*links, error) {
	l := &links{origins: map[int]*entry{}, firstNames: map[int]string{}}
	if !x.hasLinks {
		return l, nil
	}
	targets, err := x.unreliableTargets(top)
	if err != nil || len(targets) == 0 {
		return l, err
	}
	current := map[string]*entry{}
	return l, x.eachLine(func(e entry) error {
		var origin *entry
		switch {
		case e.kind == kindHardLink && targets[e.linkTarget()]:
			if origin = current[e.linkTarget()]; origin == nil {
				return fmt.Errorf("%.200q is a link to a file that it does not have", e.name)
			}
		case e.isAboutFile() && e.kind != kindDeleted && targets[e.name]:
			origin = new(e)
		default:
			return nil
		}
		if isWithin(e.name, top) {
			l.origins[e.number] = origin
		}
		if targets[e.name] {
			current[e.name] = origin
		}
		return nil
	})
}

// resolve returns the entry to visit for e.
func (l *links) resolve(e entry) entry {
	origin := l.origins[e.number]
	if origin == nil {
		return e
	}
	resolved := *origin
	resolved.name = e.name
	if first, visited := l.firstNames[origin.number]; visited {
		resolved.kind = kindHardLink
		resolved.data = escape(first)
	} else {
		l.firstNames[origin.number] = e.name
	}
	return resolved
}

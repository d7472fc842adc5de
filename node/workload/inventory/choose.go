package inventory

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology/lean"
)

// Action is what a new instance may do about a piece.
type Action int

const (
	// Anywhere means that there are no files to keep.
	Anywhere Action = iota
	// Use means that the instance must start on one of Decision.Versions.
	Use
	// AskRemoved means that it waits for the user, because the live version was on a removed node.
	AskRemoved
	// AskWhich means that it waits for the user, because nothing shows which of Decision.Versions is the newest.
	AskWhich
)

// Decision is an Action with the versions that it concerns.
type Decision struct {
	Action   Action
	Versions []Version
}

// Waits reports whether the instance must not start until the user chooses a version.
func (d Decision) Waits() bool { return d.Action == AskRemoved || d.Action == AskWhich }

// Choose decides what a new instance may start on.
func Choose(p Piece) Decision {
	usable := p.Where(func(v Version) bool { return !v.Removed && (v.Source == Live || v.Source == Spare) })
	removed := p.Where(func(v Version) bool { return v.Removed })
	inUse := slices.ContainsFunc(usable, func(v Version) bool { return len(v.users) > 0 })
	switch {
	case p.Kind == Floating && !p.Located:
		return Decision{Action: Anywhere}
	case p.Kind == Single && !p.Disposable && len(usable) > 1 && !inUse:
		return Decision{AskWhich, usable}
	case len(usable) > 0:
		return Decision{Use, usable}
	case len(removed) > 0:
		return Decision{AskRemoved, removed}
	}
	return Decision{Action: Anywhere}
}

// Choice is a version that the user can continue with.
type Choice struct {
	Version
	Command string `json:"command"`
}

// Lacking reports whether the services of a piece cannot have their data until a node returns or the user chooses.
func Lacking(p Piece) bool {
	d := Choose(p)
	onLostNodes := d.Action == Use && !slices.ContainsFunc(d.Versions, func(v Version) bool { return !v.Lost })
	return d.Waits() || onLostNodes
}

// Alternatives returns what the user can continue with, best first.
func (p Piece) Alternatives() (choices []Choice) {
	for _, v := range bestFirst(p.Where(Version.available)) {
		choices = append(choices, Choice{v, p.Command(v)})
	}
	if Choose(p).Action == AskRemoved {
		empty := Version{Source: Empty}
		choices = append(choices, Choice{empty, p.Command(empty)})
	}
	return choices
}

// Command returns the command that makes the services continue with a version.
func (p Piece) Command(v Version) string {
	switch {
	case v.Source == Empty:
		return "piccolo app start " + p.App + " --empty"
	case v.Source == Backup:
		return "piccolo volume restore " + p.Ref()
	case v.Source == Copy:
		return "piccolo volume takeover " + p.Ref() + " " + v.Place
	}
	return "piccolo volume move " + p.Ref() + " " + v.Place + " --no-copy"
}

// mayBeOnlyOne reports whether a version may have writes that no other has.
func (v Version) mayBeOnlyOne() bool { return v.Unsaved || v.Source == Live || v.Source == Copy }

// bestFirst sorts versions by their last write, or by their role if one of those times is unknown.
func bestFirst(versions []Version) []Version {
	rank := func(v Version) int {
		switch {
		case v.returned:
			return 0
		case v.mayBeOnlyOne():
			return 1
		case v.Source == Backup:
			return 2
		}
		return 3
	}
	undated := slices.ContainsFunc(versions, func(v Version) bool { return v.Written.IsZero() })
	lean.SortStableFunc(versions, func(x, y Version) int {
		byRole := cmp.Or(cmp.Compare(rank(x), rank(y)), cmp.Compare(x.Place, y.Place))
		if undated {
			return byRole
		}
		return cmp.Or(y.Written.Compare(x.Written), byRole)
	})
	return versions
}

// PassedOver returns the available versions that may be newer than the chosen one, best first.
func (p Piece) PassedOver(chosen Version) []Version {
	return bestFirst(p.Where(func(v Version) bool {
		isChosen := v.Node == chosen.Node && v.Source == chosen.Source
		return !isChosen && v.available() && v.mayBeNewer(chosen)
	}))
}

func (v Version) mayBeNewer(chosen Version) bool {
	undated := v.Written.IsZero() || chosen.Written.IsZero()
	switch {
	case chosen.Source == Empty || chosen.Blank:
		return true
	case v.mayBeOnlyOne() && !chosen.mayBeOnlyOne(): // whatever the clocks say
		return true
	case undated && v.Source == Copy: // the mirror has no date for a node that has restarted
		return false
	case undated:
		return v.mayBeOnlyOne() || !chosen.mayBeOnlyOne()
	}
	return v.Written.After(chosen.Written)
}

// Describe names a version in a sentence.
func (v Version) Describe() string {
	const layout = "2006-01-02 15:04 MST"
	switch {
	case v.Source == Backup && v.Written.IsZero():
		return "a backup"
	case v.Source == Backup:
		return "the backup of " + v.Written.UTC().Format(layout)
	}
	text := "the files on " + v.Place
	if v.Cloned {
		return text + " (cloned after " + v.Written.UTC().Format(layout) + ")"
	}
	if v.Source == Old && !v.Unsaved {
		text = "the old copy on " + v.Place
	}
	if !v.Written.IsZero() {
		text += " (last written " + v.Written.UTC().Format(layout) + ")"
	}
	return text
}

// WhyWait explains a decision that waits, with the user's choices. restore says how to restore the app's data, if it
// can be. It covers the whole app, because so does an empty start.
func (p Piece) WhyWait(d Decision, restore string) string {
	var before, after []string
	for _, c := range p.Alternatives() {
		if c.Node == "" || !p.canBeMoved() {
			continue
		}
		option := fmt.Sprintf("use %s with `%s`", c.Describe(), c.Command)
		if c.mayBeOnlyOne() && !c.Cloned {
			before = append(before, option)
		} else {
			after = append(after, option)
		}
	}
	if d.Action == AskWhich {
		options := append(before, "compare them with `piccolo volume show "+p.Ref()+"`")
		return fmt.Sprintf("its volume %s has separate files on %s: %s", p.Ref(), places(d.Versions), orList(options))
	}

	subject := "its volume " + p.Ref()
	if p.Target != "" {
		subject = "its anonymous volume at " + p.Target
	}
	missing := d.Versions[0]
	node := "a removed node"
	if missing.otherCard {
		node = "a later card than the one in " + missing.Place
	} else if missing.Place != "" {
		node = "removed node " + missing.Place
	}
	hasReturned := len(before) > 0 || p.Target != "" && restore != ""
	if !hasReturned && !missing.otherCard {
		before = []string{"rejoin that node"}
	}
	if restore != "" {
		before = append(before, restore)
	}
	empty := workload.StartEmptyHint(p.App)
	if others := p.Where(func(v Version) bool { return v.Source == Old }); len(others) > 0 && !p.canBeMoved() {
		empty += ", which would use a different volume of that name on " + places(others)
	}
	return fmt.Sprintf("%s was on %s: %s", subject, node, orList(append(slices.Concat(before, after), empty)))
}

// canBeMoved reports whether a Location can name the piece's one live version.
func (p Piece) canBeMoved() bool { return p.Kind == Single || p.Located }

func places(versions []Version) string {
	var names []string
	for _, v := range versions {
		names = append(names, v.Place)
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

func orList(options []string) string {
	last := len(options) - 1
	if last == 0 {
		return options[0]
	}
	return strings.Join(options[:last], ", ") + ", or " + options[last]
}

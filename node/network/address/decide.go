package address

import "slices"

// Answer is what came of asking the LAN for an address.
type Answer int

const (
	// Unknown: nobody has been asked since the node was last not to hold the address.
	Unknown Answer = iota
	// Taken: some machine answers for it.
	Taken
	// Free: nobody does.
	Free
)

// Facts are what a node knows of itself and one address.
type Facts struct {
	// Nodes that may hold it, by their slots; the first of them that lives is to. Self is this
	// node's.
	Nodes []int
	Self  int
	// Hears reports whether this node hears another one.
	Hears func(slot int) bool
	// OnLAN: this node has a working link to the address's LAN.
	OnLAN bool
	// Has: this node has the address now.
	Has    bool
	Answer Answer
	// Offered: the holder has handed the address to this node, and the plan does not say so yet.
	Offered bool
}

// Step is what a node does next about an address.
type Step string

const (
	Nothing Step = "nothing"
	// Renew goes on having the address.
	Renew Step = "renew"
	// Probe the LAN whether somebody answers for it.
	Probe Step = "probe"
	// Wait for whoever answers for it to stop.
	Wait    Step = "wait"
	Assign  Step = "assign"
	Release Step = "release"
)

// Decide is the next step.
func Decide(f Facts) Step {
	i := slices.IndexFunc(f.Nodes, func(slot int) bool {
		return slot == f.Self && f.OnLAN || slot != f.Self && f.Hears(slot)
	})
	offered := f.Offered && f.OnLAN && slices.Contains(f.Nodes, f.Self)
	switch chosen := offered || i >= 0 && f.Nodes[i] == f.Self; {
	case chosen && f.Has:
		return Renew
	case f.Has:
		return Release
	case !chosen:
		return Nothing
	case offered:
		return Assign
	case f.Answer == Taken:
		return Wait
	case f.Answer == Free:
		return Assign
	}
	return Probe
}

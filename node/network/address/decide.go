package address

import "slices"

// Answer is the result of probing the LAN for an address.
type Answer int

const (
	// Unknown means that the address has not been probed since this node was chosen to hold it.
	Unknown Answer = iota
	// Taken means that another machine responds at the address.
	Taken
	// Free means that no machine responds at the address.
	Free
)

// Facts is the input to Decide for one node and one address.
type Facts struct {
	// Nodes lists the slots of the nodes that may hold the address. The first live one should hold it. Self is this
	// node's slot.
	Nodes []int
	Self  int
	// Hears reports whether another node is reachable from this one.
	Hears func(slot int) bool
	// OnLAN means that this node has a working link to the address's LAN.
	OnLAN bool
	// Has means that this node currently holds the address.
	Has    bool
	Answer Answer
	// Offered means that the holder has handed the address to this node, but the plan does not reflect that yet.
	Offered bool
}

// Step is a node's next action for an address.
type Step string

const (
	Nothing Step = "nothing"
	// Renew extends the address's lifetime.
	Renew Step = "renew"
	// Probe checks whether another machine on the LAN uses the address.
	Probe Step = "probe"
	// Wait waits for another machine to release the address.
	Wait    Step = "wait"
	Assign  Step = "assign"
	Release Step = "release"
)

// Decide returns the next step for an address.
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

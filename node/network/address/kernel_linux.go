package address

import (
	"github.com/vishvananda/netlink"
)

// missing are the states of a neighbour of which no answer is known.
const missing = netlink.NUD_INCOMPLETE | netlink.NUD_FAILED

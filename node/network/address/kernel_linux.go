package address

import (
	"github.com/vishvananda/netlink"
)

// missing is the set of states of an unresolved neighbor.
const missing = netlink.NUD_INCOMPLETE | netlink.NUD_FAILED

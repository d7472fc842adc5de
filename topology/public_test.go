package topology

import (
	"net/netip"
	"testing"
)

func TestOnlyRoutedAddressesArePublic(t *testing.T) {
	for want, list := range map[bool][]string{
		true:  {"203.0.113.5", "172.32.0.1", "::ffff:203.0.113.5", "2001:db8::7", "2001:db8::7%eth0"},
		false: {"10.0.0.1", "172.31.0.4", "192.168.1.7", "100.64.0.7", "127.0.0.1", "244.4.2.100", "::1", "fd00::1", "fe80::1"},
	} {
		for _, text := range list {
			if got := IsPublic(netip.MustParseAddr(text)); got != want {
				t.Errorf("IsPublic(%s) = %t, want %t", text, got, want)
			}
		}
	}
	if IsPublic(netip.Addr{}) {
		t.Error("the zero address is public")
	}
}

// portLists holds a node's Ports and PublicPorts.
type portLists struct{ ports, public PortList }

func TestPublicPortsOpenOnlyWhatIsListed(t *testing.T) {
	for name, c := range map[string]struct {
		before portLists
		change PortList
		want   portLists
	}{
		"first port":         {portLists{"", Unlisted}, "+8080", portLists{"", "8080"}},
		"further ports":      {portLists{"", "8080,80"}, "+8081,80-81", portLists{"", "80-81,8080-8081"}},
		"closed by Ports":    {portLists{"80,443", ""}, "+8080", portLists{"80,443,8080", ""}},
		"nested ranges":      {portLists{"", "10-90,200"}, "+20-30,40,91", portLists{"", "10-91,200"}},
		"no ports at all":    {portLists{NoPorts, NoPorts}, "+53", portLists{"53", "53"}},
		"already open":       {portLists{"", AllPorts}, "+53", portLists{"", AllPorts}},
		"list":               {portLists{"", ""}, "443", portLists{"", "443"}},
		"close them again":   {portLists{"80", "80"}, NoPorts, portLists{"80", NoPorts}},
		"empty":              {portLists{"", Unlisted}, "", portLists{"", Unlisted}},
		"empty addition":     {portLists{"", Unlisted}, "+", portLists{"", Unlisted}},
		"invalid":            {portLists{"", "80"}, "+http", portLists{"", "80"}},
		"the default's name": {portLists{"", "80"}, Unlisted, portLists{"", "80"}},
	} {
		n := Node{Ports: c.before.ports, PublicPorts: c.before.public}
		err := n.SetPublicPorts(c.change)
		refused := c.before == c.want && name != "already open"
		if got := (portLists{n.Ports, n.PublicPorts}); got != c.want || (err != nil) != refused {
			t.Errorf("%s: got %v, %v, want %v", name, got, err, c.want)
		}
	}
}

func TestPortsOpenPublicAddressesWithoutTheirOwnList(t *testing.T) {
	for public, want := range map[PortList]bool{Unlisted: true, "": true, NoPorts: false, "443": false} {
		n := Node{Format: Format, PublicPorts: public}
		if err := n.SetPorts("80,443"); err != nil || n.ServesPublicly(80) != want || n.ServesPublicly(5432) {
			t.Errorf("public ports %q: got %q, %v, want port 80 open: %t", public, n.PublicPorts, err, want)
		}
	}
}

func TestSuccessorInheritsOnlyListedPorts(t *testing.T) {
	for old, want := range map[portLists]portLists{
		{"", ""}:       {"", Unlisted},
		{"", Unlisted}: {"", Unlisted},
		{"80", ""}:     {"80", AllPorts},
		{"", "443"}:    {"", "443"},
	} {
		n := Node{PublicPorts: Unlisted}
		n.InheritPorts(Node{Ports: old.ports, PublicPorts: old.public})
		if got := (portLists{n.Ports, n.PublicPorts}); got != want {
			t.Errorf("successor of %v has %v, want %v", old, got, want)
		}
	}
}

package clustercmd

import (
	"slices"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/workload"
)

// AddressCommands returns the commands below `piccolo address`.
func (a *Commands) AddressCommands() []kit.Command {
	return []kit.Command{{
		Path:  "address",
		Usage: "manage the cluster's floating IP addresses",
		Help: "One node holds each address. If that node fails, another takes over within 2 s. " +
			"All published ports are reachable at the address.",
		Examples: []string{"piccolo address add 192.168.1.50", "piccolo address ls", "piccolo address rm 192.168.1.50"},
	}, {
		Path:  "address add",
		Args:  "ADDRESS",
		Usage: "add an unused LAN address to the cluster",
		Help: "Choose an address that your router will not assign to another machine: " +
			"one outside its DHCP range, or a reserved one.",
		Examples: []string{"piccolo address add 192.168.1.50", "piccolo address add 192.168.1.50 --follow home/proxy"},
		Flags: []ucli.Flag{
			&ucli.StringFlag{
				Name: "follow",
				Usage: "keep the address on a node that runs `APP/SERVICE`, or none to stop following; " +
					"also updates an existing address",
			},
		},
		Run: a.addAddress,
	}, {
		Path:     "address ls",
		Usage:    "list the cluster's addresses and the nodes that hold them",
		Examples: []string{"piccolo address ls", "piccolo address ls -o json"},
		Flags:    []ucli.Flag{kit.StaleFlag()},
		Run: kit.ShowTable(a.Session, kit.Cached(a.Session, (*client.HTTP).Addresses), "No addresses found. "+
			"Run `piccolo address add` to add one.",
			[]string{"ADDRESS", "HELD BY", "CAN MOVE TO", "FOLLOWS"}, func(x workload.ClusterAddress) []any {
				others := slices.DeleteFunc(slices.Clone(x.Nodes), func(n string) bool { return n == x.Holder })
				return []any{x.Address, x.Holder, others, x.Follows}
			}),
	}, {
		Path:     "address rm",
		Args:     "ADDRESS",
		Usage:    "remove an address from the cluster",
		Examples: []string{"piccolo address rm 192.168.1.50"},
		Run:      a.Change((*client.HTTP).RemoveAddress, "removed", "Address %s removed.\n"),
	}}
}

func (a *Commands) addAddress(c *ucli.Context, conn *client.HTTP, arg []string) (err error) {
	a.Step("checking whether " + arg[0] + " is free")
	if follow := c.String("follow"); follow != "" {
		err = conn.AddAddressFollowing(c.Context, arg[0], follow)
	} else {
		err = conn.AddAddress(c.Context, arg[0])
	}
	if err != nil {
		return err
	}
	return a.PrintLine(op.Outcome{Done: "added"}, "Address %s added. "+
		"Run `piccolo address ls` to see which node holds it.\n", arg[0])
}

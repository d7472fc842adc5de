package cli

import (
	"slices"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/workload"
)

func (a *app) addressCommands() []command {
	return []command{{
		path: "address", usage: "manage the cluster's floating IP addresses",
		help: "One node holds each address. If that node fails, another takes over within 2 s. All published ports are reachable " +
			"at the address.",
		examples: []string{"piccolo address add 192.168.1.50", "piccolo address ls", "piccolo address rm 192.168.1.50"},
	}, {
		path: "address add", args: "ADDRESS", usage: "add an unused LAN address to the cluster",
		help:     "Choose an address that your router will not assign to another machine: one outside its DHCP range, or a reserved one.",
		examples: []string{"piccolo address add 192.168.1.50", "piccolo address add 192.168.1.50 --follow home/proxy"},
		flags:    []ucli.Flag{&ucli.StringFlag{Name: "follow", Usage: "keep the address on a node that runs `APP/SERVICE`, or none to stop following; also updates an existing address"}},
		run:      a.addAddress,
	}, {
		path: "address ls", usage: "list the cluster's addresses and the nodes that hold them",
		examples: []string{"piccolo address ls", "piccolo address ls -o json"},
		flags:    []ucli.Flag{staleFlag()},
		run: showTable(a, cached(a, (*client.HTTP).Addresses), "No addresses found. Run `piccolo address add` to add one.",
			[]string{"ADDRESS", "HELD BY", "CAN MOVE TO", "FOLLOWS"}, func(x workload.ClusterAddress) []any {
				others := slices.DeleteFunc(slices.Clone(x.Nodes), func(n string) bool { return n == x.Holder })
				return []any{x.Address, x.Holder, others, x.Follows}
			}),
	}, {
		path: "address rm", args: "ADDRESS", usage: "remove an address from the cluster",
		examples: []string{"piccolo address rm 192.168.1.50"},
		run:      a.change((*client.HTTP).RemoveAddress, "removed", "Address %s removed.\n"),
	}}
}

func (a *app) addAddress(c *ucli.Context, conn *client.HTTP, arg []string) (err error) {
	a.step("checking whether " + arg[0] + " is free")
	if follow := c.String("follow"); follow != "" {
		err = conn.AddAddressFollowing(c.Context, arg[0], follow)
	} else {
		err = conn.AddAddress(c.Context, arg[0])
	}
	if err != nil {
		return err
	}
	return a.printLine(op.Outcome{Done: "added"}, "Address %s added. Run `piccolo address ls` to see which node holds it.\n", arg[0])
}

package cli

import (
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api/client"
)

func (a *app) addressCommand() *ucli.Command {
	return &ucli.Command{
		Name: "address", Usage: "manage the cluster's floating IP addresses",
		Description: "One node holds each address. If that node fails, another takes over within 2 s. All published ports are reachable at the address.\n\n" +
			examples("piccolo address add 192.168.1.50", "piccolo address ls", "piccolo address rm 192.168.1.50"),
		Subcommands: []*ucli.Command{a.addressAddCommand(), a.addressListCommand(), a.addressRemoveCommand()},
	}
}

func (a *app) addressAddCommand() *ucli.Command {
	return &ucli.Command{
		Name: "add", Usage: "add an unused LAN address to the cluster", ArgsUsage: "ADDRESS",
		Description: "Choose an address that your router will not assign to another machine: one outside its DHCP range, or a reserved one.\n\n" + examples("piccolo address add 192.168.1.50", "piccolo address add 192.168.1.50 --follow home/proxy"),
		Flags:       []ucli.Flag{&ucli.StringFlag{Name: "follow", Usage: "keep the address on a node that runs `APP/SERVICE`, or none to stop following; also updates an existing address"}},
		Action: a.serverAction([]string{"ADDRESS"}, func(c *ucli.Context, conn *client.HTTP, arg []string) error {
			a.step("checking whether " + arg[0] + " is free")
			var err error
			if follow := c.String("follow"); follow != "" {
				err = conn.AddAddressFollowing(c.Context, arg[0], follow)
			} else {
				err = conn.AddAddress(c.Context, arg[0])
			}
			if err != nil {
				return err
			}
			return a.printLine(done{"added"},
				"Address %s added. Run `piccolo address ls` to see which node holds it.\n", plain(arg[0]))
		}),
	}
}

func (a *app) addressListCommand() *ucli.Command {
	return &ucli.Command{
		Name: "ls", Aliases: []string{"list"}, Usage: "list the cluster's addresses and the nodes that hold them",
		Description: examples("piccolo address ls", "piccolo address ls -o json"),
		Flags:       []ucli.Flag{staleFlag()},
		Action: a.serverAction(nil, func(c *ucli.Context, conn *client.HTTP, _ []string) error {
			answer, err := look(a, c, conn, (*client.HTTP).Addresses)
			if err != nil {
				return err
			}
			g := &grid{app: a, head: []string{"ADDRESS", "HELD BY", "MAY MOVE TO", "FOLLOWS"}}
			for _, x := range answer.Value {
				var others []string
				for _, n := range x.Nodes {
					if n != x.Holder {
						others = append(others, n)
					}
				}
				g.add(x.Address.String(), x.Holder, strings.Join(others, ", "), x.Follows)
			}
			return a.printTable(answer.Value, g, "No addresses found. Run `piccolo address add` to add one.")
		}),
	}
}

func (a *app) addressRemoveCommand() *ucli.Command {
	return &ucli.Command{
		Name: "rm", Aliases: []string{"remove"}, Usage: "remove an address from the cluster", ArgsUsage: "ADDRESS", Description: examples("piccolo address rm 192.168.1.50"),
		Action: a.changeAction("ADDRESS", (*client.HTTP).RemoveAddress, "removed", "Address %s removed.\n"),
	}
}

package cli

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/topology"
)

func (a *app) nodeExpectCommand() *ucli.Command {
	return &ucli.Command{
		Name: "expect", Usage: "preregister a board by serial number or MAC address, with a name and labels",
		Description: "A card prepared with `piccolo card --expected` admits only these boards, once each. Using the same name again replaces the entry.\n\n" +
			examples("piccolo node expect --serial 100000003d1d1c2a --name kitchen --label room=kitchen", "piccolo node expect --mac dc:a6:32:01:02:03 --name barn", "piccolo node expect ls"),
		Flags: []ucli.Flag{
			&ucli.StringFlag{Name: "serial", Usage: "serial `NUMBER` of the board; for a Raspberry Pi, the last 8 digits are enough"},
			&ucli.StringFlag{Name: "mac", Usage: "`MAC` address of one of the board's network interfaces"},
			&ucli.StringFlag{Name: "name", Usage: "`NAME` of the node"},
			&ucli.StringFlag{Name: "site", Usage: "`SITE` of the node, such as farm; sets the site label"},
			&ucli.StringSliceFlag{Name: "label", Usage: "node label as `KEY=VALUE`; may be repeated"},
		},
		Action: a.expectNode,
		Subcommands: []*ucli.Command{
			{
				Name: "ls", Aliases: []string{"list"}, Usage: "list the expected boards", Description: examples("piccolo node expect ls"),
				Action: a.serverAction(nil, a.listExpected),
			},
			{
				Name: "rm", Aliases: []string{"remove"}, Usage: "stop expecting a board", ArgsUsage: "NAME",
				Description: "If the board has already joined, it stays in the cluster.\n\n" + examples("piccolo node expect rm kitchen"),
				Action:      a.changeAction("NAME", (*client.HTTP).DeleteExpectedNode, "removed", "Board %s is no longer expected.\n"),
			},
		},
	}
}

func (a *app) expectNode(c *ucli.Context) error {
	if !c.IsSet("name") || c.IsSet("serial") == c.IsSet("mac") {
		return api.Invalidf("%s requires --name and either --serial or --mac", c.Command.HelpName).WithHint("see: %s --help", c.Command.HelpName)
	}
	d, err := a.describe(c)
	if err != nil {
		return err
	}
	e, err := topology.ExpectedNode{Name: d.name, Serial: c.String("serial"), MAC: c.String("mac"), Labels: d.labels}.Normalize()
	if err != nil {
		return err
	}
	return a.ask(c, nil, func(c *ucli.Context, conn *client.HTTP, _ []string) error {
		e, err := conn.ExpectNode(c.Context, api.ExpectRequest{Name: e.Name, Serial: e.Serial, MAC: e.MAC, Labels: e.Labels})
		if err != nil {
			return err
		}
		return a.printLine(e, "Board %s is expected: it will join as %s with a card from `piccolo card --expected`.\n", plain(e.Serial+e.MAC), plain(e.Name))
	})
}

func (a *app) listExpected(c *ucli.Context, conn *client.HTTP, _ []string) error {
	list, err := conn.ExpectedNodes(c.Context)
	if err != nil {
		return err
	}
	g := &grid{app: a, head: []string{"NAME", "BOARD", "STATE", "AGE", "LABELS"}}
	for _, e := range list {
		state := "expected"
		if e.NodeID != "" {
			state = "joined"
		}
		var labels []string
		for _, key := range slices.Sorted(maps.Keys(e.Labels)) {
			labels = append(labels, key+"="+e.Labels[key])
		}
		g.add(e.Name, cmp.Or(e.Serial, e.MAC), state, age(e.CreatedAt, a.now()), strings.Join(labels, ","))
	}
	return a.printTable(list, g, "No expected boards found. Run `piccolo node expect --serial NUMBER --name NAME` to add one.")
}

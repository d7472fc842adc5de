package expected

import (
	"cmp"
	"context"
	"fmt"
	"maps"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/topology"
)

// Commands returns the feature's commands.
func Commands() []op.Command {
	const empty = "No expected boards found. Run `piccolo node expect --serial NUMBER --name NAME` to add one."
	return []op.Command{{
		Path: "node expect", Usage: "preregister a board by serial number or MAC address, with a name and labels",
		Help: "A card prepared with `piccolo card --expected` admits only these boards, once each. " +
			"Using the same name again replaces the entry.",
		Examples: []string{
			"piccolo node expect --serial 100000003d1d1c2a --name kitchen --label room=kitchen",
			"piccolo node expect --mac dc:a6:32:01:02:03 --name barn",
			"piccolo node expect ls",
		},
		Action: op.Custom(runPut),
	}, {
		Path: "node expect ls", Usage: "list the expected boards",
		Action: op.Table(List, empty, []string{"NAME", "BOARD", "STATE", "AGE", "LABELS"},
			func(e topology.ExpectedNode) []any {
				state := "expected"
				if e.NodeID != "" {
					state = "joined"
				}
				return []any{e.Name, cmp.Or(e.Serial, e.MAC), state, op.Age(e.CreatedAt), e.Labels}
			}),
	}, {
		Path:     "node expect rm",
		Args:     "NAME",
		Usage:    "stop expecting a board",
		Help:     "If the board has already joined, it stays in the cluster.",
		Examples: []string{"piccolo node expect rm kitchen"},
		Action: op.Done(Remove, "removed", func(name string) string {
			return "Board " + name + " is no longer expected."
		}),
	}}
}

type putFlags struct {
	Serial string            `help:"serial {NUMBER} of the board; for a Raspberry Pi, the last 8 digits are enough"`
	MAC    string            `help:"{MAC} address of one of the board's network interfaces"`
	Name   string            `help:"{NAME} of the node"`
	Site   *string           `help:"{SITE} of the node, such as farm; sets the site label"`
	Labels map[string]string `help:"node label as {KEY=VALUE}; may be repeated" flag:"label"`
}

func runPut(ctx context.Context, c op.Doer, f putFlags) (op.Output, error) {
	if f.Name == "" || (f.Serial == "") == (f.MAC == "") {
		return op.Output{}, api.Invalidf("piccolo node expect requires --name and either --serial or --mac").
			WithHint("see: piccolo node expect --help")
	}
	labels := map[string]string{}
	maps.Copy(labels, f.Labels)
	if f.Site != nil {
		labels[topology.SiteLabel] = *f.Site
	}
	e, err := topology.ExpectedNode{Name: f.Name, Serial: f.Serial, MAC: f.MAC, Labels: labels}.Normalize()
	if err == nil {
		e, err = Put.Call(ctx, c, api.ExpectRequest{Name: e.Name, Serial: e.Serial, MAC: e.MAC, Labels: e.Labels})
	}
	const text = "Board %s is expected: it will join as %s with a card from `piccolo card --expected`."
	return op.Output{Value: e, Text: fmt.Sprintf(text, e.Serial+e.MAC, e.Name)}, err
}

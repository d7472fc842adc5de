package containercmd

import (
	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/cli/internal/adapter"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/volume"
	"piccolo.io/piccolo/node/workload"
)

// earlierDataFlags returns the flags with which `piccolo app run` uses earlier data.
func earlierDataFlags() []ucli.Flag {
	return []ucli.Flag{
		&ucli.StringFlag{Name: "at", Usage: "use a temporary copy of the data from before `TIME`, and no network"},
		&ucli.StringFlag{Name: "from", Usage: "with --at: backup `TARGET` to read (default: the volume's)"},
		&ucli.StringFlag{Name: "key", Usage: "with --at: `FILE` containing the cluster's recovery key " +
			"(default: the key saved on this machine)"},
	}
}

// copyEarlierData returns the ID of the copy that --at asks for, or "" without that flag.
func (a *Commands) copyEarlierData(c *ucli.Context, conn *client.HTTP, i workload.InstanceStatus) (string, error) {
	if !c.IsSet("at") {
		if c.IsSet("from") || c.IsSet("key") {
			return "", api.Invalidf("--from and --key require --at")
		}
		return "", nil
	}
	steps := &kit.StepPrinter{Session: a.Session}
	defer steps.Show(op.Progress{})
	ctx := op.WithProgress(op.WithTerminal(c.Context, adapter.TerminalOf(a.Session, c, conn)), steps.Show)
	r := volume.DataCopyRequest{App: i.App, Service: i.Service, Container: i.Container, From: c.String("from")}
	return volume.CopyForCommand(ctx, conn, r, c.String("at"), c.String("key"))
}

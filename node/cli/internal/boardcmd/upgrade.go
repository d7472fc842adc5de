package boardcmd

import (
	"reflect"
	"slices"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/cli/internal/adapter"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/upgrade"
	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/topology"
)

// UpgradeCommands returns the commands that work without a master. Package upgrade has the others.
func (a *Commands) UpgradeCommands() []kit.Command {
	return []kit.Command{{
		Path:     "upgrade ssh",
		Synopsis: "[USER@]HOST[:PORT]…",
		Usage:    "upgrade nodes over SSH, one at a time",
		Help: "Connects like `piccolo install` and runs `piccolo upgrade board` on one node at a time, " +
			"in the usual upgrade order. Stops at the first node that fails; run the same command again to resume.",
		Examples: []string{"piccolo upgrade ssh pi@10.0.0.11 pi@10.0.0.12 --release dist"},
		Flags: append(slices.DeleteFunc(ProvisionFlags(), func(f ucli.Flag) bool {
			return f.Names()[0] == "label"
		}), gateFlags()...),
		Local: a.upgradeOverSSH,
	}, {
		Path:  "upgrade board",
		Usage: "upgrade only this node, with the same health checks and rollback (requires root)",
		Help: "Run it with the new release's binary. " +
			"It does not check whether the cluster can tolerate the node's restart.",
		Examples: []string{"piccolo upgrade board --release /root/dist", "piccolo upgrade board --back"},
		Flags: slices.Concat(releaseFlags(), gateFlags(), []ucli.Flag{
			&ucli.BoolFlag{Name: "back", Usage: "roll back to the binary that the last upgrade replaced"},
		}),
		Local: a.upgradeBoard,
	}}
}

func gateFlags() (flags []ucli.Flag) {
	for f := range reflect.TypeFor[upgrade.GateFlags]().Fields() {
		flags = append(flags, adapter.FlagOf(f))
	}
	return flags
}

func gateOf(c *ucli.Context) (upgradeplan.UpgradeGate, error) {
	g := upgradeplan.UpgradeGate{
		Watch:   topology.Duration(c.Duration("watch")),
		Timeout: topology.Duration(c.Duration("timeout")),
	}
	return g, g.Validate()
}

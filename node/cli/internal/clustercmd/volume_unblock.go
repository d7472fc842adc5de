package clustercmd

import (
	"fmt"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/volume/disk/server"
)

// UnblockCommand is not part of the volume feature, because it must work without a daemon.
func (a *Commands) UnblockCommand() kit.Command {
	return kit.Command{
		Path:  "volume unblock",
		Args:  "APP",
		Usage: "let an app's volumes on this node continue without their copies and the masters",
		Help: "Commits wait while a volume's writer reaches neither its copy nor a master. " +
			"Run this command as root on that node to continue without protection until they return. " +
			"If the masters move the volume to another node meanwhile, " +
			"the writes on this node are kept only as a snapshot named stale-DATE.",
		Examples: []string{"piccolo volume unblock shop"},
		Flags:    []ucli.Flag{kit.YesFlag()},
		Local: func(c *ucli.Context) error {
			name := c.Args().First()
			if !a.IsRoot() {
				return &api.Error{
					Kind:    api.KindDenied,
					Message: "unblocking a volume requires root",
					Hint:    "run it with sudo",
				}
			}
			question := fmt.Sprintf("Another node may already be running %s, "+
				"and the two sets of data are never merged. Continue here?", display.Sanitize(name))
			if err := a.Confirm(c, question); err != nil {
				return err
			}
			count, err := server.Unblock(c.Context, name)
			if err != nil {
				return err
			}
			if count == 0 {
				return api.Conflictf("app %q has no blocked volume on this node", name).
					WithHint("run this command on the volume's writer")
			}
			return a.PrintLine(op.Outcome{Done: "unblocked"}, "The volumes of %s continue on this node, "+
				"without their copies.\n", name)
		},
	}
}

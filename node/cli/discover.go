package cli

import (
	"fmt"
	"io"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/cluster/discovery"
)

func (a *app) discoverCommand() command {
	return command{
		path: "discover", usage: "list the masters on this network",
		help: "Sends mDNS queries on every network of this machine for " + discovery.AnswerTime.String() + ". The responses are " +
			"not authenticated; `piccolo join` verifies the fingerprint in its token.",
		examples: []string{"piccolo discover", "piccolo discover -o json"},
		local:    a.discover,
	}
}

func (a *app) discover(c *ucli.Context) error {
	a.step("looking for masters on this network")
	masters, err := a.machine.discover(c.Context, nil)
	if err != nil {
		return err
	}
	return a.print(masters, func(w io.Writer) {
		if len(masters) == 0 {
			fmt.Fprintln(w, "No masters found on this network.")
			return
		}
		g := &grid{app: a, head: []string{"CLUSTER", "NAME", "ADDRESS", "FINGERPRINT", "ID"}}
		for _, m := range masters {
			g.add(m.Cluster, m.Name, m.API.String(), m.Fingerprint, m.ID)
		}
		g.write(w)
	})
}

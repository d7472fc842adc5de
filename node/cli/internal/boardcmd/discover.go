package boardcmd

import (
	"fmt"
	"io"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/cluster/discovery"
)

// DiscoverCommand returns `piccolo discover`.
func (a *Commands) DiscoverCommand() kit.Command {
	return kit.Command{
		Path:  "discover",
		Usage: "list the masters on this network",
		Help: "Sends mDNS queries on every network of this machine for " + discovery.AnswerTime.String() + ". " +
			"The responses are not authenticated; `piccolo join` verifies the fingerprint in its token.",
		Examples: []string{"piccolo discover", "piccolo discover -o json"},
		Local:    a.discover,
	}
}

func (a *Commands) discover(c *ucli.Context) error {
	a.Step("looking for masters on this network")
	masters, err := a.Machine.Discover(c.Context, nil)
	if err != nil {
		return err
	}
	return a.Print(masters, func(w io.Writer) {
		if len(masters) == 0 {
			fmt.Fprintln(w, "No masters found on this network.")
			return
		}
		g := &kit.Grid{Session: a.Session, Head: []string{"CLUSTER", "NAME", "ADDRESS", "FINGERPRINT", "ID"}}
		for _, m := range masters {
			g.Add(m.Cluster, m.Name, m.API.String(), m.Fingerprint, m.ID)
		}
		g.Write(w)
	})
}

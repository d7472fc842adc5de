package cli

import (
	"fmt"
	"io"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/feature/storage"
)

// showNode prints a node and, as text, the disks that it lists now.
func (a *app) showNode(c *ucli.Context, conn *client.HTTP, args []string) error {
	n, err := cachedByName(a, (*client.HTTP).Node)(c, conn, args)
	if err != nil {
		return err
	}
	return a.print(n, func(w io.Writer) {
		if a.nodePage(w, n); n.Lost() || n.Usage == nil || c.Bool("stale") {
			return
		}
		s, _ := storage.Get.Call(c.Context, conn, n.ID) // subs and older nodes do not list disks
		title := "Disks"
		for _, line := range s.Lines(n.Name) {
			fmt.Fprintf(w, "%-12s %s\n", title, sanitize(line))
			title = ""
		}
	})
}

func (a *app) storageStep(c *ucli.Context) error {
	out, err := storage.Main(c.Context, c.Args().First(), a.nodeOptions().WithDefaults().DataDir)
	if err != nil {
		return err
	}
	return a.printLine(out, "Done.\n")
}

// storageAbsent returns an error if this machine waits for the disk that holds its data directory.
func (a *app) storageAbsent() error { return storage.Absent(a.nodeOptions().WithDefaults().DataDir) }

package boardcmd

import (
	"fmt"
	"io"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/install/provision"
	"piccolo.io/piccolo/node/host/release"
)

func (a *Commands) upgradeOverSSH(c *ucli.Context) error {
	if _, err := gateOf(c); err != nil {
		return err
	}
	o, err := a.provisionOptions(c, c.Args().Slice())
	if err != nil {
		return err
	}
	if o.Release, err = a.openRelease(c); err != nil {
		return err
	}
	done, err := provision.Upgrade(c.Context, o, []string{
		"--watch=" + c.Duration("watch").String(),
		"--timeout=" + c.Duration("timeout").String(),
		"--key=" + a.signer(c, o.Release),
	})
	if err != nil {
		return err
	}
	return a.Print(done, func(w io.Writer) {
		g := &kit.Grid{Session: a.Session, Head: []string{"BOARD", "ROLE", "FROM", "TO"}}
		for _, b := range done {
			g.Add(b.Name, string(b.Role), b.From, b.To)
		}
		if len(done) > 0 {
			g.Write(w)
		}
		if len(done) == 0 || !o.DryRun {
			fmt.Fprintf(w, "These nodes run %s. Use `piccolo upgrade RELEASE` for future upgrades.\n",
				display.Sanitize(o.Release.Manifest.Version))
		}
	})
}

// signer returns the key that openRelease verified the release with. The release's own binary may not have that key
// built in.
func (a *Commands) signer(c *ucli.Context, set *release.Set) string {
	given, _ := release.ReadKeys(c.String("key")) // already validated by openRelease, if set
	for _, key := range append(given, a.Env.Build.Keys...) {
		if _, err := release.Verify(set.Raw, set.Signature, []string{key}); err == nil {
			return key
		}
	}
	return ""
}

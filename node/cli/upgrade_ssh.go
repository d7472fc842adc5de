package cli

import (
	"fmt"
	"io"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/feature/install/provision"
	"piccolo.io/piccolo/node/host/release"
)

func (a *app) upgradeOverSSH(c *ucli.Context) error {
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
	done, err := provision.Upgrade(c.Context, o, []string{"--watch=" + c.Duration("watch").String(), "--timeout=" + c.Duration("timeout").String(), "--key=" + a.signer(c, o.Release)})
	if err != nil {
		return err
	}
	return a.print(done, func(w io.Writer) {
		g := &grid{app: a, head: []string{"BOARD", "ROLE", "FROM", "TO"}}
		for _, b := range done {
			g.add(b.Name, string(b.Role), b.From, b.To)
		}
		if len(done) > 0 {
			g.write(w)
		}
		if len(done) == 0 || !o.DryRun {
			fmt.Fprintf(w, "These nodes run %s. Use `piccolo upgrade RELEASE` for future upgrades.\n", sanitize(o.Release.Manifest.Version))
		}
	})
}

// signer returns the key that openRelease verified the release with. The release's own binary may not have that key
// built in.
func (a *app) signer(c *ucli.Context, set *release.Set) string {
	given, _ := release.ReadKeys(c.String("key")) // already validated by openRelease, if set
	for _, key := range append(given, a.env.Build.Keys...) {
		if _, err := release.Verify(set.Raw, set.Signature, []string{key}); err == nil {
			return key
		}
	}
	return ""
}

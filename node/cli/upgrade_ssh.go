package cli

import (
	"fmt"
	"io"
	"slices"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/install/provision"
	"piccolo.io/piccolo/node/host/release"
)

func (a *app) upgradeSSHCommand() *ucli.Command {
	flags := slices.DeleteFunc(provisionFlags(), func(f ucli.Flag) bool { return f.Names()[0] == "label" })
	return &ucli.Command{
		Name: "ssh", Usage: "upgrade boards whose piccolo is too old to upgrade itself, over SSH", ArgsUsage: "[USER@]HOST[:PORT]…",
		Description: "Logs in as `piccolo install` does, and runs `piccolo upgrade board` on one board after the other, in the order of an upgrade. " +
			"It stops at a board that fails; the same command again goes on.\n\n" + examples("piccolo upgrade ssh pi@10.0.0.11 pi@10.0.0.12 --release dist"),
		Flags: append(flags, gateFlags()...),
		Action: func(c *ucli.Context) error {
			if _, err := gateOf(c); err != nil {
				return err
			}
			if c.IsSet("except") { // the parent's flag
				return api.Invalidf("%s has no --except", c.Command.HelpName).WithHint("name only the boards that are to be upgraded")
			}
			o, err := a.provisionOptions(c)
			if err != nil {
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
					fmt.Fprintf(w, "These boards run %s. From now on `piccolo upgrade RELEASE` upgrades them.\n", plain(o.Release.Manifest.Version))
				}
			})
		},
	}
}

// signer is the key by which openRelease has accepted a release: the program in it need not have that key.
func (a *app) signer(c *ucli.Context, set *release.Set) string {
	given, _ := readReleaseKeys(c.String("key")) // openRelease has read them, if there are any
	for _, key := range append(given, a.env.Build.Keys...) {
		if _, err := release.Verify(set.Raw, set.Signature, []string{key}); err == nil {
			return key
		}
	}
	return ""
}

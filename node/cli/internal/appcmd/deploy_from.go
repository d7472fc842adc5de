package appcmd

import (
	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/deploy"
	gitsource "piccolo.io/piccolo/node/feature/rules/source"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// fromFlags returns the flags of `deploy` that describe a source.
func fromFlags() []ucli.Flag {
	return []ucli.Flag{
		&ucli.StringFlag{
			Name:  "from",
			Usage: "deploy from the Git repository or archive at this HTTPS `URL`, and keep deploying its changes",
		},
		&ucli.StringFlag{
			Name:        "branch",
			Usage:       "with --from: `NAME` of the branch or tag",
			DefaultText: "the default branch",
		},
		&ucli.StringFlag{Name: "path", Usage: "with --from: the `DIR` of the Compose file in the repository"},
		&ucli.StringFlag{Name: "secret", Usage: "with --from: `NAME` of the secret with a token or USER:PASSWORD"},
		&ucli.DurationFlag{Name: "every", Usage: "with --from: `DURATION` between fetches", DefaultText: "5m"},
		&ucli.BoolFlag{Name: "trusted", Usage: "with --from: give later commits the rights of an administrator"},
		&ucli.BoolFlag{
			Name:  "exec",
			Usage: "with --from: let later commits change writable project paths and exec rules",
		},
	}
}

func (a *Commands) deployFrom(c *ucli.Context, conn *client.HTTP, files []string) error {
	localFlags := []string{
		"file", "project-directory", "env-file", "profile",
		"build", "push", "dry-run", "clusters", "force-recreate", "no-deps", "convert-paths",
	}
	for _, name := range localFlags {
		if c.IsSet(name) {
			return api.Invalidf("flag --%s cannot be used when deploying from Git", name)
		}
	}
	pull := c.IsSet("pull")
	if pull && c.String("pull") != string(workload.PullAlways) {
		return api.Invalidf("flag --pull must be always when deploying from Git")
	}
	if !c.IsSet("from") || !c.IsSet("project-name") || len(files) > 0 {
		return api.Invalidf("deploying from Git needs --from and -p, and takes no file").
			WithHint("run `piccolo deploy -p APP --from URL`")
	}
	choices, err := fileChoices(c)
	if err != nil {
		return err
	}
	a.remarks.app = c.String("project-name")
	a.baseline = readBaseline(c.Context, conn, a.remarks.app, deploy.Edits{})
	d, err := gitsource.Follow.Call(c.Context, conn, gitsource.Request{
		App:       c.String("project-name"),
		Branch:    c.String("branch"),
		Pull:      pull,
		Conflicts: choices.Conflicts,
		Overwrite: choices.Paths.Overwrite,
		Keep:      choices.Paths.Keep,
		Remove:    choices.Paths.Remove,
		Undo:      c.Bool("yes"),
		Source: workload.Source{
			URL: c.String("from"), Path: c.String("path"), Secret: c.String("secret"),
			Every: topology.Duration(c.Duration("every")), Trusted: c.Bool("trusted"), Exec: c.Bool("exec"),
		},
	})
	if err != nil {
		return err
	}
	a.remarks.addFindings(d.Findings)
	return a.followChange(c, conn, d, a.printUnchanged)
}

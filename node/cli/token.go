package cli

import (
	"fmt"
	"io"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/topology"
)

func (a *app) tokenCommand() *ucli.Command {
	return &ucli.Command{
		Name: "token", Usage: "manage join tokens and admin tokens",
		Description: examples("piccolo token create", "piccolo token create --admin", "piccolo token ls", "piccolo token rm ID"),
		Subcommands: []*ucli.Command{a.tokenCreateCommand(), a.tokenListCommand(), a.tokenRemoveCommand()},
	}
}

func (a *app) tokenCreateCommand() *ucli.Command {
	return &ucli.Command{
		Name: "create", Usage: "create a join token and print the join command",
		Description: "The token is shown only once and is not stored. With --admin, creates a token for `piccolo login`; this requires root on a master.\n\n" +
			examples("piccolo token create", "piccolo token create --ttl 1h --description 'boards of the barn'", "piccolo token create --admin --user anna > anna.token"),
		Flags: []ucli.Flag{
			&ucli.StringFlag{Name: "role", Usage: "`ROLE` of the joining nodes: sub or master", DefaultText: "sub"},
			&ucli.GenericFlag{Name: "ttl", Value: new(days), Usage: "`DURATION` until the token expires, such as 90m", DefaultText: "24h, or never with --admin"},
			&ucli.StringFlag{Name: "description", Usage: "`TEXT` shown in the list"},
			&ucli.BoolFlag{Name: "once", Usage: "admit only one board"},
			&ucli.BoolFlag{Name: "expected", Usage: "admit only the boards listed with \"piccolo node expect\", once each"},
			adminFlag(),
			&ucli.StringFlag{Name: "user", Usage: "`NAME` of the administrator, with --admin", DefaultText: "admin"},
		},
		Action: func(c *ucli.Context) error {
			if ttl := c.Duration("ttl"); c.IsSet("ttl") && (ttl < api.MinTokenTTL || ttl > api.MaxTokenTTL) {
				return api.Invalidf("flag --ttl %s is out of range: must be between 1m and %dh (%d days)", ttl, api.MaxTokenTTL/time.Hour, api.MaxTokenTTL/(24*time.Hour))
			}
			if c.Bool("admin") {
				return a.createAdminToken(c)
			}
			if c.IsSet("user") {
				return api.Invalidf("flag --user requires --admin: join tokens do not belong to a user")
			}
			if role := topology.Role(c.String("role")); c.IsSet("role") && !role.Valid() {
				return api.Invalidf("flag --role: invalid role %q: must be sub or master", topology.Shorten(string(role)))
			}
			return a.ask(c, nil, func(c *ucli.Context, conn *client.HTTP, _ []string) error {
				t, err := conn.CreateToken(c.Context, api.TokenRequest{
					Role: topology.Role(c.String("role")), TTL: topology.Duration(c.Duration("ttl")), Description: c.String("description"),
					Once: c.Bool("once"), ExpectedOnly: c.Bool("expected"),
				})
				if err != nil {
					return err
				}
				return a.print(t, func(w io.Writer) {
					a.say("Token %s for role %s, valid until %s. Run this on the new board as root:", t.ID, t.Role, t.ExpiresAt.Local().Format(time.DateTime))
					fmt.Fprintln(w, plain(t.JoinCommand))
				})
			})
		},
	}
}

func (a *app) tokenListCommand() *ucli.Command {
	return &ucli.Command{
		Name: "ls", Aliases: []string{"list"}, Usage: "list the join tokens", Description: examples("piccolo token ls", "piccolo token ls --admin"),
		Flags: []ucli.Flag{adminFlag()},
		Action: func(c *ucli.Context) error {
			if c.Bool("admin") {
				return a.listAdminTokens(c)
			}
			return a.ask(c, nil, func(c *ucli.Context, conn *client.HTTP, _ []string) error {
				list, err := conn.Tokens(c.Context)
				if err != nil {
					return err
				}
				g := &grid{app: a, head: []string{"ID", "ROLE", "EXPIRES", "USES", "AGE", "DESCRIPTION"}}
				for _, t := range list {
					g.add(t.ID, string(t.Role), expiry(t.ExpiresAt, a.now()), usesCell(t), age(t.CreatedAt, a.now()), t.Description)
				}
				return a.printTable(list, g, "No join tokens found. Run `piccolo token create` to create one.")
			})
		},
	}
}

func usesCell(t auth.JoinRecord) string {
	switch {
	case t.Once:
		return fmt.Sprintf("%d of 1", t.Uses)
	case t.ExpectedOnly:
		return fmt.Sprintf("%d, expected boards only", t.Uses)
	}
	return fmt.Sprint(t.Uses)
}

func expiry(t, now time.Time) string {
	if !t.After(now) {
		return "expired"
	}
	return ago(t, now)
}

func (a *app) tokenRemoveCommand() *ucli.Command {
	return &ucli.Command{
		Name: "rm", Aliases: []string{"remove"}, Usage: "revoke a token", ArgsUsage: "ID",
		Description: "Nodes that joined with the token stay in the cluster.\n\n" + examples("piccolo token rm abcdefghij", "piccolo token rm --admin klmnopqrst"),
		Flags:       []ucli.Flag{adminFlag()},
		Action: a.serverAction([]string{"ID"}, func(c *ucli.Context, conn *client.HTTP, arg []string) error {
			if err := removeToken(c, conn, arg[0]); err != nil {
				return err
			}
			return a.printLine(done{"removed"}, "Token %s removed.\n", plain(arg[0]))
		}),
	}
}

// adminFlag makes a token command operate on admin tokens instead of join tokens.
func adminFlag() ucli.Flag {
	return &ucli.BoolFlag{Name: "admin", Usage: "operate on admin tokens (for \"piccolo login\") instead of join tokens"}
}

func (a *app) createAdminToken(c *ucli.Context) error {
	for _, flag := range []string{"role", "once", "expected"} {
		if c.IsSet(flag) {
			return api.Invalidf("flags --admin and --%s cannot be combined: an admin token cannot be used to join", flag)
		}
	}
	return a.ask(c, nil, func(c *ucli.Context, conn *client.HTTP, _ []string) error {
		t, err := conn.CreateAdminToken(c.Context, api.AdminTokenRequest{
			User: c.String("user"), TTL: topology.Duration(c.Duration("ttl")), Description: c.String("description"),
		})
		if err != nil {
			return err
		}
		return a.print(t, func(w io.Writer) {
			until := "never expires"
			if !t.ExpiresAt.IsZero() {
				until = "valid until " + t.ExpiresAt.Local().Format(time.DateTime)
			}
			a.say("Admin token %s for %s, %s. Use it with `piccolo login`. It is shown only once; keep it secret.", t.ID, plain(t.User), until)
			fmt.Fprintln(w, plain(t.Token))
		})
	})
}

func (a *app) listAdminTokens(c *ucli.Context) error {
	return a.ask(c, nil, func(c *ucli.Context, conn *client.HTTP, _ []string) error {
		list, err := conn.AdminTokens(c.Context)
		if err != nil {
			return err
		}
		return a.print(list, func(w io.Writer) {
			g := &grid{app: a, head: []string{"ID", "USER", "EXPIRES", "AGE", "DESCRIPTION"}}
			for _, t := range list {
				expires := "never"
				if !t.ExpiresAt.IsZero() {
					expires = expiry(t.ExpiresAt, a.now())
				}
				g.add(t.ID, t.User, expires, age(t.CreatedAt, a.now()), t.Description)
			}
			g.write(w)
		})
	})
}

// removeToken removes a join token, or an admin token with --admin.
func removeToken(c *ucli.Context, conn *client.HTTP, id string) error {
	if c.Bool("admin") {
		return conn.DeleteAdminToken(c.Context, id)
	}
	return conn.DeleteToken(c.Context, id)
}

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
		Name: "token", Usage: "make and remove tokens, for boards to join and for administrators",
		Description: examples("piccolo token create", "piccolo token create --admin", "piccolo token ls", "piccolo token rm ID"),
		Subcommands: []*ucli.Command{a.tokenCreateCommand(), a.tokenListCommand(), a.tokenRemoveCommand()},
	}
}

func (a *app) tokenCreateCommand() *ucli.Command {
	return &ucli.Command{
		Name: "create", Usage: "make a join token and print the line to type",
		Description: "The token is shown this once and stored nowhere. With --admin it is one for `piccolo login`, which only root on a master may make.\n\n" +
			examples("piccolo token create", "piccolo token create --ttl 1h --description 'boards of the barn'", "piccolo token create --admin --user anna > anna.token"),
		Flags: []ucli.Flag{
			&ucli.StringFlag{Name: "role", Usage: "`ROLE` that nodes join in: sub or master", DefaultText: "sub"},
			&ucli.GenericFlag{Name: "ttl", Value: new(days), Usage: "`DURATION` until it expires, such as 90m", DefaultText: "24h, or never with --admin"},
			&ucli.StringFlag{Name: "description", Usage: "`TEXT` shown in the list"},
			&ucli.BoolFlag{Name: "once", Usage: "let in one board only"},
			&ucli.BoolFlag{Name: "expected", Usage: "let in only the boards of \"piccolo node expect\", each once"},
			adminFlag(),
			&ucli.StringFlag{Name: "user", Usage: "`NAME` of the administrator, with --admin", DefaultText: "admin"},
		},
		Action: func(c *ucli.Context) error {
			if ttl := c.Duration("ttl"); c.IsSet("ttl") && (ttl < api.MinTokenTTL || ttl > api.MaxTokenTTL) {
				return api.Invalidf("flag --ttl %s is out of bounds: use 1m to %dh, which is %d days", ttl, api.MaxTokenTTL/time.Hour, api.MaxTokenTTL/(24*time.Hour))
			}
			if c.Bool("admin") {
				return a.createAdminToken(c)
			}
			if c.IsSet("user") {
				return api.Invalidf("flag --user goes with --admin: a join token is nobody's")
			}
			if role := topology.Role(c.String("role")); c.IsSet("role") && !role.Valid() {
				return api.Invalidf("flag --role: %q is not a role: use sub or master", topology.Shorten(string(role)))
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
					a.say("Token %s for role %s, valid until %s. On the new board, as root:", t.ID, t.Role, t.ExpiresAt.Local().Format(time.DateTime))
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
				return a.printTable(list, g, "There is no join token: `piccolo token create` makes one.")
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
		Name: "rm", Aliases: []string{"remove"}, Usage: "make a token worthless", ArgsUsage: "ID",
		Description: "Nodes that joined with it stay.\n\n" + examples("piccolo token rm abcdefghij", "piccolo token rm --admin klmnopqrst"),
		Flags:       []ucli.Flag{adminFlag()},
		Action: a.serverAction([]string{"ID"}, func(c *ucli.Context, conn *client.HTTP, arg []string) error {
			if err := removeToken(c, conn, arg[0]); err != nil {
				return err
			}
			return a.printLine(done{"removed"}, "Token %s is removed.\n", plain(arg[0]))
		}),
	}
}

// adminFlag turns a command about join tokens into one about administrators'.
func adminFlag() ucli.Flag {
	return &ucli.BoolFlag{Name: "admin", Usage: "an administrator's token, for \"piccolo login\", instead of a join token"}
}

func (a *app) createAdminToken(c *ucli.Context) error {
	for _, flag := range []string{"role", "once", "expected"} {
		if c.IsSet(flag) {
			return api.Invalidf("flags --admin and --%s: an administrator's token lets no node join, use one of them", flag)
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
			until := "it does not expire"
			if !t.ExpiresAt.IsZero() {
				until = "valid until " + t.ExpiresAt.Local().Format(time.DateTime)
			}
			a.say("Administrator's token %s for %s, %s. It is shown this once: keep it secret, for `piccolo login`.", t.ID, plain(t.User), until)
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

// removeToken removes a token of either kind.
func removeToken(c *ucli.Context, conn *client.HTTP, id string) error {
	if c.Bool("admin") {
		return conn.DeleteAdminToken(c.Context, id)
	}
	return conn.DeleteToken(c.Context, id)
}

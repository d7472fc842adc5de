package clustercmd

import (
	"fmt"
	"io"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cli/internal/adapter"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/users"
	"piccolo.io/piccolo/topology"
)

// TokenCommands returns the commands below `piccolo token`.
func (a *Commands) TokenCommands() []kit.Command {
	return []kit.Command{{
		Path:  "token",
		Usage: "manage join tokens and admin tokens",
		Examples: []string{
			"piccolo token create",
			"piccolo token create --admin",
			"piccolo token ls",
			"piccolo token rm ID",
		},
	}, {
		Path:  "token create",
		Usage: "create a join token and print the join command",
		Help: "The token is shown only once and is not stored. With --admin, creates a token for `piccolo login`; " +
			"this requires root on a master.",
		Examples: []string{"piccolo token create", "piccolo token create --ttl 1h --description 'boards of the barn'",
			"piccolo token create --admin --user anna > anna.token"},
		Flags: []ucli.Flag{
			&ucli.StringFlag{Name: "role", Usage: "`ROLE` of the joining nodes: sub or master", DefaultText: "sub"},
			&ucli.GenericFlag{
				Name:        "ttl",
				Value:       new(kit.Days),
				Usage:       "`DURATION` until the token expires, such as 90m",
				DefaultText: "24h, or never with --admin",
			},
			&ucli.StringFlag{Name: "description", Usage: "`TEXT` shown in the list"},
			&ucli.BoolFlag{Name: "once", Usage: "admit only one board"},
			&ucli.BoolFlag{
				Name:  "expected",
				Usage: "admit only the boards listed with \"piccolo node expect\", once each",
			},
			adminFlag(),
			&ucli.StringFlag{Name: "user", Usage: "`NAME` of the administrator, with --admin", DefaultText: "admin"},
		},
		Run: a.createToken,
	}, {
		Path:     "token ls",
		Usage:    "list the join tokens",
		Examples: []string{"piccolo token ls", "piccolo token ls --admin"},
		Flags:    []ucli.Flag{adminFlag()},
		Run:      a.listTokens,
	}, {
		Path:  "token rm",
		Args:  "ID",
		Usage: "revoke a token",
		Help: "Nodes that joined with the token stay in the cluster. " +
			"With --admin, lists the keys, users and join tokens that the token has created, " +
			"and the commands that revoke them.",
		Examples: []string{"piccolo token rm abcdefghij", "piccolo token rm --admin klmnopqrst"},
		Flags:    []ucli.Flag{adminFlag()},
		Run:      a.removeToken,
	}}
}

func (a *Commands) removeToken(c *ucli.Context, conn *client.HTTP, arg []string) error {
	const done = "Token %s removed.\n"
	if !c.Bool("admin") {
		return a.Change((*client.HTTP).DeleteToken, "removed", done)(c, conn, arg)
	}
	if err := a.Change((*client.HTTP).DeleteAdminToken, "removed", done)(c, conn, arg); err != nil {
		return err
	}
	ctx := op.WithTerminal(c.Context, adapter.TerminalOf(a.Session, c, conn))
	users.NoteRemainingAccess(ctx, conn, auth.Creator{TokenID: arg[0]})
	return nil
}

func (a *Commands) createToken(c *ucli.Context, conn *client.HTTP, _ []string) error {
	ttl := c.Duration("ttl")
	role := topology.Role(c.String("role"))
	switch {
	case c.IsSet("ttl") && (ttl < api.MinTokenTTL || ttl > api.MaxTokenTTL):
		return api.Invalidf("flag --ttl %s is out of range: must be between 1m and %dh (%d days)",
			ttl, api.MaxTokenTTL/time.Hour, api.MaxTokenTTL/(24*time.Hour))
	case c.Bool("admin"):
		return a.createAdminToken(c, conn)
	case c.IsSet("user"):
		return api.Invalidf("flag --user requires --admin: join tokens do not belong to a user")
	case c.IsSet("role") && !role.Valid():
		return api.Invalidf("flag --role: invalid role %q: must be sub or master", topology.Shorten(string(role)))
	}
	t, err := conn.CreateToken(c.Context, api.TokenRequest{
		Role:         role,
		TTL:          topology.Duration(ttl),
		Description:  c.String("description"),
		Once:         c.Bool("once"),
		ExpectedOnly: c.Bool("expected"),
	})
	if err != nil {
		return err
	}
	return a.Print(t, func(w io.Writer) {
		a.Notef("Join token %s for role %s, %s. Run this on the new board as root:",
			t.ID, t.Role, op.Expiry(t.ExpiresAt))
		fmt.Fprintln(w, display.Sanitize(t.JoinCommand))
	})
}

func (a *Commands) listTokens(c *ucli.Context, conn *client.HTTP, _ []string) error {
	if c.Bool("admin") {
		columns := []string{"ID", "USER", "EXPIRES", "AGE", "LAST USED", "USED FROM", "CREATED BY", "DESCRIPTION"}
		tokens := kit.Live((*client.HTTP).AdminTokens)
		return kit.ShowTable(a.Session, tokens, "No admin tokens found.", columns, adminTokenRow)(c, conn, nil)
	}
	const none = "No join tokens found. Run `piccolo token create` to create one."
	columns := []string{"ID", "ROLE", "EXPIRES", "USES", "AGE", "LAST USED", "CREATED BY", "DESCRIPTION"}
	return kit.ShowTable(a.Session, kit.Live((*client.HTTP).Tokens), none, columns, joinTokenRow)(c, conn, nil)
}

func adminTokenRow(t api.AdminToken) []any {
	return []any{
		t.ID, t.User, op.Expiry(t.ExpiresAt), op.Age(t.CreatedAt),
		lastUsedCell(t.LastUsed, t.CreatedBy), t.LastUsedFrom, t.CreatedBy.String(), t.Description,
	}
}

func joinTokenRow(t auth.JoinRecord) []any {
	return []any{
		t.ID, string(t.Role), op.Expiry(t.ExpiresAt), usesCell(t), op.Age(t.CreatedAt),
		lastUsedCell(t.LastUsed, t.CreatedBy), t.CreatedBy.String(), t.Description,
	}
}

func lastUsedCell(at time.Time, creator auth.Creator) any {
	switch {
	case !at.IsZero():
		return at
	case creator.Known():
		return "never"
	}
	return "unknown" // the release that created the token did not record uses either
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

// adminFlag makes a token command operate on admin tokens instead of join tokens.
func adminFlag() ucli.Flag {
	return &ucli.BoolFlag{
		Name:  "admin",
		Usage: "operate on admin tokens (for \"piccolo login\") instead of join tokens",
	}
}

func (a *Commands) createAdminToken(c *ucli.Context, conn *client.HTTP) error {
	for _, flag := range []string{"role", "once", "expected"} {
		if c.IsSet(flag) {
			return api.Invalidf("flags --admin and --%s cannot be combined: an admin token cannot be used to join",
				flag)
		}
	}
	t, err := conn.CreateAdminToken(c.Context, api.AdminTokenRequest{
		User: c.String("user"), TTL: topology.Duration(c.Duration("ttl")), Description: c.String("description"),
	})
	if err != nil {
		return err
	}
	return a.Print(t, func(w io.Writer) {
		a.Notef("Admin token %s for %s, %s. Use it with `piccolo login`. It is shown only once; keep it secret.",
			t.ID, display.Sanitize(t.User), op.Expiry(t.ExpiresAt))
		fmt.Fprintln(w, display.Sanitize(t.Token))
	})
}

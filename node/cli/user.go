package cli

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	ucli "github.com/urfave/cli/v2"
	"golang.org/x/term"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/topology"
)

const rolesHelp = "A viewer reads, but no logs and no configs. An operator also reads those, deploys, scales and restarts, but nothing that reaches into a board. " +
	"metrics reads figures only. An admin may do everything, and only root on a master makes one.\n\n"

func (a *app) userCommand() *ucli.Command {
	return &ucli.Command{
		Name: "user", Usage: "let people in, each with a role",
		Description: rolesHelp + examples("piccolo user add anna --role viewer", "piccolo key create anna > anna.key", "piccolo user ls"),
		Subcommands: []*ucli.Command{
			{
				Name: "add", Aliases: []string{"create"}, Usage: "make a user", ArgsUsage: "NAME", Flags: rightsFlags(),
				Description: rolesHelp + examples("piccolo user add anna --role viewer", "piccolo user add ben --role operator --app shop --exec"),
				Action:      a.serverAction([]string{"NAME"}, a.addUser),
			},
			{
				Name: "set", Usage: "give a user other rights, in place of all that he had", ArgsUsage: "NAME", Flags: rightsFlags(),
				Description: "His keys and sessions have them at once.\n\n" + examples("piccolo user set anna --role operator --app shop"),
				Action:      a.serverAction([]string{"NAME"}, a.setUser),
			},
			{
				Name: "passwd", Usage: "give a user a password, for a browser", ArgsUsage: "NAME",
				Description: "Asks for it, or reads one line of the standard input. His sessions end.\n\n" + examples("piccolo user passwd anna"),
				Action:      a.serverAction([]string{"NAME"}, a.setPassword),
			},
			{Name: "ls", Aliases: []string{"list"}, Usage: "list the users", Description: examples("piccolo user ls"), Action: a.serverAction(nil, a.listUsers)},
			{
				Name: "rm", Aliases: []string{"remove"}, Usage: "remove a user with his keys", ArgsUsage: "NAME", Description: examples("piccolo user rm anna"),
				Action: a.changeAction("NAME", (*client.HTTP).RemoveUser, "removed", "User %s is removed.\n"),
			},
		},
	}
}

func rightsFlags() []ucli.Flag {
	return []ucli.Flag{
		&ucli.StringFlag{Name: "role", Usage: "`ROLE`: viewer, operator, admin or metrics"},
		&ucli.StringSliceFlag{Name: "app", Usage: "only for `APP`; may be given several times", DefaultText: "all apps"},
		&ucli.BoolFlag{Name: "exec", Usage: "let an operator run commands in containers"},
	}
}

func rightsOf(c *ucli.Context) (auth.Rights, error) {
	r := auth.Rights{Role: auth.Role(c.String("role")), Exec: c.Bool("exec")}
	if !c.IsSet("role") {
		return r, api.Invalidf("%s: --role is missing", c.Command.HelpName).WithHint("use viewer, operator, admin or metrics")
	}
	for _, list := range c.StringSlice("app") {
		r.Apps = append(r.Apps, strings.Split(list, ",")...)
	}
	slices.Sort(r.Apps)
	r.Apps = slices.Compact(r.Apps)
	return r, r.Validate()
}

// rightsCells are the columns ROLE and APPS.
func rightsCells(r auth.Rights) (role, apps string) {
	if role, apps = string(r.Role), strings.Join(r.Apps, ", "); r.Exec {
		role += " with exec"
	}
	if apps == "" {
		apps = "all"
	}
	return role, apps
}

func (a *app) addUser(c *ucli.Context, conn *client.HTTP, arg []string) error {
	rights, err := rightsOf(c)
	if err != nil {
		return err
	}
	u, err := conn.AddUser(c.Context, api.UserRequest{Name: arg[0], Rights: rights})
	if err != nil {
		return err
	}
	return a.printLine(u, "User %s is made, as %s. `piccolo key create %[1]s` gives a key for `piccolo login`.\n", plain(u.Name), plain(string(u.Rights.Role)))
}

func (a *app) setUser(c *ucli.Context, conn *client.HTTP, arg []string) error {
	rights, err := rightsOf(c)
	if err != nil {
		return err
	}
	u, err := conn.PatchUser(c.Context, arg[0], api.UserPatch{Rights: &rights})
	if err != nil {
		return err
	}
	role, apps := rightsCells(u.Rights)
	return a.printLine(u, "User %s is %s; apps: %s.\n", plain(u.Name), plain(role), plain(apps))
}

func (a *app) setPassword(c *ucli.Context, conn *client.HTTP, arg []string) error {
	password, err := a.readPassword()
	if err != nil {
		return err
	}
	if err := auth.ValidatePassword(auth.Secret(password)); err != nil {
		return err
	}
	u, err := conn.PatchUser(c.Context, arg[0], api.UserPatch{Password: &password})
	if err != nil {
		return err
	}
	return a.printLine(u, "User %s has a new password.\n", plain(u.Name))
}

// readPassword asks twice on a terminal, without an echo.
func (a *app) readPassword() (string, error) {
	f, ok := a.streams.In.(*os.File)
	if !ok || !a.terminal(f) {
		text, err := a.readFile("-")
		line, _, _ := strings.Cut(strings.TrimPrefix(string(text), "\ufeff"), "\n")
		return strings.TrimSuffix(line, "\r"), err
	}
	var typed [2]string
	for i, prompt := range []string{"Password: ", "Again: "} {
		fmt.Fprint(a.streams.Err, prompt)
		text, err := term.ReadPassword(int(f.Fd()))
		if a.say(""); err != nil {
			return "", fmt.Errorf("read the password: %w", err)
		}
		typed[i] = string(text)
	}
	if typed[0] != typed[1] {
		return "", api.Invalidf("the two passwords differ")
	}
	return typed[0], nil
}

func (a *app) listUsers(c *ucli.Context, conn *client.HTTP, _ []string) error {
	list, err := conn.Users(c.Context)
	if err != nil {
		return err
	}
	g := &grid{app: a, head: []string{"NAME", "ROLE", "APPS", "PASSWORD", "AGE"}}
	for _, u := range list {
		role, apps := rightsCells(u.Rights)
		g.add(u.Name, role, apps, map[bool]string{true: "yes"}[u.HasPassword], age(u.CreatedAt, a.now()))
	}
	return a.printTable(list, g, "There is no user: `piccolo user add` makes one.")
}

func (a *app) keyCommand() *ucli.Command {
	return &ucli.Command{
		Name: "key", Usage: "make and remove API tokens with a role, for users and programs",
		Description: examples("piccolo key create anna", "piccolo key create prometheus --role metrics", "piccolo key ls", "piccolo key rm ID"),
		Subcommands: []*ucli.Command{
			{
				Name: "create", Usage: "make a key and print it", ArgsUsage: "NAME",
				Description: "Without --role it is a key of the user NAME: it has his rights, and ends with him. The key is shown this once and stored nowhere.\n\n" +
					rolesHelp + examples("piccolo key create anna > anna.key", "piccolo key create ci --role operator --app shop --ttl 90d"),
				Flags: append(rightsFlags(),
					&ucli.GenericFlag{Name: "ttl", Value: new(days), Usage: "`DURATION` until it expires, such as 30d; 0 for never", DefaultText: "a year"},
					&ucli.StringFlag{Name: "description", Usage: "`TEXT` shown in the list"}),
				Action: a.serverAction([]string{"NAME"}, a.createKey),
			},
			{Name: "ls", Aliases: []string{"list"}, Usage: "list the keys, and when each was used last", Description: examples("piccolo key ls"), Action: a.serverAction(nil, a.listKeys)},
			{
				Name: "rm", Aliases: []string{"remove"}, Usage: "make a key worthless", ArgsUsage: "ID", Description: examples("piccolo key rm abcdefghij"),
				Action: a.changeAction("ID", (*client.HTTP).RemoveKey, "removed", "Key %s is removed.\n"),
			},
		},
	}
}

func (a *app) createKey(c *ucli.Context, conn *client.HTTP, arg []string) error {
	r := api.KeyRequest{Name: arg[0], Description: c.String("description")}
	if c.IsSet("role") || c.IsSet("app") || c.IsSet("exec") {
		rights, err := rightsOf(c)
		if err != nil {
			return err
		}
		r.Rights = &rights
	}
	if c.IsSet("ttl") {
		r.TTL = new(topology.Duration(c.Duration("ttl")))
	}
	k, err := conn.CreateKey(c.Context, r)
	if err != nil {
		return err
	}
	return a.print(k, func(w io.Writer) {
		until := "it does not expire"
		if !k.ExpiresAt.IsZero() {
			until = "valid until " + k.ExpiresAt.Local().Format(time.DateTime)
		}
		a.say("Key %s for %s, as %s, %s. It is shown this once: keep it secret.", plain(k.ID), plain(k.Name), plain(string(k.Rights.Role)), until)
		fmt.Fprintln(w, plain(k.Token))
	})
}

func (a *app) listKeys(c *ucli.Context, conn *client.HTTP, _ []string) error {
	list, err := conn.Keys(c.Context)
	if err != nil {
		return err
	}
	g := &grid{app: a, head: []string{"ID", "NAME", "ROLE", "APPS", "EXPIRES", "LAST USED", "DESCRIPTION"}}
	for _, k := range list {
		expires, used := "never", "never"
		if !k.ExpiresAt.IsZero() {
			expires = expiry(k.ExpiresAt, a.now())
		}
		if !k.LastUsed.IsZero() {
			used = ago(k.LastUsed, a.now())
		}
		role, apps := rightsCells(k.Rights)
		g.add(k.ID, k.Name, role, apps, expires, used, k.Description)
	}
	return a.printTable(list, g, "There is no key: `piccolo key create` makes one.")
}

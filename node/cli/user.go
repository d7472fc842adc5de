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

const rolesHelp = "A viewer has read-only access, excluding logs and configs. An operator can also read those, and can deploy, scale and restart apps that need no host access. " +
	"The metrics role can only read metrics. An admin has full access; only root on a master can create one.\n\n"

func (a *app) userCommand() *ucli.Command {
	return &ucli.Command{
		Name: "user", Usage: "manage users and their roles",
		Description: rolesHelp + examples("piccolo user add anna --role viewer", "piccolo key create anna > anna.key", "piccolo user ls"),
		Subcommands: []*ucli.Command{
			{
				Name: "add", Aliases: []string{"create"}, Usage: "create a user", ArgsUsage: "NAME", Flags: rightsFlags(),
				Description: rolesHelp + examples("piccolo user add anna --role viewer", "piccolo user add ben --role operator --app shop --exec"),
				Action:      a.serverAction([]string{"NAME"}, a.addUser),
			},
			{
				Name: "set", Usage: "replace a user's permissions", ArgsUsage: "NAME", Flags: rightsFlags(),
				Description: "The change applies immediately to the user's keys and sessions.\n\n" + examples("piccolo user set anna --role operator --app shop"),
				Action:      a.serverAction([]string{"NAME"}, a.setUser),
			},
			{
				Name: "passwd", Usage: "set a user's password for the web console", ArgsUsage: "NAME",
				Description: "Prompts for the password, or reads one line from standard input. Ends the user's existing sessions.\n\n" + examples("piccolo user passwd anna"),
				Action:      a.serverAction([]string{"NAME"}, a.setPassword),
			},
			{Name: "ls", Aliases: []string{"list"}, Usage: "list the users", Description: examples("piccolo user ls"), Action: a.serverAction(nil, a.listUsers)},
			{
				Name: "rm", Aliases: []string{"remove"}, Usage: "remove a user and their keys", ArgsUsage: "NAME", Description: examples("piccolo user rm anna"),
				Action: a.changeAction("NAME", (*client.HTTP).RemoveUser, "removed", "User %s removed.\n"),
			},
		},
	}
}

func rightsFlags() []ucli.Flag {
	return []ucli.Flag{
		&ucli.StringFlag{Name: "role", Usage: "`ROLE`: viewer, operator, admin or metrics"},
		&ucli.StringSliceFlag{Name: "app", Usage: "restrict access to `APP`; may be repeated", DefaultText: "all apps"},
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

// rightsCells returns the ROLE and APPS columns.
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
	return a.printLine(u, "User %s created with role %s. Run `piccolo key create %[1]s` to create a key for `piccolo login`.\n", plain(u.Name), plain(string(u.Rights.Role)))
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
	return a.printLine(u, "User %s now has role %s; apps: %s.\n", plain(u.Name), plain(role), plain(apps))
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
	return a.printLine(u, "Password of user %s updated.\n", plain(u.Name))
}

// readPassword prompts twice without echo on a terminal. Otherwise it reads the first line of stdin.
func (a *app) readPassword() (string, error) {
	f, ok := a.streams.In.(*os.File)
	if !ok || !a.terminal(f) {
		text, err := a.readFile("-")
		line, _, _ := strings.Cut(strings.TrimPrefix(string(text), "\ufeff"), "\n")
		return strings.TrimSuffix(line, "\r"), err
	}
	var typed [2]string
	for i, prompt := range []string{"Password: ", "Confirm password: "} {
		fmt.Fprint(a.streams.Err, prompt)
		text, err := term.ReadPassword(int(f.Fd()))
		if a.say(""); err != nil {
			return "", fmt.Errorf("cannot read the password: %w", err)
		}
		typed[i] = string(text)
	}
	if typed[0] != typed[1] {
		return "", api.Invalidf("passwords do not match")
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
	return a.printTable(list, g, "No users found. Run `piccolo user add` to create one.")
}

func (a *app) keyCommand() *ucli.Command {
	return &ucli.Command{
		Name: "key", Usage: "manage API keys for users and programs",
		Description: examples("piccolo key create anna", "piccolo key create prometheus --role metrics", "piccolo key ls", "piccolo key rm ID"),
		Subcommands: []*ucli.Command{
			{
				Name: "create", Usage: "create a key and print it", ArgsUsage: "NAME",
				Description: "Without --role, the key belongs to the user NAME: it has that user's permissions and is removed with the user. The key is shown only once and is not stored.\n\n" +
					rolesHelp + examples("piccolo key create anna > anna.key", "piccolo key create ci --role operator --app shop --ttl 90d"),
				Flags: append(rightsFlags(),
					&ucli.GenericFlag{Name: "ttl", Value: new(days), Usage: "`DURATION` until the key expires, such as 30d; 0 for never", DefaultText: "a year"},
					&ucli.StringFlag{Name: "description", Usage: "`TEXT` shown in the list"}),
				Action: a.serverAction([]string{"NAME"}, a.createKey),
			},
			{Name: "ls", Aliases: []string{"list"}, Usage: "list the keys and when each was last used", Description: examples("piccolo key ls"), Action: a.serverAction(nil, a.listKeys)},
			{
				Name: "rm", Aliases: []string{"remove"}, Usage: "revoke a key", ArgsUsage: "ID", Description: examples("piccolo key rm abcdefghij"),
				Action: a.changeAction("ID", (*client.HTTP).RemoveKey, "removed", "Key %s removed.\n"),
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
		until := "never expires"
		if !k.ExpiresAt.IsZero() {
			until = "valid until " + k.ExpiresAt.Local().Format(time.DateTime)
		}
		a.say("Key %s for %s with role %s, %s. It is shown only once; keep it secret.", plain(k.ID), plain(k.Name), plain(string(k.Rights.Role)), until)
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
	return a.printTable(list, g, "No keys found. Run `piccolo key create` to create one.")
}

package cli

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/topology"
)

const rolesHelp = "A viewer has read-only access, excluding logs and configs. An operator can also read those, and can deploy, scale and restart apps that need no host access. " +
	"The metrics role can only read metrics. An admin has full access; only root on a master can create one."

func (a *app) userCommands() []command {
	return []command{{
		path: "user", usage: "manage users and their roles",
		help:     rolesHelp,
		examples: []string{"piccolo user add anna --role viewer", "piccolo key create anna > anna.key", "piccolo user ls"},
	}, {
		path: "user add", args: "NAME", alias: "create", usage: "create a user",
		help:     rolesHelp,
		examples: []string{"piccolo user add anna --role viewer", "piccolo user add ben --role operator --app shop --exec"},
		flags:    rightsFlags(),
		run:      a.addUser,
	}, {
		path: "user set", args: "NAME", usage: "replace a user's permissions",
		help:     "The change applies immediately to the user's keys and sessions.",
		examples: []string{"piccolo user set anna --role operator --app shop"},
		flags:    rightsFlags(),
		run:      a.setUser,
	}, {
		path: "user passwd", args: "NAME", usage: "set a user's password for the web console",
		help:     "Prompts for the password, or reads one line from standard input. Ends the user's existing sessions.",
		examples: []string{"piccolo user passwd anna"},
		run:      a.setPassword,
	}, {
		path: "user ls", usage: "list the users",
		run: showTable(a, live((*client.HTTP).Users), "No users found. Run `piccolo user add` to create one.",
			[]string{"NAME", "ROLE", "APPS", "PASSWORD", "AGE"}, func(u api.User) []any {
				role, apps := rightsCells(u.Rights)
				return []any{u.Name, role, apps, map[bool]string{true: "yes"}[u.HasPassword], op.Age(u.CreatedAt)}
			}),
	}, {
		path: "user rm", args: "NAME", usage: "remove a user and their keys",
		examples: []string{"piccolo user rm anna"},
		run:      a.change(a.removeUser, "removed", "User %s removed.\n"),
	}}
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
	return role, cmp.Or(apps, "all")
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
	return a.printLine(u, "User %s created with role %s. Run `piccolo key create %[1]s` to create a key for `piccolo login`.\n", u.Name, string(u.Rights.Role))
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
	return a.printLine(u, "User %s now has role %s; apps: %s.\n", u.Name, role, apps)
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
	return a.printLine(u, "Password of user %s updated.\n", u.Name)
}

func (a *app) keyCommands() []command {
	return []command{{
		path: "key", usage: "manage API keys for users and programs",
		examples: []string{"piccolo key create anna", "piccolo key create prometheus --role metrics", "piccolo key ls",
			"piccolo key rm ID"},
	}, {
		path: "key create", args: "NAME", usage: "create a key and print it",
		help: "Without --role, the key belongs to the user NAME: it has that user's permissions and is removed with the user. The " +
			"key is shown only once and is not stored.\n\n" + rolesHelp,
		examples: []string{"piccolo key create anna > anna.key", "piccolo key create ci --role operator --app shop --ttl 90d"},
		flags: append(rightsFlags(),
			&ucli.GenericFlag{Name: "ttl", Value: new(days), Usage: "`DURATION` until the key expires, such as 30d; 0 for never", DefaultText: "a year"},
			&ucli.StringFlag{Name: "description", Usage: "`TEXT` shown in the list"}),
		run: a.createKey,
	}, {
		path: "key ls", usage: "list the keys and when each was last used",
		run: showTable(a, live((*client.HTTP).Keys), "No keys found. Run `piccolo key create` to create one.",
			[]string{"ID", "NAME", "ROLE", "APPS", "EXPIRES", "LAST USED", "DESCRIPTION"}, a.keyRow),
	}, {
		path: "key rm", args: "ID", usage: "revoke a key",
		examples: []string{"piccolo key rm abcdefghij"},
		run:      a.change(a.removeKey, "removed", "Key %s removed.\n"),
	}}
}

func (a *app) keyRow(k api.Key) []any {
	used := "never"
	if !k.LastUsed.IsZero() {
		used = ago(k.LastUsed, a.now())
	}
	role, apps := rightsCells(k.Rights)
	return []any{k.ID, k.Name, role, apps, op.Expiry(k.ExpiresAt), used, k.Description}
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
		a.notef("Key %s for %s with role %s, %s. It is shown only once; keep it secret.",
			sanitize(k.ID), sanitize(k.Name), sanitize(string(k.Rights.Role)), op.Expiry(k.ExpiresAt))
		fmt.Fprintln(w, sanitize(k.Token))
	})
}

package users

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/rules"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const rolesHelp = "A viewer has read-only access, excluding logs and configs. " +
	"An operator can also read those, and can deploy, scale and restart apps that need no host access. " +
	"The metrics role can only read metrics. An admin has full access; only root on a master can create one."

// Commands returns the feature's commands.
func Commands() []op.Command {
	return append(userCommands(), keyCommands()...)
}

func userCommands() []op.Command {
	return []op.Command{{
		Path: "user", Usage: "manage users and their roles",
		Help: rolesHelp,
		Examples: []string{
			"piccolo user add anna --role viewer",
			"piccolo key create anna > anna.key",
			"piccolo user ls",
		},
	}, {
		Path: "user add", Args: "NAME", Alias: "create", Usage: "create a user",
		Help: rolesHelp,
		Examples: []string{
			"piccolo user add anna --role viewer",
			"piccolo user add ben --role operator --app shop --exec",
		},
		Action: op.Custom(runAdd),
	}, {
		Path: "user set", Args: "NAME", Usage: "replace a user's permissions",
		Help:     "The change applies immediately to the user's keys and sessions.",
		Examples: []string{"piccolo user set anna --role operator --app shop"},
		Action:   op.Custom(runSet),
	}, {
		Path: "user passwd", Args: "NAME", Usage: "set a user's password for the web console",
		Help:     "Prompts for the password, or reads one line from standard input. Ends the user's existing sessions.",
		Examples: []string{"piccolo user passwd anna"},
		Action:   op.Custom(runPasswd),
	}, {
		Path: "user ls", Usage: "list the users",
		Action: op.Table(api.ListUsers, "No users found. Run `piccolo user add` to create one.",
			[]string{"NAME", "ROLE", "APPS", "PASSWORD", "AGE", "CREATED BY"}, userRow),
	}, {
		Path: "user rm", Args: "NAME", Usage: "remove a user and their API keys",
		Examples: []string{"piccolo user rm anna"},
		Action:   op.Custom(runRemoveUser),
	}}
}

func keyCommands() []op.Command {
	return []op.Command{{
		Path: "key", Usage: "manage API keys for users and programs",
		Examples: []string{"piccolo key create anna", "piccolo key create prometheus --role metrics", "piccolo key ls",
			"piccolo key rm ID"},
	}, {
		Path: "key create", Args: "NAME", Usage: "create an API key and print it",
		Help: "Without --role, the key belongs to the user NAME: " +
			"it has that user's permissions and is removed with the user. The " +
			"key is shown only once and is not stored.\n\n" + rolesHelp,
		Examples: []string{
			"piccolo key create anna > anna.key",
			"piccolo key create ci --role operator --app shop --ttl 90d",
		},
		Action: op.Custom(runCreateKey),
	}, {
		Path: "key ls", Usage: "list the API keys and when each was last used",
		Action: op.Table(api.ListKeys, "No keys found. Run `piccolo key create` to create one.",
			[]string{"ID", "NAME", "ROLE", "APPS", "EXPIRES", "LAST USED", "USED FROM", "CREATED BY", "DESCRIPTION"},
			keyRow),
	}, {
		Path: "key rm", Args: "ID", Usage: "revoke an API key",
		Examples: []string{"piccolo key rm abcdefghij"},
		Action:   op.Custom(runRemoveKey),
	}}
}

type rightsFlags struct {
	Name string   `arg:""`
	Role *string  `help:"{ROLE}: viewer, operator, admin or metrics"`
	App  []string `help:"restrict access to {APP}; may be repeated" unset:"all apps"`
	Exec *bool    `help:"let an operator run commands in containers"`
}

func (f rightsFlags) rights(command string) (auth.Rights, error) {
	if f.Role == nil {
		return auth.Rights{}, api.Invalidf("piccolo %s: --role is missing", command).
			WithHint("use viewer, operator, admin or metrics")
	}
	r := auth.Rights{Role: auth.Role(*f.Role), Exec: f.Exec != nil && *f.Exec}
	for _, list := range f.App {
		r.Apps = append(r.Apps, strings.Split(list, ",")...)
	}
	slices.Sort(r.Apps)
	r.Apps = slices.Compact(r.Apps)
	return r, r.Validate()
}

// rightsCells returns the ROLE and APPS columns.
func rightsCells(r auth.Rights) (role, apps string) {
	role = string(r.Role)
	apps = strings.Join(r.Apps, ", ")
	if r.Exec {
		role += " with exec"
	}
	return role, cmp.Or(apps, "all")
}

func userRow(u api.User) []any {
	role, apps := rightsCells(u.Rights)
	password := map[bool]string{true: "yes"}[u.HasPassword]
	return []any{u.Name, role, apps, password, op.Age(u.CreatedAt), u.CreatedBy.String()}
}

func keyRow(k api.Key) []any {
	var used any = k.LastUsed
	if k.LastUsed.IsZero() {
		used = "never"
	}
	role, apps := rightsCells(k.Rights)
	return []any{
		k.ID,
		k.Name,
		role,
		apps,
		op.Expiry(k.ExpiresAt),
		used,
		k.LastUsedFrom,
		k.CreatedBy.String(),
		k.Description,
	}
}

func runAdd(ctx context.Context, c op.Doer, f rightsFlags) (op.Output, error) {
	rights, err := f.rights("user add")
	if err != nil {
		return op.Output{}, err
	}
	u, err := api.AddUser.Call(ctx, c, api.UserRequest{Name: f.Name, Rights: rights})
	const text = "User %s created with role %s. " +
		"Run `piccolo key create %[1]s` to create an API key for `piccolo login`."
	return op.Output{Value: u, Text: fmt.Sprintf(text, u.Name, u.Rights.Role)}, err
}

func runSet(ctx context.Context, c op.Doer, f rightsFlags) (op.Output, error) {
	rights, err := f.rights("user set")
	if err != nil {
		return op.Output{}, err
	}
	u, err := api.PatchUser.Call(ctx, c, api.UserChange{Name: f.Name, Patch: api.UserPatch{Rights: &rights}})
	role, apps := rightsCells(u.Rights)
	return op.Output{Value: u, Text: fmt.Sprintf("User %s now has role %s; apps: %s.", u.Name, role, apps)}, err
}

func runPasswd(ctx context.Context, c op.Doer, name string) (op.Output, error) {
	password, err := op.TerminalOf(ctx).Password()
	if err := cmp.Or(err, auth.ValidatePassword(auth.Secret(password))); err != nil {
		return op.Output{}, err
	}
	u, err := api.PatchUser.Call(ctx, c, api.UserChange{Name: name, Patch: api.UserPatch{Password: &password}})
	return op.Output{Value: u, Text: "Password of user " + u.Name + " updated."}, err
}

type keyFlags struct {
	rightsFlags
	TTL         *topology.Duration `help:"{DURATION} until the key expires, such as 30d; 0 for never" unset:"a year"`
	Description string             `help:"{TEXT} shown in the list"`
}

func runCreateKey(ctx context.Context, c op.Doer, f keyFlags) (op.Output, error) {
	r := api.KeyRequest{Name: f.Name, TTL: f.TTL, Description: f.Description}
	if f.Role != nil || len(f.App) > 0 || f.Exec != nil {
		rights, err := f.rights("key create")
		if err != nil {
			return op.Output{}, err
		}
		r.Rights = &rights
	}
	k, err := api.CreateKey.Call(ctx, c, r)
	const note = "API key %s for %s with role %s, %s. It is shown only once; keep it secret."
	return op.Output{
		Value: k,
		Text:  k.Token,
		Note:  fmt.Sprintf(note, k.ID, k.Name, k.Rights.Role, op.Expiry(k.ExpiresAt)),
	}, err
}

func runRemoveKey(ctx context.Context, c op.Doer, id string) (op.Output, error) {
	keys, _ := api.ListKeys.Call(ctx, c, op.None{}) // only for the note, which must not prevent the removal
	_, err := api.RemoveKey.Call(ctx, c, id)
	if i := slices.IndexFunc(keys, func(k api.Key) bool { return k.ID == id }); i >= 0 && err == nil {
		warnOfRemainingRules(ctx, c, auth.Holder(keys[i].Name, keys[i].Rights))
		if keys[i].Rights.Role == auth.RoleAdmin {
			NoteRemainingAccess(ctx, c, auth.Creator{TokenID: id})
		}
	}
	return op.Output{Value: op.Outcome{Done: "removed"}, Text: "Key " + id + " removed."}, err
}

func runRemoveUser(ctx context.Context, c op.Doer, name string) (op.Output, error) {
	users, _ := api.ListUsers.Call(ctx, c, op.None{}) // as in runRemoveKey
	_, err := api.RemoveUser.Call(ctx, c, name)
	if i := slices.IndexFunc(users, func(u api.User) bool { return u.Name == name }); i >= 0 && err == nil {
		warnOfRemainingRules(ctx, c, auth.Holder(name, users[i].Rights))
		if users[i].Rights.Role == auth.RoleAdmin {
			NoteRemainingAccess(ctx, c, auth.Creator{User: name})
		}
	}
	return op.Output{Value: op.Outcome{Done: "removed"}, Text: "User " + name + " removed."}, err
}

func warnOfRemainingRules(ctx context.Context, c op.Doer, p auth.Principal) {
	all, _ := rules.List.Call(ctx, c, api.AppQuery{}) // fails if users remove their own key
	if names := writableRules(p, all); len(names) > 0 {
		const note = "note: %s may have written these rules, which keep running: %s; " +
			"review them with `piccolo app config APP`"
		op.TerminalOf(ctx).Note(fmt.Sprintf(note, p.ID, strings.Join(names, ", ")))
	}
}

// writableRules returns the names of the rules in the apps that p may deploy. A rule outlasts the revision that would
// name its author.
func writableRules(p auth.Principal, all []workload.RuleStatus) (names []string) {
	for _, r := range all {
		if r.Service != "" && auth.Authorize(p, auth.AppsWrite, auth.OfApp(r.App)) == nil {
			names = append(names, r.App+"/"+r.Service+"/"+r.Name)
		}
	}
	return slices.Compact(names)
}

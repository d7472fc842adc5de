package cli

import (
	"context"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/rules"
	"piccolo.io/piccolo/node/workload"
)

func (a *app) removeKey(conn *client.HTTP, ctx context.Context, id string) error {
	keys, _ := conn.Keys(ctx) // only for the note, which must not prevent the removal
	err := conn.RemoveKey(ctx, id)
	if i := slices.IndexFunc(keys, func(k api.Key) bool { return k.ID == id }); i >= 0 && err == nil {
		a.noteRemainingRules(ctx, conn, auth.Holder(keys[i].Name, keys[i].Rights))
	}
	return err
}

func (a *app) removeUser(conn *client.HTTP, ctx context.Context, name string) error {
	users, _ := conn.Users(ctx) // as in removeKey
	err := conn.RemoveUser(ctx, name)
	if i := slices.IndexFunc(users, func(u api.User) bool { return u.Name == name }); i >= 0 && err == nil {
		a.noteRemainingRules(ctx, conn, auth.Holder(name, users[i].Rights))
	}
	return err
}

func (a *app) noteRemainingRules(ctx context.Context, conn *client.HTTP, p auth.Principal) {
	all, _ := rules.List.Call(ctx, conn, api.AppQuery{}) // fails if users remove their own key
	if names := writableRules(p, all); len(names) > 0 {
		a.notef("note: %s may have written these rules, which keep running: %s; review them with `piccolo app config APP`",
			sanitize(p.ID), sanitize(strings.Join(names, ", ")))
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

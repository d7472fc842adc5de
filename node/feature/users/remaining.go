package users

import (
	"cmp"
	"context"
	"fmt"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
)

// credential is something that an administrator has created, and that gives access without that administrator.
type credential struct {
	creator auth.Creator
	// revoke is the command that ends the access.
	revoke      string
	description string
}

// NoteRemainingAccess prints the credentials that an administrator who was just revoked has created, with the commands
// that revoke them. They are not revoked too, because replacing a laptop's token must not lock out colleagues and
// programs. If revoked has no TokenID, it stands for a user with all keys and sessions.
func NoteRemainingAccess(ctx context.Context, c op.Doer, revoked auth.Creator) {
	note := op.TerminalOf(ctx).Note
	keys, keysErr := api.ListKeys.Call(ctx, c, op.None{})
	users, usersErr := api.ListUsers.Call(ctx, c, op.None{})
	tokens, tokensErr := api.ListTokens.Call(ctx, c, op.None{})
	if err := cmp.Or(keysErr, usersErr, tokensErr); err != nil {
		note("Warning: cannot list what this administrator has created: " + err.Error())
		note("Check CREATED BY in `piccolo key ls`, `piccolo user ls` and `piccolo token ls`.")
		return
	}
	for _, line := range remainingAccess(credentials(keys, users, tokens), revoked) {
		note(line)
	}
}

// credentials lists keys before users, whose removal would make the command for their keys fail. It omits
// administrators without a recorded creator, because only root creates them.
func credentials(keys []api.Key, users []api.User, tokens []auth.JoinRecord) (all []credential) {
	add := func(creator auth.Creator, revoke, description string) {
		all = append(all, credential{creator: creator, revoke: "piccolo " + revoke, description: description})
	}
	for _, k := range keys {
		if k.Rights.Role != auth.RoleAdmin || k.CreatedBy.Known() {
			add(k.CreatedBy, "key rm "+k.ID, fmt.Sprintf("key of %s %s", k.Rights.Role, k.Name))
		}
	}
	for _, u := range users {
		who := fmt.Sprintf("%s %s", u.Rights.Role, u.Name)
		if u.HasPassword && u.PasswordSetBy != u.CreatedBy {
			add(u.PasswordSetBy, "user passwd "+u.Name, "password of "+who)
		}
		if u.Rights.Role != auth.RoleAdmin || u.CreatedBy.Known() {
			add(u.CreatedBy, "user rm "+u.Name, who)
		}
	}
	for _, t := range tokens {
		description := fmt.Sprintf("join token for a %s", t.Role)
		if t.Uses > 0 {
			description += "; it was used, so also check the nodes"
		}
		add(t.CreatedBy, "token rm "+t.ID, description)
	}
	return all
}

// remainingAccess returns the lines that NoteRemainingAccess prints.
func remainingAccess(all []credential, revoked auth.Creator) (lines []string) {
	var created, unknown []string
	for _, c := range all {
		line := fmt.Sprintf("  %-28s # %s", c.revoke, c.description)
		byToken := revoked.TokenID != "" && c.creator.TokenID == revoked.TokenID
		byUser := revoked.TokenID == "" && c.creator.User == revoked.User
		switch {
		case byToken || byUser:
			created = append(created, line)
		case !c.creator.Known():
			unknown = append(unknown, line)
		}
	}
	name := cmp.Or(revoked.TokenID, revoked.User)
	if len(created) > 0 {
		lines = append(lines, "Warning: what "+name+" has created is not revoked. To revoke it, run:")
		lines = append(lines, created...)
	}
	if len(unknown) > 0 {
		lines = append(lines, "Warning: "+name+" may have created these, "+
			"whose creator an older release did not record:")
		lines = append(lines, unknown...)
	}
	return lines
}

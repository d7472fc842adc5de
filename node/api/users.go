package api

import (
	"strings"
	"time"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/topology"
)

// User is a user account without its password.
type User struct {
	Name        string       `json:"name"`
	Rights      auth.Rights  `json:"rights"`
	HasPassword bool         `json:"has_password"`
	CreatedAt   time.Time    `json:"created_at"`
	CreatedBy   auth.Creator `json:"created_by,omitzero"`
	// PasswordSetBy is zero if the user has no password.
	PasswordSetBy auth.Creator `json:"password_set_by,omitzero"`
}

// UserRequest is a request to create a user.
type UserRequest struct {
	Name   string      `json:"name"`
	Rights auth.Rights `json:"rights"`
}

// UserPatch replaces the fields of a user that it sets. Changing the password ends the user's sessions; an empty
// password removes it.
type UserPatch struct {
	Rights   *auth.Rights `json:"rights,omitempty"`
	Password *string      `json:"password,omitempty"`
}

// KeyRequest is a request to create a key. With Rights it creates a service key; otherwise a key for the named user.
type KeyRequest struct {
	Name   string       `json:"name"`
	Rights *auth.Rights `json:"rights,omitempty"`
	// TTL is the key's lifetime. Nil means one year, and zero means no expiry.
	TTL         *topology.Duration `json:"ttl,omitempty"`
	Description string             `json:"description,omitempty"`
}

// Key is an API token with a role.
type Key struct {
	ID     string      `json:"id"`
	Name   string      `json:"name"`
	Rights auth.Rights `json:"rights"`
	// OfUser is set if the key has the rights of the named user and is removed with that user.
	OfUser      bool         `json:"of_user"`
	CreatedAt   time.Time    `json:"created_at"`
	ExpiresAt   time.Time    `json:"expires_at,omitzero"`
	LastUsed    time.Time    `json:"last_used,omitzero"`
	Description string       `json:"description,omitempty"`
	CreatedBy   auth.Creator `json:"created_by,omitzero"`
	// LastUsedFrom is the caller's address at LastUsed.
	LastUsedFrom string `json:"last_used_from,omitempty"`
	// Token is set only in the response to a KeyRequest.
	Token string `json:"token,omitempty"`
}

// SignInRequest holds a user name and password.
type SignInRequest struct {
	Name     string `json:"name"`
	Password string `json:"password"`
}

// Session is a bearer token that expires.
type Session struct {
	User      User      `json:"user"`
	Token     string    `json:"token"`
	ExpiresAt time.Time `json:"expires_at"`
}

// rightsText describes rights for the audit log.
func rightsText(r *auth.Rights) string {
	if r == nil {
		return ""
	}
	text := " as " + string(r.Role)
	if r.Exec {
		text += " with exec"
	}
	if len(r.Apps) > 0 {
		text += " of " + strings.Join(r.Apps[:min(len(r.Apps), 20)], ",")
	}
	return text
}

// ListUsers lists the users, sorted by name.
var ListUsers = op.Op[op.None, []User]{
	ID: "listUsers", Route: "GET /api/v1/users", Summary: "list the users", Needs: auth.UsersRead, Flags: op.NoWait,
}

// AddUser creates a user without a password or key. Only root on a master may create an administrator.
var AddUser = op.Op[UserRequest, User]{
	ID: "addUser", Route: "POST /api/v1/users", Summary: "create a user",
	Needs:   auth.UsersWrite,
	Audit:   func(r UserRequest) (string, string) { return "add user" + rightsText(&r.Rights), r.Name },
	Created: func(x User) string { return x.Name },
}

// UserChange is a patch for a user.
type UserChange struct {
	Name  string    `path:"name"`
	Patch UserPatch `body:"json"`
}

// PatchUser changes a user's rights or password. New rights apply immediately to the user's keys and sessions.
var PatchUser = op.Op[UserChange, User]{
	ID: "patchUser", Route: "PATCH /api/v1/users/{name}", Summary: "change a user",
	Needs: auth.UsersWrite,
	Audit: func(r UserChange) (string, string) {
		operation := "change user" + rightsText(r.Patch.Rights)
		if password := r.Patch.Password; password != nil && *password == "" {
			operation += ", remove password"
		} else if password != nil {
			operation += ", set password"
		}
		return operation, r.Name
	},
}

// RemoveUser removes a user, including all keys and sessions.
var RemoveUser = op.Op[string, op.None]{
	ID: "removeUser", Route: "DELETE /api/v1/users/{name}", Summary: "remove a user",
	Needs: auth.UsersWrite, Audit: func(name string) (string, string) { return "remove user", name },
}

// ListKeys lists the keys without their secrets, sorted by name.
var ListKeys = op.Op[op.None, []Key]{
	ID: "listKeys", Route: "GET /api/v1/keys", Summary: "list the keys", Needs: auth.UsersRead, Flags: op.NoWait,
}

// CreateKey creates a key. Its secret appears only in this response.
var CreateKey = op.Op[KeyRequest, Key]{
	ID: "createKey", Route: "POST /api/v1/keys", Summary: "create a key",
	Needs:   auth.UsersWrite,
	Audit:   func(r KeyRequest) (string, string) { return "create key" + rightsText(r.Rights), r.Name },
	Created: func(x Key) string { return x.ID },
}

// RemoveKey revokes a key immediately.
var RemoveKey = op.Op[string, op.None]{
	ID: "removeKey", Route: "DELETE /api/v1/keys/{id}", Summary: "revoke a key",
	Needs: auth.UsersWrite, Audit: func(id string) (string, string) { return "remove key", id },
	Check: func(id string) error {
		if _, bad := auth.ParseAPIToken(id); bad == nil {
			return Invalidf("remove key: expected a key ID, not the key itself").
				WithHint("run `piccolo key ls` to list the IDs")
		}
		return nil
	},
}

// SignIn exchanges a password for a session. After three wrong passwords for a name or from an address, each further
// attempt must wait longer.
var SignIn = op.Op[SignInRequest, Session]{
	ID: "signIn", Route: "POST /api/v1/sessions", Summary: "sign in with a password",
	Flags: op.Public | op.NoWait, Audit: op.Unaudited[SignInRequest], // the handler audits
}

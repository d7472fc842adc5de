package api

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Users stores users and keys. It is available only on masters. The may callback authorizes a change, given the rights
// of the affected user or key.
type Users interface {
	Users(ctx context.Context) ([]auth.UserRecord, error)
	AddUser(ctx context.Context, u auth.UserRecord) error
	EditUser(ctx context.Context, name string, edit func(*auth.UserRecord) error) error
	// RemoveUser also removes the user's keys.
	RemoveUser(ctx context.Context, name string, may func(auth.Rights) error) error
	Keys(ctx context.Context) ([]auth.KeyRecord, error)
	AddKey(ctx context.Context, k auth.KeyRecord, may func(auth.Rights) error) (auth.Rights, error)
	RemoveKey(ctx context.Context, id string, may func(auth.Rights) error) error
	HashPassword(ctx context.Context, p auth.Secret) (string, error)
	// SignIn verifies a password. On error, the record holds only the name, and only if the user exists.
	SignIn(ctx context.Context, name string, password auth.Secret, address string) (auth.UserRecord, error)
}

// User is a user account without its password.
type User struct {
	Name        string      `json:"name"`
	Rights      auth.Rights `json:"rights"`
	HasPassword bool        `json:"has_password"`
	CreatedAt   time.Time   `json:"created_at"`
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
	OfUser      bool      `json:"of_user"`
	CreatedAt   time.Time `json:"created_at"`
	ExpiresAt   time.Time `json:"expires_at,omitzero"`
	LastUsed    time.Time `json:"last_used,omitzero"`
	Description string    `json:"description,omitempty"`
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

func showUser(u auth.UserRecord) User {
	return User{Name: u.Name, Rights: u.Rights, HasPassword: u.Password != "", CreatedAt: u.CreatedAt}
}

func showKey(k auth.KeyRecord, rights auth.Rights) Key {
	t := k.Token
	return Key{
		ID: t.ID, Name: t.User, Rights: rights, OfUser: k.Rights == nil, CreatedAt: t.CreatedAt, ExpiresAt: t.ExpiresAt, LastUsed: k.LastUsed, Description: t.Description,
	}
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

// mayGrant allows only root on a master to create or change administrators, so that a stolen token cannot create more.
func (s *Service) mayGrant(p auth.Principal) func(auth.Rights) error {
	return func(r auth.Rights) error {
		if r.Role == auth.RoleAdmin {
			return s.authorizeOn(p, auth.AdminsWrite, auth.Cluster())
		}
		return nil
	}
}

func noUser(name string, err error) error {
	if errors.Is(err, store.ErrNotFound) || errors.Is(err, store.ErrInvalid) {
		return NotFoundf("user %q not found", topology.Shorten(name)).WithHint("run `piccolo user ls` to list the users")
	}
	return classified(err)
}

// ListUsers lists the users, sorted by name.
var ListUsers = op.Op[op.None, []User]{
	ID: "listUsers", Route: "GET /api/v1/users", Summary: "list the users", Needs: auth.UsersRead, Flags: op.NoWait,
}

func (s *Service) listUsers(ctx context.Context, _ auth.Principal, _ op.None) ([]User, error) {
	records, err := s.Users.Users(ctx)
	var out []User
	for _, u := range records {
		out = append(out, showUser(u))
	}
	return out, err
}

// AddUser creates a user without a password or key. Only root on a master may create an administrator.
var AddUser = op.Op[UserRequest, User]{
	ID: "addUser", Route: "POST /api/v1/users", Summary: "create a user",
	Needs: auth.UsersWrite, Flags: op.NoWait,
	Audit:   func(r UserRequest) (string, string) { return "add user" + rightsText(&r.Rights), r.Name },
	Created: func(x User) string { return x.Name },
}

func (s *Service) addUser(ctx context.Context, p auth.Principal, r UserRequest) (_ User, err error) {
	if err := s.mayGrant(p)(r.Rights); err != nil {
		return User{}, err
	}
	if err := cmp.Or(auth.ValidateUserName(r.Name), r.Rights.Validate()); err != nil {
		return User{}, Invalidf("add user: %w", err)
	}
	u := auth.UserRecord{Name: r.Name, Rights: r.Rights, CreatedAt: s.Now().UTC()}
	if err = s.Users.AddUser(ctx, u); errors.Is(err, store.ErrExists) {
		return User{}, Conflictf("user %s already exists", r.Name).WithHint("run `piccolo user set %s --role ROLE` to change the role", r.Name)
	}
	return showUser(u), err
}

// UserChange is a patch for a user.
type UserChange struct {
	Name  string    `path:"name"`
	Patch UserPatch `body:"json"`
}

// PatchUser changes a user's rights or password. New rights apply immediately to the user's keys and sessions.
var PatchUser = op.Op[UserChange, User]{
	ID: "patchUser", Route: "PATCH /api/v1/users/{name}", Summary: "change a user",
	Needs: auth.UsersWrite, Flags: op.NoWait,
	Audit: func(r UserChange) (string, string) {
		operation := "change user" + rightsText(r.Patch.Rights)
		if r.Patch.Password != nil {
			operation += ", his password"
		}
		return operation, r.Name
	},
}

func (s *Service) patchUser(ctx context.Context, p auth.Principal, r UserChange) (out User, err error) {
	name, patch := r.Name, r.Patch
	if patch.Rights != nil {
		if err := cmp.Or(patch.Rights.Validate(), s.mayGrant(p)(*patch.Rights)); err != nil {
			return out, err
		}
	}
	hash := ""
	if password := patch.Password; password != nil && *password != "" {
		if err := auth.ValidatePassword(auth.Secret(*password)); err != nil {
			return out, err
		}
		if hash, err = s.Users.HashPassword(ctx, auth.Secret(*password)); err != nil {
			return out, err
		}
	}
	err = s.Users.EditUser(ctx, name, func(u *auth.UserRecord) error {
		refused := s.mayGrant(p)(u.Rights)
		if patch.Rights != nil {
			u.Rights = *patch.Rights
		}
		if patch.Password != nil {
			u.Password = hash
		}
		out = showUser(*u)
		return refused
	})
	return out, noUser(name, err)
}

// RemoveUser removes a user, including all keys and sessions.
var RemoveUser = op.Op[string, op.None]{
	ID: "removeUser", Route: "DELETE /api/v1/users/{name}", Summary: "remove a user",
	Needs: auth.UsersWrite, Flags: op.NoWait, Audit: func(name string) (string, string) { return "remove user", name },
}

func (s *Service) removeUser(ctx context.Context, p auth.Principal, name string) error {
	return noUser(name, s.Users.RemoveUser(ctx, name, s.mayGrant(p)))
}

// ListKeys lists the keys without their secrets, sorted by name.
var ListKeys = op.Op[op.None, []Key]{
	ID: "listKeys", Route: "GET /api/v1/keys", Summary: "list the keys", Needs: auth.UsersRead, Flags: op.NoWait,
}

func (s *Service) listKeys(ctx context.Context, p auth.Principal, _ op.None) ([]Key, error) {
	users, err := s.listUsers(ctx, p, op.None{})
	if err != nil {
		return nil, err
	}
	records, err := s.Users.Keys(ctx)
	var out []Key
	for _, k := range records {
		var rights auth.Rights
		if k.Rights != nil {
			rights = *k.Rights
		} else if i := slices.IndexFunc(users, func(u User) bool { return u.Name == k.Token.User }); i >= 0 {
			rights = users[i].Rights
		}
		out = append(out, showKey(k, rights))
	}
	slices.SortFunc(out, func(a, b Key) int { return cmp.Or(cmp.Compare(a.Name, b.Name), a.CreatedAt.Compare(b.CreatedAt)) })
	return out, err
}

// CreateKey creates a key. Its secret appears only in this response.
var CreateKey = op.Op[KeyRequest, Key]{
	ID: "createKey", Route: "POST /api/v1/keys", Summary: "create a key",
	Needs: auth.UsersWrite, Flags: op.NoWait,
	Audit:   func(r KeyRequest) (string, string) { return "create key" + rightsText(r.Rights), r.Name },
	Created: func(x Key) string { return x.ID },
}

func (s *Service) createKey(ctx context.Context, p auth.Principal, r KeyRequest) (Key, error) {
	ttl, invalid := MaxTokenTTL, auth.ValidateUserName(r.Name)
	if r.TTL != nil {
		ttl = time.Duration(*r.TTL)
	}
	if r.Rights != nil {
		invalid = cmp.Or(invalid, r.Rights.Validate())
	}
	switch {
	case invalid != nil:
		return Key{}, Invalidf("create key: %w", invalid)
	case ttl != 0 && ttl < MinTokenTTL:
		return Key{}, Invalidf("create key: ttl %s is too short: use 1m or more, or 0 for no expiry", ttl)
	case len(r.Description) > maxDescription:
		return Key{}, Invalidf("create key: description is too long (%d bytes): the limit is %d", len(r.Description), maxDescription)
	}
	token, t, err := auth.NewAPIToken(auth.APIOptions{Fingerprint: s.Fingerprint, User: r.Name, TTL: ttl, Now: s.Now(), Description: r.Description})
	if err != nil {
		return Key{}, err
	}
	k := auth.KeyRecord{Token: t, Rights: r.Rights}
	rights, err := s.Users.AddKey(ctx, k, s.mayGrant(p))
	if errors.Is(err, store.ErrNotFound) {
		return Key{}, NotFoundf("user %q not found", r.Name).WithHint("to create a service key with its own role, run `piccolo key create %s --role ROLE`", r.Name)
	} else if err != nil {
		return Key{}, err
	}
	out := showKey(k, rights)
	out.Token = token.Reveal()
	return out, nil
}

// RemoveKey revokes a key immediately.
var RemoveKey = op.Op[string, op.None]{
	ID: "removeKey", Route: "DELETE /api/v1/keys/{id}", Summary: "revoke a key",
	Needs: auth.UsersWrite, Flags: op.NoWait, Audit: func(id string) (string, string) { return "remove key", id },
	Check: func(id string) error {
		if _, bad := auth.ParseAPIToken(id); bad == nil {
			return Invalidf("remove key: expected a key ID, not the key itself").WithHint("run `piccolo key ls` to list the IDs")
		}
		return nil
	},
}

func (s *Service) removeKey(ctx context.Context, p auth.Principal, id string) (err error) {
	if err = s.Users.RemoveKey(ctx, id, s.mayGrant(p)); errors.Is(err, store.ErrNotFound) || errors.Is(err, store.ErrInvalid) {
		return NotFoundf("key %q not found", topology.Shorten(id)).WithHint("run `piccolo key ls` to list the keys")
	}
	return err
}

// SignIn exchanges a password for a session. After three wrong passwords for a name or from an address, each further
// attempt must wait longer.
var SignIn = op.Op[SignInRequest, Session]{
	ID: "signIn", Route: "POST /api/v1/sessions", Summary: "sign in with a password",
	Flags: op.Public | op.NoWait, Audit: op.Unaudited[SignInRequest], // the handler audits
}

func (s *Service) signIn(ctx context.Context, _ auth.Principal, r SignInRequest) (Session, error) {
	u, err := s.Users.SignIn(ctx, r.Name, auth.Secret(r.Password), Origin(ctx))
	if err != nil {
		// Audit only existing users, because an unknown name may be a password typed into the wrong field.
		if u.Name != "" && errors.Is(err, auth.ErrUnauthenticated) {
			s.record(auth.Anonymous(), s.entry(ctx, auth.Principal{ID: u.Name}, "", "sign in", u.Name), auth.ErrDenied)
		}
		return Session{}, err
	}
	p, until := auth.Holder(u.Name, u.Rights), s.Now().Add(auth.SessionLifetime).UTC().Truncate(time.Second)
	s.record(p, s.entry(ctx, p, "", "sign in", u.Name), nil)
	return Session{User: showUser(u), Token: u.Session(until).Reveal(), ExpiresAt: until}, nil
}

func (s *Service) serveUsers() {
	op.Handle(s.Router, ListUsers, s.listUsers)
	op.Handle(s.Router, AddUser, s.addUser)
	op.Handle(s.Router, PatchUser, s.patchUser)
	op.HandleAction(s.Router, RemoveUser, s.removeUser)
	op.Handle(s.Router, ListKeys, s.listKeys)
	op.Handle(s.Router, CreateKey, s.createKey)
	op.HandleAction(s.Router, RemoveKey, s.removeKey)
	op.Handle(s.Router, SignIn, s.signIn)
}

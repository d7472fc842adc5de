package api

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Users keeps the users and the keys. Only masters have it. may is asked with the rights of what is to be changed.
type Users interface {
	Users(ctx context.Context) ([]auth.UserRecord, error)
	AddUser(ctx context.Context, u auth.UserRecord) error
	EditUser(ctx context.Context, name string, edit func(*auth.UserRecord) error) error
	// RemoveUser takes his keys away too.
	RemoveUser(ctx context.Context, name string, may func(auth.Rights) error) error
	Keys(ctx context.Context) ([]auth.KeyRecord, error)
	AddKey(ctx context.Context, k auth.KeyRecord, may func(auth.Rights) error) (auth.Rights, error)
	RemoveKey(ctx context.Context, id string, may func(auth.Rights) error) error
	HashPassword(ctx context.Context, p auth.Secret) (string, error)
	// SignIn checks a password. With an error the record has only its name, and only if there is such a user.
	SignIn(ctx context.Context, name string, password auth.Secret, address string) (auth.UserRecord, error)
}

// User is a person, without his password.
type User struct {
	Name        string      `json:"name"`
	Rights      auth.Rights `json:"rights"`
	HasPassword bool        `json:"has_password"`
	CreatedAt   time.Time   `json:"created_at"`
}

// UserRequest asks for a new user.
type UserRequest struct {
	Name   string      `json:"name"`
	Rights auth.Rights `json:"rights"`
}

// UserPatch replaces what it has of a user. Another password ends his sessions; an empty one is none.
type UserPatch struct {
	Rights   *auth.Rights `json:"rights,omitempty"`
	Password *string      `json:"password,omitempty"`
}

// KeyRequest asks for a key: with Rights one of a program, else one of the user of this name.
type KeyRequest struct {
	Name   string       `json:"name"`
	Rights *auth.Rights `json:"rights,omitempty"`
	// TTL until it expires; a year where it is nil, never for 0.
	TTL         *topology.Duration `json:"ttl,omitempty"`
	Description string             `json:"description,omitempty"`
}

// Key is an API token with a role.
type Key struct {
	ID     string      `json:"id"`
	Name   string      `json:"name"`
	Rights auth.Rights `json:"rights"`
	// OfUser: it has the rights of the user of its name, and ends with him.
	OfUser      bool      `json:"of_user"`
	CreatedAt   time.Time `json:"created_at"`
	ExpiresAt   time.Time `json:"expires_at,omitzero"`
	LastUsed    time.Time `json:"last_used,omitzero"`
	Description string    `json:"description,omitempty"`
	// Token is in the answer to a KeyRequest, and nowhere else.
	Token string `json:"token,omitempty"`
}

// SignInRequest shows a password.
type SignInRequest struct {
	Name     string `json:"name"`
	Password string `json:"password"`
}

// Session is a bearer token for a time.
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

// rightsText is for the audit.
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

// mayGrant lets only root on a master make or change administrators: a token that was stolen makes no other.
func (s *Service) mayGrant(p auth.Principal) func(auth.Rights) error {
	return func(r auth.Rights) error {
		if r.Role == auth.RoleAdmin {
			return s.authorizeChange(p, auth.AdminsWrite)
		}
		return nil
	}
}

func noUser(name string, err error) error {
	if errors.Is(err, store.ErrNotFound) || errors.Is(err, store.ErrInvalid) {
		return NotFoundf("there is no user %q", topology.Shorten(name)).WithHint("`piccolo user ls` lists them")
	}
	return classified(err)
}

// ListUsers lists them by name.
func (s *Service) ListUsers(ctx context.Context, p auth.Principal) ([]User, error) {
	if err := s.authorizeChange(p, auth.UsersRead); err != nil {
		return nil, err
	}
	records, err := s.Users.Users(ctx)
	var out []User
	for _, u := range records {
		out = append(out, showUser(u))
	}
	return out, classified(err)
}

// AddUser makes a user, who has neither a password nor a key yet.
func (s *Service) AddUser(ctx context.Context, p auth.Principal, r UserRequest) (_ User, err error) {
	ctx, record := s.audit(ctx, p, auth.UsersWrite, "add user"+rightsText(&r.Rights), r.Name)
	defer record(&err)
	if err := cmp.Or(s.authorizeChange(p, auth.UsersWrite), s.mayGrant(p)(r.Rights)); err != nil {
		return User{}, err
	}
	if err := cmp.Or(auth.ValidateUserName(r.Name), r.Rights.Validate()); err != nil {
		return User{}, Invalidf("add user: %w", err)
	}
	u := auth.UserRecord{Name: r.Name, Rights: r.Rights, CreatedAt: s.Now().UTC()}
	if err = s.Users.AddUser(ctx, u); errors.Is(err, store.ErrExists) {
		return User{}, Conflictf("there is a user %s already", r.Name).WithHint("`piccolo user set %s --role ROLE` changes the role", r.Name)
	}
	return showUser(u), classified(err)
}

// PatchUser changes the rights or the password of a user. His keys and sessions have the new rights at once.
func (s *Service) PatchUser(ctx context.Context, p auth.Principal, name string, patch UserPatch) (out User, err error) {
	operation := "change user" + rightsText(patch.Rights)
	if patch.Password != nil {
		operation += ", his password"
	}
	ctx, record := s.audit(ctx, p, auth.UsersWrite, operation, name)
	defer record(&err)
	if err := s.authorizeChange(p, auth.UsersWrite); err != nil {
		return out, err
	}
	if patch.Rights != nil {
		if err := cmp.Or(patch.Rights.Validate(), s.mayGrant(p)(*patch.Rights)); err != nil {
			return out, Classify(err)
		}
	}
	hash := ""
	if password := patch.Password; password != nil && *password != "" {
		if err := auth.ValidatePassword(auth.Secret(*password)); err != nil {
			return out, Classify(err)
		}
		if hash, err = s.Users.HashPassword(ctx, auth.Secret(*password)); err != nil {
			return out, Classify(err)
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

// RemoveUser takes a user away, with his keys and sessions.
func (s *Service) RemoveUser(ctx context.Context, p auth.Principal, name string) (err error) {
	ctx, record := s.audit(ctx, p, auth.UsersWrite, "remove user", name)
	defer record(&err)
	if err := s.authorizeChange(p, auth.UsersWrite); err != nil {
		return err
	}
	return noUser(name, s.Users.RemoveUser(ctx, name, s.mayGrant(p)))
}

// ListKeys lists them without their secrets, by name.
func (s *Service) ListKeys(ctx context.Context, p auth.Principal) ([]Key, error) {
	users, err := s.ListUsers(ctx, p)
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
	return out, classified(err)
}

// CreateKey makes a key. Its secret is in this answer and nowhere else.
func (s *Service) CreateKey(ctx context.Context, p auth.Principal, r KeyRequest) (_ Key, err error) {
	ctx, record := s.audit(ctx, p, auth.UsersWrite, "create key"+rightsText(r.Rights), r.Name)
	defer record(&err)
	if err := s.authorizeChange(p, auth.UsersWrite); err != nil {
		return Key{}, err
	}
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
		return Key{}, Invalidf("create key: ttl %s is too short: use 1m or more, or 0 for one that does not expire", ttl)
	case len(r.Description) > maxDescription:
		return Key{}, Invalidf("create key: the description is %d bytes long: at most %d are allowed", len(r.Description), maxDescription)
	}
	token, t, err := auth.NewAPIToken(auth.APIOptions{Fingerprint: s.Fingerprint, User: r.Name, TTL: ttl, Now: s.Now(), Description: r.Description})
	if err != nil {
		return Key{}, Classify(err)
	}
	k := auth.KeyRecord{Token: t, Rights: r.Rights}
	rights, err := s.Users.AddKey(ctx, k, s.mayGrant(p))
	if errors.Is(err, store.ErrNotFound) {
		return Key{}, NotFoundf("there is no user %q", r.Name).WithHint("a program's key has a role of its own: `piccolo key create %s --role ROLE`", r.Name)
	} else if err != nil {
		return Key{}, Classify(err)
	}
	out := showKey(k, rights)
	out.Token = token.Reveal()
	return out, nil
}

// RemoveKey makes a key worthless at once.
func (s *Service) RemoveKey(ctx context.Context, p auth.Principal, id string) (err error) {
	if _, bad := auth.ParseAPIToken(id); bad == nil {
		return Invalidf("remove key: that is the key itself, not its id").WithHint("`piccolo key ls` lists the ids")
	}
	ctx, record := s.audit(ctx, p, auth.UsersWrite, "remove key", id)
	defer record(&err)
	if err := s.authorizeChange(p, auth.UsersWrite); err != nil {
		return err
	}
	if err = s.Users.RemoveKey(ctx, id, s.mayGrant(p)); errors.Is(err, store.ErrNotFound) || errors.Is(err, store.ErrInvalid) {
		return NotFoundf("there is no key %q", topology.Shorten(id)).WithHint("`piccolo key ls` lists them")
	}
	return classified(err)
}

// SignIn gives a session for a password. The audit has wrong passwords only for users that there are: what is typed as
// a name may be a password.
func (s *Service) SignIn(ctx context.Context, r SignInRequest) (Session, error) {
	if !s.IsMaster() {
		return Session{}, s.notAMaster()
	}
	u, err := s.Users.SignIn(ctx, r.Name, auth.Secret(r.Password), Origin(ctx))
	if err != nil {
		if u.Name != "" && errors.Is(err, auth.ErrUnauthenticated) {
			s.record(auth.Anonymous(), s.entry(ctx, auth.Principal{ID: u.Name}, "", "sign in", u.Name), auth.ErrDenied)
		}
		return Session{}, Classify(err)
	}
	p, until := auth.Holder(u.Name, u.Rights), s.Now().Add(auth.SessionLifetime).UTC().Truncate(time.Second)
	s.record(p, s.entry(ctx, p, "", "sign in", u.Name), nil)
	return Session{User: showUser(u), Token: u.Session(until).Reveal(), ExpiresAt: until}, nil
}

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

// Default and limits for the lifetime of a join token.
const (
	DefaultTokenTTL = 24 * time.Hour
	MinTokenTTL     = time.Minute
	MaxTokenTTL     = 365 * 24 * time.Hour
	// maxDescription is the maximum length of a token description, in bytes.
	maxDescription = 200
)

// CreateToken creates a join token. Its secret appears only in this response.
func (s *Service) CreateToken(ctx context.Context, p auth.Principal, r TokenRequest) (_ TokenCreated, err error) {
	ctx, record := s.audit(ctx, p, auth.TokensWrite, "create join token", r.Description)
	defer record(&err)
	if err := s.authorizeChange(p, auth.TokensWrite); err != nil {
		return TokenCreated{}, err
	}
	if r.Role == "" {
		r.Role = topology.RoleSub
	}
	ttl := time.Duration(r.TTL)
	if ttl == 0 {
		ttl = DefaultTokenTTL
	}
	switch {
	case !r.Role.Valid() && r.Role != auth.RoleCluster:
		return TokenCreated{}, Invalidf("create token: invalid role %q: must be sub, master or cluster", r.Role)
	case r.Role == auth.RoleCluster && s.Clusters != nil && s.Clusters.Parent() != nil:
		return TokenCreated{}, Conflictf("this cluster has a parent, so it cannot have children").WithHint("create the token on the parent cluster, %s", s.Clusters.Parent().Name)
	case r.Once && r.Role == auth.RoleCluster:
		return TokenCreated{}, Invalidf("create token: a cluster token cannot be single-use")
	case r.ExpectedOnly && r.Role != topology.RoleSub:
		return TokenCreated{}, Invalidf("create token: expected boards can only join as subs").WithHint("run `piccolo node promote` later to make one a master")
	case ttl < MinTokenTTL || ttl > MaxTokenTTL:
		return TokenCreated{}, Invalidf("create token: invalid ttl %s: must be between 1m and %dh (%d days)", ttl, MaxTokenTTL/time.Hour, MaxTokenTTL/(24*time.Hour))
	case len(r.Description) > maxDescription:
		return TokenCreated{}, Invalidf("create token: description is too long (%d bytes): the limit is %d", len(r.Description), maxDescription)
	}
	token, kept, err := auth.NewJoinToken(auth.JoinOptions{
		Fingerprint: s.Fingerprint, Role: r.Role, TTL: ttl, Now: s.Now(), Description: r.Description, Once: r.Once, ExpectedOnly: r.ExpectedOnly,
	})
	if err != nil {
		return TokenCreated{}, Classify(err)
	}
	if err := s.Tokens.CreateToken(ctx, kept); err != nil {
		return TokenCreated{}, Classify(err)
	}
	line := "piccolo join " + s.MasterAddress() + " --token " + token.Reveal()
	switch r.Role {
	case topology.RoleMaster:
		line += " --role master"
	case auth.RoleCluster:
		line = strings.Replace(line, "join", "cluster join", 1)
	}
	kept.Hash = ""
	return TokenCreated{JoinRecord: kept, Token: token.Reveal(), JoinCommand: line}, nil
}

// ListTokens lists the join tokens without their secrets, latest expiry first.
func (s *Service) ListTokens(ctx context.Context, p auth.Principal) ([]auth.JoinRecord, error) {
	if err := s.authorizeChange(p, auth.TokensRead); err != nil {
		return nil, err
	}
	list, err := s.Tokens.ListTokens(ctx)
	if err != nil {
		return nil, Classify(err)
	}
	for i := range list {
		list[i].Hash = ""
	}
	slices.SortFunc(list, func(a, b auth.JoinRecord) int { return b.ExpiresAt.Compare(a.ExpiresAt) })
	return list, nil
}

// DeleteToken revokes a join token immediately. Nodes that joined with it are not affected.
func (s *Service) DeleteToken(ctx context.Context, p auth.Principal, id string) (err error) {
	ctx, record := s.audit(ctx, p, auth.TokensWrite, "remove join token", id)
	defer record(&err)
	if err := s.authorizeChange(p, auth.TokensWrite); err != nil {
		return err
	}
	if err = s.Tokens.DeleteToken(ctx, id); errors.Is(err, store.ErrNotFound) {
		return NotFoundf("join token %q not found", topology.Shorten(auth.Redact(id))).WithHint("run `piccolo token ls` to list the tokens")
	}
	return classified(err)
}

// AdminTokenRequest is a request to create an admin token.
type AdminTokenRequest struct {
	// User is the token's owner. It defaults to "admin".
	User string `json:"user"`
	// TTL is the token's lifetime, at most one year. Zero means no expiry.
	TTL         topology.Duration `json:"ttl"`
	Description string            `json:"description"`
}

// AdminToken is an admin token without its secret.
type AdminToken struct {
	ID        string    `json:"id"`
	User      string    `json:"user"`
	CreatedAt time.Time `json:"created_at"`
	// ExpiresAt is zero for a token that does not expire.
	ExpiresAt   time.Time `json:"expires_at,omitzero"`
	Description string    `json:"description,omitempty"`
}

// AdminTokenCreated is the only response that contains an admin token's secret.
type AdminTokenCreated struct {
	AdminToken
	Token string `json:"token"`
}

func showAdmin(r auth.APIRecord) AdminToken {
	return AdminToken{ID: r.ID, User: r.User, CreatedAt: r.CreatedAt, ExpiresAt: r.ExpiresAt, Description: r.Description}
}

// CreateAdminToken creates an admin token. Only root on a master may call it, so that a stolen token cannot create
// more.
func (s *Service) CreateAdminToken(ctx context.Context, p auth.Principal, r AdminTokenRequest) (_ AdminTokenCreated, err error) {
	ctx, record := s.audit(ctx, p, auth.AdminsWrite, "create administrator's token", r.User)
	defer record(&err)
	if err := s.authorizeChange(p, auth.AdminsWrite); err != nil {
		return AdminTokenCreated{}, err
	}
	r.User = cmp.Or(r.User, "admin")
	ttl := time.Duration(r.TTL)
	if err := topology.ValidateName(r.User); err != nil {
		return AdminTokenCreated{}, Invalidf("create admin token: user: %v", err)
	}
	switch {
	case ttl != 0 && (ttl < MinTokenTTL || ttl > MaxTokenTTL):
		return AdminTokenCreated{}, Invalidf("create admin token: invalid ttl %s: must be between 1m and %dh (%d days), or omitted", ttl, MaxTokenTTL/time.Hour, MaxTokenTTL/(24*time.Hour))
	case len(r.Description) > maxDescription:
		return AdminTokenCreated{}, Invalidf("create admin token: description is too long (%d bytes): the limit is %d", len(r.Description), maxDescription)
	}
	token, kept, err := auth.NewAPIToken(auth.APIOptions{Fingerprint: s.Fingerprint, User: r.User, TTL: ttl, Now: s.Now(), Description: r.Description})
	if err != nil {
		return AdminTokenCreated{}, Classify(err)
	}
	if err := s.Tokens.CreateAdminToken(ctx, kept); err != nil {
		return AdminTokenCreated{}, Classify(err)
	}
	return AdminTokenCreated{AdminToken: showAdmin(kept), Token: token.Reveal()}, nil
}

// ListAdminTokens lists the admin tokens without their secrets, oldest first.
func (s *Service) ListAdminTokens(ctx context.Context, p auth.Principal) ([]AdminToken, error) {
	if err := s.authorizeChange(p, auth.AdminsRead); err != nil {
		return nil, err
	}
	records, err := s.Tokens.ListAdminTokens(ctx)
	if err != nil {
		return nil, Classify(err)
	}
	list := []AdminToken{}
	for _, r := range records {
		list = append(list, showAdmin(r))
	}
	slices.SortFunc(list, func(a, b AdminToken) int {
		return cmp.Or(a.CreatedAt.Compare(b.CreatedAt), cmp.Compare(a.ID, b.ID))
	})
	return list, nil
}

// DeleteAdminToken revokes an admin token immediately.
func (s *Service) DeleteAdminToken(ctx context.Context, p auth.Principal, id string) (err error) {
	ctx, record := s.audit(ctx, p, auth.AdminsWrite, "remove administrator's token", id)
	defer record(&err)
	if err := s.authorizeChange(p, auth.AdminsWrite); err != nil {
		return err
	}
	if err = s.Tokens.DeleteAdminToken(ctx, id); errors.Is(err, store.ErrNotFound) {
		return NotFoundf("admin token %q not found", topology.Shorten(auth.Redact(id))).WithHint("run `piccolo token ls --admin` to list the tokens")
	}
	return classified(err)
}

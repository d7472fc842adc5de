package api

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/store/storeerr"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// Default and limits for the lifetime of a join token.
const (
	DefaultTokenTTL = 24 * time.Hour
	MinTokenTTL     = time.Minute
	MaxTokenTTL     = 365 * 24 * time.Hour
	// MaxDescription is the maximum length of a token description, in bytes.
	MaxDescription = 200
)

// CreateToken creates a join token. Its secret appears only in this response.
var CreateToken = op.Op[TokenRequest, TokenCreated]{
	ID: "createToken", Route: "POST /api/v1/tokens", Summary: "create a join token",
	Needs:   auth.TokensWrite,
	Audit:   func(r TokenRequest) (string, string) { return "create join token", r.Description },
	Created: func(x TokenCreated) string { return x.ID },
}

func (s *Service) createToken(ctx context.Context, p auth.Principal, r TokenRequest) (TokenCreated, error) {
	r.Role = cmp.Or(r.Role, topology.RoleSub)
	ttl := cmp.Or(time.Duration(r.TTL), DefaultTokenTTL)
	switch {
	case !r.Role.Valid() && r.Role != auth.RoleCluster:
		return TokenCreated{}, Invalidf("create token: invalid role %q: must be sub, master or cluster", r.Role)
	case r.Role == auth.RoleCluster && s.Knowledge.Topology().ParentCluster != "":
		return TokenCreated{}, Conflictf("this cluster has a parent, so it cannot have children").
			WithHint("create the token on the parent cluster, %s", s.Knowledge.Topology().ParentCluster)
	case r.Once && r.Role == auth.RoleCluster:
		return TokenCreated{}, Invalidf("create token: a cluster token cannot be single-use")
	case r.ExpectedOnly && r.Role != topology.RoleSub:
		return TokenCreated{}, Invalidf("create token: expected boards can only join as subs").
			WithHint("run `piccolo node promote` later to make one a master")
	case ttl < MinTokenTTL || ttl > MaxTokenTTL:
		return TokenCreated{}, Invalidf("create token: invalid ttl %s: must be between 1m and %dh (%d days)",
			ttl, MaxTokenTTL/time.Hour, MaxTokenTTL/(24*time.Hour))
	case len(r.Description) > MaxDescription:
		return TokenCreated{}, Invalidf("create token: description is too long (%d bytes): the limit is %d",
			len(r.Description), MaxDescription)
	}
	token, kept, err := auth.NewJoinToken(auth.JoinOptions{
		Fingerprint:  s.Fingerprint,
		Role:         r.Role,
		TTL:          ttl,
		Now:          s.Now(),
		Description:  r.Description,
		Once:         r.Once,
		ExpectedOnly: r.ExpectedOnly,
	})
	if err != nil {
		return TokenCreated{}, err
	}
	kept.CreatedBy = p.Creator(Origin(ctx))
	if err := s.Tokens.CreateToken(ctx, kept); err != nil {
		return TokenCreated{}, err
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
var ListTokens = op.Op[op.None, []auth.JoinRecord]{
	ID: "listTokens", Route: "GET /api/v1/tokens", Summary: "list the join tokens",
	Needs: auth.TokensRead, Flags: op.NoWait,
}

func (s *Service) listTokens(ctx context.Context, _ auth.Principal, _ op.None) ([]auth.JoinRecord, error) {
	list, err := s.Tokens.ListTokens(ctx)
	if err != nil {
		return nil, err
	}
	for i := range list {
		list[i].Hash = ""
	}
	lean.SortFunc(list, func(a, b auth.JoinRecord) int { return b.ExpiresAt.Compare(a.ExpiresAt) })
	return list, nil
}

// DeleteToken revokes a join token immediately. Nodes that joined with it are not affected.
var DeleteToken = op.Op[string, op.None]{
	ID: "deleteToken", Route: "DELETE /api/v1/tokens/{id}", Summary: "revoke a join token",
	Needs: auth.TokensWrite, Audit: func(id string) (string, string) { return "remove join token", id },
}

func (s *Service) deleteToken(ctx context.Context, _ auth.Principal, id string) (err error) {
	if err = s.Tokens.DeleteToken(ctx, id); errors.Is(err, storeerr.ErrNotFound) {
		return NotFoundf("join token %q not found", topology.Shorten(auth.Redact(id))).
			WithHint("run `piccolo token ls` to list the tokens")
	}
	return err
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
	ExpiresAt   time.Time    `json:"expires_at,omitzero"`
	Description string       `json:"description,omitempty"`
	CreatedBy   auth.Creator `json:"created_by,omitzero"`
	LastUsed    time.Time    `json:"last_used,omitzero"`
	// LastUsedFrom is the caller's address at LastUsed.
	LastUsedFrom string `json:"last_used_from,omitempty"`
}

// AdminTokenCreated is the only response that contains an admin token's secret.
type AdminTokenCreated struct {
	AdminToken
	Token string `json:"token"`
}

func showAdmin(r auth.APIRecord) AdminToken {
	return AdminToken{
		ID:           r.ID,
		User:         r.User,
		CreatedAt:    r.CreatedAt,
		ExpiresAt:    r.ExpiresAt,
		Description:  r.Description,
		CreatedBy:    r.CreatedBy,
		LastUsed:     r.LastUse.At,
		LastUsedFrom: r.LastUse.From,
	}
}

// CreateAdminToken creates an admin token. Only root on a master may call it, so that a stolen token cannot create
// more.
var CreateAdminToken = op.Op[AdminTokenRequest, AdminTokenCreated]{
	ID: "createAdminToken", Route: "POST /api/v1/admins", Summary: "create an admin token",
	Needs:   auth.AdminsWrite,
	Audit:   func(r AdminTokenRequest) (string, string) { return "create administrator's token", r.User },
	Created: func(x AdminTokenCreated) string { return x.ID },
}

func (s *Service) createAdminToken(
	ctx context.Context,
	p auth.Principal,
	r AdminTokenRequest,
) (AdminTokenCreated, error) {
	r.User = cmp.Or(r.User, "admin")
	ttl := time.Duration(r.TTL)
	if err := topology.ValidateName(r.User); err != nil {
		return AdminTokenCreated{}, Invalidf("create admin token: user: %v", err)
	}
	switch {
	case ttl != 0 && (ttl < MinTokenTTL || ttl > MaxTokenTTL):
		return AdminTokenCreated{}, Invalidf("create admin token: invalid ttl %s: "+
			"must be between 1m and %dh (%d days), or omitted", ttl, MaxTokenTTL/time.Hour, MaxTokenTTL/(24*time.Hour))
	case len(r.Description) > MaxDescription:
		return AdminTokenCreated{}, Invalidf("create admin token: description is too long (%d bytes): the limit is %d",
			len(r.Description), MaxDescription)
	}
	token, kept, err := auth.NewAPIToken(auth.APIOptions{
		Fingerprint: s.Fingerprint,
		User:        r.User,
		TTL:         ttl,
		Now:         s.Now(),
		Description: r.Description,
	})
	if err != nil {
		return AdminTokenCreated{}, err
	}
	kept.CreatedBy = p.Creator(Origin(ctx))
	if err := s.Tokens.CreateAdminToken(ctx, kept); err != nil {
		return AdminTokenCreated{}, err
	}
	return AdminTokenCreated{AdminToken: showAdmin(kept), Token: token.Reveal()}, nil
}

// ListAdminTokens lists the admin tokens without their secrets, oldest first.
var ListAdminTokens = op.Op[op.None, []AdminToken]{
	ID: "listAdminTokens", Route: "GET /api/v1/admins", Summary: "list the admin tokens",
	Needs: auth.AdminsRead, Flags: op.NoWait,
}

func (s *Service) listAdminTokens(ctx context.Context, _ auth.Principal, _ op.None) ([]AdminToken, error) {
	records, err := s.Tokens.ListAdminTokens(ctx)
	if err != nil {
		return nil, err
	}
	list := []AdminToken{}
	for _, r := range records {
		list = append(list, showAdmin(r))
	}
	lean.SortFunc(list, func(a, b AdminToken) int {
		return cmp.Or(a.CreatedAt.Compare(b.CreatedAt), cmp.Compare(a.ID, b.ID))
	})
	return list, nil
}

// DeleteAdminToken revokes an admin token immediately. Only root on a master may call it.
var DeleteAdminToken = op.Op[string, op.None]{
	ID: "deleteAdminToken", Route: "DELETE /api/v1/admins/{id}", Summary: "revoke an admin token",
	Needs: auth.AdminsWrite,
	Audit: func(id string) (string, string) { return "remove administrator's token", id },
}

func (s *Service) deleteAdminToken(ctx context.Context, _ auth.Principal, id string) (err error) {
	if err = s.Tokens.DeleteAdminToken(ctx, id); errors.Is(err, storeerr.ErrNotFound) {
		return NotFoundf("admin token %q not found", topology.Shorten(auth.Redact(id))).
			WithHint("run `piccolo token ls --admin` to list the tokens")
	}
	return err
}

func (s *Service) serveTokens() {
	op.Handle(s.Router, CreateToken, s.createToken)
	op.Handle(s.Router, ListTokens, s.listTokens)
	op.HandleAction(s.Router, DeleteToken, s.deleteToken)
	op.Handle(s.Router, CreateAdminToken, s.createAdminToken)
	op.Handle(s.Router, ListAdminTokens, s.listAdminTokens)
	op.HandleAction(s.Router, DeleteAdminToken, s.deleteAdminToken)
}

// ExpectRequest identifies an expected board by Serial or MAC and sets its name and labels.
type ExpectRequest struct {
	Name   string            `json:"name"`
	Serial string            `json:"serial,omitempty"`
	MAC    string            `json:"mac,omitempty"`
	Labels map[string]string `json:"labels,omitempty"`
}

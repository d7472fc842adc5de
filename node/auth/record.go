package auth

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"piccolo.io/piccolo/topology"
)

const (
	// DefaultJoinTTL is the default lifetime of a join token.
	DefaultJoinTTL = 24 * time.Hour
	// MinJoinTTL and MaxJoinTTL are the TTL limits of NewJoinToken.
	MinJoinTTL = time.Second
	MaxJoinTTL = 366 * 24 * time.Hour
	// MaxDescription is the maximum length of a token description, in bytes.
	MaxDescription = 256
)

// RoleCluster is the role of a token with which a cluster joins as a child.
const RoleCluster topology.Role = "cluster"

// Errors for a well-formed token that is rejected.
var (
	// ErrTokenUnknown means that the token does not exist or its secret is wrong. It does not reveal which.
	ErrTokenUnknown = errors.New("the token is not known to this cluster (incorrect or revoked)")
	ErrTokenExpired = errors.New("the token has expired")
	ErrTokenRole    = errors.New("the token is for another role")
	ErrTokenUsed    = errors.New("the single-use token has already been used")
)

// JoinRecord is the stored form of a join token.
type JoinRecord struct {
	ID string `json:"id"`
	// Hash is HashSecret of the token's secret. It is empty in API responses.
	Hash string `json:"hash,omitempty"`
	// Role is the only role in which a node can join with this token.
	Role      topology.Role `json:"role"`
	CreatedAt time.Time     `json:"created_at"`
	ExpiresAt time.Time     `json:"expires_at"`
	// Uses counts the nodes that have joined with the token.
	Uses        int    `json:"uses"`
	Description string `json:"description,omitempty"`
	// Once limits the token to one node, which is then recorded in UsedBy.
	Once   bool   `json:"once,omitempty"`
	UsedBy string `json:"used_by,omitempty"`
	// ExpectedOnly limits the token to expected boards, each of which can join once.
	ExpectedOnly bool    `json:"expected_only,omitempty"`
	CreatedBy    Creator `json:"created_by,omitzero"`
	// LastUsed is when a node last joined with the token.
	LastUsed time.Time `json:"last_used,omitzero"`
}

// Limited reports whether the token restricts which boards can join.
func (r JoinRecord) Limited() bool { return r.Once || r.ExpectedOnly }

// hashed returns the input for Hash. A master of format 0 would ignore a token's limits, so a limited token gets a
// prefix that makes such a master reject it.
func (r JoinRecord) hashed(s Secret) Secret {
	if r.Limited() {
		return "limited." + s
	}
	return s
}

// Use returns the record after a node has joined with the token, or ErrTokenUsed.
func (r JoinRecord) Use(nodeID string) (JoinRecord, error) {
	if r.Once && r.UsedBy == nodeID {
		return r, nil
	}
	if r.Once && r.UsedBy != "" {
		return r, fmt.Errorf("check join token %s: %w (by node %s); "+
			"create a new one with `piccolo card` or `piccolo token create`", r.ID, ErrTokenUsed, r.UsedBy)
	}
	r.Uses++
	if r.Once {
		r.UsedBy = nodeID
	}
	return r, nil
}

// JoinOptions configures a new join token.
type JoinOptions struct {
	// Fingerprint is the fingerprint of the cluster CA.
	Fingerprint string
	// Role is the role in which nodes join. It defaults to sub.
	Role topology.Role
	// TTL is the lifetime from Now, between MinJoinTTL and MaxJoinTTL. It defaults to DefaultJoinTTL.
	TTL time.Duration
	// Now is the master's trusted time.
	Now         time.Time
	Description string
	// Once and ExpectedOnly are as in JoinRecord.
	Once, ExpectedOnly bool
}

func (o *JoinOptions) validate() error {
	o.Role = cmp.Or(o.Role, topology.RoleSub)
	o.TTL = cmp.Or(o.TTL, DefaultJoinTTL)
	switch {
	case !o.Role.Valid() && o.Role != RoleCluster:
		return fmt.Errorf("invalid option Role %.32q: must be %q, %q or %q",
			o.Role, topology.RoleMaster, topology.RoleSub, RoleCluster)
	case o.TTL < MinJoinTTL || o.TTL > MaxJoinTTL:
		return fmt.Errorf("option TTL %v is not between %v and %v", o.TTL, MinJoinTTL, MaxJoinTTL)
	case o.Now.IsZero():
		return errors.New("option Now is missing")
	}
	return checkDescription(o.Description)
}

func checkDescription(s string) error {
	if len(s) > MaxDescription {
		return fmt.Errorf("option Description has %d bytes, at most %d are allowed", len(s), MaxDescription)
	}
	return nil
}

// NewJoinToken generates a join token and the record to store for it.
func NewJoinToken(o JoinOptions) (Token, JoinRecord, error) {
	if err := o.validate(); err != nil {
		return Token{}, JoinRecord{}, fmt.Errorf("create join token: %w", err)
	}
	t, err := newToken(KindJoin, o.Fingerprint)
	if err != nil {
		return Token{}, JoinRecord{}, fmt.Errorf("create join token: %w", err)
	}
	now := o.Now.UTC().Round(0)
	r := JoinRecord{
		ID:           t.ID,
		Role:         o.Role,
		CreatedAt:    now,
		ExpiresAt:    now.Add(o.TTL),
		Description:  o.Description,
		Once:         o.Once,
		ExpectedOnly: o.ExpectedOnly,
	}
	r.Hash = HashSecret(r.hashed(t.Secret))
	return t, r, nil
}

// Check verifies that t allows a node to join in the given role at the master's trusted time now. It returns
// ErrTokenUnknown, ErrTokenExpired or ErrTokenRole; a caller without the secret only ever gets ErrTokenUnknown. The
// zero record, used for a token that was not found, accepts no token.
func (r JoinRecord) Check(t Token, role topology.Role, now time.Time) error {
	t.Secret = r.hashed(t.Secret)
	switch {
	case !matches(t, KindJoin, r.ID, r.Hash):
		return fmt.Errorf("check join token: %w", ErrTokenUnknown)
	case !now.Before(r.ExpiresAt):
		return fmt.Errorf("check join token %s: %w: it was valid until %s; "+
			"create a new one with `piccolo token create`",
			r.ID, ErrTokenExpired, r.ExpiresAt.UTC().Format(time.RFC3339))
	case r.Role != role:
		return fmt.Errorf("check join token %s: %w: it lets nodes join as %s, not as %.32s",
			r.ID, ErrTokenRole, r.Role, role)
	}
	return nil
}

// matches always compares the secret, even if the other parts differ.
func matches(t Token, kind Kind, id, hash string) bool {
	secret := Verify(hash, t.Secret)
	return secret && t.Kind == kind && t.ID == id
}

// APIRecord is the stored form of an API key.
type APIRecord struct {
	ID string `json:"id"`
	// Hash is HashSecret of the token's secret.
	Hash string `json:"hash"`
	// User is the token's owner.
	User      string    `json:"user"`
	CreatedAt time.Time `json:"created_at"`
	// ExpiresAt is zero for a token that does not expire.
	ExpiresAt   time.Time `json:"expires_at,omitzero"`
	Description string    `json:"description,omitempty"`
	CreatedBy   Creator   `json:"created_by,omitzero"`
	// LastUse is stored rarely, so a master may have a later use in memory.
	LastUse Use `json:"last_use,omitzero"`
}

// APIOptions configures a new API key.
type APIOptions struct {
	// Fingerprint is the fingerprint of the cluster CA.
	Fingerprint string
	// User is the token's owner and must pass topology.ValidateName. It defaults to "admin".
	User string
	// TTL is the lifetime from Now. Zero means no expiry.
	TTL time.Duration
	// Now is the master's trusted time.
	Now         time.Time
	Description string
}

func (o *APIOptions) validate() error {
	o.User = cmp.Or(o.User, "admin")
	switch {
	case o.TTL < 0:
		return fmt.Errorf("option TTL %v is negative", o.TTL)
	case o.Now.IsZero():
		return errors.New("option Now is missing")
	}
	if err := topology.ValidateName(o.User); err != nil {
		return fmt.Errorf("option User: %w", err)
	}
	return checkDescription(o.Description)
}

// NewAPIToken generates an API key and the record to store for it.
func NewAPIToken(o APIOptions) (Token, APIRecord, error) {
	if err := o.validate(); err != nil {
		return Token{}, APIRecord{}, fmt.Errorf("create API key: %w", err)
	}
	t, err := newToken(KindAPI, o.Fingerprint)
	if err != nil {
		return Token{}, APIRecord{}, fmt.Errorf("create API key: %w", err)
	}
	r := APIRecord{
		ID:          t.ID,
		Hash:        HashSecret(t.Secret),
		User:        o.User,
		CreatedAt:   o.Now.UTC().Round(0),
		Description: o.Description,
	}
	if o.TTL > 0 {
		r.ExpiresAt = r.CreatedAt.Add(o.TTL)
	}
	return t, r, nil
}

// Check verifies t at the master's trusted time now and returns the principal of its owner. It fails with
// ErrTokenUnknown or ErrTokenExpired. The zero record accepts no token.
func (r APIRecord) Check(t Token, now time.Time) (Principal, error) {
	switch {
	case !matches(t, KindAPI, r.ID, r.Hash):
		return Principal{}, fmt.Errorf("check API key: %w: %w", ErrUnauthenticated, ErrTokenUnknown)
	case !r.ExpiresAt.IsZero() && !now.Before(r.ExpiresAt):
		return Principal{}, fmt.Errorf("check API key %s: %w: %w", r.ID, ErrUnauthenticated, ErrTokenExpired)
	}
	return Admin(r.User), nil
}

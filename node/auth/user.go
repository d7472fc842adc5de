package auth

import (
	"slices"
	"time"

	"piccolo.io/piccolo/topology"
)

// Role is a user's column in the table of permissions.
type Role string

const (
	RoleMetrics  Role = "metrics"
	RoleViewer   Role = "viewer"
	RoleOperator Role = "operator"
	RoleAdmin    Role = "admin"
)

// Roles lists them, the weakest first.
func Roles() []Role { return []Role{RoleMetrics, RoleViewer, RoleOperator, RoleAdmin} }

// maxApps bounds Rights.Apps.
const maxApps = 64

// Rights are what a user or a key may do.
type Rights struct {
	Role Role `json:"role"`
	// Apps to which the role is limited; none is all.
	Apps []string `json:"apps,omitempty"`
	// Exec lets an operator run commands in containers.
	Exec bool `json:"exec,omitempty"`
}

// Validate says what is wrong. The error wraps topology.ErrInvalid.
func (r Rights) Validate() error {
	switch {
	case !slices.Contains(Roles(), r.Role):
		return topology.Invalidf("there is no role %.32q: use viewer, operator, admin or metrics", r.Role)
	case r.Role == RoleAdmin && len(r.Apps) > 0:
		return topology.Invalidf("an admin is root on every board, and cannot be limited to apps: use operator")
	case r.Exec && r.Role != RoleOperator:
		return topology.Invalidf("only an operator can be given exec")
	case len(r.Apps) > maxApps:
		return topology.Invalidf("%d apps are named: at most %d are allowed", len(r.Apps), maxApps)
	}
	for _, app := range r.Apps {
		if err := topology.ValidateName(app); err != nil {
			return topology.Invalidf("app: %w", err)
		}
	}
	return nil
}

// UserRecord is what the masters keep of a person.
type UserRecord struct {
	Name   string `json:"name"`
	Rights Rights `json:"rights"`
	// Password is what HashPassword returns; empty for none.
	Password  string    `json:"password,omitempty"`
	CreatedAt time.Time `json:"created_at"`
}

// KeyRecord is what the masters keep of a key: an API token with a role. It is kept apart from the administrators'
// tokens, since a piccolo of format 0 takes each of those for an administrator's.
type KeyRecord struct {
	Token APIRecord `json:"token"`
	// Rights are nil for a key of the user that Token names: it has the user's, and ends with the user.
	Rights *Rights `json:"rights,omitempty"`
	// LastUsed is written once a day at most.
	LastUsed time.Time `json:"last_used,omitzero"`
}

// ValidateUserName refuses what cannot be the name of a user or a key.
func ValidateUserName(name string) error {
	if name == "root" {
		return topology.Invalidf("the name root is that of the boards' own root in the audit: choose another one")
	}
	if err := topology.ValidateName(name); err != nil {
		return topology.Invalidf("%w", err)
	}
	return nil
}

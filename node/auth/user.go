package auth

import (
	"slices"
	"time"

	"piccolo.io/piccolo/topology"
)

// Role is a user's role, which selects a column in the permission table.
type Role string

const (
	RoleMetrics  Role = "metrics"
	RoleViewer   Role = "viewer"
	RoleOperator Role = "operator"
	RoleAdmin    Role = "admin"
)

// Roles returns all roles, least privileged first.
func Roles() []Role { return []Role{RoleMetrics, RoleViewer, RoleOperator, RoleAdmin} }

// maxApps is the maximum length of Rights.Apps.
const maxApps = 64

// Rights defines what a user or key may do.
type Rights struct {
	Role Role `json:"role"`
	// Apps limits the role to these apps. Empty means all apps.
	Apps []string `json:"apps,omitempty"`
	// Exec lets an operator run commands in containers.
	Exec bool `json:"exec,omitempty"`
}

// Validate checks r. The error wraps topology.ErrInvalid.
func (r Rights) Validate() error {
	switch {
	case !slices.Contains(Roles(), r.Role):
		return topology.Invalidf("invalid role %.32q: must be viewer, operator, admin or metrics", r.Role)
	case r.Role == RoleAdmin && len(r.Apps) > 0:
		return topology.Invalidf("an admin has root access to every node and cannot be limited to apps: " +
			"use the operator role")
	case r.Exec && r.Role != RoleOperator:
		return topology.Invalidf("only an operator can be given exec")
	case len(r.Apps) > maxApps:
		return topology.Invalidf("too many apps (%d): the limit is %d", len(r.Apps), maxApps)
	}
	for _, app := range r.Apps {
		if err := topology.ValidateName(app); err != nil {
			return topology.Invalidf("app: %w", err)
		}
	}
	return nil
}

// UserRecord is the stored form of a user.
type UserRecord struct {
	Name   string `json:"name"`
	Rights Rights `json:"rights"`
	// Password is the result of HashPassword, or empty if the user has no password.
	Password  string    `json:"password,omitempty"`
	CreatedAt time.Time `json:"created_at"`
	CreatedBy Creator   `json:"created_by,omitzero"`
	// PasswordSetBy is zero if the user has no password.
	PasswordSetBy Creator `json:"password_set_by,omitzero"`
}

// KeyRecord is the stored form of a key, which is an API token with a role. Keys are stored separately from admin
// tokens, because a node of format 0 grants admin rights to every token stored there.
type KeyRecord struct {
	Token APIRecord `json:"token"`
	// Rights is nil for a user's key, which has the rights of the user named in Token and is removed with that user.
	Rights *Rights `json:"rights,omitempty"`
	// LastUsed is the time of Token.LastUse. Records from before format 5 have only this field.
	LastUsed time.Time `json:"last_used,omitzero"`
}

// ValidateUserName checks the name of a user or key.
func ValidateUserName(name string) error {
	if name == "root" {
		return topology.Invalidf("the name root is reserved for the nodes' local root user in the audit log: " +
			"choose another name")
	}
	if err := topology.ValidateName(name); err != nil {
		return topology.Invalidf("%w", err)
	}
	return nil
}

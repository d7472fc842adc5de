package auth

import (
	"fmt"
	"slices"

	"piccolo.io/piccolo/topology"
)

// PrincipalKind is how a caller was authenticated.
type PrincipalKind string

const (
	// KindAnonymous is a caller without credentials. The zero Principal is also anonymous.
	KindAnonymous PrincipalKind = "anonymous"
	// KindNode is a caller with a node certificate.
	KindNode PrincipalKind = "node"
	// KindAdmin is a caller with an admin token.
	KindAdmin PrincipalKind = "admin"
	// KindUser is a caller with a key or session whose role is not admin.
	KindUser PrincipalKind = "user"
	// KindLocal is root on this machine, calling over the local socket.
	KindLocal PrincipalKind = "local"
	// KindParent is a user of the parent cluster, who holds the same permissions there.
	KindParent PrincipalKind = "parent"
)

// Principal identifies a caller.
type Principal struct {
	Kind PrincipalKind `json:"kind"`
	// ID is the node ID for KindNode and KindLocal, the user name for KindAdmin, KindUser and KindParent, and otherwise
	// empty.
	ID string `json:"id,omitempty"`
	// Role is the node's role, for KindNode and KindLocal.
	Role topology.Role `json:"role,omitempty"`
	// Rights is set for KindUser, and for a KindParent user who is not an administrator of the parent.
	Rights *Rights `json:"rights,omitempty"`
	// TokenID is the ID of the admin token or key that the caller presented, if any.
	TokenID string `json:"-"`
}

// Anonymous returns the principal of a caller without credentials.
func Anonymous() Principal { return Principal{Kind: KindAnonymous} }

// Node returns the principal of a node certificate.
func Node(id string, role topology.Role) Principal {
	return Principal{Kind: KindNode, ID: id, Role: role}
}

// Admin returns the principal of an administrator.
func Admin(user string) Principal { return Principal{Kind: KindAdmin, ID: user} }

// Holder returns the principal of a user or key with the given name and rights.
func Holder(name string, r Rights) Principal {
	if r.Role == RoleAdmin {
		return Admin(name)
	}
	return Principal{Kind: KindUser, ID: name, Rights: &r}
}

// Local returns the principal of root on this node's local socket.
func Local(nodeID string, role topology.Role) Principal {
	return Principal{Kind: KindLocal, ID: nodeID, Role: role}
}

// Parent returns the principal of a user of the parent cluster.
func Parent(user string) Principal { return Principal{Kind: KindParent, ID: user} }

// String describes the principal for logs and the audit log.
func (p Principal) String() string {
	switch p.Kind {
	case "", KindAnonymous:
		return string(KindAnonymous)
	case KindLocal:
		if p.Role == topology.RoleMaster {
			return "root on the master"
		}
		return "root on " + p.ID
	case KindParent:
		return p.ID + " at the parent cluster"
	case KindAdmin:
		if p.ID == string(KindAdmin) {
			return p.ID
		}
	case KindUser:
		return fmt.Sprintf("%s %s", p.column().user, p.ID)
	case KindNode:
		return fmt.Sprintf("%s %s (%s)", p.Kind, p.ID, p.Role)
	}
	return fmt.Sprintf("%s %s", p.Kind, p.ID)
}

// User returns the name for filtering the audit log: a user name, a node ID or "root".
func (p Principal) User() string {
	if p.Kind == KindLocal {
		return "root"
	}
	return p.ID
}

// Confined reports whether p must be prevented from gaining root on a node.
func (p Principal) Confined() bool { return p.Rights != nil }

// Limited reports whether p is limited to some apps.
func (p Principal) Limited() bool { return p.Rights != nil && len(p.Rights.Apps) > 0 }

// Sees reports whether p has access to an app. Objects that belong to no app ("") are visible only if p is not limited.
func (p Principal) Sees(app string) bool { return !p.Limited() || slices.Contains(p.Rights.Apps, app) }

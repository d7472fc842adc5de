package auth

import (
	"fmt"
	"slices"

	"piccolo.io/piccolo/topology"
)

// PrincipalKind is how somebody came in.
type PrincipalKind string

const (
	// KindAnonymous showed nothing. It is also what the zero Principal is.
	KindAnonymous PrincipalKind = "anonymous"
	// KindNode showed a node's certificate.
	KindNode PrincipalKind = "node"
	// KindAdmin showed an administrator's token.
	KindAdmin PrincipalKind = "admin"
	// KindUser showed a key or a session whose role is not admin.
	KindUser PrincipalKind = "user"
	// KindLocal came over the local socket: root on this machine.
	KindLocal PrincipalKind = "local"
	// KindParent is somebody at the parent of this cluster, who may do the same there.
	KindParent PrincipalKind = "parent"
)

// Principal is who asks.
type Principal struct {
	Kind PrincipalKind `json:"kind"`
	// ID is the node's id (node, and local: of this machine), the user's name
	// (admin, user, parent), or empty.
	ID string `json:"id,omitempty"`
	// Role is the node's role (node and local).
	Role topology.Role `json:"role,omitempty"`
	// Rights are those of a user, and of a parent's user who is no administrator there.
	Rights *Rights `json:"rights,omitempty"`
}

// Anonymous is somebody who has shown nothing.
func Anonymous() Principal { return Principal{Kind: KindAnonymous} }

// Node is the holder of a node's certificate.
func Node(id string, role topology.Role) Principal {
	return Principal{Kind: KindNode, ID: id, Role: role}
}

// Admin is an administrator.
func Admin(user string) Principal { return Principal{Kind: KindAdmin, ID: user} }

// Holder is whoever has these rights under this name.
func Holder(name string, r Rights) Principal {
	if r.Role == RoleAdmin {
		return Admin(name)
	}
	return Principal{Kind: KindUser, ID: name, Rights: &r}
}

// Local is root on the machine of this node, over its socket.
func Local(nodeID string, role topology.Role) Principal {
	return Principal{Kind: KindLocal, ID: nodeID, Role: role}
}

// Parent is a user of the parent cluster.
func Parent(user string) Principal { return Principal{Kind: KindParent, ID: user} }

// String names the principal for logs and the audit.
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
	case KindUser:
		return fmt.Sprintf("%s %s", p.column().user, p.ID)
	case KindNode:
		return fmt.Sprintf("%s %s (%s)", p.Kind, p.ID, p.Role)
	}
	return fmt.Sprintf("%s %s", p.Kind, p.ID)
}

// User is the name by which the audit is searched: a user's, a node's id, or root.
func (p Principal) User() string {
	if p.Kind == KindLocal {
		return "root"
	}
	return p.ID
}

// Confined reports whether p must not become root on a board.
func (p Principal) Confined() bool { return p.Rights != nil }

// Limited reports whether p is limited to some apps.
func (p Principal) Limited() bool { return p.Rights != nil && len(p.Rights.Apps) > 0 }

// Sees reports whether an app is among those of p. What is of no app ("") is seen by those who are not limited.
func (p Principal) Sees(app string) bool { return !p.Limited() || slices.Contains(p.Rights.Apps, app) }

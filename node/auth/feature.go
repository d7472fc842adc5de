package auth

import (
	"strings"

	"piccolo.io/piccolo/topology"
)

// NewAction declares an action of a feature, such as "notes:write", with the least role that has it: RoleViewer,
// RoleOperator or RoleAdmin. With any other role, the action is always denied.
//
// Root on a master has every declared action, and the parent cluster has all but those of RoleAdmin. Nodes have none.
func NewAction(name string, least Role) Action { return Action(name + roleMark + string(least)) }

// roleMark separates the name of a declared action from its least role.
const roleMark = "@"

// String returns the name of the action, as shown in messages and the audit log.
func (a Action) String() string {
	name, _, _ := strings.Cut(string(a), roleMark)
	return name
}

// leastRole returns the least role of an action from NewAction, and false for any other action.
func (a Action) leastRole() (Role, bool) {
	_, role, _ := strings.Cut(string(a), roleMark)
	least := Role(role)
	return least, least == RoleViewer || least == RoleOperator || least == RoleAdmin
}

// grant returns the scope in which a kind of principal has an action.
func (c column) grant(a Action) grant {
	least, declared := a.leastRole()
	switch {
	case !declared:
		return permissions[c][a]
	case c.kind == KindAdmin, c.kind == KindLocal && c.role == topology.RoleMaster:
		return all
	case least == RoleAdmin:
		return none
	case c.kind == KindParent:
		return all
	case c.kind == KindUser && (c.user == RoleOperator || c.user == least):
		return apps
	}
	return none
}

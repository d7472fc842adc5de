package auth

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/topology"
)

// Why an operation is refused.
var (
	// ErrUnauthenticated: nothing was shown that says who asks.
	ErrUnauthenticated = errors.New("not signed in")
	// ErrDenied: it is known who asks, and that is not enough.
	ErrDenied = errors.New("permission denied")
)

// Action is what an operation needs. The list is closed: an action that is not
// in Actions is denied to everybody.
type Action string

const (
	HealthRead     Action = "health:read"
	NodesRegister  Action = "nodes:register" // the operation itself checks token and request
	NodesRead      Action = "nodes:read"
	NodesWrite     Action = "nodes:write"
	ContainersRead Action = "containers:read"
	LogsRead       Action = "logs:read"
	ContainersExec Action = "containers:exec" // run a command in one
	AppsRead       Action = "apps:read"
	AppsWrite      Action = "apps:write"
	ConfigsRead    Action = "configs:read" // what is in configs, and the environment and commands of services
	AlertsWrite    Action = "alerts:write" // acknowledge, silence
	AlertingRead   Action = "alerting:read"
	AlertingWrite  Action = "alerting:write" // rules, channels, routes
	UsersRead      Action = "users:read"
	UsersWrite     Action = "users:write" // users and keys that are no administrators
	AuditRead      Action = "audit:read"
	EventsRead     Action = "events:read"
	MetricsRead    Action = "metrics:read"
	TokensRead     Action = "tokens:read"
	TokensWrite    Action = "tokens:write"
	AdminsRead     Action = "admins:read"
	AdminsWrite    Action = "admins:write" // an administrator's token makes no other
	TopologyRead   Action = "topology:read"
	TopologyWrite  Action = "topology:write"
	ImagesList     Action = "images:list"
	ImagesRead     Action = "images:read" // what they are made of: any node may have to run them
	ImagesPush     Action = "images:push"
	ImagesWrite    Action = "images:write" // remove one
	BackupsRead    Action = "backups:read"
	BackupsWrite   Action = "backups:write" // make one, name the key that opens them
	UpgradesRead   Action = "upgrades:read"
	UpgradesWrite  Action = "upgrades:write" // start, pause, resume, undo
	UpgradesTrust  Action = "upgrades:trust" // name the keys whose releases are installed
	MastersTalk    Action = "masters:talk"   // what masters tell each other
	SelfRead       Action = "self:read"      // a node's own plan and configuration
	SelfWrite      Action = "self:write"     // a node's own heartbeat, report, renewal, departure
)

// Actions is the closed list, in the order of the documentation.
func Actions() []Action {
	return []Action{
		HealthRead, NodesRegister, NodesRead, NodesWrite, ContainersRead, LogsRead, ContainersExec, AppsRead, AppsWrite, ConfigsRead,
		AlertsWrite, AlertingRead, AlertingWrite, UsersRead, UsersWrite, AuditRead, EventsRead, MetricsRead,
		TokensRead, TokensWrite, AdminsRead, AdminsWrite, TopologyRead, TopologyWrite, ImagesList, ImagesRead, ImagesPush, ImagesWrite,
		BackupsRead, BackupsWrite, UpgradesRead, UpgradesWrite, UpgradesTrust, MastersTalk, SelfRead, SelfWrite,
	}
}

// Resource is what an action is about.
type Resource struct {
	// Owner is the id of the node that it belongs to; empty for what belongs
	// to the cluster, lists of everything included.
	Owner string
	// App that it belongs to; empty for none.
	App string
	// Filtered: the operation itself leaves out what is of apps that the principal does not see.
	Filtered bool
}

// Cluster is what belongs to no single node.
func Cluster() Resource { return Resource{} }

// OwnedBy is what belongs to one node.
func OwnedBy(nodeID string) Resource { return Resource{Owner: nodeID} }

// OfApp is what belongs to one app.
func OfApp(name string) Resource { return Resource{App: name} }

// Filtered is a list that has only what the principal sees.
func Filtered() Resource { return Resource{Filtered: true} }

// grant is how far a permission reaches.
type grant int

const (
	none grant = iota
	own        // only what belongs to the principal's own node
	apps       // everything, or only what belongs to the apps to which the principal is limited
	all
)

// column is a kind of principal in the table of permissions.
type column struct {
	kind PrincipalKind
	role topology.Role // of a node; empty for other kinds
	user Role          // of a user
}

// permissions is the whole law: what is not listed is denied.
var permissions = map[column]map[Action]grant{
	{kind: KindAnonymous}: {
		HealthRead: all, NodesRegister: all,
	},
	// A sub reads and writes only what is its own. What it must know of the
	// others reaches it with its configuration.
	{kind: KindNode, role: topology.RoleSub}: {
		HealthRead: all, NodesRegister: all,
		NodesRead: own, ContainersRead: own, LogsRead: own, ImagesList: all, ImagesRead: all, SelfRead: own, SelfWrite: own,
	},
	// Masters agree through the store, so that even a master's certificate
	// does not administer the cluster.
	{kind: KindNode, role: topology.RoleMaster}: {
		HealthRead: all, NodesRegister: all,
		NodesRead: all, ContainersRead: all, LogsRead: all, AppsRead: all, ConfigsRead: all, EventsRead: all, MetricsRead: all, TopologyRead: all, ImagesList: all, ImagesRead: all,
		MastersTalk: all, SelfRead: own, SelfWrite: own,
	},
	{kind: KindAdmin}: {
		HealthRead: all, NodesRegister: all,
		NodesRead: all, NodesWrite: all, ContainersRead: all, LogsRead: all, ContainersExec: all, AppsRead: all, ConfigsRead: all, AppsWrite: all, EventsRead: all, MetricsRead: all,
		AlertsWrite: all, AlertingRead: all, AlertingWrite: all, UsersRead: all, UsersWrite: all, AuditRead: all,
		TokensRead: all, TokensWrite: all, AdminsRead: all, TopologyRead: all, TopologyWrite: all, ImagesList: all, ImagesRead: all, ImagesPush: all, ImagesWrite: all, BackupsRead: all, BackupsWrite: all,
		UpgradesRead: all, UpgradesWrite: all,
	},
	{kind: KindUser, user: RoleMetrics}: {
		HealthRead: all, MetricsRead: apps,
	},
	// A viewer reads neither logs nor configs: passwords end up in both.
	{kind: KindUser, user: RoleViewer}: {
		HealthRead: all, NodesRead: all, TopologyRead: all, UpgradesRead: all,
		ContainersRead: apps, AppsRead: apps, EventsRead: apps, MetricsRead: apps, ImagesList: apps, BackupsRead: apps,
	},
	// An operator runs commands only with Rights.Exec. Package api keeps what could make him root away from him.
	{kind: KindUser, user: RoleOperator}: {
		HealthRead: all, NodesRead: all, TopologyRead: all, UpgradesRead: all,
		ContainersRead: apps, AppsRead: apps, EventsRead: apps, MetricsRead: apps, ImagesList: apps, BackupsRead: apps,
		LogsRead: apps, ConfigsRead: apps, AppsWrite: apps, ImagesPush: apps, AlertsWrite: apps, ContainersExec: apps,
	},
	// What a cluster does for its parent's administrators. Its keys, tokens and backups stay its own, and nobody
	// runs commands in its containers from there.
	{kind: KindParent}: {
		HealthRead: all,
		NodesRead:  all, NodesWrite: all, ContainersRead: all, LogsRead: all, AppsRead: all, ConfigsRead: all, AppsWrite: all, EventsRead: all, MetricsRead: all,
		AlertsWrite: all, AlertingRead: all, AuditRead: all,
		TopologyRead: all, TopologyWrite: all, ImagesList: all, ImagesRead: all, ImagesPush: all, ImagesWrite: all, BackupsRead: all,
		UpgradesRead: all, UpgradesWrite: all,
	},
	// Root on a master holds the cluster's keys anyway.
	{kind: KindLocal, role: topology.RoleMaster}: {
		HealthRead: all, NodesRegister: all,
		NodesRead: all, NodesWrite: all, ContainersRead: all, LogsRead: all, ContainersExec: all, AppsRead: all, ConfigsRead: all, AppsWrite: all, EventsRead: all, MetricsRead: all,
		AlertsWrite: all, AlertingRead: all, AlertingWrite: all, UsersRead: all, UsersWrite: all, AuditRead: all,
		TokensRead: all, TokensWrite: all, AdminsRead: all, AdminsWrite: all, TopologyRead: all, TopologyWrite: all, ImagesList: all, ImagesRead: all, ImagesPush: all, ImagesWrite: all, BackupsRead: all, BackupsWrite: all,
		UpgradesRead: all, UpgradesWrite: all, UpgradesTrust: all, SelfRead: own, SelfWrite: own,
	},
	// Root on a sub reads what the sub itself knows, has its containers, and can
	// let it leave.
	{kind: KindLocal, role: topology.RoleSub}: {
		HealthRead: all,
		NodesRead:  all, ContainersRead: all, LogsRead: all, ContainersExec: own, AppsRead: all, ConfigsRead: all, EventsRead: all, MetricsRead: all, TopologyRead: all, ImagesList: all, ImagesRead: all, BackupsRead: all,
		SelfRead: own, SelfWrite: own,
	},
}

// Authorize returns nil where the table lets p do the action on the resource,
// else ErrUnauthenticated (anonymous) or ErrDenied with what is missing.
func Authorize(p Principal, action Action, resource Resource) error {
	if !slices.Contains(Actions(), action) {
		return fmt.Errorf("%w: %.40q is no action that anybody may do", ErrDenied, string(action))
	}
	if p.Kind == KindParent && p.Rights != nil { // no more than at home
		if err := Authorize(Holder(p.ID, *p.Rights), action, resource); err != nil {
			return err
		}
	}
	switch permissions[p.column()][action] {
	case all:
		return nil
	case apps:
		switch {
		case action == ContainersExec && !p.Rights.Exec:
		case resource.Filtered || p.Sees(resource.App):
			return nil
		default:
			return fmt.Errorf("%w: %s has %s only for %s", ErrDenied, p, action, strings.Join(p.Rights.Apps, ", "))
		}
	case own:
		if p.ID != "" && p.ID == resource.Owner {
			return nil
		}
		return fmt.Errorf("%w: %s has %s only for what is its own, %s", ErrDenied, p, action, resource.describe())
	}
	if p.column().kind == KindAnonymous {
		return fmt.Errorf("%w: %s needs a token or a client certificate", ErrUnauthenticated, action)
	}
	return fmt.Errorf("%w: %s lacks %s%s", ErrDenied, p, action, whoHas(p, action))
}

// whoHas tells a user the least role that may do the action.
func whoHas(p Principal, action Action) string {
	if p.Kind != KindUser || !p.Confined() {
		return ""
	}
	for _, role := range []Role{RoleViewer, RoleOperator} {
		if how := permissions[Holder(p.ID, Rights{Role: role}).column()][action]; how == all || how == apps {
			if action == ContainersExec {
				return ", which an operator with --exec has"
			}
			return ", which the role " + string(role) + " has"
		}
	}
	return ", which only administrators have"
}

func (p Principal) column() column {
	switch p.Kind {
	case "", KindAnonymous:
		return column{kind: KindAnonymous}
	case KindAdmin, KindParent:
		return column{kind: p.Kind}
	case KindUser:
		if p.Rights != nil {
			return column{kind: p.Kind, user: p.Rights.Role}
		}
	}
	return column{kind: p.Kind, role: p.Role}
}

func (r Resource) describe() string {
	if r.Owner == "" {
		return "this is the cluster's"
	}
	return fmt.Sprintf("this is of node %.32s", r.Owner)
}

package auth

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/topology"
)

// Errors returned by Authorize.
var (
	// ErrUnauthenticated means that the caller presented no valid credentials.
	ErrUnauthenticated = errors.New("not signed in")
	// ErrDenied means that the caller is authenticated but lacks permission.
	ErrDenied = errors.New("permission denied")
)

// Action is a permission that an operation requires. An action that is neither in Actions nor from NewAction
// is always denied.
type Action string

const (
	HealthRead     Action = "health:read"
	NodesRegister  Action = "nodes:register" // the operation itself verifies the token and request
	NodesRead      Action = "nodes:read"
	NodesWrite     Action = "nodes:write"
	ContainersRead Action = "containers:read"
	LogsRead       Action = "logs:read"
	ContainersExec Action = "containers:exec" // run a command in a container
	AppsRead       Action = "apps:read"
	AppsWrite      Action = "apps:write"
	ConfigsRead    Action = "configs:read" // config contents, and the environment and commands of services
	AlertsWrite    Action = "alerts:write" // acknowledge, silence
	AlertingRead   Action = "alerting:read"
	AlertingWrite  Action = "alerting:write" // rules, channels, routes
	UsersRead      Action = "users:read"
	UsersWrite     Action = "users:write" // non-admin users and keys
	AuditRead      Action = "audit:read"
	EventsRead     Action = "events:read"
	MetricsRead    Action = "metrics:read"
	TokensRead     Action = "tokens:read"
	TokensWrite    Action = "tokens:write"
	AdminsRead     Action = "admins:read"
	AdminsWrite    Action = "admins:write" // not granted to admin tokens, so they cannot create more
	TopologyRead   Action = "topology:read"
	TopologyWrite  Action = "topology:write"
	ImagesList     Action = "images:list"
	ImagesRead     Action = "images:read" // image blobs, which any node may need
	ImagesPush     Action = "images:push"
	ImagesWrite    Action = "images:write" // remove images
	BackupsRead    Action = "backups:read"
	BackupsWrite   Action = "backups:write" // create backups, set the recovery key
	UpgradesRead   Action = "upgrades:read"
	UpgradesWrite  Action = "upgrades:write" // start, pause, resume, undo
	UpgradesTrust  Action = "upgrades:trust" // manage trusted release keys
	MastersTalk    Action = "masters:talk"   // calls between masters
	SelfRead       Action = "self:read"      // a node's own plan and configuration
	SelfWrite      Action = "self:write"     // a node's own heartbeat, report, renewal and leave
)

// Actions returns all actions in the order of the documentation.
func Actions() []Action {
	return []Action{
		HealthRead, NodesRegister, NodesRead, NodesWrite,
		ContainersRead, LogsRead, ContainersExec, AppsRead, AppsWrite, ConfigsRead,
		AlertsWrite, AlertingRead, AlertingWrite, UsersRead, UsersWrite, AuditRead, EventsRead, MetricsRead,
		TokensRead, TokensWrite, AdminsRead, AdminsWrite, TopologyRead, TopologyWrite,
		ImagesList, ImagesRead, ImagesPush, ImagesWrite,
		BackupsRead, BackupsWrite, UpgradesRead, UpgradesWrite, UpgradesTrust, MastersTalk, SelfRead, SelfWrite,
	}
}

// Resource is the target of an action.
type Resource struct {
	// Owner is the ID of the owning node. It is empty for cluster-wide resources, including lists across all nodes.
	Owner string
	// App is the owning app, if any.
	App string
	// Filtered is set if the operation itself omits the apps that the principal may not see.
	Filtered bool
}

// Cluster returns a resource that belongs to no single node.
func Cluster() Resource { return Resource{} }

// OwnedBy returns a resource that belongs to a node.
func OwnedBy(nodeID string) Resource { return Resource{Owner: nodeID} }

// OfApp returns a resource that belongs to an app.
func OfApp(name string) Resource { return Resource{App: name} }

// Filtered returns a resource for a list that contains only what the principal may see.
func Filtered() Resource { return Resource{Filtered: true} }

// grant is the scope of a permission.
type grant int

const (
	none grant = iota
	own        // only resources of the principal's own node
	apps       // the principal's apps, or everything if it is not limited
	all
)

// column is a kind of principal in the permission table.
type column struct {
	kind PrincipalKind
	role topology.Role // node role; empty for other kinds
	user Role          // user role
}

// permissions is the permission table. Anything not listed is denied.
var permissions = map[column]map[Action]grant{
	{kind: KindAnonymous}: {
		HealthRead: all, NodesRegister: all,
	},
	// A sub accesses only its own resources. It receives what it needs about other nodes with its configuration.
	{kind: KindNode, role: topology.RoleSub}: {
		HealthRead: all, NodesRegister: all,
		NodesRead: own, ContainersRead: own, LogsRead: own,
		ImagesList: all, ImagesRead: all, SelfRead: own, SelfWrite: own,
	},
	// Masters coordinate through the store, so even a master's certificate cannot administer the cluster.
	{kind: KindNode, role: topology.RoleMaster}: {
		HealthRead:     all,
		NodesRegister:  all,
		NodesRead:      all,
		ContainersRead: all,
		LogsRead:       all,
		AppsRead:       all,
		ConfigsRead:    all,
		EventsRead:     all,
		MetricsRead:    all,
		TopologyRead:   all,
		ImagesList:     all,
		ImagesRead:     all,
		MastersTalk:    all,
		SelfRead:       own,
		SelfWrite:      own,
	},
	{kind: KindAdmin}: {
		HealthRead:     all,
		NodesRegister:  all,
		NodesRead:      all,
		NodesWrite:     all,
		ContainersRead: all,
		LogsRead:       all,
		ContainersExec: all,
		AppsRead:       all,
		ConfigsRead:    all,
		AppsWrite:      all,
		EventsRead:     all,
		MetricsRead:    all,
		AlertsWrite:    all,
		AlertingRead:   all,
		AlertingWrite:  all,
		UsersRead:      all,
		UsersWrite:     all,
		AuditRead:      all,
		TokensRead:     all,
		TokensWrite:    all,
		AdminsRead:     all,
		TopologyRead:   all,
		TopologyWrite:  all,
		ImagesList:     all,
		ImagesRead:     all,
		ImagesPush:     all,
		ImagesWrite:    all,
		BackupsRead:    all,
		BackupsWrite:   all,
		UpgradesRead:   all,
		UpgradesWrite:  all,
	},
	{kind: KindUser, user: RoleMetrics}: {
		HealthRead: all, MetricsRead: apps,
	},
	// A viewer cannot read logs or configs, because both often contain passwords.
	{kind: KindUser, user: RoleViewer}: {
		HealthRead: all, NodesRead: all, TopologyRead: all, UpgradesRead: all,
		ContainersRead: apps, AppsRead: apps, EventsRead: apps, MetricsRead: apps, ImagesList: apps, BackupsRead: apps,
	},
	// An operator needs Rights.Exec to run commands. Package api blocks anything that could give an operator root.
	{kind: KindUser, user: RoleOperator}: {
		HealthRead: all, NodesRead: all, TopologyRead: all, UpgradesRead: all,
		ContainersRead: apps, AppsRead: apps, EventsRead: apps, MetricsRead: apps, ImagesList: apps, BackupsRead: apps,
		LogsRead: apps, ConfigsRead: apps, AppsWrite: apps, ImagesPush: apps, AlertsWrite: apps, ContainersExec: apps,
	},
	// Administrators of the parent cluster cannot manage this cluster's keys, tokens or backups, or run commands in its
	// containers.
	{kind: KindParent}: {
		HealthRead:     all,
		NodesRead:      all,
		NodesWrite:     all,
		ContainersRead: all,
		LogsRead:       all,
		AppsRead:       all,
		ConfigsRead:    all,
		AppsWrite:      all,
		EventsRead:     all,
		MetricsRead:    all,
		AlertsWrite:    all,
		AlertingRead:   all,
		AuditRead:      all,
		TopologyRead:   all,
		TopologyWrite:  all,
		ImagesList:     all,
		ImagesRead:     all,
		ImagesPush:     all,
		ImagesWrite:    all,
		BackupsRead:    all,
		UpgradesRead:   all,
		UpgradesWrite:  all,
	},
	// Root on a master holds the cluster's keys anyway.
	{kind: KindLocal, role: topology.RoleMaster}: {
		HealthRead:     all,
		NodesRegister:  all,
		NodesRead:      all,
		NodesWrite:     all,
		ContainersRead: all,
		LogsRead:       all,
		ContainersExec: all,
		AppsRead:       all,
		ConfigsRead:    all,
		AppsWrite:      all,
		EventsRead:     all,
		MetricsRead:    all,
		AlertsWrite:    all,
		AlertingRead:   all,
		AlertingWrite:  all,
		UsersRead:      all,
		UsersWrite:     all,
		AuditRead:      all,
		TokensRead:     all,
		TokensWrite:    all,
		AdminsRead:     all,
		AdminsWrite:    all,
		TopologyRead:   all,
		TopologyWrite:  all,
		ImagesList:     all,
		ImagesRead:     all,
		ImagesPush:     all,
		ImagesWrite:    all,
		BackupsRead:    all,
		BackupsWrite:   all,
		UpgradesRead:   all,
		UpgradesWrite:  all,
		UpgradesTrust:  all,
		SelfRead:       own,
		SelfWrite:      own,
	},
	// Root on a sub can read the sub's local state, exec into its containers and make it leave the cluster.
	{kind: KindLocal, role: topology.RoleSub}: {
		HealthRead:     all,
		NodesRead:      all,
		ContainersRead: all,
		LogsRead:       all,
		ContainersExec: own,
		AppsRead:       all,
		ConfigsRead:    all,
		EventsRead:     all,
		MetricsRead:    all,
		TopologyRead:   all,
		ImagesList:     all,
		ImagesRead:     all,
		BackupsRead:    all,
		SelfRead:       own,
		SelfWrite:      own,
	},
}

// Authorize returns nil if p may perform the action on the resource. Otherwise it returns ErrUnauthenticated for an
// anonymous caller, or ErrDenied, wrapped with the missing permission.
func Authorize(p Principal, action Action, resource Resource) error {
	if _, declared := action.leastRole(); !declared && !slices.Contains(Actions(), action) {
		return fmt.Errorf("%w: unknown action %.40q", ErrDenied, string(action))
	}
	if p.Kind == KindParent && p.Rights != nil { // never more than the user's rights in the parent
		if err := Authorize(Holder(p.ID, *p.Rights), action, resource); err != nil {
			return err
		}
	}
	switch p.column().grant(action) {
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
		return fmt.Errorf("%w: %s has %s only for its own resources, and %s", ErrDenied, p, action, resource.describe())
	}
	if p.column().kind == KindAnonymous {
		return fmt.Errorf("%w: %s needs a token or a client certificate", ErrUnauthenticated, action)
	}
	return fmt.Errorf("%w: %s lacks %s%s", ErrDenied, p, action, whoHas(p, action))
}

// whoHas returns a message suffix that names the least privileged role with the action.
func whoHas(p Principal, action Action) string {
	if p.Kind != KindUser || !p.Confined() {
		return ""
	}
	for _, role := range []Role{RoleViewer, RoleOperator} {
		if how := Holder(p.ID, Rights{Role: role}).column().grant(action); how == all || how == apps {
			if action == ContainersExec {
				return ", which requires the operator role with --exec"
			}
			return ", which requires the " + string(role) + " role"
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
		return "this resource belongs to the cluster"
	}
	return fmt.Sprintf("this resource belongs to node %.32s", r.Owner)
}

package topology

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"
)

// ClusterType describes how the clusters of an installation are arranged.
type ClusterType string

const (
	// TypeBasic is a single cluster with its own masters.
	TypeBasic ClusterType = "basic"
	// TypeEdgeCloud has masters in the cloud and boards at the edge.
	TypeEdgeCloud ClusterType = "edge-cloud"
	// TypeMultiCluster is several clusters under a parent.
	TypeMultiCluster ClusterType = "multi-cluster"
	// TypeGeoDistributed is several clusters at distant sites under a parent.
	TypeGeoDistributed ClusterType = "geo-distributed"
)

// ClusterTypes returns all cluster types.
func ClusterTypes() []ClusterType {
	return []ClusterType{TypeBasic, TypeEdgeCloud, TypeMultiCluster, TypeGeoDistributed}
}

// ClusterTopology describes a cluster. It is stored under the key "cluster" and served at /api/v1/topology.
type ClusterTopology struct {
	ID   string      `json:"id"`
	Name string      `json:"name"`
	Type ClusterType `json:"type"`
	// MasterNodes and SubNodes are sorted node names. They are derived from the node records and are read-only.
	MasterNodes []string `json:"master_nodes"`
	SubNodes    []string `json:"sub_nodes"`
	// ParentCluster and ChildClusters are cluster names, set by `piccolo cluster join`.
	ParentCluster string   `json:"parent_cluster,omitempty"`
	ChildClusters []string `json:"child_clusters,omitempty"`
	Config        Config   `json:"config"`
	// Revision is the store revision of the record. A PUT with a stale revision is rejected.
	Revision int64 `json:"revision,omitempty"`
}

// WithNodes returns t with MasterNodes and SubNodes filled in from nodes.
func (t ClusterTopology) WithNodes(nodes []Node) ClusterTopology {
	t.MasterNodes = []string{}
	t.SubNodes = []string{}
	for _, n := range nodes {
		switch {
		case n.Status == StatusPending:
		case n.Role == RoleMaster:
			t.MasterNodes = append(t.MasterNodes, n.Name)
		default:
			t.SubNodes = append(t.SubNodes, n.Name)
		}
	}
	slices.Sort(t.MasterNodes)
	slices.Sort(t.SubNodes)
	return t
}

// Limits of Config.
const (
	// DefaultHeartbeatInterval and MinHeartbeatInterval come from the requirements.
	DefaultHeartbeatInterval = 10 * time.Second
	MinHeartbeatInterval     = 5 * time.Second
	MaxHeartbeatInterval     = 10 * time.Minute
	// MissedHeartbeats is the number of consecutive missed heartbeats that make a node NotReady.
	MissedHeartbeats = 3
	// DefaultReplaceAfter is longer than a reboot with a file system check. MinReplaceAfter suits machines that come
	// back either immediately or never.
	DefaultReplaceAfter = 10 * time.Minute
	MinReplaceAfter     = 10 * time.Second
	MaxReplaceAfter     = 7 * 24 * time.Hour

	maxURL = 512
)

// Approval selects how joining nodes are approved.
type Approval string

const (
	// ApprovalToken admits any node with a valid join token.
	ApprovalToken Approval = "token"
	// ApprovalManual requires an administrator's approval as well as a valid token.
	ApprovalManual Approval = "manual"
)

// Config holds the cluster-wide settings, which are distributed to all nodes.
type Config struct {
	// HeartbeatInterval is the time between a node's heartbeats: 5s to 10m, default 10s.
	HeartbeatInterval Duration `json:"heartbeat_interval"`
	// LogLevel is debug, info, warn or error.
	LogLevel string   `json:"log_level"`
	Approval Approval `json:"approval"`
	// Masters is the number of masters (1, 3 or 5) that self-repair maintains by promoting subs labeled MasterEligible.
	// 0 disables self-repair.
	Masters int `json:"masters,omitempty"`
	// ReplaceAfter is how long a master must be lost before a sub replaces it: 10s to 7 days. 0 means 10m.
	ReplaceAfter Duration `json:"replace_after,omitempty"`
	// ACMEDirectory is the URL of the ACME server that issues certificates for hostnames. If it is empty, the cluster
	// issues them itself.
	ACMEDirectory string `json:"acme_directory,omitempty"`
	// ACMEDNS proves the ownership of hostnames through DNS instead of port 80.
	ACMEDNS ACMEDNS `json:"acme_dns,omitzero"`
	// Logs is the log target for services that do not set their own.
	Logs LogTarget `json:"logs,omitzero"`
	// LogStorage is where new containers keep their logs: journal (if empty), memory, or auto, which is memory on
	// boards that run from an SD card or eMMC. New clusters have auto.
	LogStorage string `json:"log_storage,omitempty"`
	// TrustedOrigins is a comma-separated list of the origins of reverse proxies in front of the console, such as
	// https://piccolo.example.org.
	TrustedOrigins string `json:"trusted_origins,omitempty"`
	// Rebalance selects the services that are spread again after nodes have come or gone: replicas (the default; only
	// where replicas share a node), all or off.
	Rebalance string `json:"rebalance,omitempty"`
	// Reboot is when the nodes that need a reboot are rebooted, one at a time. If it is empty, only users reboot nodes.
	Reboot RebootSchedule `json:"reboot,omitzero"`
}

// RebootSchedule is the schedule of automatic reboots.
type RebootSchedule struct {
	// At is a cron schedule, such as "0 4 * * sun".
	At string `json:"at,omitempty"`
	// Timezone is the time zone of At, such as Europe/Berlin. The default is UTC.
	Timezone string `json:"timezone,omitempty"`
}

func (c Config) trustedOrigins() []string {
	return strings.Fields(strings.ReplaceAll(strings.ToLower(c.TrustedOrigins), ",", " "))
}

// Trusts reports whether pages from origin, as sent by a browser, may call the API.
func (c Config) Trusts(origin string) bool {
	return slices.ContainsFunc(c.trustedOrigins(), func(o string) bool {
		return strings.TrimSuffix(strings.TrimSuffix(o, "/"), ":443") == origin
	})
}

// ReplacesAfter returns ReplaceAfter, or its default if unset.
func (c Config) ReplacesAfter() time.Duration {
	return cmp.Or(time.Duration(c.ReplaceAfter), DefaultReplaceAfter)
}

// DefaultConfig returns the default settings. A new cluster also gets LogStorageAuto.
func DefaultConfig() Config {
	return Config{HeartbeatInterval: Duration(DefaultHeartbeatInterval), LogLevel: "info", Approval: ApprovalToken}
}

// Validate returns an error that names the first invalid field and its allowed values.
func (c Config) Validate() error {
	switch d := time.Duration(c.HeartbeatInterval); {
	case d < MinHeartbeatInterval:
		return fmt.Errorf("heartbeat_interval %s is too short: the minimum is %s", d, MinHeartbeatInterval)
	case d > MaxHeartbeatInterval:
		return fmt.Errorf("heartbeat_interval %s is too long: the maximum is %s", d, MaxHeartbeatInterval)
	}
	if err := ValidateLogLevel(c.LogLevel); err != nil {
		return err
	}
	if c.Approval != ApprovalToken && c.Approval != ApprovalManual {
		return fmt.Errorf("invalid approval %q: must be %q or %q", c.Approval, ApprovalToken, ApprovalManual)
	}
	if !slices.Contains([]int{0, 1, 3, 5}, c.Masters) {
		return fmt.Errorf("invalid masters %d: must be 1, 3 or 5, or 0 to disable self-repair", c.Masters)
	}
	switch d := time.Duration(c.ReplaceAfter); {
	case d != 0 && d < MinReplaceAfter:
		return fmt.Errorf("replace_after %s is too short: the minimum is %s", d, MinReplaceAfter)
	case d > MaxReplaceAfter:
		return fmt.Errorf("replace_after %s is too long: the maximum is %s", d, MaxReplaceAfter)
	}
	u, err := url.Parse(c.ACMEDirectory)
	validDirectory := err == nil && u.Scheme == "https" && u.Host != "" && len(c.ACMEDirectory) <= maxURL
	if c.ACMEDirectory != "" && !validDirectory {
		return fmt.Errorf("invalid acme_directory %q: "+
			"must be a URL such as https://acme-v02.api.letsencrypt.org/directory", Shorten(c.ACMEDirectory))
	}
	if err := c.ACMEDNS.validate(); err != nil {
		return fmt.Errorf("acme_dns: %w", err)
	}
	for _, origin := range c.trustedOrigins() {
		u, err := url.Parse(origin)
		if err != nil ||
			u.Host == "" ||
			strings.Contains(origin, "*") ||
			strings.TrimSuffix(origin, "/") != "https://"+u.Host {
			return fmt.Errorf("trusted_origins: invalid origin %q: "+
				"use a comma-separated list of origins such as https://piccolo.example.org", Shorten(origin))
		}
	}
	if len(c.TrustedOrigins) > maxURL {
		return fmt.Errorf("trusted_origins is too long: at most %d bytes are allowed", maxURL)
	}
	if !slices.Contains([]string{"", "replicas", "all", "off"}, c.Rebalance) {
		return fmt.Errorf("invalid rebalance %q: must be replicas, all or off", Shorten(c.Rebalance))
	}
	if !slices.Contains([]string{"", LogStorageAuto, LogStorageMemory, LogStorageJournal}, c.LogStorage) {
		return fmt.Errorf("invalid log_storage %q: must be auto, memory or journal", Shorten(c.LogStorage))
	}
	if err := c.Logs.Validate(); err != nil {
		return fmt.Errorf("logs.%w", err)
	}
	return nil
}

// ValidateLogLevel accepts debug, info, warn and error.
func ValidateLogLevel(level string) error {
	if !slices.Contains([]string{"debug", "info", "warn", "error"}, level) {
		return fmt.Errorf("invalid log_level %q: must be debug, info, warn or error", Shorten(level))
	}
	return nil
}

// Validate checks all fields that the user can set.
func (t ClusterTopology) Validate() error {
	if err := ValidateName(t.Name); err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	if !slices.Contains(ClusterTypes(), t.Type) {
		return fmt.Errorf("invalid type %q: must be %q, %q, %q or %q",
			Shorten(string(t.Type)), TypeBasic, TypeEdgeCloud, TypeMultiCluster, TypeGeoDistributed)
	}
	return t.Config.Validate()
}

// Duration is a time.Duration that is encoded in JSON as a string such as "10s".
type Duration time.Duration

// MarshalJSON encodes d in the format of time.Duration.String.
func (d Duration) MarshalJSON() ([]byte, error) { return json.Marshal(time.Duration(d).String()) }

// UnmarshalJSON parses a duration string such as "1m30s".
func (d *Duration) UnmarshalJSON(b []byte) error {
	var s string
	if err := json.Unmarshal(b, &s); err != nil {
		return fmt.Errorf("invalid duration %s: must be a string such as \"10s\"", Shorten(string(b)))
	}
	v, err := time.ParseDuration(s)
	if err != nil {
		return fmt.Errorf("invalid duration %q: use a value such as \"10s\"", Shorten(s))
	}
	*d = Duration(v)
	return nil
}

// Format is the version of the stored and exchanged data that this binary supports. Each node reports its own format.
// See docs/dev/testing.md for when to increase it.
const Format = 6

// OldestFormat is the lowest format that can run in one cluster with this binary: that of version 1.0. The stored data
// of all earlier formats still opens.
const OldestFormat = 5

// Compatible returns an error that matches ErrOutdated if a node or cluster of the given format is too old to work with
// this binary.
//
// Pass only a format that the program itself has just reported. After an installation by hand, a node's record keeps
// the former format until the node attaches.
func Compatible(who string, format int) error {
	if format >= OldestFormat {
		return nil
	}
	return tooOldError(who)
}

// tooOldError names a node or cluster whose format is below OldestFormat.
type tooOldError string

// InstallByHand is the remedy for a node whose format is below OldestFormat.
const InstallByHand = "stop piccolo on every such node, install this release there with install.sh, and start it again"

func (e tooOldError) Error() string {
	return "piccolo on " + string(e) + " is older than version 1.0, which this release requires"
}
func (e tooOldError) Hint() string         { return InstallByHand }
func (e tooOldError) Is(target error) bool { return target == ErrOutdated }

// ErrOutdated matches any [OutdatedError], and the errors of Compatible.
var ErrOutdated = errors.New("not supported by an older version of piccolo")

// OutdatedError lists the nodes whose version of piccolo is too old for a feature.
type OutdatedError struct {
	// Nodes holds the names of the outdated nodes. Lost is the subset that is unreachable.
	Nodes, Lost []string
	// Key is the user-facing name of the unsupported feature.
	Key string
}

// Understood returns an [*OutdatedError] unless all nodes support format. Call it before storing or sending data that
// requires the format, passing the nodes that must read the data.
func Understood(nodes []Node, format int, key string) error {
	e := &OutdatedError{Key: key}
	for _, n := range nodes {
		if n.Format < format && n.Status != StatusPending && n.Status != StatusTerminating {
			e.Nodes = append(e.Nodes, n.Name)
			if n.Reasons.Has(ReasonUnreachable) {
				e.Lost = append(e.Lost, n.Name)
			}
		}
	}
	if len(e.Nodes) == 0 {
		return nil
	}
	slices.Sort(e.Nodes)
	slices.Sort(e.Lost)
	return e
}

// Error names the outdated nodes and the feature.
func (e *OutdatedError) Error() string {
	return fmt.Sprintf("piccolo on %s is too old for %s", strings.Join(e.Nodes, ", "), e.Key)
}

// Hint suggests how to resolve the error.
func (e *OutdatedError) Hint() string {
	var steps []string
	present := slices.DeleteFunc(slices.Clone(e.Nodes), func(name string) bool { return slices.Contains(e.Lost, name) })
	if len(present) > 0 {
		steps = append(steps, "upgrade piccolo on "+strings.Join(present, ", "))
	}
	for _, name := range e.Lost {
		steps = append(steps, fmt.Sprintf("run `piccolo node rm %s` if %s does not come back", name, name))
	}
	return strings.Join(steps, ", ") + ", or avoid " + e.Key
}

// Is reports whether target is ErrOutdated.
func (e *OutdatedError) Is(target error) bool { return target == ErrOutdated }

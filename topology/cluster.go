package topology

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"
)

// ClusterType is how the clusters of an installation hang together.
type ClusterType string

const (
	// TypeBasic is one cluster of boards around its own masters.
	TypeBasic ClusterType = "basic"
	// TypeEdgeCloud has masters in the cloud and boards at the edge.
	TypeEdgeCloud ClusterType = "edge-cloud"
	// TypeMultiCluster is several clusters under a parent.
	TypeMultiCluster ClusterType = "multi-cluster"
	// TypeGeoDistributed is several clusters at far places under a parent.
	TypeGeoDistributed ClusterType = "geo-distributed"
)

// ClusterTypes lists the four types.
func ClusterTypes() []ClusterType {
	return []ClusterType{TypeBasic, TypeEdgeCloud, TypeMultiCluster, TypeGeoDistributed}
}

// ClusterTopology is the cluster as a whole: the record under cluster and the
// body of /api/v1/topology.
type ClusterTopology struct {
	ID   string      `json:"id"`
	Name string      `json:"name"`
	Type ClusterType `json:"type"`
	// MasterNodes and SubNodes are node names, sorted. They follow from the
	// nodes and cannot be set.
	MasterNodes []string `json:"master_nodes"`
	SubNodes    []string `json:"sub_nodes"`
	// ParentCluster and ChildClusters are names. They follow from `piccolo cluster join`.
	ParentCluster string   `json:"parent_cluster,omitempty"`
	ChildClusters []string `json:"child_clusters,omitempty"`
	Config        Config   `json:"config"`
	// Revision is the store's revision of the record; a PUT that carries one
	// is refused when it is not the newest.
	Revision int64 `json:"revision,omitempty"`
}

// WithNodes returns the cluster with the names of its nodes.
func (t ClusterTopology) WithNodes(nodes []Node) ClusterTopology {
	t.MasterNodes, t.SubNodes = []string{}, []string{}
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
	// DefaultHeartbeatInterval and MinHeartbeatInterval are the requirement's
	// own figures.
	DefaultHeartbeatInterval = 10 * time.Second
	MinHeartbeatInterval     = 5 * time.Second
	MaxHeartbeatInterval     = 10 * time.Minute
	// MissedHeartbeats in a row make a node NotReady.
	MissedHeartbeats = 3
	// DefaultReplaceAfter is longer than a board's restart with a check of its
	// card; MinReplaceAfter suits machines that are back at once or never.
	DefaultReplaceAfter = 10 * time.Minute
	MinReplaceAfter     = 10 * time.Second
	MaxReplaceAfter     = 7 * 24 * time.Hour

	maxURL = 512
)

// Approval says who lets a node join.
type Approval string

const (
	// ApprovalToken: a valid join token is enough.
	ApprovalToken Approval = "token"
	// ApprovalManual: an administrator approves each node that comes with a
	// valid token.
	ApprovalManual Approval = "manual"
)

// Config is what the cluster tells all its nodes.
type Config struct {
	// HeartbeatInterval is how often a node says that it lives; 5 s to
	// 10 min, 10 s where nothing is said.
	HeartbeatInterval Duration `json:"heartbeat_interval"`
	// LogLevel is debug, info, warn or error.
	LogLevel string   `json:"log_level"`
	Approval Approval `json:"approval"`
	// Masters is how many masters the cluster keeps by itself, 1, 3 or 5, out
	// of the subs with the label MasterEligible; 0 is no self-repair.
	Masters int `json:"masters,omitempty"`
	// ReplaceAfter is how long a master must be lost before a sub takes its
	// seat; 10 s to 7 days, 10 min where it is 0.
	ReplaceAfter Duration `json:"replace_after,omitempty"`
	// ACMEDirectory is the URL of who signs certificates for the names of hosts; empty for nobody
	// but the cluster.
	ACMEDirectory string `json:"acme_directory,omitempty"`
	// Logs is where the lines of all services go that name no target of their own.
	Logs LogTarget `json:"logs,omitzero"`
	// TrustedOrigins are the reverse proxies in front of the console, such as https://piccolo.example.org, with
	// commas between them.
	TrustedOrigins string `json:"trusted_origins,omitempty"`
}

func (c Config) trustedOrigins() []string {
	return strings.Fields(strings.ReplaceAll(strings.ToLower(c.TrustedOrigins), ",", " "))
}

// Trusts reports whether the pages of an origin, as a browser names it, may call the API.
func (c Config) Trusts(origin string) bool {
	return slices.ContainsFunc(c.trustedOrigins(), func(o string) bool { return strings.TrimSuffix(strings.TrimSuffix(o, "/"), ":443") == origin })
}

// ReplacesAfter is ReplaceAfter with its default.
func (c Config) ReplacesAfter() time.Duration {
	if c.ReplaceAfter == 0 {
		return DefaultReplaceAfter
	}
	return time.Duration(c.ReplaceAfter)
}

// DefaultConfig is what a new cluster begins with.
func DefaultConfig() Config {
	return Config{HeartbeatInterval: Duration(DefaultHeartbeatInterval), LogLevel: "info", Approval: ApprovalToken}
}

// Validate names the field that is wrong and what is allowed.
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
		return fmt.Errorf("approval %q is not valid: use %q or %q", c.Approval, ApprovalToken, ApprovalManual)
	}
	if !slices.Contains([]int{0, 1, 3, 5}, c.Masters) {
		return fmt.Errorf("masters %d is not valid: use 1, 3 or 5, or 0 for no self-repair", c.Masters)
	}
	switch d := time.Duration(c.ReplaceAfter); {
	case d != 0 && d < MinReplaceAfter:
		return fmt.Errorf("replace_after %s is too short: the minimum is %s", d, MinReplaceAfter)
	case d > MaxReplaceAfter:
		return fmt.Errorf("replace_after %s is too long: the maximum is %s", d, MaxReplaceAfter)
	}
	if u, err := url.Parse(c.ACMEDirectory); c.ACMEDirectory != "" && (err != nil || u.Scheme != "https" || u.Host == "" || len(c.ACMEDirectory) > maxURL) {
		return fmt.Errorf("acme_directory %q is not valid: use a URL such as https://acme-v02.api.letsencrypt.org/directory", Shorten(c.ACMEDirectory))
	}
	for _, origin := range c.trustedOrigins() {
		if u, err := url.Parse(origin); err != nil || u.Host == "" || strings.Contains(origin, "*") || strings.TrimSuffix(origin, "/") != "https://"+u.Host {
			return fmt.Errorf("trusted_origins: %q is not valid: use origins such as https://piccolo.example.org, with commas between them", Shorten(origin))
		}
	}
	if len(c.TrustedOrigins) > maxURL {
		return fmt.Errorf("trusted_origins is too long: at most %d bytes are allowed", maxURL)
	}
	if err := c.Logs.Validate(); err != nil {
		return fmt.Errorf("logs.%w", err)
	}
	return nil
}

// ValidateLogLevel accepts debug, info, warn and error.
func ValidateLogLevel(level string) error {
	if !slices.Contains([]string{"debug", "info", "warn", "error"}, level) {
		return fmt.Errorf("log_level %q is not valid: use debug, info, warn or error", Shorten(level))
	}
	return nil
}

// Validate checks everything that a person can set.
func (t ClusterTopology) Validate() error {
	if err := ValidateName(t.Name); err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	if !slices.Contains(ClusterTypes(), t.Type) {
		return fmt.Errorf("type %q is not valid: use %q, %q, %q or %q", Shorten(string(t.Type)), TypeBasic, TypeEdgeCloud, TypeMultiCluster, TypeGeoDistributed)
	}
	return t.Config.Validate()
}

// Duration is a time.Duration that reads and writes as "10s" in JSON.
type Duration time.Duration

// MarshalJSON writes the duration in Go's notation.
func (d Duration) MarshalJSON() ([]byte, error) { return json.Marshal(time.Duration(d).String()) }

// UnmarshalJSON reads Go's notation, such as "1m30s".
func (d *Duration) UnmarshalJSON(b []byte) error {
	var s string
	if err := json.Unmarshal(b, &s); err != nil {
		return fmt.Errorf("a duration is a string such as \"10s\", not %s", Shorten(string(b)))
	}
	v, err := time.ParseDuration(s)
	if err != nil {
		return fmt.Errorf("%q is not a duration: write it such as \"10s\"", Shorten(s))
	}
	*d = Duration(v)
	return nil
}

// Format is what this program understands of what nodes store and tell each other. Each
// node tells its own; 0 is that of the first release, which tells none. docs/dev/testing.md
// says when it rises.
const Format = 2

// ErrOutdated is what an [OutdatedError] is.
var ErrOutdated = errors.New("an older piccolo does not know what is asked for")

// OutdatedError says on which nodes piccolo is too old for what is asked for.
type OutdatedError struct {
	// Nodes by name, and those of them that are lost.
	Nodes, Lost []string
	// Key is what they do not know, as the person who asks for it calls it.
	Key string
}

// Understood returns an [*OutdatedError] unless all nodes have this format. Whoever
// stores or sends something that a format has brought asks it first, with the nodes that
// must understand it.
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

// Error names the nodes.
func (e *OutdatedError) Error() string {
	return fmt.Sprintf("piccolo on %s is too old for %s", strings.Join(e.Nodes, ", "), e.Key)
}

// Hint says what to try.
func (e *OutdatedError) Hint() string {
	var steps []string
	present := slices.DeleteFunc(slices.Clone(e.Nodes), func(name string) bool { return slices.Contains(e.Lost, name) })
	if len(present) > 0 {
		steps = append(steps, "upgrade piccolo on "+strings.Join(present, ", "))
	}
	for _, name := range e.Lost {
		steps = append(steps, fmt.Sprintf("`piccolo node rm %s` if %s does not come back", name, name))
	}
	return strings.Join(steps, ", ") + ", or do without " + e.Key
}

// Is makes it an ErrOutdated.
func (e *OutdatedError) Is(target error) bool { return target == ErrOutdated }

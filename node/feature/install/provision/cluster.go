package provision

import (
	"context"
	"os"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/topology"
)

// Cluster is the cluster that boards join.
type Cluster interface {
	Nodes(ctx context.Context) ([]topology.Node, error)
	CreateToken(ctx context.Context, r api.TokenRequest) (api.TokenCreated, error)
	DeleteToken(ctx context.Context, id string) error
}

// Master implements Cluster by running commands as root on a master, so this machine needs only ssh access.
type Master struct {
	// Fingerprint is the fingerprint of the cluster's CA.
	Fingerprint string
	// Node is the master's node ID, and Host is the host that ssh connects to.
	Node, Host string

	mu    sync.Mutex // sshd allows ten sessions per connection
	shell *shell
}

func (m *Master) ask(ctx context.Context, answer any, args ...string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.shell.ask(ctx, piccolo(args...), answer)
}

// Nodes returns the nodes of the cluster.
func (m *Master) Nodes(ctx context.Context) (nodes []topology.Node, err error) {
	err = m.ask(ctx, &nodes, "node", "ls")
	return nodes, err
}

// CreateToken creates a join token.
func (m *Master) CreateToken(ctx context.Context, r api.TokenRequest) (t api.TokenCreated, err error) {
	err = m.ask(ctx, &t, "token", "create", "--role="+string(r.Role), "--ttl="+time.Duration(r.TTL).String(),
		"--description="+r.Description)
	return t, err
}

// DeleteToken removes a join token.
func (m *Master) DeleteToken(ctx context.Context, id string) error {
	return m.ask(ctx, new(any), "token", "rm", "--", id)
}

// CreateAdminToken creates a token for `piccolo login`. Its description names this machine.
func (m *Master) CreateAdminToken(ctx context.Context) (string, error) {
	var t struct {
		Token string `json:"token"`
	}
	description := "made by install"
	if host, err := os.Hostname(); err == nil {
		description += " for " + topology.Shorten(host)
	}
	err := m.ask(ctx, &t, "token", "create", "--admin", "--description="+description)
	return t.Token, err
}

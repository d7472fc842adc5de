package provision

import (
	"context"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/topology"
)

// Cluster is what boards join.
type Cluster interface {
	Nodes(ctx context.Context) ([]topology.Node, error)
	CreateToken(ctx context.Context, r api.TokenRequest) (api.TokenCreated, error)
	DeleteToken(ctx context.Context, id string) error
}

// Master is a cluster as root on one of its masters sees it: this machine needs no other way there than ssh.
type Master struct {
	// Fingerprint of the cluster's CA.
	Fingerprint string
	// Node is the master's id, and Host what ssh dials to reach it.
	Node, Host string

	mu    sync.Mutex // sshd allows ten commands on a connection
	shell *shell
}

func (m *Master) ask(ctx context.Context, answer any, args ...string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.shell.ask(ctx, piccolo(args...), answer)
}

// Nodes of the cluster.
func (m *Master) Nodes(ctx context.Context) (nodes []topology.Node, err error) {
	err = m.ask(ctx, &nodes, "node", "ls")
	return nodes, err
}

// CreateToken makes a join token.
func (m *Master) CreateToken(ctx context.Context, r api.TokenRequest) (t api.TokenCreated, err error) {
	err = m.ask(ctx, &t, "token", "create", "--role="+string(r.Role), "--ttl="+time.Duration(r.TTL).String(), "--description="+r.Description)
	return t, err
}

// DeleteToken removes a join token.
func (m *Master) DeleteToken(ctx context.Context, id string) error {
	return m.ask(ctx, new(any), "token", "rm", "--", id)
}

// CreateAdminToken makes a token for `piccolo login`.
func (m *Master) CreateAdminToken(ctx context.Context) (string, error) {
	var t struct {
		Token string `json:"token"`
	}
	err := m.ask(ctx, &t, "token", "create", "--admin", "--description=made by install")
	return t.Token, err
}

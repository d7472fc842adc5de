package boardcmd

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"os"

	"golang.org/x/net/http/httpproxy"

	"piccolo.io/piccolo/node"
	"piccolo.io/piccolo/node/cli/internal/daemonlog"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/discovery"
	"piccolo.io/piccolo/node/cluster/mdns"
	"piccolo.io/piccolo/node/feature/install/preflight"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/readiness"
)

// Machine holds the operations on the local machine, so that tests can replace them.
type Machine struct {
	Init    func(context.Context, setup.InitOptions) (setup.InitResult, error)
	Restore func(context.Context, setup.RestoreOptions) (setup.RestoreResult, error)
	Join    func(context.Context, setup.JoinOptions) (setup.JoinResult, error)
	NewKeys func(context.Context, setup.NewKeysOptions) (setup.NewKeysResult, error)
	Run     func(context.Context, config.Options) error
	Reset   func(context.Context, config.Options) error
	// Traces reports whether a reset would delete anything.
	Traces func(config.Options) (bool, error)
	Check  func(context.Context, config.Options, preflight.CheckOptions) (readiness.Report, []readiness.FixResult, error)
	// Discover searches the local networks for masters.
	Discover func(context.Context, func(mdns.Master)) ([]mdns.Master, error)
}

// ThisMachine returns the operations on the real machine.
func ThisMachine() Machine {
	return Machine{
		Init:     setup.Init,
		Restore:  setup.Restore,
		Join:     setup.Join,
		NewKeys:  setup.NewKeys,
		Run:      runNode,
		Reset:    setup.Reset,
		Traces:   setup.Traces,
		Check:    preflight.Check,
		Discover: discovery.Discover,
	}
}

// runNode runs the daemon, using the environment's proxy settings for registries.
func runNode(ctx context.Context, o config.Options) error {
	var err error
	if o.RegistryProxy, err = ProxyFromEnvironment(); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	daemonlog.DumpWhenHung(ctx, os.Stderr)
	return node.Run(ctx, o)
}

// ProxyFromEnvironment returns the proxy set by HTTPS_PROXY, HTTP_PROXY and NO_PROXY, and disables it for the rest of
// the process. Otherwise etcd would connect to the other masters through the proxy, which rarely works and cannot be
// turned off. Call it before the first HTTP request, because Go reads these variables only once.
func ProxyFromEnvironment() (func(*http.Request) (*url.URL, error), error) {
	proxy := httpproxy.FromEnvironment().ProxyFunc()
	if err := os.Setenv("NO_PROXY", "*"); err != nil {
		return nil, fmt.Errorf("cannot disable the proxy for connections between masters: %w", err)
	}
	return func(r *http.Request) (*url.URL, error) { return proxy(r.URL) }, nil
}

// Service controls the local piccolo.service.
type Service interface {
	Running(ctx context.Context) (bool, error)
	Install(ctx context.Context) error
	Start(ctx context.Context) error
	Stop(ctx context.Context) error
	Reload(ctx context.Context) error
	Disable(ctx context.Context) error
}

package featuretest

import (
	"crypto/tls"
	"os"
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"

	"piccolo.io/piccolo/node/api/rest"
	"piccolo.io/piccolo/node/api/rpc"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/pki"
)

// Handler returns a REST handler for the master's API.
func (c *Cluster) Handler(changes ...func(*rest.HandlerOptions)) *rest.Handler {
	c.t.Helper()
	metrics := prometheus.NewRegistry()
	counter := prometheus.NewCounter(prometheus.CounterOpts{Name: "piccolo_test_total", Help: "Only for tests."})
	metrics.MustRegister(counter)
	o := rest.HandlerOptions{
		Service:      c.Service,
		Hub:          c.Hub,
		Authenticate: c.Master.Authenticate,
		Metrics:      metrics,
		LocalUser:    uint32(os.Getuid()),
	}
	for _, change := range changes {
		change(&o)
	}
	h, err := rest.NewHandler(o)
	c.Must(err)
	return h
}

// Serve serves REST and gRPC on a free loopback port, and REST on a socket, until the test ends or stop is called.
func (c *Cluster) Serve(changes ...func(*rest.Options)) (s *rest.Server, socket string, stop func()) {
	c.t.Helper()
	h := c.Handler()
	o := rest.Options{
		Handler: h, GRPC: rpc.New(c.Service, h.Principal, c.logger),
		Listen: ip + ":0", TLS: c.Main.ServerTLS(), Socket: filepath.Join(c.t.TempDir(), "s"),
	}
	for _, change := range changes {
		change(&o)
	}
	s, err := rest.New(o)
	c.Must(err)
	return s, o.Socket, runtest.Run(c.t, "the server", s.Run)
}

// ServerTLS returns the configuration of a server with the node's certificate.
func (n *Node) ServerTLS() *tls.Config { return pki.ServerTLS(n.Source, n.c.Clock) }

// ClientTLS returns the configuration of a client with a node's certificate, or without one if n is nil.
func (c *Cluster) ClientTLS(n *Node) *tls.Config {
	o := pki.ClientOptions{CA: c.CA.Certificate(), Clock: c.Clock}
	if n != nil {
		o.Source = n.Source
	}
	config, err := pki.ClientTLS(o)
	c.Must(err)
	return config
}

// RevokeToken deletes the administrator's token.
func (c *Cluster) RevokeToken() {
	c.t.Helper()
	c.Must(c.Master.DeleteAdminToken(c.t.Context(), c.tokenID))
}

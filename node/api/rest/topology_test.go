package rest_test

import (
	"context"
	"net"
	"net/http"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
)

func TestTopologyKeepsUnknownSettings(t *testing.T) {
	t.Parallel()
	c := start(t)
	s, _, _ := c.Serve()
	x := tlsCaller(t, c, s, nil, true).admin()
	put := func(settings string, change ...func(*http.Request)) {
		t.Helper()
		body := `{"name":"home","type":"basic","config":{"heartbeat_interval":"10s","log_level":"info","approval":"token"` + settings + `}}`
		if res := x.ask("PUT", "/api/v1/topology", body, change...); res.StatusCode != http.StatusOK {
			t.Fatalf("PUT with %s = %s, want 200", settings, res.Status)
		}
	}
	for _, tc := range []struct {
		client, format, settings string
		kept                     bool
	}{
		{"of format 0", "", "", true},
		{"of format 1 that names one of its settings", "", `,"acme_directory":""`, false},
		{"that states its format", "2", "", false},
	} {
		put(`,"logs":{"to":"file"},"trusted_origins":"https://a.example.org","acme_directory":"https://b.example.org"`)
		put(tc.settings, header(api.FormatHeader, tc.format))
		got := c.Master.Topology().Config
		if (got.Logs.To != "") != tc.kept || (got.TrustedOrigins != "") != tc.kept || (got.ACMEDirectory != "") != tc.kept {
			t.Errorf("a client %s leaves %+v", tc.client, got)
		}
	}
}

func TestChildClusterOlderThanVersion1IsRefused(t *testing.T) {
	t.Parallel()
	c := start(t)
	admit := func(context.Context, auth.Principal, workload.ClusterRegistration) (workload.ClusterAdmission, error) {
		t.Error("the child was admitted")
		return workload.ClusterAdmission{}, nil
	}
	op.Handle(c.Service.Router, api.RegisterCluster, admit)
	s, _, _ := c.Serve()
	x := tlsCaller(t, c, s, nil, true)
	for _, format := range []string{"", "4"} {
		res := x.ask("POST", "/api/v1/clusters/register", "{}", header(api.FormatHeader, format))
		isProblem(t, res, http.StatusConflict, api.KindConflict, "install.sh")
	}
}

// registeredChild admits every child, and closes its session at once.
type registeredChild struct{ api.Children }

func (registeredChild) Admit(string, auth.Secret) ([]string, error)     { return nil, nil }
func (registeredChild) Hold(_ context.Context, _ string, conn net.Conn) { _ = conn.Close() }

func TestSessionOfChildClusterOlderThanVersion1IsRefused(t *testing.T) {
	t.Parallel()
	c := start(t)
	c.Service.Hooks.Children = registeredChild{c.Service.Hooks.Children}
	s, _, _ := c.Serve()
	child := tlsCaller(t, c, s, nil, false).as("credential")
	for _, format := range []string{"", "4"} {
		res := child.ask("GET", "/api/v1/clusters/farm/session", "", header(api.FormatHeader, format),
			header("Connection", "Upgrade"), header("Upgrade", workload.ClusterProtocol))
		isProblem(t, res, http.StatusConflict, api.KindConflict, "install.sh")
	}
}

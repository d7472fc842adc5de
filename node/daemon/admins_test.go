package daemon_test

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/pki"
)

// remote returns a client for the first master that authenticates with an API token.
func remote(t testing.TB, c *nodetest.Cluster, token string) *client.HTTP {
	t.Helper()
	return remoteWith(t, c, token, token)
}

// remoteWith checks that the API token pin identifies the cluster's CA, and authenticates with token.
func remoteWith(t testing.TB, c *nodetest.Cluster, pin, token string) *client.HTTP {
	t.Helper()
	parsed, err := auth.ParseAPIToken(pin)
	if err != nil || parsed.Fingerprint != c.Init.Fingerprint {
		t.Fatalf("the token has fingerprint %q: %v", parsed.Fingerprint, err)
	}
	return dial(t, c, c.Init.API, token)
}

// overTLS returns a client for the API port of n, with the admin token that init wrote.
func overTLS(t testing.TB, c *nodetest.Cluster, n *nodetest.Node) *client.HTTP {
	t.Helper()
	token, err := os.ReadFile(c.Init.AdminToken)
	ok(t, err)
	return dial(t, c, fmt.Sprintf("127.0.0.1:%d", n.Options.APIPort), strings.TrimSpace(string(token)))
}

func dial(t testing.TB, c *nodetest.Cluster, address, token string) *client.HTTP {
	t.Helper()
	clock, err := pki.NewClock(pki.ClockOptions{})
	ok(t, err)
	config, _, err := pki.EnrolTLS(c.Init.Fingerprint, clock)
	ok(t, err)
	conn, err := client.NewHTTP(client.HTTPOptions{Server: "https://" + address, TLS: config, Token: auth.Secret(token)})
	ok(t, err)
	t.Cleanup(conn.Close)
	return conn
}

// adminToken checks that root can create and revoke an admin token, and that the token cannot create another.
func adminToken(t *testing.T, c *nodetest.Cluster) {
	master := c.Master()
	made, err := master.API().CreateAdminToken(bounded(t), api.AdminTokenRequest{User: "anna"})
	ok(t, err)
	anna := remote(t, c, made.Token)
	if list, err := anna.AdminTokens(bounded(t)); err != nil || len(list) != 2 {
		t.Errorf("anna sees %v: %v", list, err)
	}
	if _, err := anna.CreateAdminToken(bounded(t), api.AdminTokenRequest{}); api.Classify(err).Kind != api.KindDenied {
		t.Errorf("anna makes a token: %v", err)
	}
	ok(t, master.API().DeleteAdminToken(bounded(t), made.ID))
	if _, err := anna.AdminTokens(bounded(t)); api.Classify(err).Kind != api.KindUnauthenticated {
		t.Errorf("a token that is taken back: %v", err)
	}
}

func TestEveryMasterKnowsTheLastUseOfAToken(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.New(t, 1)
	second := c.AddMaster("second")
	laptop := overTLS(t, c, c.Master())
	for range 2 { // only the first use is stored
		eventually(t, "both masters list the same use", func() error {
			want, err := laptop.AdminTokens(bounded(t))
			if err != nil {
				return err
			}
			got, err := second.API().AdminTokens(bounded(t))
			if err != nil {
				return err
			}
			if !got[0].LastUsed.Equal(want[0].LastUsed) || got[0].LastUsedFrom == "" {
				return fmt.Errorf("the second master lists %+v, want %+v with an address", got[0], want[0])
			}
			return nil
		})
	}
}

package daemon_test

import (
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/pki"
)

// remote asks the first master with an administrator's token.
func remote(t testing.TB, c *nodetest.Cluster, token string) *client.HTTP {
	t.Helper()
	return remoteWith(t, c, token, token)
}

// remoteWith pins the cluster's CA by one token, and shows another.
func remoteWith(t testing.TB, c *nodetest.Cluster, pin, token string) *client.HTTP {
	t.Helper()
	parsed, err := auth.ParseAPIToken(pin)
	ok(t, err)
	clock, err := pki.NewClock(pki.ClockOptions{})
	ok(t, err)
	config, _, err := pki.EnrolTLS(parsed.Fingerprint, clock)
	ok(t, err)
	conn, err := client.NewHTTP(client.HTTPOptions{Server: "https://" + c.Init.API, TLS: config, Token: auth.Secret(token)})
	ok(t, err)
	t.Cleanup(conn.Close)
	return conn
}

// TestAdminTokenIsMade: root on a master makes an administrator another token, with
// which that makes no other, and takes it back.
func TestAdminTokenIsMade(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 1, nodetest.Options{})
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

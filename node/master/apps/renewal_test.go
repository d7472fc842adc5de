package apps

import (
	"bytes"
	"crypto"
	"encoding/json"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/letsencrypt/pebble/v2/wfe"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// An ACME server that will revoke a certificate moves its renewal window into the past (RFC 9773).
func TestCertificateIsRenewedWhenTheACMEServerSaysSo(t *testing.T) {
	const host = "shop.example.org"
	t.Setenv("PEBBLE_VA_ALWAYS_VALID", "1")
	server, management := pebbleWithManagement(t, 0, "")
	own := clusterCA(t)
	c := networked(t, func(o *Options) {
		o.SignHost, o.ACMEClient = own.SignHost, server.Client()
		o.Account = func() (crypto.Signer, error) { return own.AccountKey() }
		o.Config = func() (topology.Config, bool) {
			config := topology.DefaultConfig()
			config.ACMEDirectory = server.URL + wfe.DirectoryPath
			return config, true
		}
	})
	c.newNodes()
	putRow(t, c.opts.Reports, "n-board", workload.Report{Node: "n-board", TunnelKey: []byte("key")})
	runtest.OK(t, c.deploy(at(named("shop", nil), host)))
	var first workload.Certificate
	runtest.Until(t, "the first certificate", func() bool {
		first, _ = c.Certs.Get(host)
		return first.Trusted
	})

	window := fmt.Sprintf(`{"suggestedWindow": {"start": %q, "end": %q}}`,
		time.Now().Add(-2*time.Hour).Format(time.RFC3339), time.Now().Add(-time.Hour).Format(time.RFC3339))
	body, err := json.Marshal(map[string]string{"Certificate": string(first.PEM), "ARIResponse": window})
	runtest.OK(t, err)
	answer, err := management.Client().Post(management.URL+"/set-renewal-info/", "application/json", bytes.NewReader(body))
	runtest.OK(t, err)
	if answer.Body.Close(); answer.StatusCode != http.StatusOK {
		t.Fatalf("set the renewal window: %s", answer.Status)
	}
	runtest.Until(t, "a new certificate", func() bool {
		if c.now().Before(first.From.Add(7 * 24 * time.Hour)) { // long before the renewal by date
			c.advance(time.Hour)
			c.Replan()
		}
		now, _ := c.Certs.Get(host)
		return now.Trusted && now.Version != first.Version
	})
}

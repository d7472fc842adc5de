//go:build lab && long

package apps

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/topology"
)

const knotConfig = `server:
  rundir: %[1]s
  listen: %[2]s
database:
  storage: %[1]s
log:
  - target: stderr
    any: info
%[3]s
acl:
  - id: acme
    key: piccolo
    action: update
    update-type: TXT
zone:
  - domain: shop.test
    file: %[1]s/zone
    acl: acme
`

func TestDNSChallengeSucceedsWithKnot(t *testing.T) {
	key, err := exec.Command("keymgr", "-t", "piccolo").Output()
	if err != nil {
		t.Fatalf("keymgr: %v; run scripts/deps dns", err)
	}
	free, err := net.Listen("tcp", "127.0.0.1:0")
	runtest.OK(t, err)
	runtest.OK(t, free.Close())
	dir, address := t.TempDir(), free.Addr().String()
	runtest.OK(t, os.WriteFile(dir+"/conf", fmt.Appendf(nil, knotConfig, dir, strings.Replace(address, ":", "@", 1), key), 0o600))
	runtest.OK(t, os.WriteFile(dir+"/zone", []byte("@ SOA ns admin 1 60 60 60 60\n@ NS ns\nns A 127.0.0.1\n"), 0o600))
	knot := exec.CommandContext(t.Context(), "knotd", "-c", dir+"/conf")
	knot.Stderr = t.Output()
	runtest.OK(t, knot.Start())
	t.Cleanup(func() { _ = knot.Wait() })
	runtest.Until(t, "Knot serves the zone", func() bool {
		answer, err := askDNS(address, "shop.test", dns.TypeSOA)
		return err == nil && len(answer.Answer) > 0
	})
	_, value, _ := strings.Cut(strings.TrimSpace(string(key)), "secret: ")
	dnsProvider{
		config: topology.ACMEDNS{Provider: topology.DNSRFC2136, Server: address}, nameServer: address,
		good: []string{string(key), "key \"piccolo\" {\n\talgorithm hmac-sha256;\n\tsecret \"" + value + "\";\n};\n"},
		bad:  map[string]string{"hmac-sha256:piccolo:d3Jvbmc=": "BADSIG", "hmac-sha256:other:" + value: "BADKEY", value: "must be a TSIG key"},
	}.certifies(t)
}

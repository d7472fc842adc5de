package topology

import (
	"fmt"
	"strings"
	"testing"
)

func TestACMEDNSPicksLongestZoneAndRejectsBadSettings(t *testing.T) {
	d := ACMEDNS{Zones: "lan.example.org., Example.org"}
	for host, want := range map[string]string{"example.org": "example.org", "a.lan.example.org": "lan.example.org", "myexample.org": ""} {
		if got := d.ZoneOf(host); got != want {
			t.Errorf("%s is in zone %q, want %q", host, got, want)
		}
	}
	for d, want := range map[ACMEDNS]string{
		{DNSRFC2136, "a.test", "fd00::1", "key"}:  "<nil>",
		{DNSRFC2136, "a.test", "", "key"}:         "invalid server",
		{DNSRFC2136, "a.test", "dns://ns", "key"}: "invalid server",
		{"route53", "a.test", "", "key"}:          "invalid provider",
		{DNSCloudflare, "a.test", "ns", "key"}:    "only to rfc2136",
		{DNSCloudflare, "*.a.test", "", "key"}:    "invalid zone",
		{DNSCloudflare, ",", "", "key"}:           "zones must be",
		{DNSCloudflare, "a.test", "", ""}:         "secret is missing",
	} {
		c := DefaultConfig()
		if c.ACMEDNS = d; !strings.Contains(fmt.Sprint(c.Validate()), want) {
			t.Errorf("%v: got %v, want %s", d, c.Validate(), want)
		}
	}
}

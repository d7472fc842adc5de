package api_test

import (
	"net"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
)

func TestOnlyLocalNamesGetMDNSHint(t *testing.T) {
	for name, want := range map[string]bool{"nas.local": true, "nas.example": false} {
		e := api.Classify(api.Invalidf("cannot get the server's host key: %w", &net.DNSError{Name: name}))
		if strings.Contains(e.Hint, "mDNS") != want || e.Kind != api.KindInvalid {
			t.Errorf("%s: got %+v", name, e)
		}
	}
}

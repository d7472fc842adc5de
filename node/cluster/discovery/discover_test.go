package discovery

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/node/cluster/mdns"
	"piccolo.io/piccolo/node/host/netmon"
)

// Only masters of the token's cluster are taken, and what else was
// discovered is reported.
func TestNearbyAcceptsOnlyTheTokensCluster(t *testing.T) {
	t.Parallel()
	const fingerprint = "00112233445566778899aabbccddeeff"
	master := func(cluster, name, ip, fingerprint string) mdns.Master {
		return mdns.Master{ID: "n-1", Name: name, Cluster: cluster, Fingerprint: fingerprint, API: netip.AddrPortFrom(netip.MustParseAddr(ip), 7443)}
	}
	ours, second := master("home", "b", "10.0.0.2", fingerprint[:16]), master("home", "a", "10.0.0.3", fingerprint[:16])
	theirs := master("barn", "main", "10.0.0.9", "ffff223344556677")
	for name, c := range map[string]struct {
		near []mdns.Master
		err  error
		want []string
		says string
		took time.Duration
	}{
		"ours among others":   {[]mdns.Master{theirs, ours, second}, nil, []string{"10.0.0.3:7443", "10.0.0.2:7443"}, "", lingerTime},
		"only another's":      {[]mdns.Master{theirs}, nil, nil, "other clusters found: barn (main at 10.0.0.9:7443)", AnswerTime},
		"no master":           {nil, nil, nil, "no master was found on this network", AnswerTime},
		"no network":          {nil, netmon.ErrNoNetwork, nil, netmon.ErrNoNetwork.Error(), 0},
		"more than the limit": {slices.Repeat([]mdns.Master{ours}, 30), nil, slices.Repeat([]string{"10.0.0.2:7443"}, MaxElsewhere), "", lingerTime},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				got, err := Nearby(t.Context(), fingerprint, func(ctx context.Context, found func(mdns.Master)) error {
					for _, m := range c.near {
						found(m)
					}
					if c.err == nil {
						<-ctx.Done()
					}
					return c.err
				}, func(string, bool) {})
				if !slices.Equal(got, c.want) || (err == nil) != (c.want != nil) {
					t.Errorf("masters = %v, %v; want %v, and an error only if there are none", got, err, c.want)
				}
				if err != nil && (!errors.Is(err, ErrNoneFound) || !strings.Contains(err.Error(), c.says)) {
					t.Errorf("it says %v", err)
				}
				if took := time.Since(began); took != c.took {
					t.Errorf("it took %s", took)
				}
			})
		})
	}
}

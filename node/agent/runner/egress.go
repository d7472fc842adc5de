package runner

import (
	"fmt"
	"net/netip"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// notInternet is an nft set of the private, shared, link-local, multicast and reserved IPv4 ranges.
const notInternet = "{ 0.0.0.0/8, 10.0.0.0/8, 100.64.0.0/10, 127.0.0.0/8, 169.254.0.0/16, " +
	"172.16.0.0/12, 192.168.0.0/16, 224.0.0.0/3 }"

// egressRules returns the nftables script that restricts an instance's outbound traffic, or "" if it is unrestricted.
// The script is for the container's own network namespace. There the rules last exactly as long as the container runs,
// regardless of later plans and of programs that flush the node's firewall.
func egressRules(i workload.Instance) string {
	if i.Spec.Egress == nil {
		return ""
	}
	var b strings.Builder
	w := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	const port = "meta l4proto { tcp, udp } th dport %d"
	w("table inet piccolo {}\ndelete table inet piccolo\ntable inet piccolo {")
	w("chain egress {\ntype filter hook output priority filter; policy drop;")
	w(`oifname "lo" accept`)
	w("ct direction reply accept")
	for _, entry := range i.Spec.Egress {
		d, err := workload.ParseEgress(entry)
		if err != nil { // an entry that this version does not support allows nothing
			continue
		}
		rule := "ip daddr != " + notInternet
		if d.To.IsValid() {
			rule = "ip daddr " + d.To.String()
		}
		if d.Port > 0 {
			rule += fmt.Sprintf(" "+port, d.Port)
		}
		w("%s accept", rule)
	}
	for _, server := range i.Spec.DNS {
		if a, err := netip.ParseAddr(server); err == nil && a.Is4() {
			w("ip daddr %s "+port+" accept", a, 53)
		}
	}
	if r := i.Range; r.IsValid() { // the node's rules keep apps apart; the other host numbers reach the node itself
		const containers = "ip daddr %s ip daddr & 0.0.0.%d == 0.0.0.%d-0.0.0.%d accept"
		w("ip daddr { %s, %s } "+port+" accept", r, topology.OverflowRange(), 53)
		w("ip daddr %s accept", r.Services())
		w(containers, r, topology.LastHost+1, topology.FirstHost, topology.LastHost)
		w(containers, topology.OverflowRange(),
			topology.LastOverflowHost+1, topology.FirstHost, topology.LastOverflowHost)
	}
	w("meta l4proto tcp reject with tcp reset\nreject\n}\n}")
	return b.String()
}

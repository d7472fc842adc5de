// Package mdns announces and finds masters on the local network, and publishes .local names that resolve to the
// cluster.
//
// Masters announce the DNS-SD service _piccolo._tcp (RFC 6763 over RFC 6762) at startup and after an address change,
// and respond to queries. Other nodes announce nothing and listen only while they search for a master.
//
// Any host on the link can forge a response. Input is bounded and validated ([Master]) but never trusted: callers must
// verify the certificate of any address they dial.
//
// The package implements queries and responses itself, on top of the golang.org/x/net parser. A one-shot query (RFC
// 6762, 5.1) needs only one packet and a bounded parser, whereas the browsers in existing libraries cache without
// limit, some at quadratic cost. Their responders also answer every query, which allows amplification with a spoofed
// source. This responder multicasts an answer at most once per second (RFC 6762, 6) and rate-limits unicast replies.
package mdns

// Package mdns is how masters announce themselves on the network next to them, how a node finds them there, and how
// names in .local lead to the cluster.
//
// Masters announce themselves as the DNS-SD service _piccolo._tcp (RFC 6763 over RFC 6762): a few packets at the start
// and after a change of address, and an answer to whoever asks. Nobody else announces anything, and nobody listens but
// while it looks for a master.
//
// Everything that is heard here is a rumour, said by whoever is on the same wire. It is bounded and checked for its
// form ([Master]), and it is never believed: whoever dials what it names checks the certificate.
//
// Why question and answer are code of our own, over the parser of golang.org/x/net: a one-shot question (RFC 6762, 5.1)
// needs no more than one packet out and a bounded parser, where the libraries' browsers keep what they hear without a
// bound, some of them squared; and their responders answer everybody as often as asked, which lets one packet with a
// made-up sender become many. This one says the same to a network's group once a second at most (RFC 6762, 6), and to
// single askers with a bound.
package mdns

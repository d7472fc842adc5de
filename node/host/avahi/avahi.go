package avahi

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"time"

	"golang.org/x/net/dns/dnsmessage"
)

// Socket is where Avahi listens for nss-mdns.
const Socket = "/run/avahi-daemon/socket"

const (
	// answerTime limits a lookup. It allows for Avahi's repetitions of a lost query after 1 and 2 s.
	answerTime = 3 * time.Second
	// maxAnswer limits the line that Avahi sends.
	maxAnswer = 1024
)

// Dial returns a function for net.Resolver.Dial. Its connections ask the Avahi at socket for the IPv4 address of a
// NAME.local that the DNS server does not resolve. DNS comes first, because some networks use that domain.
func Dial(socket string) func(ctx context.Context, network, server string) (net.Conn, error) {
	return func(ctx context.Context, network, server string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, network, server)
		if udp, ok := c.(*net.UDPConn); ok {
			return &conn{UDPConn: udp, socket: socket}, nil
		}
		return c, err
	}
}

// conn carries one DNS query and its response.
type conn struct {
	*net.UDPConn
	socket string
	// local is the query, if it is one for Avahi.
	local *dnsmessage.Message
}

func (c *conn) Write(query []byte) (int, error) {
	var m dnsmessage.Message
	if m.Unpack(query) == nil && len(m.Questions) == 1 && m.Questions[0].Type == dnsmessage.TypeA {
		if _, domain, _ := strings.Cut(m.Questions[0].Name.String(), "."); strings.EqualFold(domain, "local.") {
			c.local = &m
		}
	}
	return c.UDPConn.Write(query)
}

func (c *conn) Read(response []byte) (int, error) {
	n, err := c.UDPConn.Read(response)
	if c.local == nil {
		return n, err
	}
	var m dnsmessage.Message
	parsed := err == nil && m.Unpack(response[:n]) == nil
	if parsed && (len(m.Answers) > 0 || m.Truncated) {
		return n, err
	}
	q := c.local.Questions[0]
	address := resolve(c.socket, strings.TrimSuffix(q.Name.String(), "."))
	if !address.Is4() {
		return n, err
	}
	m = dnsmessage.Message{
		Header: dnsmessage.Header{ID: c.local.ID, Response: true, Authoritative: true}, Questions: c.local.Questions,
		Answers: []dnsmessage.Resource{{
			Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class},
			Body:   &dnsmessage.AResource{A: address.As4()},
		}},
	}
	packet, err := m.Pack()
	return copy(response, packet), err
}

// resolve returns the zero Addr if Avahi is not running or does not find the name.
func resolve(socket, name string) (address netip.Addr) {
	c, err := net.DialTimeout("unix", socket, answerTime)
	if err != nil {
		return address
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(answerTime))
	_, _ = fmt.Fprintf(c, "RESOLVE-HOSTNAME-IPV4 %s\n", name) // after an error, there is no answer
	line, _ := bufio.NewReader(io.LimitReader(c, maxAnswer)).ReadString('\n')
	if f := strings.Fields(line); len(f) == 5 && f[0] == "+" { // + INTERFACE PROTOCOL NAME ADDRESS
		address, _ = netip.ParseAddr(f[4])
	}
	return address
}

package web

import (
	"net"
	"net/http"
	"net/netip"
)

// reaches reports whether a request has arrived at an address on which the route's host is served.
func (route Route) reaches(host string, r *http.Request) bool {
	local, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	client, _ := netip.ParseAddrPort(r.RemoteAddr)
	return route.Public.ServesWebsite(host, addressOf(local), client.Addr())
}

// accepts is like reaches for a connection.
func (route Route) accepts(host string, c net.Conn) bool {
	return route.Public.ServesWebsite(host, addressOf(c.LocalAddr()), addressOf(c.RemoteAddr()).Addr())
}

func addressOf(a net.Addr) netip.AddrPort {
	tcp, _ := a.(*net.TCPAddr)
	return tcp.AddrPort() // zero for nil
}

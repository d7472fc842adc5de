package web

import (
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/network/rules"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// replica starts a service that speaks HTTP/1.1 and h2c, and answers with its name and the request's body.
func replica(t *testing.T, name string) Instance {
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		fmt.Fprint(w, name, string(body))
	}))
	s.Config.Protocols = new(http.Protocols)
	s.Config.Protocols.SetHTTP1(true)
	s.Config.Protocols.SetUnencryptedHTTP2(true)
	s.Start()
	t.Cleanup(s.Close)
	return at(s.Listener)[0]
}

func TestRequestsFollowReadiness(t *testing.T) {
	closed, err := net.Listen("tcp", "127.0.0.1:0")
	runtest.OK(t, err)
	runtest.OK(t, closed.Close())
	a, b := replica(t, "a"), replica(t, "b")
	for _, h2c := range []bool{false, true} {
		s := New(Options{Logger: slog.New(slog.DiscardHandler)})
		front := httptest.NewServer(s)
		defer front.Close()
		for _, c := range []struct {
			ready    []Instance
			requests int
			want     []string
		}{
			{[]Instance{a}, 5, []string{"a!"}},
			{[]Instance{a, b}, 50, []string{"a!", "b!"}},
			{[]Instance{b}, 20, []string{"b!"}},
			{append(at(closed), a), 8, []string{"a!"}},
		} {
			s.Set(map[string]Route{"shop": {To: c.ready, Web: workload.Web{H2C: h2c}, From: a.Address.Addr()}})
			var got []string
			for range c.requests {
				_, text := through(t, front.URL, http.MethodPost, "shop", "/", strings.NewReader("!"))
				got = append(got, text)
			}
			if slices.Sort(got); !slices.Equal(slices.Compact(got), c.want) {
				t.Errorf("with h2c %v: answers %q, want %q", h2c, got, c.want)
			}
		}
	}
}

func TestUpdateRoutesToReadyEndpoints(t *testing.T) {
	ready, unready := workload.Endpoint{Instance: "a", Slot: 2, Host: 2}, workload.Endpoint{Instance: "b", Slot: 1, Host: 2}
	n := workload.ClusterNetwork{Range: topology.NetworkRanges()[0], Slot: 1, Services: []workload.NetworkService{{
		Networks: []workload.ServiceNetwork{{Number: 1}}, Web: &workload.Web{Host: "shop", Port: 80}, Endpoints: []workload.Endpoint{ready, unready},
	}}}
	state := rules.State{Network: n, Serves: func(e workload.Endpoint) bool { return e == ready }}
	s := New(Options{Logger: slog.New(slog.DiscardHandler)})
	s.Update(func() rules.State { return state })
	want := []Instance{{netip.AddrPortFrom(n.Address(ready, 1), 80), ready}}
	if got := s.routes["shop"][0]; !slices.Equal(got.To, want) || got.From != n.Range.Node(1) {
		t.Errorf("got %+v, want a route to %v", got, want)
	}

	arrived, status := make(chan struct{}), make(chan int)
	silent := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		close(arrived)
		<-r.Context().Done()
	}))
	defer silent.Close()
	s.Set(map[string]Route{"shop": {To: []Instance{{at(silent.Listener)[0].Address, ready}}}})
	go func() {
		w := httptest.NewRecorder()
		s.ServeHTTP(w, fromLAN(t.Context(), "http://shop/"))
		status <- w.Code
	}()
	<-arrived
	state.Away, state.Lost = []int{2}, []int{2}
	s.Update(func() rules.State { return state })
	if got := <-status; got != http.StatusBadGateway {
		t.Errorf("a request to a lost node ended with status %d, want StatusBadGateway", got)
	}
}

func TestHTTPSServiceGetsHTTP2OnlyForGRPC(t *testing.T) {
	service := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.Proto, " ", r.TLS.ServerName)
	}))
	service.EnableHTTP2, service.TLS = true, &tls.Config{NextProtos: []string{"h2", "http/1.1"}}
	service.StartTLS()
	defer service.Close()
	s := New(Options{Logger: slog.New(slog.DiscardHandler)})
	s.Set(map[string]Route{"shop": {To: at(service.Listener), Web: workload.Web{TLS: true}}})
	for kind, want := range map[string]string{"text/plain": "HTTP/1.1 shop", "application/grpc": "HTTP/2.0 shop"} {
		r, w := fromLAN(t.Context(), "http://shop/"), httptest.NewRecorder()
		r.Header.Set("Content-Type", kind)
		if s.ServeHTTP(w, r); w.Body.String() != want {
			t.Errorf("%s: %q, want %q", kind, w.Body, want)
		}
	}
}

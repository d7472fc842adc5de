//go:build lab

package rules_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/network/rules"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// childEnv makes a process of this test a server, "serve NAME", or a client, "ask ADDRESS".
const childEnv = "PICCOLO_RULES_TEST"

func TestMain(m *testing.M) {
	what, arg, _ := strings.Cut(os.Getenv(childEnv), " ")
	switch what {
	case "serve":
		serve(arg)
	case "ask":
		c, err := net.DialTimeout("tcp", arg, 2*time.Second)
		if err != nil {
			fmt.Println(err)
			return
		}
		_ = c.SetDeadline(time.Now().Add(2 * time.Second)) // it has just been opened
		answer, _ := io.ReadAll(c)
		fmt.Print(string(answer))
	default:
		os.Exit(m.Run())
	}
}

// serve responds to each client with the server's name and the client's address.
func serve(name string) {
	l, err := net.Listen("tcp4", ":80")
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println("listening")
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		from, _, _ := strings.Cut(c.RemoteAddr().String(), ":")
		fmt.Fprintf(c, "%s to %s", name, from)
		c.Close()
	}
}

// world is two boards and a machine on their LAN, as network namespaces.
type world struct {
	t      *testing.T
	r      topology.NetworkRange
	prefix string
}

func (w *world) run(ns string, args ...string) string {
	w.t.Helper()
	if ns != "" {
		args = append([]string{"ip", "netns", "exec", w.prefix + ns}, args...)
	}
	out, err := exec.Command(args[0], args[1:]...).CombinedOutput()
	if err != nil {
		w.t.Fatalf("command %s failed: %v: %s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

// sh runs a line in a namespace, which it makes where there is none.
func (w *world) sh(ns, line string) { w.t.Helper(); w.run(ns, "sh", "-ec", line) }

func (w *world) add(ns string) {
	w.t.Helper()
	w.run("", "ip", "netns", "add", w.prefix+ns)
	w.t.Cleanup(func() { _ = exec.Command("ip", "netns", "del", w.prefix+ns).Run() }) // gone with the machine at the latest
	w.sh(ns, "ip link set lo up")
}

// link joins two namespaces by a cable.
func (w *world) link(a, ifa, b, ifb string) {
	w.t.Helper()
	w.run("", "ip", "link", "add", ifa, "netns", w.prefix+a, "type", "veth", "peer", "name", ifb, "netns", w.prefix+b)
	w.sh(a, "ip link set "+ifa+" up")
	w.sh(b, "ip link set "+ifb+" up")
}

// board is a node with its networks, and with what Podman does on it.
func (w *world) board(slot int, networks ...int) {
	w.t.Helper()
	ns := fmt.Sprint("b", slot)
	w.add(ns)
	w.link(ns, "eth0", "lan", ns)
	w.sh("lan", "ip link set "+ns+" master sw")
	w.sh(ns, fmt.Sprintf("ip addr add 192.168.1.%d/24 dev eth0; echo 1 >/proc/sys/net/ipv4/ip_forward; ip addr add %s/32 dev lo; ip route add %s dev lo src %[2]s", slot, w.r.Node(slot), w.r.Services()))
	for _, n := range networks {
		for _, subnet := range w.r.Pieces(slot, n) {
			w.sh(ns, fmt.Sprintf("ip link add %s type bridge; ip link set %[1]s up; ip addr add %s/%d dev %[1]s", bridge(n, subnet), subnet.Addr().Next(), subnet.Bits()))
			w.sh(ns, fmt.Sprintf(`nft 'table ip podman { chain post%d { type nat hook postrouting priority srcnat; ip saddr %s ip daddr != %[2]s masquerade; }; }'`, n, subnet))
		}
	}
}

func bridge(network int, subnet netip.Prefix) string {
	return fmt.Sprintf("br%d-%d", network, subnet.Bits())
}

// container is one on a board's networks; the first has its way out.
func (w *world) container(name string, slot, host int, networks ...int) {
	w.t.Helper()
	w.add(name)
	for i, n := range networks {
		port, subnet := fmt.Sprintf("%s%d", name, n), w.r.Piece(slot, n, host)
		w.link(name, fmt.Sprint("eth", i), fmt.Sprint("b", slot), port)
		w.sh(fmt.Sprint("b", slot), fmt.Sprintf("ip link set %s master %s; bridge link set dev %[1]s hairpin on", port, bridge(n, subnet)))
		w.sh(name, fmt.Sprintf("ip addr add %s/%d dev eth%d", w.r.Container(slot, n, host), subnet.Bits(), i))
		if i == 0 {
			w.sh(name, "ip route add default via "+subnet.Addr().Next().String())
		}
	}
	w.serve(name)
}

// serve starts a server on port 80 of a namespace.
func (w *world) serve(name string) {
	w.t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	cmd := exec.CommandContext(ctx, "ip", "netns", "exec", w.prefix+name, os.Args[0])
	cmd.Env = append(os.Environ(), childEnv+"=serve "+name)
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { cancel(); _ = cmd.Wait() }) // killed
	if _, err := out.Read(make([]byte, 10)); err != nil {
		w.t.Fatal(err)
	}
}

// ask returns what a namespace is answered at an address.
func (w *world) ask(ns, address string) string {
	w.t.Helper()
	cmd := exec.Command("ip", "netns", "exec", w.prefix+ns, os.Args[0])
	cmd.Env = append(os.Environ(), childEnv+"=ask "+address)
	out, err := cmd.CombinedOutput()
	if err != nil {
		w.t.Fatal(err)
	}
	return string(out)
}

func (w *world) want(ns, address, want string) {
	w.t.Helper()
	if got := w.ask(ns, address); !strings.Contains(got, want) {
		w.t.Errorf("%s asks %s: %q, want %q", ns, address, got, want)
	}
}

func TestTableRoutesRealConnections(t *testing.T) {
	w := &world{t: t, r: topology.NetworkRanges()[0], prefix: fmt.Sprintf("prt%d-", os.Getpid())}
	w.add("lan")
	w.sh("lan", "ip link add sw type bridge; ip link set sw up; ip addr add 192.168.1.100/24 dev sw")
	w.board(1, 1, 2, 3)
	w.board(2, 1, 2, 3, 300)
	w.link("b1", rules.Tunnel, "b2", rules.Tunnel) // it stands for the tunnel
	for a, b := range map[int]int{1: 2, 2: 1} {
		for _, part := range w.r.Parts(b) {
			w.sh(fmt.Sprint("b", a), fmt.Sprintf("ip route add %s dev %s src %s", part, rules.Tunnel, w.r.Node(a)))
		}
		w.sh(fmt.Sprint("b", a), fmt.Sprintf("echo 1 >/proc/sys/net/ipv4/conf/%s/proxy_arp", rules.Tunnel))
	}
	// On networks 1 and 2 (internal) is shop, 3 is another app's.
	w.container("web", 1, 2, 1, 2)
	w.container("db", 2, 2, 2)
	w.container("api", 1, 3, 2)
	w.container("api2", 2, 3, 2)
	w.container("blog", 1, 4, 3)
	// These two are in the overflow range.
	w.container("late", 1, 100, 2)
	w.container("wiki", 2, 2, 300)
	network := workload.ClusterNetwork{
		Range:    w.r,
		Networks: []workload.AppNetwork{{Number: 1, App: "shop"}, {Number: 2, App: "shop", Internal: true}, {Number: 3, App: "blog"}, {Number: 300, App: "wiki"}},
		Services: []workload.NetworkService{
			{App: "shop", Name: "db", Number: 16, Networks: []workload.ServiceNetwork{{Number: 2}}, Endpoints: []workload.Endpoint{{Slot: 2, Host: 2}}},
			{App: "shop", Name: "web", Number: 17, Networks: []workload.ServiceNetwork{{Number: 1}, {Number: 2}}, Endpoints: []workload.Endpoint{{Slot: 1, Host: 2}},
				Ports: []workload.PublishedPort{{HostPort: 8080, ContainerPort: 80, Protocol: "tcp"}}},
			{App: "shop", Name: "api", Number: 18, Networks: []workload.ServiceNetwork{{Number: 2}}, Endpoints: []workload.Endpoint{{Instance: "api", Slot: 1, Host: 3}, {Instance: "api2", Slot: 2, Host: 3}},
				Ports: []workload.PublishedPort{
					{HostPort: 9000, ContainerPort: 80, Protocol: "tcp"}, {HostIP: "::", HostPort: 9000, ContainerPort: 81, Protocol: "tcp"}, {HostPort: 9001, ContainerPort: 81, Protocol: "tcp"},
					{HostPort: 9000, ContainerPort: 80, Protocol: "udp"}, {HostPort: 9000, ContainerPort: 80, Protocol: "sctp"},
				}},
			{App: "blog", Name: "blog", Number: 19, Networks: []workload.ServiceNetwork{{Number: 3}}, Endpoints: []workload.Endpoint{{Slot: 1, Host: 4}}},
			{App: "shop", Name: "late", Number: 30, Networks: []workload.ServiceNetwork{{Number: 2}}, Endpoints: []workload.Endpoint{{Slot: 1, Host: 100}}},
			{App: "wiki", Name: "wiki", Number: 31, Networks: []workload.ServiceNetwork{{Number: 300}}, Endpoints: []workload.Endpoint{{Slot: 2, Host: 2}},
				Ports: []workload.PublishedPort{{HostPort: 8300, ContainerPort: 80, Protocol: "tcp"}}},
			{App: "shop", Name: "none", Number: 20, Networks: []workload.ServiceNetwork{{Number: 2}}},
		},
	}
	local := map[int][]rules.Container{
		1: {{Host: 2, Networks: []int{1, 2}}, {Host: 3, Networks: []int{2}}, {Host: 4, Networks: []int{3}}, {Host: 100, Networks: []int{2}}},
		2: {{Host: 2, Networks: []int{2}}, {Host: 3, Networks: []int{2}}, {Host: 2, Networks: []int{300}}},
	}
	var unreachable []int
	apply := func(serves func(workload.Endpoint) bool) {
		for slot, containers := range local {
			network.Slot = slot
			cmd := exec.Command("ip", "netns", "exec", fmt.Sprint(w.prefix, "b", slot), "nft", "-f", "-")
			cmd.Stdin = strings.NewReader(rules.State{Network: network, Local: containers, Serves: serves, Unreachable: unreachable}.Table())
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Fatalf("load the table: %v: %s", err, out)
			}
		}
	}
	apply(func(workload.Endpoint) bool { return true })

	w.want("api", "10.210.0.16:80", "db to 10.210.8.67")      // on the other board, from its own address
	w.want("web", "10.210.0.16:80", "db to 10.210.8.66")      // its first network is another one
	w.want("web", "10.210.16.66:80", "db to 10.210.8.66")     // the same by the container's own address
	w.want("db", "10.210.0.17:80", "web to 10.210.16.66")     // back
	w.want("web", "10.210.0.17:80", "web to ")                // itself
	w.want("b2", "10.210.0.19:80", "blog to 10.210.16.1")     // the board itself
	w.want("db", "10.210.0.20:80", "refused")                 // no instance serves it
	w.want("blog", "10.210.0.16:80", "refused")               // another app's
	w.want("blog", "10.210.16.66:80", "timeout")              // nor by its own address
	w.want("blog", "10.210.8.67:80", "timeout")               // on the same board
	w.want("db", "192.168.1.100:80", "timeout")               // internal
	w.want("lan", "192.168.1.1:8080", "web to 192.168.1.100") // published, on its board
	w.want("lan", "192.168.1.2:8080", "web to 10.210.16.1")   // on the other one
	w.want("blog", "192.168.1.2:8080", "web to ")             // for another app's container too
	w.want("b1", "192.168.1.1:8080", "web to ")               // for the board
	w.want("db", "192.168.1.2:8080", "timeout")               // internal: not by the board either
	w.want("db", "192.168.1.2:22", "timeout")                 // nor the board itself
	w.want("blog", "192.168.1.1:22", "refused")               // which others may ask
	w.want("db", "192.168.1.2:53", "timeout")                 // internal: nor a DNS server of the board

	w.want("late", "10.210.0.16:80", "db to 244.4.2.100")
	w.want("db", "10.210.0.30:80", "late to 10.210.16.66")
	w.want("web", "10.210.0.30:80", "late to 10.210.8.66") // another bridge of the same board
	w.want("wiki", "10.210.0.31:80", "wiki to ")
	w.want("lan", "192.168.1.1:8300", "wiki to 10.210.8.1")
	w.want("wiki", "10.210.16.66:80", "timeout")
	w.want("blog", "244.4.2.100:80", "timeout")
	w.want("blog", "244.9.44.2:80", "timeout")

	w.sh("b1", fmt.Sprintf("nft 'table ip podman { chain pre { type nat hook prerouting priority dstnat; ip daddr 192.168.1.1 tcp dport 8082 dnat to %s:80; }; }'", w.r.Container(1, 3, 4)))
	w.want("lan", "192.168.1.1:8082", "blog to 192.168.1.100") // Podman's own port
	w.want("api2", "192.168.1.1:8082", "timeout")
	w.sh("lan", "ip route add "+w.r.String()+" via 192.168.1.1")
	w.want("lan", "10.210.8.34:80", "timeout") // no way in by a route
	w.want("lan", "10.210.0.17:80", "timeout")

	for range 10 { // each board prefers its own instance, which sees the client
		w.want("lan", "192.168.1.1:9000", "api to 192.168.1.100")
		w.want("lan", "192.168.1.2:9000", "api2 to 192.168.1.100")
	}
	w.want("lan", "192.168.1.1:9001", "refused") // each port has its own target

	apply(func(e workload.Endpoint) bool { return e.Instance != "api2" })
	for range 20 { // one of two has gone
		w.want("db", "10.210.0.18:80", "api to ")
	}
	w.want("lan", "192.168.1.2:9000", "api to 10.210.16.1")

	apply(func(workload.Endpoint) bool { return false })
	w.want("api", "10.210.0.16:80", "db to ") // its state may be outdated
	w.want("lan", "192.168.1.1:9000", " to ")
	w.serve("b1")
	unreachable = []int{2}
	apply(func(e workload.Endpoint) bool { return e.Slot != 2 })
	w.want("api", "10.210.0.16:80", "refused")
	w.want("api", "10.210.16.66:80", "refused")
	w.want("b1", "10.210.0.16:80", "refused") // not the board's own port 80
}

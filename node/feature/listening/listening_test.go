package listening

import (
	"net"
	"runtime"
	"slices"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
)

func TestClosedPortIsReportedUnlessServiceMayBeStarting(t *testing.T) {
	const warning = "warning: shop/web publishes container port 8080, but listens "
	same := []int{8080}
	for name, c := range map[string]struct {
		age      time.Duration
		previous []int
		found    sockets
		want     string
	}{
		"listens":                 {found: sockets{Open: []int{80, 8080}}},
		"wrong port":              {found: sockets{Open: []int{80}}, want: warning + "on port 80"},
		"first start":             {want: "info: shop/web does not listen on port 8080 yet"},
		"routine start":           {previous: same},
		"opens another one first": {previous: same, found: sockets{Open: []int{4369}}},
		"never listens":           {age: startTime, previous: same, want: warning + "on no port"},
		"localhost":               {found: sockets{Loopback: same}, want: warning + "there only on localhost"},
	} {
		s := subject{app: "shop", service: "web", age: c.age, ports: same, previous: c.previous}
		got := ""
		if p, ok := s.judge(c.found); ok {
			got = string(p.Severity) + ": " + p.Message
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestRangesAndUDPAreNotChecked(t *testing.T) {
	ftp := workload.Service{Name: "ftp"}
	ftp.Spec.Ports = []workload.PublishedPort{{ContainerPort: 69, Protocol: "udp"}}
	for _, port := range []int{22, 21, 21, 30000, 30001, 30002, 30003} {
		ftp.Spec.Ports = append(ftp.Spec.Ports, workload.PublishedPort{ContainerPort: port})
	}
	got := publishedPorts(workload.App{Services: []workload.Service{ftp}}, "ftp")
	if want := []int{21, 22}; !slices.Equal(got, want) {
		t.Errorf("checked ports = %v, want %v", got, want)
	}
}

func TestKernelTableListsOwnListener(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux has the table")
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	port := listener.Addr().(*net.TCPAddr).Port
	found, err := readSockets("/proc/self/net")
	if err != nil || !slices.Contains(found.Loopback, port) {
		t.Errorf("loopback ports = %v, %v, want %d among them", found.Loopback, err, port)
	}
	if found, err := readSockets(t.TempDir()); err == nil {
		t.Errorf("sockets of an exited process = %v, want an error", found)
	}
}

func TestIPv6AddressesAreParsed(t *testing.T) {
	for text, want := range map[string]string{
		"00000000000000000000000000000000:0050": "::",
		"00000000000000000000000001000000:0050": "::1",
		"0000000000000000FFFF00000100007F:0050": "::ffff:127.0.0.1",
	} {
		if ip, port, err := parseAddress(text); err != nil || ip.String() != want || port != 80 {
			t.Errorf("parseAddress(%s) = %s, %d, %v, want %s, 80", text, ip, port, err, want)
		}
	}
}

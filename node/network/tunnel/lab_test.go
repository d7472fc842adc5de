//go:build lab

package tunnel_test

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"piccolo.io/piccolo/node/network/tunnel"
)

// childEnv makes a process of this test a tunnel's own, "process", or a node's daemon, with
// its settings as JSON.
const childEnv = "PICCOLO_TUNNEL_TEST"

type settings struct {
	Key   wgtypes.Key
	Peers []tunnel.Peer
}

func TestMain(m *testing.M) {
	switch what := os.Getenv(childEnv); what {
	case "":
		os.Exit(m.Run())
	case "process":
		if err := tunnel.Main(context.Background(), "piccolo0", slog.Default()); err != nil {
			fmt.Fprintln(os.Stderr, err)
		}
	default:
		if err := beDaemon(what); err != nil {
			fmt.Println(err)
		}
	}
}

func beDaemon(config string) error {
	var s settings
	if err := json.Unmarshal([]byte(config), &s); err != nil {
		return err
	}
	start := func() error {
		cmd := exec.Command(os.Args[0])
		cmd.Env = append(os.Environ(), childEnv+"=process")
		cmd.Stderr, cmd.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Setsid: true}
		return cmd.Start()
	}
	t, err := tunnel.Open(context.Background(), "piccolo0", s.Key, 7947, start)
	if err != nil {
		return err
	}
	if err := t.Set(s.Peers); err != nil {
		return err
	}
	fmt.Println("ready")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); { // other peers
		if err := json.Unmarshal(lines.Bytes(), &s.Peers); err != nil {
			return err
		}
		fmt.Println(t.Set(s.Peers))
	}
	return nil
}

// TestTunnel joins two namespaces by whatever WireGuard this machine has, and kills who set
// it up.
func TestTunnel(t *testing.T) {
	run := func(args ...string) (string, error) {
		out, err := exec.Command(args[0], args[1:]...).CombinedOutput()
		return string(out), err
	}
	must := func(args ...string) {
		t.Helper()
		if out, err := run(args...); err != nil {
			t.Fatalf("command %s failed: %v: %s", strings.Join(args, " "), err, out)
		}
	}
	a, b := fmt.Sprintf("ptt%d-a", os.Getpid()), fmt.Sprintf("ptt%d-b", os.Getpid())
	keys := map[string]wgtypes.Key{}
	for i, ns := range []string{a, b} {
		must("ip", "netns", "add", ns)
		t.Cleanup(func() {
			_, _ = run("ip", "-n", ns, "link", "del", "piccolo0") // its process ends with it
			_, _ = run("ip", "netns", "del", ns)
		})
		key, err := wgtypes.GeneratePrivateKey()
		if err != nil {
			t.Fatal(err)
		}
		keys[ns] = key
		if i == 1 {
			must("ip", "link", "add", "eth0", "netns", a, "type", "veth", "peer", "name", "eth0", "netns", b)
		}
	}
	daemons := map[string]*exec.Cmd{}
	for i, ns := range []string{a, b} {
		other := []string{b, a}[i]
		must("ip", "-n", ns, "addr", "add", fmt.Sprintf("192.168.1.%d/24", i+1), "dev", "eth0")
		must("ip", "-n", ns, "link", "set", "eth0", "up", "mtu", "1400")
		config, err := json.Marshal(settings{keys[ns], []tunnel.Peer{{
			Key: keys[other].PublicKey(), Endpoint: netip.AddrPortFrom(netip.AddrFrom4([4]byte{192, 168, 1, byte(2 - i)}), 7947),
			Allowed: []netip.Prefix{netip.MustParsePrefix(fmt.Sprintf("10.210.%d.0/21", 8*(2-i)))},
		}}})
		if err != nil {
			t.Fatal(err)
		}
		// Each has its own directory for the settings' sockets, as each board has.
		cmd := exec.Command("ip", "netns", "exec", ns, "unshare", "-m", "sh", "-c", `mkdir -p /run/wireguard; mount -t tmpfs none /run/wireguard; exec "$0"`, os.Args[0])
		cmd.Env, cmd.Stderr = append(os.Environ(), childEnv+"="+string(config)), os.Stderr
		if _, err := cmd.StdinPipe(); err != nil { // it ends with this test
			t.Fatal(err)
		}
		out, err := cmd.StdoutPipe()
		if err == nil {
			err = cmd.Start()
		}
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
		daemons[ns] = cmd
		if line, _ := bufio.NewReader(out).ReadString('\n'); line != "ready\n" {
			t.Fatalf("the daemon in %s printed %q, want ready", ns, line)
		}
		must("ip", "-n", ns, "addr", "add", fmt.Sprintf("10.210.%d.1/32", 8*(i+1)), "dev", "piccolo0")
		must("ip", "-n", ns, "route", "add", fmt.Sprintf("10.210.%d.0/21", 8*(2-i)), "dev", "piccolo0")
	}
	ping := func() error {
		out, err := run("ip", "netns", "exec", a, "ping", "-c", "1", "-W", "5", "-s", "1292", "-M", "do", "10.210.16.1")
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	}
	if err := ping(); err != nil {
		t.Fatal(err)
	}
	if out, err := run("ip", "-n", a, "link", "show", "piccolo0"); !strings.Contains(out, " mtu 1320 ") {
		t.Errorf("packets of the tunnel do not setMTU on its cable of 1400 bytes: %s%v", out, err)
	}
	for _, cmd := range daemons {
		_ = cmd.Process.Kill()
	}
	if err := ping(); err != nil {
		t.Errorf("with the daemons killed: %v", err)
	}
}

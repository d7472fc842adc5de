package readiness

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
	"strings"

	"piccolo.io/piccolo/topology"
)

// minPodman is the oldest supported major version of Podman.
const minPodman = 4

const podmanHangs = "the board is busy, or Podman is starting: try again; " +
	"if that does not help, systemctl restart podman.service (containers keep running) and see 'journalctl -u podman'"

func (c *Checker) checkPodman(ctx context.Context, _ Gate) finding {
	down := func(f finding) finding { return f.raising(topology.ReasonPodmanDown, zoneOver) }
	installed := c.program("podman")
	if c.opts.PodmanVersion == nil {
		if !installed {
			return down(fail("apt-get install -y podman", "Podman is not installed"))
		}
		return ok("installed; its socket was not checked")
	}
	text, err := c.opts.PodmanVersion(ctx)
	switch {
	case err != nil && !installed:
		return down(fail("apt-get install -y podman",
			"Podman is not installed, and its socket is not responding: %v", err))
	case errors.Is(err, context.DeadlineExceeded):
		return down(fail(podmanHangs, "the Podman service is not responding: %v", err))
	case err != nil:
		return down(c.podmanSilent(err))
	}
	major, err := podmanMajor(text)
	if err != nil {
		return down(fail("reinstall it: apt-get install -y --reinstall podman", "Podman service: %v", err))
	}
	if major < minPodman {
		return down(fail("upgrade the system to Debian 12 (bookworm) or later, which includes Podman 4.3; "+
			"'apt-get install -y podman' is not enough on Debian 11",
			"Podman %s is older than %d.0", text, minPodman))
	}
	return ok("Podman %s is responding", text)
}

// podmanSilent returns the finding for a Podman that is installed but does not respond. If err carries a hint other
// than enabling the socket, that hint is the remedy and no automatic fix is offered.
func (c *Checker) podmanSilent(err error) finding {
	const remedy = "systemctl enable --now podman.socket"
	found := fmt.Sprintf("the Podman socket is not responding: %v", err)
	var known interface{ Hint() string }
	if errors.As(err, &known) && known.Hint() != "" && known.Hint() != remedy {
		return fail(known.Hint(), "%s", found)
	}
	return c.withSystemd(fail(remedy, "%s", found), FixPodmanSocket)
}

// withSystemd adds a fix that needs systemd, but only if systemd is running.
func (c *Checker) withSystemd(f finding, fix FixID) finding {
	if !c.exists("/run/systemd/system") {
		return f
	}
	return f.with(fix)
}

// podmanMajor parses the major version from strings such as "4.3.1", "5.8.6-dev" or "v4.9.4-rhel".
func podmanMajor(text string) (int, error) {
	digits, _, found := strings.Cut(strings.TrimPrefix(text, "v"), ".")
	major, err := strconv.ParseUint(digits, 10, 16)
	if err != nil || !found {
		return 0, fmt.Errorf("invalid version %q", text[:min(len(text), 40)])
	}
	return int(major), nil
}

// useNetavark switches Podman from CNI to netavark. Otherwise Podman stays with the backend that it first used.
const useNetavark = `mkdir -p /etc/containers/containers.conf.d; ` +
	`printf '[network]\nnetwork_backend = "netavark"\n' >/etc/containers/containers.conf.d/netavark.conf; ` +
	`systemctl restart podman.service`

// checkPodmanNetwork looks for Podman's network helpers, which Debian's podman package only recommends.
func (c *Checker) checkPodmanNetwork(ctx context.Context, _ Gate) finding {
	netavark := c.podmanHelper("netavark")
	var missing []string
	if netavark == "" {
		missing = append(missing, "netavark")
	}
	driver := c.firewallDriver(ctx, netavark)
	if program := map[string]string{"iptables": "iptables", "nftables": "nft"}[driver]; !c.program(program) {
		missing = append(missing, driver)
	}
	if driver != "nftables" && !c.program("nft") { // needed for the cluster network
		missing = append(missing, "nftables")
	}
	found := strings.Join(missing, ", ")
	install := "apt-get install -y " + strings.Join(missing, " ")
	dns := c.podmanHelper("aardvark-dns") != ""
	if !dns {
		install += " aardvark-dns"
	}
	backend := ""
	if c.opts.PodmanNetwork != nil {
		var err error
		// checkPodman reports other errors. It may pass even when this slower request times out.
		if backend, err = c.opts.PodmanNetwork(ctx); err != nil && ctx.Err() != nil {
			return fail(podmanHangs, "Podman did not report its network backend in time")
		}
	}
	switch {
	case backend == "cni" && len(missing) > 0:
		return fail(install+"; "+useNetavark,
			"Podman uses CNI, with which only the first container of an app starts; not installed: %s", found)
	case backend == "cni":
		return fail(useNetavark, "Podman uses CNI, with which only the first container of an app starts")
	case len(missing) > 0:
		return fail(install, "not installed: %s; container networking will not work", found)
	case !dns:
		return warn("apt-get install -y aardvark-dns",
			"aardvark-dns is not installed; without it containers cannot resolve each other's names")
	}
	return ok("netavark with %s, and aardvark-dns", driver)
}

// podmanHelper returns the path of a Podman helper binary, or "" if it is not installed.
func (c *Checker) podmanHelper(name string) string {
	// This is Podman's search order.
	return c.find(name, "/usr/local/libexec/podman", "/usr/local/lib/podman", "/usr/libexec/podman", "/usr/lib/podman")
}

// firewallDriver returns netavark's firewall backend: iptables up to Debian 12, and nftables after that.
func (c *Checker) firewallDriver(ctx context.Context, netavark string) string {
	if netavark != "" {
		var version struct {
			Driver string `json:"default_fw_driver"`
		}
		output := c.probe.netavark(ctx, c.path(netavark))
		if err := json.Unmarshal(output, &version); err == nil && version.Driver == "nftables" {
			return "nftables"
		}
		return "iptables"
	}
	release := regexp.MustCompile(`(?m)^VERSION_ID="?([0-9]+)`).FindStringSubmatch(c.read("/etc/os-release"))
	if release != nil {
		if n, err := strconv.Atoi(release[1]); err == nil && n <= 12 {
			return "iptables"
		}
	}
	return "nftables"
}

// netavarkVersion returns the JSON output of `netavark version`. Older versions omit the firewall driver.
func netavarkVersion(ctx context.Context, path string) []byte {
	out, _ := exec.CommandContext(ctx, path, "version").Output() // a failure is treated as an old version
	return out
}

package agent

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// scrapeTime bounds one scrape; Prometheus gives it 10 s.
const scrapeTime = 9 * time.Second

// scrape copies the metrics of an instance.
func (a *Agent) scrape(ctx context.Context, to io.Writer, r workload.ScrapeRequest) error {
	all := a.Instances()
	i := slices.IndexFunc(all, func(s workload.InstanceStatus) bool { return s.ID == r.Instance && s.PID > 0 })
	if i < 0 {
		return fmt.Errorf("%s does not run: %w", r.Instance, podman.ErrConflict)
	}
	// The kernel knows the container's address on any kind of network, and does not wake Podman for it.
	trie, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/fib_trie", all[i].PID))
	if err != nil {
		return fmt.Errorf("find the address of %s: %w", r.Instance, err)
	}
	own, _ := os.ReadFile("/proc/self/net/fib_trie") // else it is not on the board's network
	address, ok := containerAddress(string(trie), string(own))
	if !ok {
		return fmt.Errorf("%s has no IPv4 address: %w", r.Instance, podman.ErrConflict)
	}
	ctx, cancel := context.WithTimeout(ctx, scrapeTime)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+workload.HostPort(address.String(), r.Endpoint.Port)+r.Endpoint.Path, nil)
	if err != nil {
		return err
	}
	request.Header.Set("Accept", "text/plain;version=0.0.4")
	// Neither a proxy nor a redirect: nobody but the container is asked.
	answer, err := (&http.Transport{DisableKeepAlives: true, MaxResponseHeaderBytes: 16 << 10}).RoundTrip(request)
	if err != nil {
		return fmt.Errorf("ask %s for %d%s: %w", r.Instance, r.Endpoint.Port, r.Endpoint.Path, err)
	}
	defer func() { _ = answer.Body.Close() }() // only read
	if answer.StatusCode != http.StatusOK {
		return fmt.Errorf("%s answers %d for %s", r.Instance, answer.StatusCode, r.Endpoint.Path)
	}
	n, err := io.Copy(to, io.LimitReader(answer.Body, workload.MaxScrape+1))
	if n > workload.MaxScrape {
		return fmt.Errorf("the metrics of %s have more than %d bytes", r.Instance, workload.MaxScrape)
	}
	return err
}

// containerAddress is where the board reaches a container, by the routing tables of both.
func containerAddress(container, board string) (netip.Addr, bool) {
	theirs := localAddresses(container)
	if len(theirs) == 0 {
		return netip.Addr{}, false
	}
	if slices.Equal(theirs, localAddresses(board)) { // network_mode: host
		return netip.AddrFrom4([4]byte{127, 0, 0, 1}), true
	}
	return theirs[0], true
}

// localAddresses are those in the text of /proc/net/fib_trie, loopback aside.
func localAddresses(trie string) (out []netip.Addr) {
	var last netip.Addr
	for line := range strings.Lines(trie) {
		line = strings.TrimSpace(line)
		if text, leaf := strings.CutPrefix(line, "|-- "); leaf {
			last, _ = netip.ParseAddr(text) // an invalid one is left out
		} else if line == "/32 host LOCAL" && last.IsValid() && !last.IsLoopback() {
			out = append(out, last)
		}
	}
	return out
}

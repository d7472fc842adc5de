package agent

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/metrics"
	"piccolo.io/piccolo/podman"
)

// scrapeTime is the scrape timeout, just below Prometheus's 10 s.
const scrapeTime = 9 * time.Second

// scrape fetches the metrics of an instance and copies them to the writer.
func (a *Agent) scrape(ctx context.Context, to io.Writer, r metrics.ScrapeRequest) error {
	all := a.Instances()
	i := slices.IndexFunc(all, func(s workload.InstanceStatus) bool { return s.ID == r.Instance && s.PID > 0 })
	containers := a.Processes()
	at := slices.IndexFunc(containers, func(c podman.Container) bool { return i >= 0 && c.ID == all[i].Container })
	if at < 0 {
		return fmt.Errorf("%s is not running: %w", r.Instance, podman.ErrConflict)
	}
	address, err := containers[at].Address()
	if err != nil {
		return fmt.Errorf("find the address of %s: %w: %w", r.Instance, err, podman.ErrConflict)
	}
	ctx, cancel := context.WithTimeout(ctx, scrapeTime)
	defer cancel()
	endpoint := "http://" + workload.HostPort(address.String(), r.Endpoint.Port) + r.Endpoint.Path
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, endpoint, nil)
	if err != nil {
		return err
	}
	request.Header.Set("Accept", "text/plain;version=0.0.4")
	// Use the transport directly, so that no proxy or redirect sends the request elsewhere.
	answer, err := (&http.Transport{DisableKeepAlives: true, MaxResponseHeaderBytes: 16 << 10}).RoundTrip(request)
	if err != nil {
		return fmt.Errorf("scrape %s at :%d%s: %w", r.Instance, r.Endpoint.Port, r.Endpoint.Path, err)
	}
	defer func() { _ = answer.Body.Close() }()
	if answer.StatusCode != http.StatusOK {
		return fmt.Errorf("%s returned status %d for %s", r.Instance, answer.StatusCode, r.Endpoint.Path)
	}
	n, err := io.Copy(to, io.LimitReader(answer.Body, metrics.MaxScrape+1))
	if n > metrics.MaxScrape {
		return fmt.Errorf("the metrics of %s exceed %d bytes", r.Instance, metrics.MaxScrape)
	}
	return err
}

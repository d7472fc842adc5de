package metrics

import (
	"errors"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// MetricsEndpoint is the HTTP endpoint on which a service's containers expose metrics.
type MetricsEndpoint struct {
	Port int    `json:"port"`
	Path string `json:"path"`
}

// ParseMetricsEndpoint parses PORT or PORT/PATH. The path defaults to /metrics.
func ParseMetricsEndpoint(text string) (MetricsEndpoint, error) {
	port, path, hasPath := strings.Cut(text, "/")
	e := MetricsEndpoint{Path: "/metrics"}
	e.Port, _ = strconv.Atoi(port) // Validate rejects port 0
	if hasPath {
		e.Path = "/" + path
	}
	return e, e.Validate()
}

// Validate checks the port and the path.
func (e MetricsEndpoint) Validate() error {
	_, err := url.ParseRequestURI(e.Path)
	validPath := err == nil && strings.HasPrefix(e.Path, "/") && len(e.Path) <= 256 && !strings.Contains(e.Path, " ")
	validPort := e.Port >= 1 && e.Port <= 65535
	if !validPath || !validPort {
		return errors.New("must be a container port and an optional path, such as 9100/metrics")
	}
	return nil
}

// MaxScrape limits the size of one instance's metrics, in bytes.
const MaxScrape = 8 << 20

// ScrapeRequest asks for the metrics of one instance.
type ScrapeRequest struct {
	Instance string          `json:"instance"`
	Endpoint MetricsEndpoint `json:"endpoint"`
}

// UsageHistory holds the usage metrics of one node over time.
type UsageHistory struct {
	Node string `json:"node"`
	Name string `json:"name"`
	// From is the time of the first value in each series. Each value is the mean over StepSeconds.
	From        time.Time `json:"from"`
	StepSeconds int       `json:"step_seconds"`
	// Figures holds one series for each name in UsageFigures. A value is nil if the node did not report in that
	// interval.
	Figures map[string][]*float32 `json:"figures"`
}

// UsageFigures returns the names of the series in a UsageHistory. Memory is in MiB; network and disk_written are in
// bytes per second.
func UsageFigures() [8]string {
	return [...]string{
		"cpu_percent", "load1", "memory_used", "disk_used_percent", "temperature",
		"network_received", "network_sent", "disk_written",
	}
}

package workload

import (
	"errors"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// MetricsEndpoint is where a service's containers tell their own metrics, over HTTP.
type MetricsEndpoint struct {
	Port int    `json:"port"`
	Path string `json:"path"`
}

// ParseMetricsEndpoint reads PORT or PORT/PATH; the path is /metrics where there is none.
func ParseMetricsEndpoint(text string) (MetricsEndpoint, error) {
	port, path, own := strings.Cut(text, "/")
	e := MetricsEndpoint{Path: "/metrics"}
	if e.Port, _ = strconv.Atoi(port); own { // Validate refuses 0
		e.Path = "/" + path
	}
	return e, e.Validate()
}

// Validate says how it is written.
func (e MetricsEndpoint) Validate() error {
	if _, err := url.ParseRequestURI(e.Path); err != nil || e.Port < 1 || e.Port > 65535 || !strings.HasPrefix(e.Path, "/") || len(e.Path) > 256 || strings.Contains(e.Path, " ") {
		return errors.New("it is a port of the container with a path, such as 9100/metrics")
	}
	return nil
}

// MaxScrape bounds the metrics of one instance, in bytes.
const MaxScrape = 8 << 20

// ScrapeRequest asks for the metrics of one instance.
type ScrapeRequest struct {
	Instance string          `json:"instance"`
	Endpoint MetricsEndpoint `json:"endpoint"`
}

// UsageHistory is the figures of one node over time.
type UsageHistory struct {
	Node string `json:"node"`
	Name string `json:"name"`
	// From is the time of the first value of each figure, and StepSeconds the time that one is the mean of.
	From        time.Time `json:"from"`
	StepSeconds int       `json:"step_seconds"`
	// Figures by the names of UsageFigures. A value is nil where the node was not heard.
	Figures map[string][]*float32 `json:"figures"`
}

// UsageFigures names what a UsageHistory has. Memory is in MiB; network and disk_written in bytes a second.
func UsageFigures() [8]string {
	return [...]string{"cpu_percent", "load1", "memory_used", "disk_used_percent", "temperature", "network_received", "network_sent", "disk_written"}
}

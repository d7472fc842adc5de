package topology

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
)

// Values of LogTarget.To.
const (
	LogsToLoki   = "loki"
	LogsToSyslog = "syslog"
	LogsToFile   = "file"
	// LogsToNone excludes a service from the cluster's log target.
	LogsToNone = "none"
)

// Values of Config.LogStorage.
const (
	LogStorageAuto    = "auto"
	LogStorageMemory  = "memory"
	LogStorageJournal = "journal"
)

// LogTarget is the destination to which each node forwards container logs. The zero value means unset.
type LogTarget struct {
	To string `json:"to"`
	// URL is the address of a Loki server (http://host:3100) or a syslog server (tls://host:6514).
	URL string `json:"url,omitempty"`
	// Secret names the secret with the credentials: USER:PASSWORD or a bearer token for Loki, or a certificate and key
	// for syslog.
	Secret string `json:"secret,omitempty"`
	// CA names a secret with the server's CA certificate. It is needed if the nodes do not already trust that CA.
	CA string `json:"ca,omitempty"`
}

// Remote reports whether logs are sent off the node.
func (t LogTarget) Remote() bool { return t.To == LogsToLoki || t.To == LogsToSyslog }

// Uses reports whether the target needs the named secret.
func (t LogTarget) Uses(secret string) bool {
	return secret != "" && (t.Secret == secret || t.CA == secret)
}

// String describes the target for display.
func (t LogTarget) String() string { return strings.TrimSpace(t.To + " " + t.URL) }

// Validate returns an error that names the invalid field. It never quotes the URL, which may contain a password.
func (t LogTarget) Validate() error {
	u, err := url.Parse(t.URL)
	validURL := func(scheme string) bool {
		return err == nil && u.Scheme == scheme && u.Hostname() != "" && len(t.URL) <= maxURL
	}
	switch {
	case t == LogTarget{}, t == LogTarget{To: LogsToFile}, t == LogTarget{To: LogsToNone}:
		return nil
	case t.To == LogsToFile, t.To == LogsToNone:
		return fmt.Errorf("to: %s does not accept url, secret or ca", t.To)
	case !t.Remote():
		return fmt.Errorf("to: invalid value %q: must be loki, syslog, file or none", Shorten(t.To))
	case err == nil && u.User != nil:
		return errors.New("url: must not contain credentials, because every viewer can read them: use a secret instead")
	case t.To == LogsToLoki && !validURL("http") && !validURL("https"):
		return errors.New("url: must be a URL such as http://192.168.1.5:3100")
	case t.To == LogsToSyslog && !validURL("tls"):
		return errors.New("url: must be a URL such as tls://logs.example.org:6514")
	}
	return nil
}

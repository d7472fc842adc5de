package config

import (
	"fmt"
	"net"
	"strconv"
	"strings"

	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/readiness"
)

// Clock returns the clock of the node that uses dir.
func (o Options) Clock(dir *datadir.Dir) (*pki.Clock, error) {
	return pki.NewClock(pki.ClockOptions{Build: o.BuildTime, Path: dir.Join(datadir.ClockFile), Wall: o.Wall, Synced: func() bool {
		synced, err := readiness.ClockSynced()
		return err == nil && synced && o.Wall == nil
	}})
}

// MasterAddress validates a HOST or HOST:PORT address and adds the default port if it is missing.
func MasterAddress(s string) (string, error) {
	host, port, err := net.SplitHostPort(s)
	if err != nil {
		host, port = strings.Trim(s, "[]"), strconv.Itoa(DefaultAPIPort)
	}
	n, err := strconv.Atoi(port)
	validPort := err == nil && n >= 1 && n <= 65535
	validHost := host != "" && !strings.ContainsAny(host, "/ ")
	if !validPort || !validHost {
		return "", fmt.Errorf("invalid master address %q: use HOST or HOST:PORT, such as 192.168.1.10:%d",
			s, DefaultAPIPort)
	}
	return net.JoinHostPort(host, port), nil
}

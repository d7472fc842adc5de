package readiness

import (
	"context"
	"slices"
	"strings"
	"time"
)

// checkClock never raises a condition. A node with a wrong clock can still run its containers, and nothing in the
// cluster is ordered by wall clock time.
func (c *Checker) checkClock(ctx context.Context, _ Gate) finding {
	// systemd rejects set-time while NTP is enabled.
	const remedy = "set the clock: timedatectl set-ntp false; timedatectl set-time 'YYYY-MM-DD HH:MM:SS UTC'; " +
		"timedatectl set-ntp true"
	now := c.probe.now()
	floor := c.opts.BuildTime
	shown := now.UTC().Format("2006-01-02 15:04:05 UTC")
	if now.Before(floor.Add(-clockSkew)) {
		return fail(remedy, "the clock shows %s, but this binary was built on %s",
			shown, floor.UTC().Format("2006-01-02"))
	}
	if now.After(floor.Add(clockHorizon)) {
		return fail(remedy, "the clock shows %s, %d years after this binary was built", shown, now.Sub(floor)/year)
	}
	if c.opts.ClockDoubt != nil {
		if reason := c.opts.ClockDoubt(); reason != "" {
			return fail(remedy, "the clock shows %s and is not trusted: %s", shown, reason)
		}
	}
	if c.opts.MasterTime == nil {
		return ok("%s", shown)
	}
	masters, err := c.opts.MasterTime(ctx)
	if err != nil {
		return warn("see the 'master' check", "%s; cannot get the master's time: %v", shown, err)
	}
	// Read the clock again, because the request to the master may have been slow.
	skew := c.probe.now().Sub(masters)
	if skew.Abs() > clockSkew {
		return fail(remedy+"; if the master's clock is wrong, set that one instead",
			"the clock shows %s, %s %s the master's", shown, skew.Abs().Round(time.Second), direction(skew))
	}
	return ok("%s, within %d min of the master's", shown, clockSkew/time.Minute)
}

func direction(skew time.Duration) string {
	if skew < 0 {
		return "behind"
	}
	return "ahead of"
}

// timeServices are process names as /proc/PID/comm shows them, at most 15
// bytes: systemd-timesyncd, chrony, ntpsec and ntp, openntpd.
var timeServices = []string{"systemd-timesyn", "chronyd", "ntpd"}

func (c *Checker) checkTimeService(ctx context.Context, _ Gate) finding {
	for _, file := range c.glob("proc/[0-9]*/comm") {
		if ctx.Err() != nil {
			break
		}
		if name := strings.TrimSpace(c.read(file)); slices.Contains(timeServices, name) {
			return ok("%s is running", name)
		}
	}
	if synced, err := c.probe.clockSynced(); err == nil && synced {
		return ok("no time service found, but the kernel clock is synchronized")
	}
	if c.find("systemd-timesyncd.service", "/usr/lib/systemd/system", "/lib/systemd/system") != "" {
		stopped := warn("systemctl enable --now systemd-timesyncd", "systemd-timesyncd is installed but not running")
		return c.withSystemd(stopped, FixTimeService)
	}
	return warn("apt-get install -y systemd-timesyncd",
		"no time service is running: a board without a clock battery loses the time when powered off")
}

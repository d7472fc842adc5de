package readiness

import (
	"context"
	"path/filepath"
	"strings"
	"time"
)

// checkVoltage remembers an alarm: the driver clears the firmware's own memory every 2 s.
func (c *Checker) checkVoltage(context.Context, Gate) finding {
	const mend = "use the board's own power supply (5.1 V) and a short, thick cable; low voltage corrupts cards"
	file := c.voltageAlarmFile()
	alarm := file != "" && raised(c.read(file))
	if alarm {
		c.undervoltage.Store(true)
	}
	switch {
	case alarm:
		return warn(mend, "the voltage is too low now")
	case c.undervoltage.Load():
		return warn(mend, "the voltage was too low since piccolo started")
	case file != "":
		return ok("no alarm")
	}
	return ok("the kernel shows no voltage alarm")
}

// AwaitVoltageAlarm waits until the voltage is too low, and remembers it for the checks. It
// returns false when ctx ends. The driver shows a dip for only 2 s, so checks alone miss most.
func (c *Checker) AwaitVoltageAlarm(ctx context.Context) bool {
	for {
		if file := c.voltageAlarmFile(); file != "" && c.probe.await(ctx, c.path(file), raised) == nil {
			c.undervoltage.Store(true)
			return true
		}
		select { // no Raspberry Pi, or its driver is not loaded yet
		case <-time.After(time.Minute):
		case <-ctx.Done():
			return false
		}
	}
}

// voltageAlarmFile is that of the driver raspberrypi-hwmon (kernel documentation), "" without it.
func (c *Checker) voltageAlarmFile() string {
	names, _ := filepath.Glob(c.path("/sys/class/hwmon/hwmon*/name")) // the only error is a bad pattern
	for _, path := range names {
		name, err := filepath.Rel(c.opts.Root, path)
		if err != nil || strings.TrimSpace(c.read(name)) != "rpi_volt" {
			continue
		}
		if file := filepath.Join(filepath.Dir(name), "in0_lcrit_alarm"); c.read(file) != "" {
			return file
		}
	}
	return ""
}

func raised(alarm string) bool { return strings.TrimSpace(alarm) == "1" }

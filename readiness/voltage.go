package readiness

import (
	"context"
	"path/filepath"
	"strings"
	"time"
)

// checkVoltage remembers past alarms, because the driver clears the firmware's sticky flag every 2s.
func (c *Checker) checkVoltage(context.Context, Gate) finding {
	const remedy = "use the board's official power supply (5.1 V) and a short, thick cable; " +
		"low voltage corrupts SD cards"
	file := c.voltageAlarmFile()
	switch {
	case file != "" && raised(c.read(file)):
		c.undervoltage.Store(true)
		return warn(remedy, "the voltage is too low now")
	case c.undervoltage.Load():
		return warn(remedy, "the voltage has dropped too low since piccolo started")
	case file != "":
		return ok("no alarm")
	}
	return ok("the kernel reports no voltage alarm")
}

// AwaitVoltageAlarm blocks until the voltage is too low, and records the alarm for later checks. It returns false when
// ctx is done. The driver reports a dip for only 2s, so periodic checks alone would miss most dips.
func (c *Checker) AwaitVoltageAlarm(ctx context.Context) bool {
	for {
		if file := c.voltageAlarmFile(); file != "" && c.probe.await(ctx, c.path(file), raised) == nil {
			c.undervoltage.Store(true)
			return true
		}
		select { // not a Raspberry Pi, or the driver is not loaded yet
		case <-time.After(time.Minute):
		case <-ctx.Done():
			return false
		}
	}
}

// voltageAlarmFile returns the alarm file of the raspberrypi-hwmon driver, or "" if the driver is absent.
func (c *Checker) voltageAlarmFile() string {
	for _, name := range c.glob("sys/class/hwmon/hwmon*/name") {
		if strings.TrimSpace(c.read(name)) != "rpi_volt" {
			continue
		}
		if file := filepath.Join(filepath.Dir(name), "in0_lcrit_alarm"); c.read(file) != "" {
			return file
		}
	}
	return ""
}

func raised(alarm string) bool { return strings.TrimSpace(alarm) == "1" }

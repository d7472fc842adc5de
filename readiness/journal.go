package readiness

import "context"

const persistJournal = `mkdir -p /etc/systemd/journald.conf.d && ` +
	`printf '[Journal]\nStorage=persistent\nSystemMaxUse=100M\n' ` +
	`>/etc/systemd/journald.conf.d/90-persistent.conf && systemctl restart systemd-journald && journalctl --flush; ` +
	`or keep it in memory to spare the SD card. The setting log_storage can also keep container logs in memory`

// checkJournal looks at where journald writes, which several files and defaults decide. A persistent journal leaves
// nothing in /run once it has been flushed at boot.
func (c *Checker) checkJournal(context.Context, Gate) finding {
	if c.opts.LogsInMemory {
		return ok("not used: log_storage keeps container logs in memory, where a reboot erases them")
	}
	const erased = "the journal is only in memory: a reboot erases container logs, " +
		"including lines that were not forwarded yet"
	if kind, _ := mountOf(c.read("/proc/self/mounts"), "/var/log/journal"); inMemory(kind) { // as on DietPi
		return warn("/var/log is in memory: remove its line from /etc/fstab and reboot; "+
			"or keep it to spare the SD card", erased)
	}
	// The pattern matches a machine ID without the suffix of a journal namespace.
	if len(c.glob("run/log/journal/????????????????????????????????/system.journal")) > 0 {
		return warn(persistJournal, erased)
	}
	return ok("no volatile journal")
}

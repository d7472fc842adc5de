// Package lastlog keeps containers' logs in memory, as the setting log_storage selects, and keeps their last output on
// disk for `piccolo logs --previous`.
//
// Podman cannot read the log of a removed container, and a reboot erases a log in memory. Each node therefore writes
// one small file per slot when it removes a container, and when a container with a log in memory crashes. Only the
// latter is synced. The leader has the nodes delete the files of a removed app.
package lastlog

// Package lastlog keeps the last output of removed containers, for `piccolo logs --previous`.
//
// Podman cannot read the log of a removed container, and many boards keep their journal only in memory. Each node
// therefore writes one small file per slot when it removes a container. The files are not synced.
package lastlog

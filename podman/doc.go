// Package podman manages the containers, images, networks and volumes of one machine through Podman's API socket. It
// hides the differences between Podman 4.x and 5.x, and is the only package that uses the Podman bindings.
//
// [New] does not connect, so a node can start while Podman is down. [Engine.Watch] delivers a [Snapshot] of all
// containers whenever they or Podman's availability change.
//
// [Engine.Start], [Engine.Stop], [Engine.Remove], [Engine.Pull], [Engine.EnsureNetwork] and [Engine.EnsureVolume] are
// idempotent. Podman's restart policy and health check timer are disabled: the caller restarts containers and schedules
// health checks, which a [HealthChecker] runs without Podman.
//
// Every call has a deadline (see [Timeouts]), except [Engine.Logs] and [Engine.Exec], which run until their context is
// done. If Podman is unusable, the error matches [ErrDown] and a more specific sentinel. A rejected request matches
// [ErrRejected], [ErrNotFound] or [ErrBadSpec], and a more specific sentinel if the cause is known. Error messages end
// with a suggested fix, if there is one.
package podman

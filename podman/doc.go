// Package podman is the only room of Piccolo that knows the Podman bindings. It looks at the
// containers of one machine through Podman's API socket, acts on them, and turns what differs between
// Podman 4.x and 5.x into one shape.
//
// [New] makes an [Engine]; it touches nothing, so a node starts whether or not Podman does.
//
// Looking: [Engine.Watch] is the main way in: it keeps a picture of all containers and hands over a
// [Snapshot] whenever the picture, or Podman's own health, changes. [Engine.List], [Engine.Inspect],
// [Engine.Stats] and [Engine.Info] answer single questions.
//
// Acting: [Engine.Create] makes a container of a [Spec]; [Engine.Start], [Engine.Stop] and
// [Engine.Remove] are its life. [Engine.Pull] brings images,
// [Engine.EnsureNetwork] and [Engine.EnsureVolume] make what containers need. All may be repeated: what is
// done already is no error. Restarts and the rhythm of health checks are the caller's; Podman does neither.
//
// Talking: [Engine.Logs] reads what a container has written, [Engine.Exec] runs a command in it.
// A [HealthChecker] runs its health check, without Podman.
//
// Every call has a deadline (see [Timeouts]); Logs and Exec end with their context. Whatever makes Podman
// unusable (no socket, no answer, no permission, too old, something else on the socket) is an error that
// matches [ErrDown] and a more exact sentinel; what Podman refuses matches [ErrRejected], [ErrNotFound] or
// [ErrBadSpec] and, where it is known, what exactly is wrong. The texts end with what mends it.
//
// It imports no other room. Who may use it says the table in node/rules_test.go.
package podman

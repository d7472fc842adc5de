// Package runner reconciles Podman with a node's plan. It creates, starts, monitors, restarts and removes the
// containers of the plan's instances, and reports their status. It never touches a container without this cluster's
// label, and it leaves a working container alone unless its spec or networks have changed.
//
// The main loop, [Runner.Run], owns the state of each instance, called a unit. Slow work, such as a pull, start, stop
// or inspection, runs as an operation: a goroutine with a deadline that posts its result to the main loop. A unit has
// at most one operation at a time.
//
// A Podman snapshot may predate an operation. Once an operation has changed or inspected a container, snapshots are
// therefore only hints, and the runner inspects the container again before it acts.
//
// An instance with a gate is created like any other, but its container starts only on request: see [Runner.RunJob] and
// [Runner.Enable].
//
// Hooks are operations too. The container of a pre_start hook, called a step, belongs to the unit of its service; see
// hookRecord.
//
// While Podman is down, the runner only observes the processes and health checks of running containers.
// Without instances, it sets no timer.
package runner

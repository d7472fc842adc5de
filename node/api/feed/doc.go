// Package feed broadcasts cluster changes to watchers of the REST API's watch stream.
//
// The Hub holds the latest state of every object as JSON, so there is no gap between a snapshot and the changes that
// follow it, and an unchanged value produces no event. Only API adapters subscribe; the components that own the state
// publish.
//
// The Hub has no goroutine. A publisher adds each change to every subscriber's queue under one lock and never blocks,
// so neither a timer nor a slow reader can delay a change.
package feed

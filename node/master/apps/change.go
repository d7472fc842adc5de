package apps

import (
	"context"
	"maps"
	"reflect"
	"slices"

	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/keptproject"
	"piccolo.io/piccolo/store"
)

// Change describes the transaction in which an app changes. All fields are optional.
type Change struct {
	// By, Reason and Code are stored in a new revision.
	By, Reason string
	Code       workload.ReasonCode
	// Writer fences the change of a leader. With is committed in the same transaction, unless nothing changes.
	Writer records.Writer
	With   []records.Write
	// Tags are stored as by PutImage, together with a new revision, so a refused revision moves no tag. They must have
	// different names.
	Tags []workload.Image
	// Source is where PutApp's app comes from, or nil for a file. If From is set too, that must still be the app's
	// source, and stopped services stay stopped.
	From, Source *workload.Source
	// Start, if set, lists the only services that PutApp starts. Recreate lists those that get new containers in any
	// case.
	Start, Recreate []string

	// project and original are the App.Project and App.Original that PutApp was given.
	project  *keptproject.Project
	original string
}

// applySelection applies Start and Recreate to next, which follows the record before.
func (c Change) applySelection(before workload.AppRecord, next *workload.AppRecord, app workload.App) {
	turns := map[string]int{}
	maps.Copy(turns, next.Turns)
	for _, s := range app.Services {
		if len(c.Start) > 0 && before.Stops(s.Name) && !slices.Contains(c.Start, s.Name) {
			next.StoppedServices = append(next.StoppedServices, s.Name)
		}
		if slices.Contains(c.Recreate, s.Name) {
			turns[s.Name] = max(turns[s.Name], before.Turns[s.Name]) + 1
			next.Turns = turns
		}
	}
}

// changesRecord reports whether a deploy of an unchanged revision has an effect on the app.
func (c Change) changesRecord(before, next workload.AppRecord) bool {
	sameStops := next.Stopped == before.Stopped && slices.Equal(next.StoppedServices, before.StoppedServices)
	return !sameStops || len(c.Recreate) > 0 || !reflect.DeepEqual(next.Source, before.Source)
}

// ops returns the operations that the transaction must include.
func (c Change) ops(ctx context.Context) ([]store.Op, error) { return c.Writer.Ops(ctx, c.With...) }

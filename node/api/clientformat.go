package api

import (
	"context"
	"slices"

	"piccolo.io/piccolo/node/workload"
)

type clientFormatKey struct{}

// WithClientFormat records that a client of the given format has sent a deploy, or a request for a project.
func WithClientFormat(ctx context.Context, format int) context.Context {
	return context.WithValue(ctx, clientFormatKey{}, format)
}

// ClientFormat returns the format that WithClientFormat has recorded, or 0.
func ClientFormat(ctx context.Context) int {
	format, _ := ctx.Value(clientFormatKey{}).(int)
	return format
}

// keepsUnknown refuses a deploy that removes settings which its client cannot know, because the client may have dropped
// them when it read the app. A client that sends a setting is assumed to know all settings of that format.
func (s *Service) keepsUnknown(ctx context.Context, app workload.App) error {
	format, encoded := ctx.Value(clientFormatKey{}).(int)
	if !encoded {
		return nil
	}
	_, before, _ := s.AppRecords.App(app.Name) // zero for a new app
	if 0 < format && format < fetchedFormat && mayBeFetched(before) {
		return Conflictf("deploy %s: this client takes a fetched project for a complete one, "+
			"and would remove the files that were not fetched", app.Name).WithHint("upgrade the client")
	}
	needs := requiredOfClient(before.WithoutAssigned())
	if needs.Format <= max(format, requiredOfClient(app).Format) {
		return nil
	}
	return Conflictf("deploy %s: the app uses %s, which this client does not support and would remove",
		app.Name, needs.Key).
		WithHint("upgrade the client; to remove the settings on purpose, send the header %s: %d",
			FormatHeader, needs.Format)
}

// fetchedFormat is the first format whose clients recognize a fetched project.
const fetchedFormat = 5

// mayBeFetched reports whether an app has a project that can be fetched, with a read-only directory.
func mayBeFetched(app workload.App) bool {
	isDirectory := func(u workload.SecretUse) bool { return u.Directory }
	hasDirectory := func(s workload.Service) bool { return slices.ContainsFunc(s.Spec.Secrets, isDirectory) }
	return app.ProjectID != "" && slices.ContainsFunc(app.Services, hasDirectory)
}

// safeguardFormat is the first format with the settings that protect an app's data and limit its traffic.
const safeguardFormat = 2

// requiredOfClient returns the format that a client needs to send the app whole. Besides the settings that version 1.0
// lacks, it counts those that a script without the format header must not remove by omission.
func requiredOfClient(app workload.App) workload.Requirement {
	needs := app.Requires()
	hasSafeguard := func(s workload.Service) bool { return s.Spec.Egress != nil || len(s.Rules) > 0 }
	guarded := len(app.Protections) > 0 || slices.ContainsFunc(app.Services, hasSafeguard)
	if guarded && needs.Format < safeguardFormat {
		return workload.Requirement{Format: safeguardFormat, Key: "copies, backup, egress or rules"}
	}
	return needs
}

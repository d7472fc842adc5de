package appcmd

import (
	"strings"

	"piccolo.io/piccolo/node/api"
)

// withoutInstanceReasons returns the app's reason without the explanations that the table of instances shows.
func withoutInstanceReasons(d api.AppDetail) string {
	summary := d.Reason
	for _, i := range d.Instances {
		summary = strings.ReplaceAll(summary, ": "+i.Reason+". ", ". ")
		summary = strings.TrimSuffix(summary, ": "+i.Reason)
	}
	return summary
}

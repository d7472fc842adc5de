package rest

import (
	"slices"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/workload/compose"
)

// addNotes adds the findings and the given warnings to the result of a deploy, and lists the notes that are warnings.
func (u parsedUpload) addNotes(out *api.UploadDeployment, warnings []string) {
	var notes []compose.Finding
	for _, f := range u.Warnings {
		if f.Warning {
			warnings = append(warnings, f.String())
		} else {
			notes = append(notes, f)
		}
	}
	for _, image := range out.Deployment.Loose { // a plan cannot show these
		warnings = append(warnings, deploy.LooseNote(image))
	}
	out.Notes = slices.Concat(deploy.Notes(notes, ""), out.Notes, warnings)
	out.Warnings = append(warnings, deploy.Without(out.Deployment.Notes, deploy.AnonymousNotes(u.App))...)
}

package deploy

import (
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/keptproject"
)

// KeptProject is a revision of an app with the files that it was deployed from.
type KeptProject struct {
	// Project is absent if the deploy included none, as with an earlier release or a file from standard input.
	Project *keptproject.Project `json:"project,omitempty"`
	Spec    workload.App         `json:"spec"`
	// Current is the desired revision. Pass it as if_revision when deploying an edit.
	Current int `json:"current"`
	// Caller is the name that a change by the caller would have as its author.
	Caller string `json:"caller"`
}

// GetProject returns the Compose files, env files and small text files of a revision. The files of secrets, private
// keys, and mounted files that not everyone may read are listed without their content. Only an administrator gets
// the unused variables that release 1.0 has kept.
var GetProject = op.Op[api.AppConfigQuery, KeptProject]{
	ID: "getAppProject", Route: "GET /api/v1/apps/{app}/project", Summary: "show an app's project files",
	Needs: auth.ConfigsRead, On: func(q api.AppConfigQuery) auth.Resource { return auth.OfApp(q.App) },
}

// Deployed returns the result for compose.Options.Deployed.
func (k KeptProject) Deployed() compose.Deployed {
	return compose.Deployed{Project: k.Project, App: k.Spec}
}

// IfKept filters the result of GetProject: a new app just has no project.
func IfKept(kept KeptProject, err error) (KeptProject, error) {
	if err != nil && api.Classify(err).Kind == api.KindNotFound {
		return KeptProject{}, nil
	}
	return kept, err
}

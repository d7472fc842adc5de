// Package appcmd implements the commands that deploy a Compose project, and those that show, change and fetch an app,
// its secrets and its configs. Start at deploy.go: the deploy_*.go files are its steps. Every change of an app
// follows its rollout in the same way; see deploy_follow.go.
package appcmd

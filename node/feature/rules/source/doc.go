// Package source deploys apps from the archive of a Git repository, and keeps them in sync with it.
//
// The source is part of the app's record, so no commit can change it. The built-in rule APP/sync fetches the archive,
// parses it as an upload from the console would be, and deploys the result if it differs from the last one.
package source

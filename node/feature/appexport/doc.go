// Package appexport implements `piccolo app export`, which writes an app as a project for Docker Compose.
//
// The masters serve each part under the permission that reading it needs (server.go), and package volume serves the
// data. The command downloads the parts, and rewrites the running revision to use them:
//
//	compose.yaml   the revision, without what only a cluster understands (services.go)
//	secrets/       the secrets (files.go)
//	files/         the configs, and the place of every directory that is bind-mounted
//	archives/      the contents of those directories, and of the volumes (data.go)
//	images/        a build context for each image that no registry has (images.go)
//	unpack.sh      the script of a service that runs before all others (unpack.go)
//	original/      the project that the revision was deployed from
//
// The command extracts no archive, because its user may not be root, and its file system may lack owners, modes or
// links. The script does that in a container.
package appexport

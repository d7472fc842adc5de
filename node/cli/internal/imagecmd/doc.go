// Package imagecmd implements `piccolo image`. Its Pusher sends images from Podman, Docker or an archive to the
// cluster, also during a deploy.
package imagecmd

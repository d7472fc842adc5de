// Package container implements `piccolo cp` and `piccolo port-forward`.
//
// A master authorizes and audits each request, and relays its bytes over the node's session. The daemon's sandbox
// cannot enter a container, so the node starts a short-lived privileged command, which needs no program in the image.
package container

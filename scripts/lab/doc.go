// Package lab runs boards on this machine. Each board has its own network, process and mount namespaces and a real Podman.
// Everything goes through the script scripts/lab/lab, which docs/dev/lab.md describes.
//
// Programs use Script and Cluster. Tests use Lab and Board, which need the build tag "lab", root, and the packages of
// `scripts/deps lab rootfs`.
package lab

// Package kube converts Kubernetes manifests to a Compose file.
//
// It has no Kubernetes types. It reads each manifest as a tree of fields and records which of them it has used, so that
// it can report all others, including those of later Kubernetes versions.
package kube

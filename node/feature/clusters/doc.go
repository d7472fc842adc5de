// Package clusters links a parent cluster to the child clusters that it manages.
//
// A child's leader dials the parent and keeps one connection open. HTTP runs over it in reverse: the parent sends
// requests, and the child authorizes them for the requesting user. A child can therefore be behind NAT, and neither
// side holds an API key for the other.
//
// The child streams a summary of its state. From it, the parent's leader derives what the child lacks (deliver.go),
// whether an update may go on to the other children (canary.go), and the alerts to repeat (alerts.go).
//
// A cluster with a parent cannot have children, which rules out cycles.
package clusters

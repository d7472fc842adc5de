// Package clusters links a parent cluster to the child clusters that it manages.
//
// A child's leader dials the parent and keeps one connection open. HTTP runs over it in reverse: the parent sends
// requests, and the child authorizes them for the requesting user. A child can therefore be behind NAT, and neither
// side holds an API key for the other.
//
// A cluster with a parent cannot have children, which rules out cycles.
package clusters

// Package sessions manages the connections over which masters reach nodes. The node always dials. Notices, queries and
// stream requests are sent over its session, through another master if the node is attached there.
//
// Nothing is persisted. Each session holds at most one pending notice of each kind, and a newer notice replaces the
// older one, so a slow node cannot increase memory use.
package sessions

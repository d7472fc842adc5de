// Package clusters is how clusters hang together: a parent looks after others, its children.
//
// A child's leader dials the parent and keeps that one connection open. Over it HTTP goes the
// other way: the parent asks, and the child answers what the person who asks may do there. So a
// child can be behind any router, and neither side holds a key to the other.
//
// A cluster with a parent has no children, so that there are no circles.
package clusters

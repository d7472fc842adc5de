// Package loss predicts what the loss of a node or a site would do. It is pure, and has no model of its own: it asks
// the scheduler, counts the voters, and takes each disk's successors from the rules that fail it over.
package loss

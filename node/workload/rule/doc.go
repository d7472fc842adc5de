// Package rule validates and evaluates the rules of apps: conditions, schedules and intervals. It also provides the
// expression compiler and the for and clear logic of alert rules. It is pure: callers supply the facts and the clocks,
// and carry out the actions.
package rule

// Package alerting evaluates user-defined alert rules and decides which channel is notified of which alert, and when.
// It does no I/O: the caller supplies the facts, stores the state and delivers the messages.
package alerting

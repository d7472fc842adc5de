// Package alerting decides which alerts stand by the rules that people have written, and which channel is to hear of
// which alert, and when. It is pure: node/master/notifier gathers the facts and keeps the state, and package channel
// speaks to the outside.
package alerting

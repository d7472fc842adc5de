// Package notifier tells people of alerts. Every master keeps the channels, rules and silences; the leader runs the
// rules, sends the messages and gives the sign of life. What is to be sent, and when, package alerting decides.
package notifier

// Package notifier sends alert notifications. Every master stores the channels, rules and silences. The leader
// evaluates the rules, sends the notifications and calls the external heartbeat URL. Package alerting decides what to
// send and when.
package notifier

// Package alerts notifies people of the alerts that the core raises. It stores the channels, rules, silences and
// acknowledgements. The leader evaluates the rules, sends the notifications and calls the external heartbeat URL.
// Package alerting decides what to send and when.
package alerts

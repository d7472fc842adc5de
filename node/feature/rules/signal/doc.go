// Package signal keeps the values of signals that come from MQTT. A node that evaluates a rule subscribes, with one
// connection per app. The values exist only in memory.
package signal

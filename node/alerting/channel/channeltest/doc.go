// Package channeltest provides an SMTP server and an HTTP server that record what they receive, for tests of channels.
package channeltest

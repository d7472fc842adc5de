// Package channeltest is the other side of channels, for tests: a server of SMTP and one of HTTP that keep what they get.
package channeltest

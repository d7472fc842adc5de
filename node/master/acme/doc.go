// Package acme obtains host certificates from an ACME server (RFC 8555).
package acme

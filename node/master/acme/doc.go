// Package acme obtains host certificates from an ACME server (RFC 8555), and asks it when to renew them (RFC 9773).
package acme

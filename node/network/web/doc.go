// Package web is a reverse proxy that routes HTTP requests to services by host name.
package web

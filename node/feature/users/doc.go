// Package users stores users and API keys, and authenticates keys, passwords and sessions.
package users

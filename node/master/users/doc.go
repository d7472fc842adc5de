// Package users keeps the users and the keys, and finds out who holds a key, a password or a session.
package users

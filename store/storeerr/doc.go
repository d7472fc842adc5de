// Package storeerr holds the errors of package store that the API classifies, so that API clients do not link etcd.
package storeerr

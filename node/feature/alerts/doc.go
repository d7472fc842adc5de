// Package alerts suppresses the notifications of matching alerts for a time. It also stores acknowledgements, which are
// silences that end with their alert.
package alerts

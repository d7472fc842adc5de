// Package channel delivers notifications to mail servers and chat services. Message content is never interpreted as
// markup, and credentials are redacted from errors and responses.
package channel

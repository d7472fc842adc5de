// Package channel hands a message to a mail server or a chat service. Whatever is in a message stays text there, and
// no error or answer has a credential in it.
package channel

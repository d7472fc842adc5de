// Package textfile turns the bytes of a file that a user has written into text.
//
// Use it wherever Piccolo itself parses such a file. What Piccolo only stores or passes on, such as the content of a
// secret, a config or a mounted file, must keep its bytes.
package textfile

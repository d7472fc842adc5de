// Package deflate compresses JSON that is stored or sent encrypted. Encryption does not hide lengths, so a user who
// controls text next to a secret could guess the secret from how well the two compress. This package therefore takes
// the text in parts, and compresses each part by itself.
package deflate

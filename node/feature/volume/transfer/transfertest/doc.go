// Package transfertest creates files that are hard to copy, and compares directories in every detail.
package transfertest

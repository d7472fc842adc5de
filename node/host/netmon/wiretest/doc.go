// Package wiretest gives a test a network of its own with one cable.
package wiretest

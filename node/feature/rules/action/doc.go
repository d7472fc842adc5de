// Package action connects the leader's rule loop to the packages that implement actions and built-in rules.
package action

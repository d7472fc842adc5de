// Package records stores small, bounded collections. It handles what they all need: the format check, the limit,
// retries after a conflict, damaged records and the not-found error.
package records

// Package budget holds the limits that keep Piccolo small, so that raising one is a visible decision. Tests in any
// package may import it. A budget is a number of bytes, calls or allocations, never a time.
package budget

// Package expected keeps the list of boards that may join with a shared SD card image, and gives each its name and
// labels. Expecting a board allows it to join, so the operations require the same permissions as join tokens.
package expected

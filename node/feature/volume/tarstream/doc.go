// Package tarstream has what the writers and readers of a volume's tar archives share beyond package tar: sparse files,
// and the records with which a capture revises earlier entries or omits content.
package tarstream

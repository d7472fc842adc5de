// Package postgres runs a real PostgreSQL in a lab cluster, commits to it from every board, and checks that no
// acknowledged commit is lost and that two servers never acknowledge at once. Chaos and the benchmarks use it.
package postgres

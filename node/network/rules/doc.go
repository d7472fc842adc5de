// Package rules generates the nftables table that routes each service address and published port to a ready instance.
// The table keeps working while piccolo is stopped. The package is pure; package network loads the table.
package rules

// Package piccolov1 is the wire format between agents and masters. It holds the code generated from the .proto files
// and the conversions to and from the topology and workload types. The rest of Piccolo works with those types, not with
// the generated ones.
package piccolov1

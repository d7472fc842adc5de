// Package distribution brings the images that a node runs onto it, from masters and
// neighbours, and passes them on. Package images has the parts; here they meet the
// cluster: its view, its connections and its certificates.
package distribution

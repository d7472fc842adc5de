// Package distribution fetches the images that a node runs from masters and neighbors, and shares them with other
// nodes. It connects package images to the cluster's view, connections and certificates.
package distribution

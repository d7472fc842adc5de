package distribution

import (
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/feature/images"
)

// SourceOf returns the master behind c as a source of blobs.
func SourceOf(c *client.HTTP) images.Source {
	return imageSource{k: &Images{links: map[string]*client.HTTP{"@master": c}}, address: "master"}
}

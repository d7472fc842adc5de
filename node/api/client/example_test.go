package client_test

import (
	"context"
	"fmt"
	"log"

	"piccolo.io/piccolo/node/api/client"
)

// This example lists the nodes through the local daemon's socket, which requires root. docs/api.md shows the same code.
func Example() {
	c, err := client.NewHTTP(client.HTTPOptions{Socket: "/run/piccolo/piccolo.sock"})
	if err != nil {
		log.Fatal(err)
	}
	nodes, err := c.Nodes(context.Background())
	if err != nil {
		log.Fatal(err)
	}
	for _, n := range nodes.Value {
		fmt.Println(n.Name, n.Role, n.Status)
	}
}

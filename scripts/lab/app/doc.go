// Command app is the program in the lab's test images, so that boards can run containers without a registry. It provides a
// web server with switchable health, workers, clients, and the images' health check.
package main

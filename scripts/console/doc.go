// Package console holds the tests of the web console. They drive Chromium, inside the network of a lab's switch,
// against that lab's boards, and need root and the build tags lab and long.
//
// The flag -screenshots names a directory for a picture of each page that is checked. With -inprocess the cluster runs
// in the test's process, on loopback, with a fake Podman: that is for work on a page, and skips what needs boards.
package console

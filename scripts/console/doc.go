// Package console holds the browser tests of the web console. They run Chromium in the network namespace of a lab's
// switch, against that lab's boards, and require root and the build tags lab and long.
//
// The -screenshots flag names a directory for a screenshot of each checked page. With -inprocess the cluster runs in the
// test process, on loopback, with a fake Podman. This is faster, but skips the tests that need boards. CI runs
// TestMainPages that way.
package console
